package simulate

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/joblist"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

const baselineText = "the same workers and limits with every queue in the mode fifo and affinity_wait=0"

// forList returns the changes for one side of a list's simulation.
func (c *Changes) forList(baseline bool) Changes {
	side := *c
	side.Settings = &logv1.Settings{Limits: &logv1.Limits{LeaseMs: proto.Int64(foreverMs), HeartbeatMs: proto.Int64(foreverMs / 3)}}
	proto.Merge(side.Settings, c.Settings)
	if !baseline {
		return side
	}
	side.Settings.DefaultMode, side.Settings.AffinityWaitMs = logv1.Mode_MODE_FIFO.Enum(), proto.Int64(0)
	side.Queues = nil
	for _, q := range c.Queues {
		q = proto.CloneOf(q)
		if s := q.GetSettings(); s != nil {
			s.Mode, s.AffinityWaitMs = nil, nil
		}
		side.Queues = append(side.Queues, q)
	}
	return side
}

func (c *Changes) usesShares() bool {
	return c.Settings.GetDefaultMode() == logv1.Mode_MODE_SHARE ||
		slices.ContainsFunc(c.Queues, func(q *logv1.SetQueue) bool { return q.GetSettings().GetMode() == logv1.Mode_MODE_SHARE })
}

// checkForList rejects timeouts, with which the two sides would not run the same jobs.
func (c *Changes) checkForList() error {
	timesOut := func(l *logv1.Limits) bool {
		return cmp.Or(l.GetLeaseMs(), l.GetHeartbeatMs(), l.GetMaxRunMs(), l.GetStartWithinMs()) != 0
	}
	if timesOut(c.Settings.GetLimits()) || slices.ContainsFunc(c.Queues, func(q *logv1.SetQueue) bool {
		s := q.GetSettings()
		return timesOut(s.GetLimits()) || s.GetLeaseCeilingMs() != 0 || s.GetMaxRunCeilingMs() != 0
	}) {
		return &RefusedError{"a settings change", "every job of a list runs to completion, so omit lease, heartbeat, max_run, start_within and their ceilings"}
	}
	return c.checkLimits(nil)
}

// CheckFit returns an error with a remedy if no added worker could run the job, even when idle.
func (c *Changes) CheckFit(j *joblist.Job) error {
	needs, err := scheduler.ParseAmounts(j.Needs)
	if err != nil {
		return err
	}
	within := func(budget uint64) bool { return budget == 0 || j.MemoryBytes <= budget }
	var serves, equipped string // a worker that has the queue, and one that also has the resources
	for _, w := range c.Workers {
		resources := forWorker(c.Resources, w.Name, nil)
		lacks := slices.ContainsFunc(needs, func(a scheduler.Amount) bool { return a.Count > int64(resources[a.Name]) })
		for _, l := range w.Lanes {
			switch {
			case !slices.Contains(l.GetChain(), j.Queue) && !slices.Contains(l.GetChain(), scheduler.Any):
			case lacks:
				serves = w.Name
			case !within(l.GetMemoryBytes()) || !within(forWorker(c.Memory, w.Name, 0)):
				equipped = w.Name
			default:
				return nil
			}
		}
	}
	switch {
	case equipped != "":
		return fmt.Errorf("the job needs %s of memory and fits no worker: raise the budget of %q with --memory, or that of its lane", input.SizeText(j.MemoryBytes), equipped)
	case serves != "":
		return fmt.Errorf("the job needs %s and fits no worker: give one at least that much, as in --resources '%s=%s'", j.Needs, serves, j.Needs)
	}
	return fmt.Errorf("no worker serves the queue %s: add one, as in --worker 'extra=%s:8'", j.Queue, j.Queue)
}
