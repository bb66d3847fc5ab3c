package rpc

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/auth"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/codec"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// command the cluster of a leader, past its API.
func (n *testNode) command(t *testing.T, command *logv1.Command) {
	t.Helper()
	result, err := n.Propose(limited(t), command)
	if err != nil || result.GetRefusal() != nil {
		t.Fatal(err, result.GetRefusal())
	}
}

func (n *testNode) revokeKey(t *testing.T, name string) {
	t.Helper()
	n.command(t, &logv1.Command{Op: &logv1.Command_RevokeKey{RevokeKey: &logv1.RevokeKey{Name: name}}})
}

func (n *testNode) setAuth(t *testing.T, auth logv1.Auth) {
	t.Helper()
	n.command(t, &logv1.Command{Op: &logv1.Command_SetSettings{SetSettings: &logv1.SetSettings{Settings: &logv1.Settings{Auth: &auth}}}})
}

func clientKey(name string) *logv1.ApiKey {
	return &logv1.ApiKey{Name: name, Roles: []logv1.Role{logv1.Role_ROLE_CLIENT}, Users: []string{name}}
}

func workerKey(name string) *logv1.ApiKey {
	return &logv1.ApiKey{Name: name, Roles: []logv1.Role{logv1.Role_ROLE_WORKER}, AllUsers: true}
}

func withKey(secret string) *http.Client { return &http.Client{Transport: bearer(secret)} }

// overHTTP2 shows a key with each request.
type overHTTP2 struct {
	bearer
	next http.RoundTripper
}

func (o overHTTP2) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("Authorization", "Bearer "+string(o.bearer))
	return o.next.RoundTrip(r)
}

