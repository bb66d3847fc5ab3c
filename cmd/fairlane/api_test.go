package main

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"encoding/pem"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cluster/certs"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// TestCallGoesOnWhereAMachineIsOff: a connection that times out is no answer; the next endpoint is asked.
func TestCallGoesOnWhereAMachineIsOff(t *testing.T) {
	a := &app{endpoints: []string{"off:1", "on:1"}, timeout: 10 * time.Second, httpClient: &http.Client{Transport: namedHosts{}}}
	asked := ""
	res, err := call(t.Context(), a, func(_ connect.HTTPClient, url string, _ ...connect.ClientOption) string { return url },
		func(url string, _ context.Context, n *int) (*int, error) {
			asked += url + " "
			if strings.Contains(url, "off") {
				return nil, connect.NewError(connect.CodeDeadlineExceeded, &net.OpError{Op: "dial", Net: "tcp", Err: os.ErrDeadlineExceeded})
			}
			return n, nil
		}, new(int))
	if err != nil || res == nil || asked != "http://off:1 http://on:1 " {
		t.Errorf("asked %s: %v", asked, err)
	}
}

// A node that answers nothing within --timeout is named, with what to do.
func TestCallNamesTheNodeThatIsSilent(t *testing.T) {
	a := &app{endpoints: []string{"silent:1"}, timeout: time.Millisecond, httpClient: &http.Client{Transport: namedHosts{}}}
	_, err := call(t.Context(), a, func(_ connect.HTTPClient, url string, _ ...connect.ClientOption) string { return url },
		func(_ string, ctx context.Context, _ *int) (*int, error) {
			<-ctx.Done()
			return nil, connect.NewError(connect.CodeDeadlineExceeded, ctx.Err())
		}, new(int))
	if err == nil || !strings.Contains(err.Error(), "silent:1 did not respond within 1ms (--timeout)") || exitCode(err) != exitUnreachable {
		t.Errorf("exit code %d: %v", exitCode(err), err)
	}
}

// TestTLSSpeaksHTTP2: with an authority of one's own too, as the stream of a worker needs it.
func TestTLSSpeaksHTTP2(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = w.Write([]byte(r.Proto)) }))
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	authority := filepath.Join(t.TempDir(), "ca.crt")
	if err := os.WriteFile(authority, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	a := &app{tls: certs.Files{CA: authority}}
	if err := a.openHTTP(); err != nil {
		t.Fatal(err)
	}
	defer a.httpClient.CloseIdleConnections()
	res, err := a.httpClient.Get(server.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	if res.ProtoMajor != 2 {
		t.Errorf("%s, want HTTP/2", res.Proto)
	}
}

// TestWrongKindOfAnswer: TLS on one side only, another authority, another port and a proxy are told as what they are, by the command line and by the
// client library, and neither waits for it to get better.
func TestWrongKindOfAnswer(t *testing.T) {
	quiet := log.New(io.Discard, "", 0)
	page := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/html")
		w.WriteHeader(http.StatusForbidden)
	})
	start := func(secure bool, change func(*tls.Config)) (address, authority string) {
		server := httptest.NewUnstartedServer(page)
		server.Config.ErrorLog = quiet
		if !secure {
			server.Start()
			t.Cleanup(server.Close)
			return server.Listener.Addr().String(), ""
		}
		server.TLS = &tls.Config{}
		if change != nil {
			change(server.TLS)
		}
		server.StartTLS()
		t.Cleanup(server.Close)
		text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
		return server.Listener.Addr().String(), file(t, "ca.pem", string(text))
	}
	plain, _ := start(false, nil)
	secure, authority := start(true, nil)
	nodesOnly, _ := start(true, func(c *tls.Config) { c.ClientAuth = tls.RequireAnyClientCert })
	other, err := certs.NewAuthority("other", time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	foreign := t.TempDir()
	if err := other.Write(foreign); err != nil {
		t.Fatal(err)
	}
	_, port, _ := net.SplitHostPort(secure)
	for _, c := range []struct{ name, address, ca, want string }{
		{"TLS forgotten", secure, "", "requires TLS, but the client did not use it"},
		{"TLS given to a plain node", plain, authority, "does not use TLS, but the client does"},
		{"another authority", secure, filepath.Join(foreign, "ca.pem"), "certificate from an untrusted certificate authority"},
		{"another name", "localhost:" + port, authority, "certificate that is not valid for this host name"},
		{"the port between nodes", nodesOnly, authority, "check that this is the API port"},
		{"a proxy", plain, "", "a web server or proxy responded with 403 Forbidden"},
	} {
		args := []string{"job", "list", "--timeout", "20s", "-e", c.address}
		httpClient, scheme := (*http.Client)(nil), "http://"
		if c.ca != "" {
			args = append(args, "--tls-ca", c.ca)
			settings, err := certs.Client(certs.Files{CA: c.ca})
			if err != nil {
				t.Fatal(err)
			}
			transport := &http.Transport{TLSClientConfig: settings}
			defer transport.CloseIdleConnections()
			httpClient, scheme = &http.Client{Transport: transport}, "https://"
		}
		if code, _, errs := (cli{}).run(t, args...); code != exitUnreachable || !strings.HasPrefix(errs, "fairlane: "+c.address+" ") || !strings.Contains(errs, c.want) {
			t.Errorf("%s: exit code %d, %q; want %q", c.name, code, errs, c.want)
		}
		client, err := fairlane.Open(fairlane.Config{Endpoints: []string{scheme + c.address}, HTTPClient: httpClient})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		if _, err := client.Enqueue(ctx, "k", nil); err == nil || ctx.Err() != nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: the client library says %v; want %q", c.name, err, c.want)
		}
		cancel()
		_ = client.Close()
	}
}

