package rpc

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/hashicorp/go-hclog"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// TestListNodesAndVerify: every node tells the same of all; of one that is gone, that it is gone.
func TestListNodesAndVerify(t *testing.T) {
	t.Parallel()
	nodes := startThree(t)
	ctx := t.Context()
	if _, err := nodes[1].jobs().Enqueue(ctx, &v1.EnqueueRequest{Job: &v1.NewJob{Kind: "k"}}); err != nil {
		t.Fatal(err)
	}
	for _, asked := range nodes {
		list, err := asked.cluster().ListNodes(ctx, &v1.ListNodesRequest{})
		if err != nil || len(list.GetNodes()) != 3 {
			t.Fatalf("%v: %v", list, err)
		}
		for _, report := range list.GetNodes() {
			status := report.GetStatus()
			if report.GetUnreachable() != "" || status.GetNodeId() != report.GetMember().GetNodeId() || !status.GetVoter() || status.GetStartedMs() == 0 {
				t.Errorf("%v", report)
			}
		}
		verified, err := asked.cluster().Verify(ctx, &v1.VerifyRequest{})
		if err != nil || !verified.GetEqual() || len(verified.GetDigests()) != 3 || len(verified.GetDigests()[2].GetDigest()) != 64 {
			t.Errorf("%v: %v", verified, err)
		}
	}
	nodes[2].stop()
	gone := nodes[2].ID()
	list, err := nodes[1].cluster().ListNodes(ctx, &v1.ListNodesRequest{})
	if err != nil {
		t.Fatal(err)
	}
	verified, err := nodes[1].cluster().Verify(ctx, &v1.VerifyRequest{WaitMs: maxWaitMs})
	if err != nil || verified.GetEqual() {
		t.Errorf("a node is gone, and it says equal: %v, %v", verified, err)
	}
	for i, report := range list.GetNodes() {
		if missing := report.GetMember().GetNodeId() == gone; missing != (report.GetUnreachable() != "") || missing != (report.GetStatus() == nil) {
			t.Errorf("%v", report)
		}
		if line := verified.GetDigests()[i]; (line.GetNodeId() == gone) != (line.GetProblem() != "") {
			t.Errorf("%v", line)
		}
	}
	if _, err := nodes[0].cluster().Verify(ctx, &v1.VerifyRequest{WaitMs: -1}); err == nil {
		t.Error("a negative wait was taken")
	}
}

