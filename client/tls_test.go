package fairlane

import (
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// TestTLSPrecedence covers what only Go has. e2e/scenarios tests the environment variables.
func TestTLSPrecedence(t *testing.T) {
	handler := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Content-Type", "application/proto") })
	secure, plain := httptest.NewTLSServer(handler), httptest.NewServer(handler)
	defer secure.Close()
	defer plain.Close()
	ca := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("FAIRLANE_TLS_CA", filepath.Join(t.TempDir(), "missing"))
	bare := func(s *httptest.Server) []string { return []string{s.Listener.Addr().String()} }
	for name, c := range map[string]struct {
		cfg  Config
		want string
	}{
		"the variable":                  {Config{Endpoints: bare(secure)}, "FAIRLANE_TLS_CA"},
		"a field overrides it":          {Config{Endpoints: bare(secure), TLSCAFile: ca}, ""},
		"http:// ignores it":            {Config{Endpoints: []string{plain.URL}}, ""},
		"an HTTP client ignores it":     {Config{Endpoints: bare(plain), HTTPClient: plain.Client()}, ""},
		"an HTTP client keeps its TLS":  {Config{Endpoints: []string{secure.URL}, HTTPClient: secure.Client()}, ""},
		"a field and an HTTP client":    {Config{Endpoints: bare(secure), TLSCAFile: ca, HTTPClient: secure.Client()}, "do not apply"},
		"a certificate without its key": {Config{Endpoints: bare(secure), TLSCertFile: ca}, "set together"},
		"a key without its certificate": {Config{Endpoints: bare(secure), TLSKeyFile: ca}, "set together"},
	} {
		client, err := Open(c.cfg)
		if err == nil {
			target, _ := client.nodes.pick()
			_, err = target.Status(t.Context(), &fairlanev1.StatusRequest{})
			_ = client.Close()
		}
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
}