// TestPortOfGossip closes every connection without a word, and is told as a port that is perhaps the wrong one.
func TestPortOfGossip(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			_ = conn.Close()
		}
	}()
	code, _, errs := cli{}.run(t, "job", "list", "--timeout", "2s", "-e", listener.Addr().String())
	if code != exitUnreachable || !strings.Contains(errs, "the API port and not the Raft or gossip port") {
		t.Errorf("exit code %d, %q", code, errs)
	}
	_ = listener.Close()
	<-ended
}

func TestRefusalKeepsItsWords(t *testing.T) {
	endpoint := (&fakeNode{}).start(t)
	code, _, errs := cli{}.run(t, "job", "get", "8", "-e", endpoint)
	if code != exitFailed || errs != "fairlane: there is no job 8 (UNKNOWN_JOB FL1202)\n" {
		t.Errorf("exit code %d, %q", code, errs)
	}
	_, _, errs = cli{env: map[string]string{"FAIRLANE_OUTPUT": "json"}}.run(t, "job", "get", "8", "-e", endpoint)
	var got struct{ Error description }
	if err := json.Unmarshal([]byte(errs), &got); err != nil || got.Error.Reason != "UNKNOWN_JOB" || got.Error.Code != "FL1202" || got.Error.ExitCode != 1 {
		t.Errorf("%v: %s", err, errs)
	}
}

// TestNoLeader: a cluster without a leader is asked again within --timeout, and is exit code 3 after it.
func TestNoLeader(t *testing.T) {
	endpoint := (&fakeNode{noLeader: 1, state: fairlanev1.JobState_JOB_STATE_PENDING}).start(t)
	if code, _, errs := (cli{}).run(t, "job", "get", "7", "-e", endpoint); code != exitOK {
		t.Errorf("elected in time: exit code %d, %q", code, errs)
	}
	endpoint = (&fakeNode{noLeader: 1 << 30}).start(t)
	code, _, errs := cli{}.run(t, "job", "get", "7", "-e", endpoint, "--timeout", "300ms")
	if code != exitUnreachable {
		t.Errorf("exit code %d, %q", code, errs)
	}
	if code, _, _ := (cli{}).run(t, "cluster", "status", "-e", endpoint); code != exitUnreachable {
		t.Errorf("status of a node that knows no leader: exit code %d", code)
	}
}

// TestSecondEndpoint: a node that is down does not matter while another one answers.
func TestSecondEndpoint(t *testing.T) {
	endpoint := (&fakeNode{leader: "n-1"}).start(t)
	code, out, errs := cli{env: map[string]string{"FAIRLANE_ENDPOINTS": testenv.RefusingAddress() + "," + endpoint}}.run(t, "cluster", "status")
	if code != exitOK || !strings.Contains(out, "n-1") {
		t.Errorf("exit code %d, %q %q", code, out, errs)
	}
}