// TestSameDigest: equal is said only when every member has shown the same.
func TestSameDigest(t *testing.T) {
	line := func(digest, problem string) *v1.NodeDigest {
		return &v1.NodeDigest{NodeId: "n", Digest: digest, Problem: problem}
	}
	for name, c := range map[string]struct {
		lines []*v1.NodeDigest
		want  bool
	}{
		"equal":     {[]*v1.NodeDigest{line("a", ""), line("a", "")}, true},
		"other":     {[]*v1.NodeDigest{line("a", ""), line("a", ""), line("b", "")}, false},
		"away":      {[]*v1.NodeDigest{line("a", ""), line("", "timed out waiting for a response")}, false},
		"all away":  {[]*v1.NodeDigest{line("", "x"), line("", "x")}, false},
		"empty":     {[]*v1.NodeDigest{line("", ""), line("", "")}, false},
		"no member": {nil, false},
	} {
		if got := sameDigest(c.lines); got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

// TestSetLogLevel: it holds for every part of the process at once, and nonsense changes nothing.
func TestSetLogLevel(t *testing.T) {
	t.Parallel()
	var log strings.Builder
	logger := hclog.New(&hclog.LoggerOptions{Level: hclog.Warn, Output: &log})
	part := logger.Named("raft")
	node := startNode(t, func(_ *cluster.Config, c *Config) { c.Logger = logger })
	for _, bad := range []string{"", "loud", "off", strings.Repeat("x", 5000)} {
		if _, err := node.cluster().SetLogLevel(t.Context(), &v1.SetLogLevelRequest{Level: bad}); err == nil {
			t.Errorf("%.10q was taken", bad)
		}
	}
	before, err := node.cluster().SetLogLevel(t.Context(), &v1.SetLogLevelRequest{Level: "debug"})
	if err != nil || before.GetBefore() != "warn" {
		t.Fatalf("%v, %v", before, err)
	}
	if part.Debug("seen from now on"); !part.IsDebug() || !strings.Contains(log.String(), "seen from now on") {
		t.Errorf("the part logs as before: %s", log.String())
	}
	status, err := node.cluster().Status(t.Context(), &v1.StatusRequest{})
	if err != nil || status.GetLogLevel() != "debug" {
		t.Errorf("%v, %v", status.GetLogLevel(), err)
	}
}

// Members ask each other how they are: each knows how its clock is against those of the others, and followers that the leader can be called.
func TestNeighboursAskEachOther(t *testing.T) {
	t.Parallel()
	nodes := startThree(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for _, node := range nodes {
		waitUntil(t, ctx, "the clock is known", func() bool { return node.Status().ClockKnown })
		if off := node.Status().ClockOffset; off.Abs() > time.Second {
			t.Errorf("on one machine a clock is %v off", off)
		}
		if unreachable := node.LeaderUnreachable(); unreachable != 0 {
			t.Errorf("the leader was unreachable for %v", unreachable)
		}
	}
	answer, err := http.Get(nodes[1].url + "/readyz")
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	if status := nodes[1].Status(); answer.StatusCode != http.StatusOK || !status.Voter || status.LeaderContact < 0 || status.LeaderContact > 10*time.Second {
		t.Errorf("%d, %+v", answer.StatusCode, status)
	}
}

// movedClock is the system's wall clock, moved.
type movedClock struct {
	start time.Time
	by    atomic.Int64
}

func (c *movedClock) WallMillis() int64      { return time.Now().UnixMilli() + c.by.Load() }
func (c *movedClock) MonotonicMillis() int64 { return time.Since(c.start).Milliseconds() }

// The cluster's clock goes back to the leader's, and only back.
func TestSetClock(t *testing.T) {
	t.Parallel()
	clock := &movedClock{start: time.Now()}
	n := startNode(t, func(c *cluster.Config, _ *Config) { c.Clock = clock })
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	const hour = int64(time.Hour / time.Millisecond)
	clock.by.Store(hour)
	if _, err := n.cluster().Checkpoint(ctx, &v1.CheckpointRequest{}); err != nil {
		t.Fatal(err)
	}
	if _, err := n.cluster().SetClock(ctx, &v1.SetClockRequest{}); reasonOf(err) != rpcerr.ClockNotAhead {
		t.Errorf("with the leader's clock: %v", err)
	}
	clock.by.Store(0)
	set, err := n.cluster().SetClock(ctx, &v1.SetClockRequest{})
	if by := set.GetBeforeMs() - set.GetNowMs(); err != nil || by < hour-20_000 || by > hour+20_000 {
		t.Errorf("set back by %d ms: %v", by, err)
	}
	if _, err := n.cluster().SetClock(ctx, &v1.SetClockRequest{}); reasonOf(err) != rpcerr.ClockNotAhead {
		t.Errorf("a second time: %v", err)
	}
}

func reasonOf(err error) rpcerr.Reason {
	reason, _, _ := rpcerr.ReasonOf(err)
	return reason
}

// Every node takes the calls that change the members, also those about the leader itself.
func TestMembersThroughAnyNode(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	nodes := startThree(t)
	waitUntil(t, ctx, "the rules are raised", func() bool { return nodes[0].Status().ClusterRules >= 4 })
	leader, other, third := nodes[0], nodes[1], nodes[2]
	moved, err := third.cluster().TransferLeadership(ctx, &v1.TransferLeadershipRequest{NodeId: other.ID()})
	if err != nil || moved.GetLeaderId() != other.ID() {
		t.Fatalf("transfer: %v %v", moved, err)
	}
	waitUntil(t, ctx, "the node leads", other.IsLeader)
	other.enqueue(t, "q", "ana")
	for _, node := range nodes {
		waitUntil(t, ctx, "each node knows that leadership was handed over", func() bool {
			return slices.ContainsFunc(node.LeaderChanges(), func(c cluster.LeaderChange) bool {
				return c.Cause == cluster.HandedOver && c.LeaderID == other.ID()
			})
		})
	}
	if _, err := third.cluster().DemoteNode(ctx, &v1.DemoteNodeRequest{NodeId: other.ID()}); err != nil {
		t.Fatalf("demotion of the leader: %v", err)
	}
	voters := func(n *testNode) (count int) {
		for _, m := range n.Status().Members {
			if m.Voter {
				count++
			}
		}
		return count
	}
	waitUntil(t, ctx, "two vote", func() bool { return voters(third) == 2 && !other.IsLeader() })
	answer, err := leader.cluster().PromoteNode(ctx, &v1.PromoteNodeRequest{NodeId: other.ID()})
	if err != nil {
		t.Fatal(err)
	}
	waitUntil(t, ctx, "three vote", func() bool { return voters(third) == 3 })
	_, err = leader.cluster().DemoteNode(ctx, &v1.DemoteNodeRequest{NodeId: other.ID(), ConfigurationIndex: answer.GetConfigurationIndex() - 1})
	if reason, _, _ := rpcerr.ReasonOf(err); reason != rpcerr.StaleConfiguration {
		t.Errorf("a change from an older configuration: %v", err)
	}
}

// A node that leaves is removed, also when it leads, is told so, and ends without a failure; the others refuse it from then on.
func TestLeave(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	nodes := startThree(t)
	waitUntil(t, ctx, "the rules are raised", func() bool { return nodes[0].Status().ClusterRules >= 4 })
	leader := nodes[0]
	if _, err := leader.cluster().Leave(ctx, &v1.LeaveRequest{}); err != nil {
		t.Fatal(err)
	}
	select {
	case <-leader.Left():
	case <-ctx.Done():
		t.Fatal("the node that left does not know it")
	}
	for _, n := range nodes[1:] {
		waitUntil(t, ctx, "two members", func() bool { return len(n.Status().Members) == 2 })
	}
	_, err := nodes[1].cluster().Join(ctx, &v1.JoinRequest{NodeId: leader.ID(), RaftAddress: testenv.RefusingAddress(), ApiAddress: testenv.RefusingAddress(), Rules: fsm.Rules})
	if reason, _, _ := rpcerr.ReasonOf(err); reason != rpcerr.NodeRemoved {
		t.Errorf("the node that left joined: %v", err)
	}
}

// The refusals of a change say what the node said.
func TestMemberProblems(t *testing.T) {
	for want, err := range map[rpcerr.Reason]error{
		rpcerr.UnknownNode:        &cluster.UnknownNodeError{ID: "n"},
		rpcerr.StaleConfiguration: &cluster.ConfigurationError{Expected: 1, Now: 2},
		rpcerr.UnsafeChange:       &cluster.UnsafeChangeError{Change: "removal", ID: "n", Why: "w", Todo: "t"},
		rpcerr.NodeRemoved:        &cluster.RemovedError{ID: "n"},
		rpcerr.TransferFailed:     &cluster.TransferError{Why: "w"},
	} {
		if reason, _, _ := rpcerr.ReasonOf(memberProblem(fmt.Errorf("wrapped: %w", err))); reason != want {
			t.Errorf("%v: %s, want %s", err, reason, want)
		}
	}
	if memberProblem(cluster.ErrNotLeader) != nil {
		t.Error("every error is one of the members")
	}
}

// TestReadLog: each entry of a node's log in words, without what belongs to the jobs; waiting gives the next one.
func TestReadLog(t *testing.T) {
	t.Parallel()
	const secret = "canary-5d1"
	node := startNode(t)
	ctx := t.Context()
	made, err := node.jobs().Enqueue(ctx, &v1.EnqueueRequest{Job: &v1.NewJob{
		Kind: "mail", User: "ana", Payload: &v1.NewJob_Json{Json: `"` + secret + `"`}, Labels: map[string]string{"l": secret}, IdempotencyKey: secret,
	}})
	if err != nil {
		t.Fatal(err)
	}
	all, err := node.cluster().ReadLog(ctx, &v1.ReadLogRequest{From: 1, Limit: 1000})
	if err != nil || all.GetFirstIndex() != 1 || uint64(len(all.GetEntries())) != all.GetLastIndex() || all.GetCommitIndex() < made.GetPosition().GetIndex() {
		t.Fatal(all, err)
	}
	text := all.String()
	for _, want := range []string{"enqueue a job: mail", "user=ana", "with an idempotency key", "is a voter", "name the cluster fairlane"} {
		if !strings.Contains(text, want) {
			t.Errorf("no %q in %s", want, text)
		}
	}
	if strings.Contains(text, secret) {
		t.Errorf("a secret in %s", text)
	}
	one := all.GetEntries()[made.GetPosition().GetIndex()-1]
	if one.GetIndex() != made.GetPosition().GetIndex() || !one.GetCommitted() || one.GetRules() == 0 || one.GetBytes() == 0 || one.GetAtMs() == 0 || one.GetType() != "commands" {
		t.Error(one)
	}
	next := make(chan *v1.ReadLogResponse, 1)
	go func() {
		got, err := node.cluster().ReadLog(ctx, &v1.ReadLogRequest{From: all.GetLastIndex() + 1, WaitMs: 20_000})
		if err != nil {
			t.Error(err)
		}
		next <- got
	}()
	if _, err := node.cluster().Checkpoint(ctx, &v1.CheckpointRequest{}); err != nil {
		t.Fatal(err)
	}
	if got := <-next; len(got.GetEntries()) == 0 || got.GetEntries()[0].GetIndex() != all.GetLastIndex()+1 {
		t.Error(got)
	}
	_, err = node.cluster().ReadLog(ctx, &v1.ReadLogRequest{From: 1 << 40})
	if connect.CodeOf(err) != connect.CodeNotFound {
		t.Error(err)
	}
}
