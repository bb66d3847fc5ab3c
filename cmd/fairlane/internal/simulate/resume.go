package simulate

import (
	"slices"
	"strconv"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// child is one that a recorded run enqueued, with its recorded origin.
type child struct {
	id uint64
	*logv1.NewChild
}

// noteChildren keeps the children of a command for the next planned run of their parent. A run that
// is released has no plan, so the one after it enqueues them.
func (h *history) noteChildren(parent *run, c *logv1.EnqueueChildren, res *logv1.ChildrenResult) {
	if parent == nil {
		return
	}
	p := h.planOf(parent.job)
	for i, id := range res.GetJobs() {
		p.children = append(p.children, child{id, c.GetChildren()[i]})
		if id > h.lastBefore {
			h.children[id] = true
		}
	}
}

// enqueueChildren is for a run that ends now. Each child has its own command, because it can name the one before it.
func (e *engine) enqueueChildren(t *task) error {
	for _, one := range t.children {
		job, ok := e.renumbered(one.GetJob())
		if !ok {
			e.refuse(one.id)
			continue
		}
		c := &logv1.EnqueueChildren{Session: t.session, Fence: t.fence,
			Children: []*logv1.NewChild{{Name: one.GetName(), Job: job, HasPriority: one.GetHasPriority()}}}
		results, err := e.applied([]*logv1.Command{{Op: &logv1.Command_EnqueueChildren{EnqueueChildren: c}}})
		if err != nil {
			return err
		}
		made := results[0].GetChildren().GetJobs()
		if len(made) == 0 {
			e.refuse(one.id)
			continue
		}
		e.ids[one.id], e.former[made[0]] = made[0], one.id
		for _, name := range slices.Clone(e.signals[one.id]) {
			if err := e.signal(&logv1.SignalJob{Job: one.id, Name: name}); err != nil {
				return err
			}
		}
		delete(e.signals, one.id)
	}
	return nil
}

// noteSteps keeps for the next planned run that it renewed the job's attempts.
func (h *history) noteSteps(r *run, s *logv1.SaveCheckpoints, res *logv1.SaveResult) {
	isStep := func(c *logv1.NewCheckpoint) bool { return c.GetType() == logv1.CheckpointType_CHECKPOINT_TYPE_STEP }
	if r != nil && res.GetRenewed() && slices.ContainsFunc(s.GetCheckpoints(), isStep) {
		h.planOf(r.job).stepped = true
	}
}

// noteResumed takes the waits from a job's latest run, whose worker has withdrawn the suspension.
func (h *history) noteResumed(job uint64) {
	if p := h.plans[job]; p != nil && len(p.runs) > 0 {
		p.runs[len(p.runs)-1].waits = nil
	}
}

// waitsOf returns the waits for which a run has just suspended its job, with the time that they have left.
func waitsOf(m *fsm.Machine, r *run) (waits []*logv1.NewWait) {
	numbers := slices.Sorted(slices.Values(r.outcome.GetSuspend().GetWaits()))
	if len(numbers) == 0 {
		return nil
	}
	job, _ := m.Job(fsm.JobID(r.job))
	attempt, children := job.GetAttempt(), 0
	if job.GetState() == logv1.State_STATE_RUNNING { // it was claimed again in the same entry
		attempt--
	}
	m.Checkpoints(fsm.JobID(r.job), fsm.CheckpointKey{Type: logv1.CheckpointType_CHECKPOINT_TYPE_WAIT}, func(c *logv1.CheckpointRecord, _ bool) bool {
		// A wait has an older attempt if the job ran again without waiting for it.
		if _, found := slices.BinarySearch(numbers, c.GetNumber()); found && c.GetAttempt() == attempt {
			w := &logv1.NewWait{Name: c.GetName(), Children: c.GetChildren()}
			if children += len(w.Children); len(w.Children) == 0 {
				w.TimeoutMs = min(max(c.GetDueMs()-r.end, 1), fsm.MaxSignalTimeoutMs)
			}
			if children <= fsm.MaxCheckpoints {
				waits = append(waits, w)
			}
		}
		return len(waits) < fsm.MaxJobsAtOnce
	})
	return waits
}

// saveProgress is for a run that ends now. It saves one step in place of all, and begins the run's waits.
func (e *engine) saveProgress(t *task) error {
	suspends := len(t.outcome.GetSuspend().GetWaits()) > 0
	if !suspends && (!t.stepped || t.outcome == nil) {
		return nil
	}
	s := &logv1.SaveCheckpoints{Session: t.session, Fence: t.fence, Replay: true}
	if t.stepped {
		s.Checkpoints = []*logv1.NewCheckpoint{{Type: logv1.CheckpointType_CHECKPOINT_TYPE_STEP, Name: strconv.FormatUint(t.fence, 10)}}
	}
	for _, w := range t.waits {
		now := &logv1.NewWait{Name: w.GetName(), TimeoutMs: w.GetTimeoutMs()}
		for _, id := range w.GetChildren() {
			now.Children = append(now.Children, e.numberNow(id))
		}
		s.Waits = append(s.Waits, now)
	}
	results, err := e.applied([]*logv1.Command{{Op: &logv1.Command_SaveCheckpoints{SaveCheckpoints: s}}})
	if err != nil || !suspends {
		return err
	}
	suspend := &logv1.Suspend{}
	for _, w := range results[0].GetSave().GetWaits() {
		suspend.Waits = append(suspend.Waits, w.GetNumber())
	}
	if t.outcome = (&logv1.Finish{Outcome: &logv1.Finish_Suspend{Suspend: suspend}}); len(suspend.Waits) == 0 {
		t.outcome.Outcome = &logv1.Finish_Snooze{Snooze: &logv1.Snooze{}}
	}
	return nil
}

// signal sends a recorded signal, or keeps it for a child that its parent has not enqueued yet.
func (e *engine) signal(s *logv1.SignalJob) error {
	if _, made := e.ids[s.GetJob()]; !made && e.h.children[s.GetJob()] {
		e.signals[s.GetJob()] = append(e.signals[s.GetJob()], s.GetName())
		return nil
	}
	return e.apply([]*logv1.Command{{Op: &logv1.Command_SignalJob{SignalJob: &logv1.SignalJob{Job: e.numberNow(s.GetJob()), Name: s.GetName()}}}})
}

// signalStep returns the step for a signal that was stored. It names the job by its origin.
func signalStep(m *fsm.Machine, s *logv1.SignalJob, res *logv1.SignalResult) step {
	j, _ := m.Job(fsm.JobID(res.GetJob()))
	return step{signal: &logv1.SignalJob{Job: uint64(fsm.OriginOf(j)), Name: s.GetName()}}
}

// withCause returns the outcome of a run with the simulated ID of the child that failed it, if one did.
func (e *engine) withCause(outcome *logv1.Finish) *logv1.Finish {
	if cause := outcome.GetFailure().GetCause(); cause != 0 {
		return failure(&logv1.Failure{Discard: true, Cause: e.numberNow(cause)})
	}
	return outcome
}
