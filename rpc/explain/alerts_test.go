package explain

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/failures"
)

const minute = 60_000

// waitingQueue in which the oldest job has waited for so long, bound by these.
func waitingQueue(name string, waitMs int64, lane *fsm.LaneName, bound ...fsm.Constraint) WaitingQueue {
	job := &logv1.Job{Id: 7, Queue: name, User: "ana", Kind: "mail", State: logv1.State_STATE_PENDING, MemoryBytes: 16 << 30}
	queue := &logv1.Queue{Name: name, Counts: &logv1.Counts{Pending: 12}}
	return WaitingQueue{
		QueueStatus: fsm.QueueStatus{Queue: queue, OldestWaitMs: waitMs, Oldest: job},
		Why:         &fsm.WhyAnswer{Job: job, ClockMs: 100 * minute, Lane: lane, Constraints: bound, Steps: &logv1.Steps{}},
	}
}

// TestAlerts: the first sentence names what is wrong, and what is ordinary is none.
func TestAlerts(t *testing.T) {
	lane := &fsm.LaneName{Worker: "w1", Spec: &logv1.Lane{Chain: []string{"q"}, Slots: 1, MemoryBytes: 8 << 30}}
	kind := failures.Kind{Queue: "q", Kind: "mail"}
	failing := func(lastGood int64) failures.Report {
		return failures.Report{
			Groups: []failures.Group{{Kind: kind, Error: "no server", Count: 9, Worker: "w1", Job: 5, FirstMs: 90 * minute}},
			Kinds:  map[failures.Kind]failures.Ends{kind: {Ended: 12, Failed: 9, LastGoodMs: lastGood}},
		}
	}
	away := []*v1.NodeReport{
		{Member: &v1.Member{NodeId: "n1", Voter: true}, Status: &v1.StatusResponse{}}, {Member: &v1.Member{NodeId: "n2", ApiAddress: "10.0.0.2:7171", Voter: true}, Unreachable: "no route."},
	}
	missed := func(names ...string) (list []fsm.MissedTimes) {
		for i, name := range names {
			list = append(list, fsm.MissedTimes{Schedule: &logv1.Schedule{Name: name}, Tick: &logv1.TickRecord{Count: 1, LastMs: int64(60-i) * minute}, Count: 4, GoesOn: true})
		}
		return list
	}
	behind := func(limit fsm.Constraint) Situation {
		return Situation{Queues: []WaitingQueue{waitingQueue("q", 2*minute, lane, limit)}}
	}
	const exhausted = "Limit llm is exhausted, and jobs in queue q wait for it."
	const bad, look = v1.AlertLevel_ALERT_LEVEL_BAD, v1.AlertLevel_ALERT_LEVEL_LOOK
	for _, c := range []struct {
		what  string
		now   Situation
		level v1.AlertLevel // 0: no alert
		title string
	}{
		{"a full lane", Situation{Queues: []WaitingQueue{waitingQueue("q", 50*minute, lane, fsm.Constraint{Kind: fsm.BoundLaneFull, Lane: lane, Value: 1, Most: 1})}}, 0, ""},
		{"a job that just came", Situation{Queues: []WaitingQueue{waitingQueue("q", 1000, nil, fsm.Constraint{Kind: fsm.BoundNoLane, Queue: "q", User: "ana"})}}, 0, ""},
		{"no lane", Situation{Queues: []WaitingQueue{waitingQueue("q", 18*minute, nil, fsm.Constraint{Kind: fsm.BoundNoLane, Queue: "q", User: "ana"})}}, bad, "No worker serves queue q."},
		{"no handler", Situation{Queues: []WaitingQueue{waitingQueue("q", 18*minute, nil, fsm.Constraint{Kind: fsm.BoundNoHandler, Queue: "q", User: "ana", JobKind: "mail"})}},
			bad, `No worker handles jobs of kind "mail" in queue q.`},
		{"a lane that is too small", Situation{Queues: []WaitingQueue{waitingQueue("q", 18*minute, nil, fsm.Constraint{Kind: fsm.BoundLaneMemory, Lane: lane, Value: 16 << 30, Most: 8 << 30})}},
			bad, "The oldest job in queue q is too large for every lane: it needs 16 GiB, and the largest lane that serves it has 8 GiB."},
		{"a user at a limit", Situation{Queues: []WaitingQueue{waitingQueue("q", 2*minute, lane, fsm.Constraint{Kind: fsm.BoundUserQueueLimit, Queue: "q", User: "ana", Value: 3, Most: 3})}},
			look, "User ana is at the limit of 3 running jobs in queue q."},
		{"a paused queue", Situation{Queues: []WaitingQueue{waitingQueue("q", 10, lane, fsm.Constraint{Kind: fsm.BoundQueuePaused, Queue: "q"})}}, look, "Queue q is paused and has pending jobs."},
		{"a limit paused without an end", behind(fsm.Constraint{Kind: fsm.BoundLimitPaused, Limit: "llm"}), look, "Limit llm is paused, and jobs in queue q wait for it."},
		{"a limit paused for a while", behind(fsm.Constraint{Kind: fsm.BoundLimitPaused, Limit: "llm", UntilMs: 101 * minute}), look, exhausted},
		{"a short debt", behind(fsm.Constraint{Kind: fsm.BoundLimitRate, Limit: "llm", Resource: "cost", Value: -5, UntilMs: 160 * minute}), look, exhausted},
		{"a slow rate", behind(fsm.Constraint{Kind: fsm.BoundLimitRate, Limit: "llm", Resource: "starts", UntilMs: 900 * minute}), look, exhausted},
		{"a long debt", behind(fsm.Constraint{Kind: fsm.BoundLimitRate, Limit: "llm", PerUser: true, User: "ana", Resource: "cost", Value: -5, UntilMs: 220 * minute}),
			look, "Limit llm for user ana has a cost debt of 5 and admits no job for another 2 h."},
		{"a node that is away", Situation{Nodes: away}, bad, "Node 10.0.0.2:7171 is unreachable."},
		{"a kind that fails always", Situation{Failures: failing(80 * minute)}, bad, `Every job of kind "mail" in queue q is failing: 9 in the last 10 min.`},
		{"a kind that fails often", Situation{Failures: failing(99 * minute)}, look, `9 of 12 jobs of kind "mail" in queue q failed in the last 10 min.`},
		{"a missed time", Situation{Missed: []fsm.MissedTimes{{Schedule: &logv1.Schedule{Name: "nightly"}, Tick: &logv1.TickRecord{Count: 1, LastMs: 60 * minute}}}},
			bad, "Schedule nightly did not run when it was due 40 min ago."},
		{"a time missed before a good one", Situation{Missed: missed("nightly")}, look, "Schedule nightly missed 4 fire times in the last day, most recently 40 min ago."},
		{"an outage that all have behind them", Situation{Missed: missed("nightly", "hourly")}, look, "2 schedules missed 8 fire times in the last day, most recently 40 min ago."},
	} {
		c.now.ClockMs, c.now.LeaderID = 100*minute, "n1"
		list := Alerts(&c.now)
		switch {
		case c.level == 0 && len(list) == 0:
		case len(list) != 1 || list[0].GetLevel() != c.level || list[0].GetTitle() != c.title:
			t.Errorf("%s: %v, want %v %q", c.what, list, c.level, c.title)
		}
	}
	three := func(reached ...string) (nodes []*v1.NodeReport) { // roles of those that answer n1
		for i := range 3 {
			node := &v1.NodeReport{Member: &v1.Member{NodeId: fmt.Sprint("n", i+1), Voter: true}}
			if i < len(reached) {
				node.Status = &v1.StatusResponse{Role: reached[i]}
			}
			nodes = append(nodes, node)
		}
		return nodes
	}
	for want, nodes := range map[string][]*v1.NodeReport{
		"This node cannot reach a majority: 1 of 3 voters are reachable, and a quorum needs 2.": three("candidate"),
		"There is no leader, although a majority is reachable.":                                 three("follower", "follower"),
		"This node is not receiving Raft messages from the leader, node n2.":                    three("candidate", "leader"),
	} {
		if list := Alerts(&Situation{NodeID: "n1", Nodes: nodes}); list[0].GetKind() != "no_leader" || list[0].GetTitle() != want {
			t.Errorf("%v: %v, want %s", nodes, list[0], want)
		}
	}
	all := Alerts(&Situation{ClockMs: 100 * minute, Nodes: away, Failures: failing(99 * minute)})
	if len(all) != 3 || all[0].GetKind() != "no_leader" || all[1].GetKind() != "node_away" || all[2].GetLevel() != look || !strings.Contains(all[2].GetDetail(), "all on worker w1") {
		t.Errorf("worst first: %v", all)
	}
}