// reasonAt calls a method with these headers and no valid body, and gives the reason of the refusal: MALFORMED for who may call.
func reasonAt(t *testing.T, url string, header ...string) string {
	t.Helper()
	request, err := http.NewRequestWithContext(limited(t), http.MethodPost, url, strings.NewReader("no JSON"))
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Content-Type", "application/json")
	for i := 0; i < len(header); i += 2 {
		if header[i] == "Host" {
			request.Host = header[i+1]
			continue
		}
		request.Header[header[i]] = []string{header[i+1]}
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(response.Body)
	reason, _ := wireError(t, body)
	return string(reason)
}

const (
	enqueuePath = "/fairlane.v1.JobService/Enqueue"
	getPath     = "/fairlane.v1.JobService/Get"
	keysPath    = "/fairlane.v1.KeyService/ListKeys"
	pausePath   = "/fairlane.v1.QueueService/PauseQueue"
	sessionPath = "/fairlane.v1.KeyService/KeepSession"
)

// TestModes: who may call what with which proof, while keys are off, warned of and on.
func TestModes(t *testing.T) {
	node := startNode(t)
	ana, boss := node.makeKey(t, clientKey("ana")), node.makeKey(t, &logv1.ApiKey{Name: "boss", Roles: []logv1.Role{logv1.Role_ROLE_ADMIN}})
	gone := node.makeKey(t, clientKey("gone"))
	node.revokeKey(t, "gone")
	late := node.makeKey(t, &logv1.ApiKey{Name: "late", Roles: []logv1.Role{logv1.Role_ROLE_ADMIN}, ExpiresMs: 1000})
	basic := func(text string) string { return "Basic " + base64.StdEncoding.EncodeToString([]byte(text)) }
	const may, no, none, bad, ended = "MALFORMED", "NOT_PERMITTED", "NO_KEY", "BAD_KEY", "KEY_ENDED"
	for _, c := range []struct {
		who, authorization string
		path               string
		off, warn, on      string
	}{
		{"nobody", "", enqueuePath, may, may, none},
		{"nobody", "", pausePath, may, may, none},
		{"nobody", "", sessionPath, no, no, none},
		{"nobody", "", keysPath, no, no, none},
		{"a client", "Bearer " + ana, keysPath, no, no, no},
		{"another program's token", "Bearer abc", enqueuePath, may, may, bad},
		{"another program's password", basic("ana:abc"), enqueuePath, may, may, bad},
		{"a client", "Bearer " + ana, enqueuePath, may, may, may},
		{"a client in small letters", "bearer " + ana, enqueuePath, may, may, may},
		{"a client's password", basic("x:" + ana), enqueuePath, may, may, may},
		{"a client's user name", basic(ana + ":"), enqueuePath, may, may, may},
		{"a client", "Bearer " + ana, pausePath, no, no, no},
		{"an admin", "Bearer " + boss, pausePath, may, may, may},
		{"an admin", "Bearer " + boss, sessionPath, no, no, no},
		{"a revoked key", "Bearer " + gone, enqueuePath, ended, ended, ended},
		{"an expired key", "Bearer " + late, pausePath, ended, ended, ended},
		{"an unknown key", "Bearer " + access.NewSecret(), enqueuePath, may, bad, bad},
		{"half a key", "Bearer " + ana[:20], enqueuePath, may, bad, bad},
	} {
		for mode, want := range map[logv1.Auth]string{logv1.Auth_AUTH_OFF: c.off, logv1.Auth_AUTH_WARN: c.warn, logv1.Auth_AUTH_ON: c.on} {
			t.Run(fmt.Sprintf("%s %s %s", mode, c.who, codec.MethodName(c.path)), func(t *testing.T) {
				node.setAuth(t, mode)
				var header []string
				if c.authorization != "" {
					header = []string{"Authorization", c.authorization}
				}
				got := reasonAt(t, node.url+c.path, header...)
				if got == "INVALID_ARGUMENT" {
					got = may
				}
				if got != want {
					t.Errorf("got %s, want %s", got, want)
				}
			})
		}
	}
	node.setAuth(t, logv1.Auth_AUTH_ON)
	if got := reasonAt(t, node.url+pausePath, auth.CallerHeader, auth.WriteCaller(&access.Caller{Name: "boss", Roles: access.Admin}), forwardedHeader, "1"); got != none {
		t.Errorf("who says that he is a node: %s", got)
	}
	response, err := http.Get(node.url + "/healthz")
	if err != nil || response.StatusCode != http.StatusOK {
		t.Errorf("healthz: %v %v", response, err)
	}
	response.Body.Close()
}

// TestKeyOfAnotherNode: a key that was made a moment ago is known everywhere, and its callers are judged at the leader as themselves.
func TestKeyOfAnotherNode(t *testing.T) {
	nodes := startThree(t)
	leader := leaderOf(t, nodes)
	for i := range 20 {
		secret := leader.makeKey(t, clientKey(fmt.Sprintf("c%d", i)))
		if i == 0 {
			leader.setAuth(t, logv1.Auth_AUTH_ON)
		}
		for _, node := range nodes {
			jobs := fairlanev1connect.NewJobServiceClient(withKey(secret), node.url)
			made, err := jobs.Enqueue(limited(t), &v1.EnqueueRequest{Job: &v1.NewJob{Kind: "k"}})
			if err != nil {
				t.Fatalf("key %d at %s: %v", i, node.url, err)
			}
			leader.View(func(m *fsm.Machine) {
				if job, _ := m.Job(fsm.JobID(made.GetId())); job.GetBy() != fmt.Sprintf("c%d", i) {
					t.Errorf("job %d was enqueued by %q", made.GetId(), job.GetBy())
				}
			})
			_, err = fairlanev1connect.NewQueueServiceClient(withKey(secret), node.url).PauseQueue(limited(t), &v1.PauseQueueRequest{Name: "q"})
			wantReason(t, err, rpcerr.NotPermitted)
		}
	}
	for _, node := range nodes {
		_, err := node.jobs().Enqueue(limited(t), &v1.EnqueueRequest{Job: &v1.NewJob{Kind: "k"}})
		wantReason(t, err, rpcerr.NoKey)
	}
}

// TestStreamsEndWithTheKey: a revoked key's streams, and the calls of it that wait, end on every node at once, and those of others go on.
func TestStreamsEndWithTheKey(t *testing.T) {
	nodes := startThree(t)
	leader := leaderOf(t, nodes)
	for _, c := range []struct {
		name string
		end  func(name string)
	}{
		{"revoked", func(name string) { leader.revokeKey(t, name) }},
		{"narrowed", func(name string) {
			key := workerKey(name)
			key.Queues = []string{"other"}
			leader.command(t, &logv1.Command{Op: &logv1.Command_PutKey{PutKey: &logv1.PutKey{Key: key}}})
		}},
		{"expired", func(name string) {
			key := workerKey(name)
			key.ExpiresMs = time.Now().Add(300 * time.Millisecond).UnixMilli()
			leader.command(t, &logv1.Command{Op: &logv1.Command_PutKey{PutKey: &logv1.PutKey{Key: key}}})
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			ctx := limited(t)
			parked := func(what string, count int) {
				t.Helper()
				waitUntil(t, ctx, what, func() bool { return leader.Status().Parked == count })
			}
			parked("the claims of the previous case are gone", 0)
			client, other := withKey(leader.makeKey(t, workerKey(c.name))), withKey(leader.makeKey(t, workerKey("other-"+c.name)))
			ended := make(chan error, 100)
			begun := 0
			for _, node := range nodes {
				for _, begin := range []func(*testing.T, *http.Client, string) func() error{watching, following, claiming, working} {
					wait := begin(t, client, node.url)
					go func() { ended <- wait() }()
					begun++
				}
			}
			lives := working(t, other, nodes[0].url)
			stays := make(chan error, 1)
			go func() { stays <- lives() }()
			parked("all claims wait", 2*len(nodes)+1)
			select {
			case err := <-ended:
				t.Fatalf("one ended too early: %v", err)
			default:
			}
			c.end(c.name)
			for range begun {
				select {
				case err := <-ended:
					wantReason(t, err, rpcerr.KeyEnded)
				case <-ctx.Done():
					t.Fatal("some did not end")
				}
			}
			parked("only the claim of the other key waits", 1)
			select {
			case err := <-stays:
				t.Errorf("another key's stream ended: %v", err)
			default:
			}
			leader.revokeKey(t, "other-"+c.name) // releases its claim before the next case
		})
	}
}

// watching all events. The function returns when the stream has ended.
func watching(t *testing.T, client *http.Client, url string) func() error {
	stream, err := fairlanev1connect.NewEventServiceClient(client, url).WatchEvents(t.Context(), &v1.WatchEventsRequest{})
	if err != nil {
		t.Fatal(err)
	}
	stream.ResponseHeader() // blocks until the node has admitted the stream
	return func() error {
		defer stream.Close()
		for stream.Receive() {
		}
		return stream.Err()
	}
}

// following events as a browser does.
func following(t *testing.T, client *http.Client, url string) func() error {
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url+"/v1/events", nil)
	if err != nil {
		t.Fatal(err)
	}
	response, err := client.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	return func() error {
		defer response.Body.Close()
		for lines := bufio.NewScanner(response.Body); lines.Scan(); {
			if bytes.Contains(lines.Bytes(), []byte(`"KEY_ENDED"`)) {
				return auth.KeyEnded("x")
			}
		}
		return io.ErrUnexpectedEOF
	}
}

