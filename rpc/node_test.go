package rpc

import (
	"context"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"go.uber.org/goleak"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/cluster/archive"
	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/leak"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	"github.com/fairlane-scheduler/fairlane/internal/testenv/campaign"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// testNode is a node of this process and the port that serves it.
type testNode struct {
	*cluster.Node
	url  string
	stop func()
}

// edit changes how a test's node runs.
type edit func(*cluster.Config, *Config)

// leaseClock is a cluster.ClockSource under which leases, run limits and sessions expire only when
// a test advances it.
type leaseClock struct{ millis atomic.Int64 }

func (c *leaseClock) WallMillis() int64                 { return time.Now().UnixMilli() }
func (c *leaseClock) MonotonicMillis() int64            { return c.millis.Load() }
func (c *leaseClock) use(to *cluster.Config, _ *Config) { to.Clock = c }

// advance commits one batch for each second, which is the most that a batch moves the lease clock.
func (c *leaseClock) advance(t testing.TB, leader *testNode, seconds int) {
	t.Helper()
	for range seconds {
		c.millis.Add(1000)
		if _, err := leader.ReadBarrier(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

// elect makes a follower start an election now, instead of after campaign.Timeout.
func (n *testNode) elect(t testing.TB) {
	t.Helper()
	if err := campaign.Start(n.Status().RaftAddress); err != nil {
		t.Fatal(err)
	}
}

// startNode starts a cluster of one node and waits until it leads.
func startNode(t testing.TB, edits ...edit) *testNode {
	t.Helper()
	plaintext := true
	node := openNode(t, true, append(slices.Clip(edits), func(c *cluster.Config, _ *Config) {
		if plaintext = c.Certs == nil; !plaintext { // elect has no certificate
			c.Timing.Heartbeat, c.Timing.Election, c.Timing.LeaderLease = 50*time.Millisecond, 50*time.Millisecond, 50*time.Millisecond
		}
	})...)
	if plaintext {
		node.elect(t)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := node.WaitLeader(ctx); err != nil {
		t.Fatal(err)
	}
	if _, err := node.ReadBarrier(ctx); err != nil {
		t.Fatal(err)
	}
	waitUntil(t, ctx, "the node has recorded itself and named the cluster", func() (done bool) { // else that moves the machine in the midst of a test
		node.View(func(m *fsm.Machine) {
			id, _ := m.ClusterID()
			done = len(m.Nodes()) == 1 && (id != "" || m.Rules() < 4)
		})
		return done
	})
	return node
}

// openNode opens and serves a node on ports of the kernel's choice. It ends with the test.
func openNode(t testing.TB, bootstrap bool, edits ...edit) *testNode {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	logger := hclog.New(&hclog.LoggerOptions{Level: hclog.Error, Output: t.Output()})
	settings := cluster.Config{
		DataDir: t.TempDir(), LogStore: "raft-wal", RaftListen: testenv.ReservedAddress(t), APIAdvertise: listener.Addr().String(),
		Bootstrap: bootstrap, Logger: logger, OnFatal: func(err error) { t.Error(err) },
		Timing: cluster.Timing{
			PromoteAfter: 300 * time.Millisecond, Heartbeat: campaign.Timeout, Election: campaign.Timeout, LeaderLease: campaign.Timeout,
		},
	}
	// A report of key usage would change the state in the middle of a slow test.
	config := Config{Version: "test", Logger: logger, usesEvery: 24 * time.Hour}
	for _, edit := range edits {
		edit(&settings, &config)
	}
	node, err := cluster.Open(settings)
	if err != nil {
		listener.Close()
		t.Fatal(err)
	}
	handler, release := NewHandler(node, config)
	if _, isTest := t.(*testing.T); isTest {
		handler = labelled(t, handler)
	}
	serving, stopServing := context.WithCancel(context.Background())
	served := make(chan error, 2)
	go func() { served <- Serve(serving, listener, handler) }()
	go func() { served <- Serve(serving, node.Calls(), handler) }()
	out := &testNode{Node: node, url: "http://" + listener.Addr().String()}
	out.stop = sync.OnceFunc(func() { // A second call waits until the first is done.
		limit, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if err := node.Shutdown(limit); err != nil {
			t.Error(err)
		}
		stopServing()
		for range 2 {
			if err := <-served; err != nil {
				t.Error(err)
			}
		}
		release()
	})
	t.Cleanup(out.stop)
	return out
}

// endWhenIdle is a request header that makes a test's node cancel a stream at its first flush. The
// handler still sends what it has, and returns where it would wait for more.
const endWhenIdle = "Test-End-When-Idle"

// labelled fails the test when a node refuses anything without the headers that say why. So each test of a refusal checks them.
func labelled(t testing.TB, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		flushed := func() {}
		if r.Header.Get(endWhenIdle) != "" {
			ctx, cancel := context.WithCancel(r.Context())
			defer cancel()
			r, flushed = r.WithContext(ctx), cancel
		}
		if r.URL.Path != "/readyz" { // it says why in a form of its own
			w = &labelWriter{w, t, r, flushed}
		}
		next.ServeHTTP(w, r)
	})
}

type labelWriter struct {
	http.ResponseWriter
	t       testing.TB
	r       *http.Request
	flushed func()
}

func (w *labelWriter) WriteHeader(status int) {
	const callerLeft = 499 // nobody reads the answer
	reason, code := w.Header()[rpcerr.ReasonHeader], w.Header()[rpcerr.CodeHeader]
	if status >= 400 && status != callerLeft && (len(reason) != 1 || len(code) != 1 || code[0] != codeOf(rpcerr.Reason(reason[0]))) {
		w.t.Errorf("%s %s: status %d with reason %q and code %q in the headers", w.r.Method, w.r.URL, status, reason, code)
	}
	w.ResponseWriter.WriteHeader(status)
}

func (w *labelWriter) Flush() {
	_ = http.NewResponseController(w.ResponseWriter).Flush()
	w.flushed()
}

func (w *labelWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (n *testNode) queues() fairlanev1connect.QueueServiceClient {
	return fairlanev1connect.NewQueueServiceClient(http.DefaultClient, n.url)
}

func (n *testNode) cluster() fairlanev1connect.ClusterServiceClient {
	return fairlanev1connect.NewClusterServiceClient(http.DefaultClient, n.url)
}

func (n *testNode) jobs() fairlanev1connect.JobServiceClient {
	return fairlanev1connect.NewJobServiceClient(http.DefaultClient, n.url)
}

func (n *testNode) workers() fairlanev1connect.WorkerServiceClient {
	return fairlanev1connect.NewWorkerServiceClient(http.DefaultClient, n.url)
}

func (n *testNode) events() fairlanev1connect.EventServiceClient {
	return fairlanev1connect.NewEventServiceClient(http.DefaultClient, n.url)
}

func (n *testNode) schedules() fairlanev1connect.ScheduleServiceClient {
	return fairlanev1connect.NewScheduleServiceClient(http.DefaultClient, n.url)
}

// startThree starts a cluster of three nodes, the first of which leads, and waits until all vote.
func startThree(t testing.TB, edits ...edit) []*testNode {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	nodes := []*testNode{startNode(t, edits...), openNode(t, false, edits...), openNode(t, false, edits...)}
	for _, node := range nodes[1:] {
		if err := Join(ctx, node.Node, nil, []string{nodes[0].url}); err != nil {
			t.Fatal(err)
		}
	}
	for _, node := range nodes {
		waitUntil(t, ctx, "all nodes vote", func() bool {
			voters := 0
			for _, member := range node.Status().Members {
				if member.Voter {
					voters++
				}
			}
			_, address, known := node.Leader()
			return voters == len(nodes) && known && address != ""
		})
	}
	return nodes
}

func waitUntil(t testing.TB, ctx context.Context, what string, ok func() bool) {
	t.Helper()
	look := time.NewTicker(10 * time.Millisecond)
	defer look.Stop()
	for !ok() {
		select {
		case <-ctx.Done():
			t.Fatalf("waiting until %s: %v", what, ctx.Err())
		case <-look.C:
		}
	}
}

// limited gives a context that ends with the test, at the latest in two minutes.
func limited(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// fetch a path of the node. A POST carries an archive unless contentType says what else.
func (n *testNode) fetch(t *testing.T, method, path string, body io.Reader, contentType ...string) (int, []byte) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, method, n.url+path, body)
	if err != nil {
		t.Fatal(err)
	}
	if method == http.MethodPost {
		request.Header.Set("Content-Type", append(contentType, archive.ContentType)[0])
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response.StatusCode, text
}

// post a body in JSON that is to be refused.
func (n *testNode) post(t *testing.T, method, body string) (status int, reason rpcerr.Reason, message string) {
	t.Helper()
	status, answer := n.fetch(t, http.MethodPost, "/fairlane.v1."+method, strings.NewReader(body), asJSON)
	reason, message = wireError(t, answer)
	return status, reason, message
}

// get a path whose answer is an error in JSON.
func (n *testNode) get(t *testing.T, path string) (status int, reason rpcerr.Reason, message string) {
	t.Helper()
	status, answer := n.fetch(t, http.MethodGet, path, nil)
	reason, message = wireError(t, answer)
	return status, reason, message
}

// fingerprint of the machine: its index and a digest of all its state.
type fingerprint struct {
	index  uint64
	digest [32]byte
}

func (n *testNode) fingerprint(t testing.TB) fingerprint {
	t.Helper()
	var out fingerprint
	var snapshot *fsm.Snapshot
	n.View(func(m *fsm.Machine) {
		out.index = m.AppliedIndex()
		snapshot = m.Snapshot()
	})
	var err error
	if out.digest, err = snapshot.Digest(); err != nil {
		t.Fatal(err)
	}
	return out
}

// checkUnchanged allows for the empty batches with which a leader measures its disk after a slow write.
func (n *testNode) checkUnchanged(t *testing.T, before fingerprint) {
	t.Helper()
	if after := n.fingerprint(t); after.index == before.index && after != before {
		t.Error("the state changed without a log entry")
	}
	page, err := n.ReadLog(t.Context(), before.index+1, 1000, 0)
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range page.Entries {
		var batch logv1.Batch
		if entry.Type != "commands" || proto.Unmarshal(entry.Data, &batch) != nil || len(batch.GetCommands()) > 0 {
			t.Errorf("log entry %d has changed the state: %s %v", entry.Index, entry.Type, &batch)
		}
	}
}

func TestMain(m *testing.M) {
	testenv.FlagDefault("test.parallel", 8, 4) // most tests wait for elections and disks
	// Closing an httptest.Server resets the default transport, under the feet of parallel tests.
	http.DefaultClient.Transport = new(http.Transport)
	// raft never answers some of what it was asked at the moment of its shutdown.
	leak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/fairlane-scheduler/fairlane/cluster.await.func1"),
		goleak.IgnoreAnyFunction("github.com/fairlane-scheduler/fairlane/cluster.(*leadership).commit.func1"))
}
