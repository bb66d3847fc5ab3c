package apikey

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf16"

	"github.com/fairlane-scheduler/fairlane/internal/endpoint"
)

var (
	secret = "flk_" + strings.Repeat("aB3", 14) + "z"
	other  = "flk_" + strings.Repeat("x", 43)
)

// TestReadFile: a key is found in a file as people and tools save it, and no error repeats a part of one.
func TestReadFile(t *testing.T) {
	wide := []byte("\xFF\xFE")
	for _, unit := range utf16.Encode([]rune(secret + "\r\n")) {
		wide = append(wide, byte(unit), byte(unit>>8))
	}
	path := filepath.Join(t.TempDir(), "key")
	for text, good := range map[string]bool{
		secret: true, secret + "\n": true, "\uFEFF" + secret + "\r\n": true, "\n  '" + secret + "'\n\n": true, string(wide): true,
		"# f\xFCr workers\nFAIRLANE_API_KEY=" + secret + "\n": true,
		"": false, "ops": false, secret[:40]: false, secret + "a": false, secret + "\n" + other: false,
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		key, err := ReadFile(path)
		if good != (err == nil) || good != (key == secret) {
			t.Errorf("%q: %q, %v", text, key, err)
		}
		if err != nil && (strings.Contains(err.Error(), secret[:20]) || !strings.Contains(err.Error(), path)) {
			t.Errorf("%q: %v", text, err)
		}
	}
}

// TestCutAddress: a key is taken out of an address, the user of a proxy is not.
func TestCutAddress(t *testing.T) {
	for address, bare := range map[string]string{
		"http://key:" + secret + "@a:1": "http://a:1", secret + "@a:1": "a:1", "https://" + secret + ":@a/way": "https://a/way",
		"http://ana:flk_1@a:1": "", "http://a:1": "", "[::1]:1": "",
	} {
		got, key := CutAddress(address)
		if bare == "" && (got != address || key != "") || bare != "" && (got != bare || key != secret) {
			t.Errorf("%s: %s, %s", address, got, key)
		}
	}
}

// TestWithoutKeys: nothing in an environment has a key, and the rest stays.
func TestWithoutKeys(t *testing.T) {
	got := WithoutKeys([]string{"A=1", "FAIRLANE_API_KEY=" + secret, "FAIRLANE_API_KEY_FILE=/k", "FAIRLANE_ENDPOINTS=http://key:" + secret + "@a:1," + secret + "@b:1,http://ana:x@c:1"})
	if strings.Join(got, " ") != "A=1 FAIRLANE_ENDPOINTS=http://a:1,b:1,http://ana:x@c:1" {
		t.Errorf("%q", got)
	}
}

// TestKeyFileChanges: a changed file is read again, when its key was refused or after a while; one that cannot be read changes nothing.
func TestKeyFileChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "key")
		write := func(text string) {
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		write(secret)
		s, err := New("", path)
		if err != nil {
			t.Fatal(err)
		}
		if s.Renewed(secret) {
			t.Error("the same key counts as another one")
		}
		write(other)
		if s.Key() != secret || !s.Renewed(secret) || s.Key() != other || !s.Renewed(secret) {
			t.Error("the new key was not taken when the former was refused")
		}
		write(secret)
		time.Sleep(readEvery)
		if s.Key() != secret {
			t.Error("the file was not read again")
		}
		write("half")
		if time.Sleep(readEvery); s.Key() != secret {
			t.Error("a damaged file took the key away")
		}
	})
}

// TestRedirects: the key stays with the host that was called.
func TestRedirects(t *testing.T) {
	shown := make(map[string]string)
	note := func(name string, then http.Handler) *httptest.Server {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			shown[name+r.URL.Path] = r.Header.Get("Authorization")
			then.ServeHTTP(w, r)
		}))
		t.Cleanup(server.Close)
		return server
	}
	stranger := note("stranger", http.NotFoundHandler())
	mux := http.NewServeMux()
	mux.Handle("/away", http.RedirectHandler(stranger.URL+"/taken", http.StatusTemporaryRedirect))
	mux.Handle("/near", http.RedirectHandler("/there", http.StatusTemporaryRedirect))
	node := note("node", mux)
	source, err := New(secret, "")
	if err != nil {
		t.Fatal(err)
	}
	client := source.Client(http.DefaultClient)
	for _, path := range []string{"/away", "/near"} {
		res, err := client.Post(node.URL+path, "text/plain", strings.NewReader("x"))
		if err == nil {
			res.Body.Close()
		} else if _, known := errors.AsType[*endpoint.MismatchError](err); !known || strings.Contains(err.Error(), secret) {
			t.Error(err)
		}
	}
	if len(shown) != 3 || shown["node/away"] != "Bearer "+secret || shown["node/there"] != "Bearer "+secret {
		t.Errorf("keys were shown so: %v", shown)
	}
}
