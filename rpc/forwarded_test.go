package rpc

import (
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/fsm"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// TestShownThroughAnyNode: the leader shows a caller the same, and refuses him the same, whichever node he asked.
func TestShownThroughAnyNode(t *testing.T) {
	t.Parallel()
	nodes, ctx := startThree(t), limited(t)
	ana := withKey(nodes[0].makeKey(t, clientKey("ana")))
	own := nodes[0].enqueue(t, "work", "ana")[0]
	other := nodes[0].enqueue(t, "work", "ben")[0]
	for i, node := range nodes {
		waitUntil(t, ctx, "the node knows the key", func() bool { return node.lookKey("ana") })
		jobs := fairlanev1connect.NewJobServiceClient(ana, node.url)
		mine, err := jobs.Get(ctx, &v1.GetRequest{Id: own})
		if err != nil || mine.GetJob().GetKind() == "" || mine.GetJob().GetRedacted() {
			t.Errorf("node %d, own job: %v %v", i, mine, err)
		}
		theirs, err := jobs.Get(ctx, &v1.GetRequest{Id: other})
		if err != nil || theirs.GetJob().GetKind() != "" || theirs.GetJob().GetUser() != "" || !theirs.GetJob().GetRedacted() || theirs.GetJob().GetQueue() != "work" {
			t.Errorf("node %d, somebody else's job: %v %v", i, theirs, err)
		}
		if waited, err := jobs.Wait(ctx, &v1.WaitRequest{Id: other, WaitMs: time.Millisecond.Milliseconds()}); err != nil || !waited.GetJob().GetRedacted() {
			t.Errorf("node %d, wait for somebody else's job: %v %v", i, waited, err)
		}
		if _, err := jobs.Cancel(ctx, &v1.CancelRequest{Id: other}); reasonOf(err) != rpcerr.NotYours {
			t.Errorf("node %d, cancel somebody else's job: %v", i, err)
		}
		status, err := fairlanev1connect.NewClusterServiceClient(ana, node.url).Status(ctx, &v1.StatusRequest{})
		if err != nil || len(status.GetMembers()) != 3 || status.GetMembers()[0].GetApiAddress() == "" || status.GetMembers()[0].GetRaftAddress() != "" || status.GetDisk() != nil {
			t.Errorf("node %d, status for a client: %v %v", i, status, err)
		}
	}
}

// lookKey tells whether this node's state holds a key.
func (n *testNode) lookKey(name string) (known bool) {
	n.View(func(m *fsm.Machine) { known = m.Key(name) != nil })
	return known
}

// TestNoProgressOfOthers: who watches somebody else's job hears of its states, and not when it makes progress.
func TestNoProgressOfOthers(t *testing.T) {
	t.Parallel()
	w, ctx := newWorld(t), limited(t)
	ana, ben := w.user(t, "uana"), w.user(t, "uben")
	watch, err := fairlanev1connect.NewJobServiceClient(withKey(ana.client), w.url).WatchJob(ctx, &v1.WatchJobRequest{Id: ben.held})
	if err != nil {
		t.Fatal(err)
	}
	defer watch.Close()
	if !watch.Receive() || watch.Msg().GetJob().GetState() != v1.JobState_JOB_STATE_RUNNING {
		t.Fatalf("%v %v", watch.Msg(), watch.Err())
	}
	home := fairlanev1connect.NewWorkerServiceClient(withKey(ben.workerKey), w.url)
	for i := range 3 {
		_, err := home.AppendOutput(ctx, &v1.AppendOutputRequest{Session: ben.session, Parts: []*v1.OutputPart{{
			Fence: ben.fence, Progress: &v1.Progress{Fraction: float64(i) / 3, Message: "on"},
		}}})
		if err != nil {
			t.Fatal(err)
		}
	}
	if _, err := home.Finish(ctx, &v1.FinishRequest{Session: ben.session, Fence: ben.fence, Outcome: &v1.FinishRequest_Success{Success: &v1.Success{}}}); err != nil {
		t.Fatal(err)
	}
	if !watch.Receive() || watch.Msg().GetJob().GetState() != v1.JobState_JOB_STATE_SUCCEEDED || !watch.Msg().GetJob().GetRedacted() {
		t.Errorf("after progress and success: %v %v", watch.Msg(), watch.Err())
	}
}
