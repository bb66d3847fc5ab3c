package rpc

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// aboutItself names the methods that a node answers at any time, since the answer is about this node
// or about the request alone. Every other method either asks the leader or waits until the node has
// caught up; a new one does too, or it stands here for a reason.
var aboutItself = []string{
	"ClusterService/Status", // leaves out the totals
	"ClusterService/ListNodes", "ClusterService/Introduce", "ClusterService/ConfirmBootstrap", "ClusterService/SetLogLevel",
	"ClusterService/ReadLog", "ClusterService/Digest", // name the node, and what it has
	"ScheduleService/PreviewSchedule", // of the definition in the request
	"WorkerService/WatchClaims",       // tells the caller to ask the leader
	"LeaderService/WaitLeader",
	"HistoryService/GetHistory",                   // what the node has not applied is a gap
	"KeyService/WhoAmI", "KeyService/ListKeyless", // of the caller, and of those who called this node
}

// seen is what each read of a node's own state shows once the node has caught up with seed.
var seen = map[string]string{
	"JobService/List":                  `"id":"1"`,
	"ExportService/ExportJobs":         `"id":"1"`,
	"JobService/Get":                   `"id":"1"`,
	"JobService/Why":                   `"id":"1"`,
	"JobService/ListFailures":          `"index":`,
	"ClusterService/ListAlerts":        `"index":`,
	"WorkerService/ListWorkers":        `"name":"w"`,
	"KindService/ListKinds":            `"index":`,
	"QueueService/ListQueues":          `"name":"q"`,
	"QueueService/GetQueue":            `"name":"q"`,
	"QueueService/ListQueueUsers":      `"user":"ana"`,
	"QueueService/PreviewOrder":        `"id":"1"`,
	"ScheduleService/ListSchedules":    `"name":"s"`,
	"ScheduleService/GetSchedule":      `"name":"s"`,
	"ScheduleService/ListTicks":        `"index":`,
	"ScheduleService/ListCoordinators": `"name":"c"`,
	"ScheduleService/GetCoordinator":   `"name":"c"`,
}

// seed makes what the bodies of goodCalls name: job 1, queue q, schedule s, coordinator c, worker w.
func seed(t *testing.T, n *testNode) {
	t.Helper()
	ctx := limited(t)
	job := &v1.NewJob{Kind: "k", Queue: "q", User: "ana", Coordinator: "c"}
	if _, err := n.jobs().Enqueue(ctx, &v1.EnqueueRequest{Job: job}); err != nil {
		t.Fatal(err)
	}
	if _, err := n.workers().Register(ctx, &v1.RegisterRequest{Name: "w", Nonce: 7, Lanes: "other:1"}); err != nil {
		t.Fatal(err)
	}
	n.put(t, yearly("s"))
}

// ask sends a request of goodCalls and gives the whole answer. A stream is left after its first bytes.
func (n *testNode) ask(t *testing.T, method protoreflect.MethodDescriptor) string {
	name := fmt.Sprintf("%s/%s", method.Parent().Name(), method.Name())
	body, contentType := []byte(goodCalls[name].body), asJSON
	client := &http.Client{Timeout: 10 * time.Second}
	if method.IsStreamingServer() {
		body, contentType = envelope(0, body), "application/connect+json"
	}
	if method.IsStreamingClient() {
		client.Transport = h2c(t).Transport
	}
	response, err := client.Post(n.url+"/fairlane.v1."+name, contentType, bytes.NewReader(body))
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	if method.IsStreamingServer() {
		answer := make([]byte, 64<<10)
		size, _ := io.ReadAtLeast(response.Body, answer, 6)
		return string(answer[:size])
	}
	answer, _ := io.ReadAll(response.Body)
	return string(answer)
}

// needsKnown: who shows nothing is refused before anything is looked at.
func needsKnown(method protoreflect.MethodDescriptor) bool { return rights()[pathOf(method)].Known }

func eachMethod(visit func(name string, method protoreflect.MethodDescriptor)) {
	protoregistry.GlobalFiles.RangeFilesByPackage("fairlane.v1", func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			for k := range service.Methods().Len() {
				method := service.Methods().Get(k)
				visit(fmt.Sprintf("%s/%s", service.Name(), method.Name()), method)
			}
		}
		return true
	})
}

