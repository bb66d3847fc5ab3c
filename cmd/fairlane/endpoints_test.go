package main

import (
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// namedHosts respond as their names say.
type namedHosts struct{ started time.Time }

func (h namedHosts) RoundTrip(req *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	w.Header().Set("Content-Type", "application/json")
	switch name := strings.TrimRight(req.URL.Hostname(), "12"); {
	case name == "refusing", name == "starting" && time.Now().Before(h.started):
		return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	case name == "frozen":
		<-req.Context().Done()
		return nil, req.Context().Err()
	case name == "leaderless":
		w.WriteHeader(http.StatusServiceUnavailable)
	case name == "filtered":
		w.WriteHeader(http.StatusNotFound)
	case name == "website":
		w.Header().Set("Content-Type", "text/html")
	}
	return w.Result(), nil
}

func TestLiveFirst(t *testing.T) {
	for _, c := range []struct {
		endpoints, first string
		after            time.Duration
	}{
		{"ready1 ready2", "ready1", 0},
		{"refusing leaderless website ready", "ready", 0},
		{"frozen1 frozen2 ready", "ready", 2 * headStart},
		{"frozen leaderless1 leaderless2", "leaderless1", headStart + probeLimit},
		{"refusing frozen filtered", "filtered", headStart + probeLimit},
		{"refusing starting", "starting", time.Second},
		{"refusing1 refusing2", "refusing1", firstContact},
		{"frozen", "frozen", probeLimit},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			a := newApp(nil, io.Discard, io.Discard, nil)
			a.endpoints, a.timeout, a.httpClient = strings.Fields(c.endpoints), 10*time.Second, &http.Client{Transport: namedHosts{began.Add(time.Second)}}
			if got := a.liveFirst(t.Context()); got[0] != c.first || len(got) != len(a.endpoints) || time.Since(began) != c.after {
				t.Errorf("%s: %v after %v, want %s first after %v", c.endpoints, got, time.Since(began), c.first, c.after)
			}
		})
	}
}

// A command that waits as long as --timeout, as work does, must still name the cause.
func TestLongFirstContact(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var errs strings.Builder
		began := time.Now()
		a := newApp(nil, io.Discard, &errs, nil)
		a.endpoints, a.timeout, a.firstContact, a.httpClient = []string{"refusing"}, 10*time.Second, 10*time.Second, &http.Client{Transport: namedHosts{}}
		_, err := a.connect(t.Context())
		if exitCode(err) != exitUnreachable || !errors.Is(err, syscall.ECONNREFUSED) || time.Since(began) != 9*time.Second ||
			errs.String() != "waiting up to 10s for a node at refusing\n" {
			t.Errorf("after %v: %v; printed %q", time.Since(began), err, &errs)
		}
	})
}

// freezing returns the address of a node that is ready until its first call, and never responds after it.
func freezing(t *testing.T, node string, freezes bool) string {
	var frozen atomic.Bool
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: node})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case frozen.Load() || freezes && r.URL.Path != "/readyz":
			frozen.Store(true)
			_, _ = io.Copy(io.Discard, r.Body)
			<-r.Context().Done()
		case r.URL.Path == "/readyz":
			w.Header().Set("Content-Type", "application/json")
		default:
			proxy.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

func TestCommandLeavesANodeThatFreezes(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"job cancel --all-matching --queue q --yes": "at least 5 jobs cancelled",
		"job logs -f 1": "hello",
	} {
		t.Run(line, func(t *testing.T) {
			t.Parallel()
			f := &fakeNode{}
			f.output.parts = [][]*fairlanev1.StreamOutputResponse{{{Attempt: 1, Data: []byte("hello"), Last: true, State: fairlanev1.JobState_JOB_STATE_SUCCEEDED}}}
			node := f.start(t)
			args := append(strings.Fields(line), "--timeout", "1h", "-e", freezing(t, node, true)+","+freezing(t, node, false))
			if code, out, errs := (cli{silence: time.Hour}).run(t, args...); code != exitOK || !strings.Contains(out, want) {
				t.Errorf("exit status %d, %q, %q", code, out, errs)
			}
		})
	}
}
