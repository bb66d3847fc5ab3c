package explain

import (
	"fmt"
	"testing"

	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/history"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

func TestAlertLevels(t *testing.T) {
	attempts := func(succeeded, failed, retrying, agoMs int64) Situation {
		return Situation{Attempts: []QueueAttempts{{Queue: "q", Retrying: retrying, Sample: history.Sample{Succeeded: succeeded, Failed: failed, LastFailedMs: 100*minute - agoMs}}}}
	}
	jobs := func(unfinished, finished int64) Situation {
		return Situation{Capacities: []fsm.Capacity{{LimitUsage: fsm.LimitUsage{Limit: "max_jobs", Used: unfinished + finished, Most: 1000, Reserve: 50}, Evictable: finished}}}
	}
	node := func(status *v1.StatusResponse) Situation {
		return Situation{Nodes: []*v1.NodeReport{{Status: &v1.StatusResponse{Role: "leader"}}, {Status: status}}}
	}
	disk := func(freeMiB, totalMiB, stateMiB uint64) Situation {
		return node(&v1.StatusResponse{Disk: &v1.Disk{FreeBytes: freeMiB << 20, TotalBytes: totalMiB << 20}, Totals: &v1.Totals{StateBytes: stateMiB << 20}})
	}
	schedule := func(failed int64) Situation {
		return Situation{FailingSchedules: []fsm.FailingSchedule{{Schedule: &logv1.Schedule{Name: "s"}, InARow: failed}}}
	}
	rate := func(waitedMs, opensInMs int64) Situation {
		return Situation{Queues: []WaitingQueue{waitingQueue("q", waitedMs, &fsm.LaneName{}, fsm.Constraint{Kind: fsm.BoundLimitRate, UntilMs: 100*minute + opensInMs})}}
	}
	for what, c := range map[string]struct {
		now   Situation
		level v1.AlertLevel
		kind  string
	}{
		"a retry storm":                       {attempts(0, 200, 200, 30*minute), critical, "attempts_failing"},
		"a third fails":                       {attempts(200, 100, 3, 0), warning, "attempts_failing"},
		"a tenth fails":                       {now: attempts(9000, 1000, 500, 0)},
		"bad luck in a small sample":          {now: attempts(14, 6, 6, 0)},
		"half of a small sample":              {attempts(5, 5, 0, minute), warning, "attempts_failing"},
		"a storm whose jobs were cancelled":   {now: attempts(0, 200, 0, 6*minute)},
		"a storm from before a restart":       {attempts(0, 0, 200, 0), warning, "attempts_failing"},
		"finished jobs at the eviction level": {now: jobs(10, 866)},
		"a large backlog":                     {jobs(760, 0), warning, "state_full"},
		"eviction does not keep up":           {jobs(10, 900), warning, "state_full"},
		"refusals at the reserve":             {jobs(950, 0), critical, "state_full"},
		"no space for two snapshots":          {disk(2000, 10_000, 1000), warning, "disk_low"},
		"a full disk":                         {disk(0, 10_000, 1), critical, "disk_low"},
		"4% of a medium disk":                 {disk(2000, 50_000, 1), warning, "disk_low"},
		"4% of a large disk":                  {now: disk(40_000, 1_000_000, 1)},
		"a wrong clock":                       {node(&v1.StatusResponse{NotLeading: "its clock is wrong"}), warning, "node_unhealthy"},
		"a lagging node":                      {node(&v1.StatusResponse{NotReady: "it is behind"}), warning, "node_unhealthy"},
		"two failed runs":                     {schedule(2), warning, "schedule_failing"},
		"ten failed runs":                     {schedule(10), critical, "schedule_failing"},
		"a rate that smooths a burst":         {now: rate(20_000, 100)},
		"a rate that does not keep up":        {rate(minute, 100), warning, "limit_exhausted"},
		"a rate that is used up for an hour":  {rate(5000, 60*minute), warning, "limit_exhausted"},
	} {
		c.now.ClockMs, c.now.LeaderID = 100*minute, "n1"
		list := append(Alerts(&c.now), nil)
		if len(list) > 2 || list[0].GetLevel() != c.level || list[0].GetKind() != c.kind {
			t.Errorf("%s: got %v, want %v %s", what, list, c.level, c.kind)
		}
	}
}

func TestKindsOfAlertsTakeTurns(t *testing.T) {
	s := Situation{LeaderID: "n1", FailingSchedules: []fsm.FailingSchedule{{InARow: 10}}}
	for i := range 50 {
		s.Queues = append(s.Queues, waitingQueue(fmt.Sprint("q", i), minute, nil, fsm.Constraint{Kind: fsm.BoundNoLane}))
	}
	if list := Alerts(&s); len(list) != 51 || list[1].GetKind() != "schedule_failing" {
		t.Errorf("got %v", list)
	}
}