// TestNoAnswerFromAStateThatIsBehind: a node that starts while no majority runs cannot know what was
// committed, and its state is empty. No method says so as if it were true. While the node catches up no
// read lacks anything, and once it is ready it has everything.
func TestNoAnswerFromAStateThatIsBehind(t *testing.T) {
	t.Parallel()
	for _, store := range testenv.Size([]string{"raft-wal"}, []string{"raft-wal", "raft-boltdb"}) {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			var nodes [2]*testNode
			var addresses [2]string
			dirs := [2]string{t.TempDir(), t.TempDir()}
			open := func(i int, bootstrap bool) {
				nodes[i] = openNode(t, bootstrap, func(c *cluster.Config, r *Config) {
					c.DataDir, c.LogStore, r.LeaderWait = dirs[i], store, 200*time.Millisecond
					if addresses[i] != "" {
						c.RaftListen = addresses[i]
					}
				})
				addresses[i] = nodes[i].Status().RaftAddress
			}
			ctx := limited(t)
			open(0, true)
			nodes[0].elect(t)
			waitUntil(t, ctx, "the first node leads", nodes[0].IsLeader)
			open(1, false)
			if err := Join(ctx, nodes[1].Node, nil, []string{nodes[0].url}); err != nil {
				t.Fatal(err)
			}
			waitUntil(t, ctx, "both vote", func() bool { return nodes[1].Status().Voter })
			seed(t, nodes[0])
			nodes[1].stop()
			nodes[0].stop()

			open(1, false)
			n := nodes[1]
			var calls sync.WaitGroup
			asked := 0
			eachMethod(func(name string, method protoreflect.MethodDescriptor) {
				if slices.Contains(aboutItself, name) || needsKnown(method) {
					return
				}
				asked++
				calls.Go(func() {
					if got := n.ask(t, method); !strings.Contains(got, "unavailable") {
						t.Errorf("%s of a node without a leader: %s", name, got)
					}
				})
			})
			calls.Wait()
			if end := openSSE(t, n.url+"/v1/jobs/1/output", "1.1").event(); end["event"] != "end" {
				t.Errorf("a browser that comes back hears %v, and gives up unless it is an end", end)
			}
			t.Logf("%d methods need a state that has caught up", asked)
			for _, path := range []string{"/readyz", "/v1/events", "/v1/snapshot"} {
				if status, body := n.fetch(t, http.MethodGet, path, nil); status != http.StatusServiceUnavailable {
					t.Errorf("%s: %d %s", path, status, body)
				}
			}
			for name := range scrape(t, n) {
				if strings.HasPrefix(name, "fairlane_jobs") || strings.HasPrefix(name, "fairlane_schedules") {
					t.Errorf("a node that is behind counts %s", name)
				}
			}
			if status, err := n.cluster().Status(ctx, &v1.StatusRequest{}); err != nil || status.Totals != nil {
				t.Errorf("a node that is behind counts its jobs: %v %v", status, err)
			}

			open(0, false)
			nodes[0].elect(t)
			for ready := false; !ready; {
				if ctx.Err() != nil {
					_, body := n.fetch(t, http.MethodGet, "/readyz", nil)
					t.Fatalf("never ready: %s", body)
				}
				status, _ := n.fetch(t, http.MethodGet, "/readyz", nil)
				ready = status == http.StatusOK
				eachMethod(func(name string, method protoreflect.MethodDescriptor) {
					want, reads := seen[name]
					if !reads {
						return
					}
					got := n.ask(t, method)
					if missing := !strings.Contains(got, want); missing && (ready || !strings.Contains(got, "unavailable")) {
						t.Errorf("%s while ready is %v: %s", name, ready, got)
					}
				})
			}
		})
	}
}

// TestReadsWithoutLeader: with the header Fairlane-Index a node answers reads from its own state. So it shows what it had when the others are
// gone, and a caller who goes from node to node never sees what was before his last change.
func TestReadsWithoutLeader(t *testing.T) {
	t.Parallel()
	for range 5 {
		if readsWithoutLeader(t) {
			return
		}
	}
	t.Error("a node that loses its leader no longer counts as caught up")
}

// readsWithoutLeader returns false if it has to be repeated: a node whose process was paused for a
// second does not trust its own state until it has asked a leader.
func readsWithoutLeader(t *testing.T) bool {
	nodes := startThree(t)
	ctx := limited(t)
	last := nodes[2]
	read := func(method, body string, index ...string) (int, string) {
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, last.url+"/fairlane.v1."+method, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		request.Header = http.Header{"Content-Type": {asJSON}, indexHeader: index}
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		answer, _ := io.ReadAll(response.Body)
		return response.StatusCode, string(answer)
	}
	var made *v1.EnqueueResponse
	for range 20 {
		var err error
		if made, err = nodes[0].jobs().Enqueue(ctx, &v1.EnqueueRequest{Job: &v1.NewJob{Kind: "k", Queue: "q", User: "ana"}}); err != nil {
			t.Fatal(err)
		}
		want := `"id":"` + number(made.GetId()) + `"`
		if status, got := read("JobService/List", `{"limit":1}`, number(made.GetPosition().GetIndex())); status != http.StatusOK || !strings.Contains(got, want) {
			t.Fatalf("a list after the enqueue: %d %s, want %s", status, got, want)
		}
	}
	for _, other := range []*testNode{nodes[1], nodes[0]} { // the leader last: it hands over, and a new one must be heard first
		waitUntil(t, ctx, "the last node has caught up", last.CaughtUp)
		other.stop()
	}
	last.elect(t) // as it would when the heartbeats stay away
	waitUntil(t, ctx, "the last node knows of no leader", func() bool { _, _, known := last.Leader(); return !known })
	if !last.CaughtUp() {
		return false
	}
	job := `{"id":"` + number(made.GetId()) + `"}`
	for method, call := range map[string][2]string{
		"JobService/Get": {job, `"user":"ana"`}, "JobService/Why": {job, `"constraints":`}, "QueueService/GetQueue": {`{"name":"q"}`, `"pending":"20"`},
		"ClusterService/GetSettings": {`{}`, `"settings":`},
	} {
		if status, got := read(method, call[0], "0"); status != http.StatusOK || !strings.Contains(got, call[1]) {
			t.Errorf("%s: %d %s, want %s", method, status, got, call[1])
		}
	}
	if status, got := read("JobService/Get", `{"id":"99"}`, "0"); status != http.StatusServiceUnavailable {
		t.Errorf("a job that this node can't know of: %d %s", status, got)
	}
	if status, got := read("JobService/Get", job); status != http.StatusServiceUnavailable {
		t.Errorf("a linearizable read without a leader: %d %s", status, got)
	}
	if status, got := read("JobService/Get", job, "now"); status != http.StatusBadRequest {
		t.Errorf("an index that is none: %d %s", status, got)
	}
	return true
}
