package fairlane

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/endpoint"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// attemptAt makes one attempt to enqueue a payload of the given size at a server that is not a node.
func attemptAt(t *testing.T, handler http.HandlerFunc, payloadBytes int) error {
	server := httptest.NewServer(handler)
	defer server.Close()
	transport := newTransport()
	defer transport.CloseIdleConnections()
	list, err := newNodes(&http.Client{Transport: transport}, []string{server.URL})
	if err != nil {
		t.Fatal(err)
	}
	target, _ := list.pick()
	_, err = target.Enqueue(t.Context(), &fairlanev1.EnqueueRequest{Job: &fairlanev1.NewJob{Kind: strings.Repeat("x", payloadBytes)}})
	return err
}

func TestPagesOfAProxyAreToldApart(t *testing.T) {
	for _, c := range []struct {
		status     int
		kind, want string // want is empty if a retry can help
	}{
		{413, "text/html", "client_max_body_size"},
		{413, "application/json", "client_max_body_size"},
		{200, "application/json", "not a Fairlane node"},
		{403, "text/plain", "not a Fairlane node"},
		{407, "text/plain", "NO_PROXY"},
		{408, "text/html", ""},
		{429, "text/html", ""},
		{502, "text/html", ""},
	} {
		err := attemptAt(t, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusEarlyHints)
			w.Header().Set("Content-Type", c.kind)
			w.WriteHeader(c.status)
			_, _ = io.WriteString(w, `{"status":"ok"}`)
		}, 1)
		mismatch, ok := errors.AsType[*endpoint.MismatchError](err)
		if err == nil || ok != (c.want != "") || ok && (!strings.Contains(err.Error(), c.want) || mismatch.TooLarge != (c.status == 413)) {
			t.Errorf("%d %s: got %v, want %q", c.status, c.kind, err, c.want)
		}
	}
}

func TestATruncatedResponseHasAnUnknownOutcome(t *testing.T) {
	err := attemptAt(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/proto")
		w.Header().Set("Content-Length", "50")
		_, _ = w.Write([]byte{8, 7}) // a valid message
	}, 1)
	if err == nil || fromWire(err).judge() != verdictUnknown {
		t.Errorf("got %v", err)
	}
}

func TestAProxyThatClosesDuringTheUploadIsHeard(t *testing.T) {
	for attempt := range 10 { // the write error and the response race inside net/http
		err := attemptAt(t, func(w http.ResponseWriter, _ *http.Request) {
			conn, _, _ := http.NewResponseController(w).Hijack()
			_, _ = io.WriteString(conn, "HTTP/1.1 413 Too Large\r\nContent-Length: 0\r\n\r\n")
			_ = conn.Close()
		}, 3<<20)
		if mismatch, ok := errors.AsType[*endpoint.MismatchError](err); !ok || !mismatch.TooLarge {
			t.Fatalf("attempt %d: got %v, want the status 413", attempt, err)
		}
	}
}

func TestAnOversizedResponseIsRefused(t *testing.T) {
	err := attemptAt(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/proto")
		_, _ = w.Write(make([]byte, maxResponseBytes+1))
	}, 1)
	if err == nil || !strings.Contains(err.Error(), "larger than") {
		t.Errorf("got %v", err)
	}
}

func TestAGatewayErrorNamesTheProxyAndIsRetried(t *testing.T) {
	for status, want := range map[int]string{502: "proxy's upstream", 503: "proxy's upstream", 504: "proxy's read timeout"} {
		err := attemptAt(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }, 1)
		if e := fromWire(err); !strings.Contains(e.Error(), want) || e.judge() != verdictUnknown {
			t.Errorf("%d: got %v", status, err)
		}
	}
}