// TestShortageAlert: a shortage is an alert even if a large share of the disk is free.
func TestShortageAlert(t *testing.T) {
	disk := &v1.Disk{FreeBytes: 200 << 20, TotalBytes: 600 << 20, Shortage: "/data needs 9 MiB more"}
	list := Alerts(&Situation{LeaderID: "a", Nodes: []*v1.NodeReport{{Member: &v1.Member{NodeId: "a"}, Status: &v1.StatusResponse{Disk: disk}}}})
	if len(list) != 1 || list[0].GetLevel() != v1.AlertLevel_ALERT_LEVEL_BAD || list[0].GetNodeId() != "a" || !strings.Contains(list[0].GetDetail(), disk.GetShortage()) {
		t.Errorf("alerts: %v", list)
	}
}

func TestIsolationAlerts(t *testing.T) {
	passed := func(id uint64, queue string, ms int64, holder string) fsm.PassedJob {
		return fsm.PassedJob{Job: &logv1.Job{Id: id, Queue: queue}, PassedMs: ms, Holder: holder}
	}
	var got []string
	for _, a := range Alerts(&Situation{LeaderID: "a", ClockMs: noon,
		BackedOff: []fsm.WorkerView{{Name: "bad", Backoffs: []fsm.BackoffView{{Queue: "q", Kind: "k", AllUsers: true, Failures: 5}}}},
		Passed:    []fsm.PassedJob{passed(1, "q", 61_000, ""), passed(2, "q", 90_000, "w"), passed(3, "r", 59_000, "")},
	}) {
		got = append(got, fmt.Sprintf("%s %s worker=%s job=%d count=%d", a.GetLevel(), a.GetKind(), a.GetWorker(), a.GetJob(), a.GetCount()))
	}
	slices.Sort(got)
	if want := []string{
		"ALERT_LEVEL_LOOK job_passed worker=w job=2 count=2",
		"ALERT_LEVEL_LOOK worker_backoff worker=bad job=0 count=5",
	}; !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}
