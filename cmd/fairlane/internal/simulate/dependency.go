package simulate

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// renumbered returns a recorded job with the simulated IDs of its batch and its prerequisites. It
// returns false if one of them was refused.
func (e *engine) renumbered(job *logv1.NewJob) (*logv1.NewJob, bool) {
	if len(job.GetLimits().GetAfter()) == 0 && job.GetLimits().GetBatch() == 0 {
		return job, true
	}
	job = proto.CloneOf(job)
	l := job.GetLimits()
	for i, id := range l.GetAfter() {
		l.After[i] = e.placeNow(id)
	}
	slices.Sort(l.GetAfter())
	l.After = slices.Compact(l.GetAfter())
	if l.GetBatch() != 0 {
		if l.Batch = proto.Uint64(e.placeNow(l.GetBatch())); l.GetBatch() == 0 {
			return nil, false
		}
	}
	return job, !slices.Contains(l.GetAfter(), 0)
}

func (e *engine) seal(recorded uint64) error {
	return e.apply([]*logv1.Command{{Op: &logv1.Command_SealBatch{SealBatch: &logv1.SealBatch{Job: e.placeNow(recorded)}}}})
}

// stalls reports whether the scheduled jobs wait only for jobs that nobody runs, or for a seal or
// a signal that was not recorded. Going on would report such a batch as expired a day later.
func (e *engine) stalls(next int64) bool {
	if len(e.live) > 0 || e.step < len(e.h.steps) || e.scheduled() == 0 {
		e.stalled = 0
		return false
	}
	if e.stalled += next - e.now; e.stalled <= idleLimit {
		return false
	}
	e.stalled = 0
	return !e.awaitsLimit() && !slices.ContainsFunc(jobsIn(e.m, logv1.State_STATE_SCHEDULED), func(j *logv1.Job) bool {
		return j.GetPrerequisites().GetUnfinished() == 0 && !j.GetPrerequisites().GetOpen() && !fsm.IsSuspended(j)
	})
}
