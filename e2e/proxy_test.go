package e2e

import (
	"bufio"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	connectrpc "connectrpc.com/connect"
	"connectrpc.com/grpcreflect"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

var proxyIdle = flag.Duration("proxy.idle", 0, "how long TestBehindAProxy leaves its streams idle, for example 100s")

// proxied runs commands through a proxy that leads only to a follower.
type proxied struct {
	*testing.T
	cluster *harness.Cluster
	url, ca string
}

func (p proxied) command(ctx context.Context, role harness.Role, args ...string) *exec.Cmd {
	binary, err := harness.Binary()
	if err != nil {
		p.Fatal(err)
	}
	command := exec.CommandContext(ctx, binary, args...)
	command.Env = append(os.Environ(), "FAIRLANE_ENDPOINTS="+p.url, "FAIRLANE_TLS_CA="+p.ca, "FAIRLANE_API_KEY="+harness.Secret(role))
	harness.KillWithParent(command)
	return command
}

// start runs a command, and returns a function that waits for a line of its output.
func (p proxied) start(ctx context.Context, role harness.Role, args ...string) (expect func(string) string) {
	command := p.command(ctx, role, args...)
	out, err := command.StdoutPipe()
	if command.Stderr = command.Stdout; err == nil {
		err = command.Start()
	}
	if err != nil {
		p.Fatal(err)
	}
	p.Cleanup(func() { _ = command.Wait() })
	lines := bufio.NewScanner(out)
	return func(want string) string {
		p.Helper()
		var seen []string
		for lines.Scan() {
			if strings.Contains(lines.Text(), want) {
				return lines.Text()
			}
			seen = append(seen, lines.Text())
		}
		p.Fatalf("%v did not print %q: %q", args, want, seen)
		return ""
	}
}

func TestBehindAProxy(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	for _, kind := range []string{harness.DefaultNginx, "nginx", "haproxy"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			c := harness.Start(t, harness.Options{TLS: kind != harness.DefaultNginx})
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute+*proxyIdle)
			defer cancel()
			followers, err := c.Followers(ctx)
			if err != nil {
				t.Fatal(err)
			}
			p := proxied{T: t, cluster: c, url: c.Proxy(t, kind, followers[0])}
			if kind != harness.DefaultNginx {
				p.ca = c.ProxyCA()
				p.checkPublicName(ctx)
				p.checkGRPC(ctx)
			}
			p.checkStreams(ctx)
			p.checkRestore(ctx)
			followers[0].Kill()
			p.start(ctx, harness.RoleViewer, "queue", "list", "--timeout", "5s")("a proxy or load balancer responded")
		})
	}
}

func (p proxied) httpClient() *http.Client {
	settings := &tls.Config{RootCAs: x509.NewCertPool()}
	if text, err := os.ReadFile(p.ca); !settings.RootCAs.AppendCertsFromPEM(text) {
		p.Fatalf("no certificate in %s: %v", p.ca, err)
	}
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: settings, ForceAttemptHTTP2: true}}
	p.Cleanup(client.CloseIdleConnections)
	return client
}