// aWorker with a name of its own.
func aWorker() *v1.RegisterRequest {
	nonce := uint64(time.Now().UnixNano())
	return &v1.RegisterRequest{Name: fmt.Sprint("w", nonce), Nonce: nonce, Lanes: "*:1"}
}

// claiming with a call that waits.
func claiming(t *testing.T, client *http.Client, url string) func() error {
	workers := fairlanev1connect.NewWorkerServiceClient(client, url)
	worker, err := workers.Register(limited(t), aWorker())
	if err != nil {
		t.Fatal(err)
	}
	return func() error {
		_, err := workers.Claim(limited(t), &v1.ClaimRequest{Session: worker.GetSession(), WaitMs: 15_000})
		return err
	}
}

// working on a stream, with a claim that waits.
func working(t *testing.T, client *http.Client, url string) func() error {
	worker, err := fairlanev1connect.NewWorkerServiceClient(client, url).Register(limited(t), aWorker())
	if err != nil {
		t.Fatal(err)
	}
	multiplexed := &http.Client{Transport: overHTTP2{client.Transport.(bearer), h2c(t).Transport}}
	stream, err := fairlanev1connect.NewWorkerServiceClient(multiplexed, url).Work(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := stream.Send(&v1.WorkRequest{Session: worker.GetSession(), Calls: []*v1.WorkCall{{Id: 1, Call: &v1.WorkCall_Claim{Claim: &v1.ClaimRequest{WaitMs: 15_000}}}}}); err != nil {
		t.Fatal(err)
	}
	return func() error {
		for {
			answer, err := stream.Receive()
			if err != nil {
				return err
			}
			for _, one := range answer.GetAnswers() {
				if e := one.GetError(); e != nil && e.GetReason() != string(rpcerr.KeyEnded) {
					return connect.NewError(connect.CodeInternal, fmt.Errorf("a call was answered %v", e))
				}
			}
		}
	}
}

// TestSessionOfABrowser: a key buys a cookie, with which pages of the node change something, and no others.
func TestSessionOfABrowser(t *testing.T) {
	node := startNode(t)
	node.setAuth(t, logv1.Auth_AUTH_ON)
	secret := node.makeKey(t, clientKey("ana"))
	ask := func(method string, header ...string) *http.Response {
		request, err := http.NewRequestWithContext(limited(t), method, node.url+"/v1/session", nil)
		if err != nil {
			t.Fatal(err)
		}
		for i := 0; i < len(header); i += 2 {
			request.Header.Set(header[i], header[i+1])
		}
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		if body, _ := io.ReadAll(response.Body); response.StatusCode >= 500 {
			t.Errorf("%s", body)
		}
		return response
	}
	if got := ask(http.MethodPost); got.StatusCode != http.StatusUnauthorized {
		t.Errorf("without a key: %s", got.Status)
	}
	response := ask(http.MethodPost, "Authorization", "Bearer "+secret)
	if response.StatusCode != http.StatusOK || len(response.Cookies()) != 1 {
		t.Fatalf("%s %v", response.Status, response.Header)
	}
	cookie := response.Cookies()[0]
	if !cookie.HttpOnly || cookie.SameSite != http.SameSiteStrictMode || cookie.Path != "/" || cookie.MaxAge != 12*3600 || cookie.Value == secret {
		t.Errorf("cookie %v", cookie)
	}
	shown := cookie.Name + "=" + cookie.Value
	for _, c := range []struct {
		what   string
		header []string
		want   string
	}{
		{"a page of the node", []string{"Cookie", shown, "Origin", node.url}, "MALFORMED"},
		{"the same by its browser's word", []string{"Cookie", shown, "Sec-Fetch-Site", "same-origin", "Origin", "http://proxy"}, "MALFORMED"},
		{"a page of another port", []string{"Cookie", shown, "Origin", "http://127.0.0.1:1"}, "FOREIGN_PAGE"},
		{"a page from elsewhere", []string{"Cookie", shown, "Sec-Fetch-Site", "cross-site", "Origin", "https://example.com"}, "FOREIGN_PAGE"},
		{"no page", []string{"Cookie", shown}, "FOREIGN_PAGE"},
		{"the cookie's secret as a key", []string{"Authorization", "Bearer " + cookie.Value}, "BAD_KEY"},
		{"the key as a cookie", []string{"Cookie", cookie.Name + "=" + secret, "Origin", node.url}, "BAD_KEY"},
	} {
		if got := reasonAt(t, node.url+enqueuePath, c.header...); got != c.want {
			t.Errorf("%s: %s, want %s", c.what, got, c.want)
		}
	}
	if got := ask(http.MethodDelete, "Cookie", shown, "Origin", node.url); got.StatusCode != http.StatusOK || got.Cookies()[0].MaxAge >= 0 {
		t.Errorf("%s %v", got.Status, got.Header)
	}
	if got := reasonAt(t, node.url+enqueuePath, "Cookie", shown, "Origin", node.url); got != "KEY_ENDED" {
		t.Errorf("after the end of the session: %s", got)
	}
	if got := reasonAt(t, node.url+enqueuePath, "Authorization", "Bearer "+secret); got != "MALFORMED" {
		t.Errorf("the key after the end of the session: %s", got)
	}
}

// TestForeignPages: a page whose name was pointed at this node reads nothing, and programs may use any name.
func TestForeignPages(t *testing.T) {
	node := startNode(t, func(_ *cluster.Config, r *Config) {
		r.AllowedHosts, r.AllowedOrigins = []string{"jobs.example.com"}, []string{"https://app.example.com"}
	})
	for _, c := range []struct {
		what   string
		header []string
		want   string
	}{
		{"a program by a public name", []string{"Host", "balancer.example.com"}, "MALFORMED"},
		{"the fetch of Node.js", []string{"Host", "balancer.example.com", "Accept-Language", "*"}, "MALFORMED"},
		{"a rebound page", []string{"Host", "evil.example.com:7600", "Origin", "null"}, "FOREIGN_PAGE"},
		{"one that posts", []string{"Host", "evil.example.com", "Origin", "http://evil.example.com"}, "FOREIGN_PAGE"},
		{"one by a name that ends like a private one", []string{"Host", "evillocal", "Origin", "null"}, "MALFORMED"},
		{"a page by address", []string{"Origin", "null"}, "MALFORMED"},
		{"a page by an address of IPv6", []string{"Host", "[::1]:7600", "Origin", "null"}, "MALFORMED"},
		{"a page at localhost", []string{"Host", "localhost:7600", "Origin", "null"}, "MALFORMED"},
		{"a page of the company's network", []string{"Host", "fairlane.prod.svc.cluster.local", "Origin", "null"}, "MALFORMED"},
		{"a page of an allowed name", []string{"Host", "Jobs.Example.com.:7600", "Origin", "null"}, "MALFORMED"},
		{"a change from elsewhere", []string{"Sec-Fetch-Site", "cross-site", "Origin", "https://example.com"}, "FOREIGN_PAGE"},
		{"a change from an allowed page", []string{"Sec-Fetch-Site", "cross-site", "Origin", "https://app.example.com"}, "MALFORMED"},
	} {
		if got := reasonAt(t, node.url+getPath, c.header...); got != c.want {
			t.Errorf("%s: %s, want %s", c.what, got, c.want)
		}
	}
	request, _ := http.NewRequestWithContext(t.Context(), http.MethodOptions, node.url+getPath, nil)
	request.Header = http.Header{"Origin": {"https://app.example.com"}, "Access-Control-Request-Method": {"POST"}, "Access-Control-Request-Headers": {"authorization,content-type"}}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if got := response.Header.Get("Access-Control-Allow-Origin"); got != "https://app.example.com" || response.StatusCode >= 300 {
		t.Errorf("the question of an allowed page: %s %v", response.Status, response.Header)
	}
}

// TestRateOfAKey: calls beyond the rate wait a little, and then are refused with the time after which to come again; others are not touched.
func TestRateOfAKey(t *testing.T) {
	node := startNode(t)
	slow := clientKey("slow")
	slow.CallsPerSecond = 1
	jobs := fairlanev1connect.NewJobServiceClient(withKey(node.makeKey(t, slow)), node.url)
	ctx := limited(t)
	for served := 0; ; served++ {
		_, err := jobs.List(ctx, &v1.ListRequest{})
		if err == nil {
			continue
		}
		if reason, metadata, _ := rpcerr.ReasonOf(err); reason != rpcerr.TooManyCalls || !hasRetryInfo(err) || metadata["most"] != "1" {
			t.Fatal(err)
		}
		if served < 2 {
			t.Errorf("%d calls were served, want at least the burst of 2", served)
		}
		break
	}
	if _, err := node.jobs().List(ctx, &v1.ListRequest{}); err != nil {
		t.Error(err)
	}
}

// TestRefusedStreams: a stream is refused in the words of its protocol, so that its caller reads the reason.
func TestRefusedStreams(t *testing.T) {
	node := startNode(t)
	node.setAuth(t, logv1.Auth_AUTH_ON)
	for _, options := range [][]connect.ClientOption{nil, {connect.WithGRPC()}, {connect.WithGRPCWeb()}, {connect.WithProtoJSON()}} {
		events, err := fairlanev1connect.NewEventServiceClient(h2c(t), node.url, options...).WatchEvents(limited(t), &v1.WatchEventsRequest{})
		if err == nil {
			events.Receive()
			err = events.Err()
			events.Close()
		}
		wantReason(t, err, rpcerr.NoKey)
		work, err := fairlanev1connect.NewWorkerServiceClient(h2c(t), node.url, options...).Work(limited(t))
		if err == nil {
			_ = work.Send(&v1.WorkRequest{Session: 1})
			_, err = work.Receive()
		}
		wantReason(t, err, rpcerr.NoKey)
	}
}

// TestPageNeedsNoKey: a browser gets the page before it has a key, and no data. Everybody else is answered as by the API.
func TestPageNeedsNoKey(t *testing.T) {
	node := startNode(t)
	node.setAuth(t, logv1.Auth_AUTH_ON)
	get := func(path string, header ...string) (status int, body string) {
		request, err := http.NewRequestWithContext(limited(t), http.MethodGet, node.url+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		for i := 0; i < len(header); i += 2 {
			request.Header.Set(header[i], header[i+1])
		}
		request.Host = request.Header.Get("Host")
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		text, err := io.ReadAll(response.Body)
		if err != nil {
			t.Fatal(err)
		}
		return response.StatusCode, string(text)
	}
	browser := []string{"Accept", "text/html", "Accept-Language", "en"}
	for _, path := range []string{"/", "/jobs/1"} {
		if status, body := get(path, browser...); status != http.StatusOK || !strings.Contains(body, "<title>") {
			t.Errorf("%s: %d %s", path, status, body)
		}
	}
	for _, c := range []struct {
		what, path string
		header     []string
		want       string
	}{
		{"data for a browser", "/v1/events", browser, "NO_KEY"},
		{"an unknown path for a browser", "/fairlane.v1.JobService/Steal", browser, "NO_KEY"},
		{"the root for a program", "/", nil, "NO_KEY"},
		{"a browser at a name of somebody else", "/", append([]string{"Host", "evil.example.com"}, browser...), "FOREIGN_PAGE"},
	} {
		if status, body := get(c.path, c.header...); status < 400 || !strings.Contains(body, c.want) {
			t.Errorf("%s: %d %s, want %s", c.what, status, body, c.want)
		}
	}
}

// TestWaitingCallsTakeNoTurn: calls that wait for a job do not count toward the concurrency limit of a key.
func TestWaitingCallsTakeNoTurn(t *testing.T) {
	served := methods()
	for path, waits := range map[string]bool{enqueuePath: false, "/fairlane.v1.WorkerService/Claim": true, "/fairlane.v1.JobService/Wait": true, "/fairlane.v1.WorkerService/Work": true} {
		if served[path].Waits != waits {
			t.Errorf("%s: waits %v", path, !waits)
		}
	}
}
