package explain

import (
	"testing"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// TestBrief: a reason in a table is short, and says first what binds whatever the lanes do.
func TestBrief(t *testing.T) {
	lane := func(memory uint64) *fsm.LaneName {
		return &fsm.LaneName{Worker: "w", Spec: &logv1.Lane{Chain: []string{"q"}, Slots: 1, MemoryBytes: memory}}
	}
	one, two, large := lane(0), lane(0), lane(32<<30)
	full := func(l *fsm.LaneName) fsm.Constraint {
		return fsm.Constraint{Kind: fsm.BoundLaneFull, Lane: l, Value: 1, Most: 1}
	}
	behind := fsm.Constraint{Kind: fsm.BoundBehind, Lane: one, Value: 17}
	for _, c := range []struct {
		lane  *fsm.LaneName
		bound []fsm.Constraint
		want  string
		stuck bool
	}{
		{one, nil, "other jobs are ahead", false},
		{one, []fsm.Constraint{behind}, "17 jobs ahead", false},
		{one, []fsm.Constraint{full(one), behind}, "1 lane full, 17 jobs ahead", false},
		{one, []fsm.Constraint{full(one), full(two)}, "2 lanes full", false},
		{one, []fsm.Constraint{full(one), {Kind: fsm.BoundWorkerDraining, Lane: one}}, "1 lane full", false},
		{one, []fsm.Constraint{full(one), {Kind: fsm.BoundWorkerDraining, Lane: two}}, "2 lanes unavailable", false},
		{large, []fsm.Constraint{{Kind: fsm.BoundLaneMemory, Lane: large, Value: 16 << 30}}, "1 lane low on memory", false},
		{nil, []fsm.Constraint{{Kind: fsm.BoundLaneMemory, Lane: lane(8 << 30), Value: 16 << 30}}, "no lane has 16 GiB", true},
		{nil, []fsm.Constraint{{Kind: fsm.BoundNoLane}}, "no worker serves it", true},
		{one, []fsm.Constraint{full(one), {Kind: fsm.BoundUserQueueLimit, Value: 3, Most: 3}}, "user at the queue's limit, 3 of 3", false},
		{one, []fsm.Constraint{{Kind: fsm.BoundQueueLimit, Value: 1, Most: 1}, {Kind: fsm.BoundQueuePaused}}, "queue is paused", true},
		{one, []fsm.Constraint{{Kind: fsm.BoundCoordinator, Busy: 12}}, "coordinator is running job 12", false},
		{one, []fsm.Constraint{{Kind: fsm.BoundLimitRate, Limit: "llm", Resource: "starts"}, behind}, "limit llm is at its rate", false},
		{one, []fsm.Constraint{{Kind: fsm.BoundLimitRunning, Limit: "site", LimitKey: "x", Value: 2, Most: 2}}, "limit site is full, 2 of 2", false},
		{one, []fsm.Constraint{{Kind: fsm.BoundLimitPaused, Limit: "llm", UntilMs: 30_000}}, "limit llm is paused until 00:00:30Z", false},
		{one, []fsm.Constraint{{Kind: fsm.BoundLimitPaused, Limit: "llm", UntilMs: 30_000}, {Kind: fsm.BoundLimitPaused, Limit: "site"}}, "limit site is paused", true},
		{one, []fsm.Constraint{{Kind: fsm.BoundAffinity, Lane: one}}, "1 lane warm for other jobs", false},
	} {
		a := &fsm.WhyAnswer{Job: &logv1.Job{State: logv1.State_STATE_PENDING}, Lane: c.lane, Constraints: c.bound}
		if got, stuck := Brief(a); got != c.want || stuck != c.stuck {
			t.Errorf("%+v: %q %v, want %q %v", c.bound, got, stuck, c.want, c.stuck)
		}
	}
}