// checkPublicName sends a Host header that is not in the nodes' certificates. HAProxy 3.3 and later
// verify that name unless the configuration sets SNI.
func (p proxied) checkPublicName(ctx context.Context) {
	request, _ := http.NewRequestWithContext(ctx, http.MethodGet, p.url+"/healthz", nil)
	request.Host = "jobs.example.com"
	response, err := p.httpClient().Do(request)
	if err != nil {
		p.Fatal(err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		p.Errorf("under the public name: %s", response.Status)
	}
}

func (p proxied) checkGRPC(ctx context.Context) {
	client := p.httpClient()
	key := http.Header{"Authorization": {"Bearer " + harness.Secret(harness.RoleViewer)}}
	stream := grpcreflect.NewClient(client, p.url, connectrpc.WithGRPC()).NewStream(ctx, grpcreflect.WithRequestHeaders(key))
	defer stream.Close()
	if services, err := stream.ListServices(); len(services) == 0 {
		p.Errorf("gRPC reflection: %v", err)
	}
}

func (p proxied) checkStreams(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	out, err := p.command(ctx, harness.RoleClient, "enqueue", "chat").Output()
	if err != nil {
		p.Fatal(err)
	}
	id := strings.TrimSpace(string(out))
	events := p.start(ctx, harness.RoleViewer, "events", "--after", "0")
	wait := p.start(ctx, harness.RoleClient, "job", "wait", id)
	p.start(ctx, harness.RoleWorker, "work", "--stream", "--", "sh", "-c", "echo first words; while kill -0 $PPID; do sleep 1; done")
	logs := p.start(ctx, harness.RoleClient, "job", "logs", "-f", id)
	logs("first words")
	// Unlike the other streams, a trace cannot reconnect.
	trace := p.command(ctx, harness.RoleOperator, "trace", "record", filepath.Join(p.TempDir(), "trace"), "--for", fmt.Sprint(*proxyIdle))
	if out, err := trace.CombinedOutput(); err != nil {
		p.Fatalf("trace record: %v\n%s", err, out)
	}
	p.start(ctx, harness.RoleClient, "job", "cancel", id)
	events("cancelled")
	wait("cancelled")
}

func (p proxied) checkRestore(ctx context.Context) {
	file := filepath.Join(p.TempDir(), "backup")
	restore := func(want string) {
		p.start(ctx, harness.RoleOperator, "snapshot", "save", file)("verified")
		p.start(ctx, harness.RoleOperator, "snapshot", "restore", file, "--yes")(want)
	}
	restore("compared at index")
	session, err := p.cluster.OpenSession(ctx, 1)
	for i := 0; i < 5 && err == nil; i++ { // more than any other request may have
		data, _ := io.ReadAll(io.LimitReader(rand.Reader, 1<<20))
		_, err = p.cluster.Enqueue(ctx, session, &fairlanev1.NewJob{Kind: "large", Queue: "large", Payload: &fairlanev1.NewJob_Data{Data: data}})
	}
	if err != nil {
		p.Fatal(err)
	}
	if p.ca == "" {
		restore("client_max_body_size 0")
	} else {
		restore("compared at index")
	}
}

// The dashboard loads its files concurrently, and needs all of them from the one remaining node.
func TestAProxyServesTheDashboardWithoutALeader(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := harness.Start(t, harness.Options{TLS: true})
	urls := []string{c.Proxy(t, "nginx", c.Nodes...), c.Proxy(t, "haproxy", c.Nodes...)}
	client := proxied{T: t, ca: c.ProxyCA()}.httpClient()
	get := func(url string) int {
		request, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
		request.Header.Set("Accept", "text/html")
		response, err := client.Do(request)
		if err != nil {
			return 0
		}
		defer response.Body.Close()
		return response.StatusCode
	}
	c.Nodes[0].Kill()
	c.Nodes[1].Kill()
	for _, url := range urls {
		// Every request must succeed for longer than HAProxy needs to find the last node unready.
		end := time.Now().Add(time.Minute)
		for good := time.Now(); time.Since(good) < 5*time.Second; time.Sleep(200 * time.Millisecond) {
			var failed atomic.Int32
			var requests sync.WaitGroup
			for range 30 {
				requests.Go(func() {
					if get(url+"/") != http.StatusOK {
						failed.Add(1)
					}
				})
			}
			requests.Wait()
			if failed.Load() > 0 || get(url+"/readyz") != http.StatusServiceUnavailable {
				good = time.Now()
			}
			if good.After(end) {
				t.Fatalf("%s: %d of 30 requests failed", url, failed.Load())
			}
		}
	}
}

func TestAProxyWithoutAuthIsLogged(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := harness.Start(t, harness.Options{Nodes: 1, Keyless: "the warning is about clusters without authentication"})
	proxy := c.Proxy(t, harness.DefaultNginx, c.Nodes...)
	for i, url := range []string{c.Nodes[0].URL(), proxy, proxy} {
		if out, err := (proxied{T: t, url: url}).command(t.Context(), harness.RoleViewer, "queue", "list").CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		log, err := os.ReadFile(c.Nodes[0].LogPath())
		if got := strings.Count(string(log), "everyone who can reach the proxy"); err != nil || got != min(i, 1) {
			t.Errorf("after request %d: %d warnings, %v", i, got, err)
		}
	}
}
