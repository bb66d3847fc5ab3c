package fsm

import (
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A worker cannot see what a handler does outside steps, so it can suspend a job that is not idle. When
// such a branch continues, the worker reports busy_ms. The job then runs again, and the same waits
// block for longer, so that the branch gets there in time.

// extendHolds reports whether a job that was suspended for these waits should run again. j is an edit.
func (m *machine) extendHolds(j *logv1.Job, waits []*checkpoint, busyMs int64) bool {
	hold := int64(maxHoldMs)
	for _, w := range waits {
		hold = min(hold, w.HoldMs)
	}
	// A handler that again continues just after its waits have raised is only reacting to that.
	if busyMs <= hold/holdFactor || hold == maxHoldMs {
		return false
	}
	hold = min(hold+minHoldMs+busyMs*holdFactor, maxHoldMs)
	for _, w := range waits {
		m.changeCheckpoint(j, w, func(w *checkpoint) { w.HoldMs = max(w.HoldMs, hold) })
	}
	return true
}

// waitHold returns a wait's hold for the job's live claim. A hold must not make that exceed max_run.
func (m *machine) waitHold(j *logv1.Job, w *checkpoint) int64 {
	if w.HoldMs == 0 {
		return 0
	}
	if c, _ := m.claims.Get(j.Fence); c.runEnds > 0 && c.runEnds-m.lease <= holdMarginMs {
		return 0
	}
	return w.HoldMs
}

// takeBusy returns the busy_ms that was reported for a suspension, in its outcome or before that.
func takeBusy(j *logv1.Job, s *logv1.Suspend) int64 {
	early := j.Resume.GetReplay().GetBusyMs()
	if early != 0 {
		editReplay(j).BusyMs = 0
	}
	return max(s.BusyMs, early)
}

// reportBusy is for a branch that has outlived its handler, so the report can arrive before or after the
// suspension. It does nothing unless it is about the job's latest claim, and from that claim's session.
func (m *machine) reportBusy(s *logv1.SaveCheckpoints, res *logv1.Result) {
	session, refusal := m.touch(s.Session)
	if res.Refusal = refusal; refusal != nil {
		return
	}
	out := &logv1.SaveResult{Replay: true}
	if res.Value = (&logv1.Result_Save{Save: out}); s.BusyMs > MaxLateBusyMs {
		return
	}
	if _, old, live := m.held(session.id, s.Fence); live {
		if old.Job.State == running {
			rec := old.Edit()
			editReplay(rec.Job).BusyMs = s.BusyMs
			m.put(old, rec)
		}
		return
	}
	id, _ := m.finishes.get(s.Fence)
	old, ok := m.jobs.Find(id)
	if !ok || old.Job.Resume.GetSuspension().GetSession() != session.id || old.Finish.GetFence() != s.Fence {
		return
	}
	rec := old.Edit()
	j := rec.Job
	waits := slices.DeleteFunc(slices.Collect(m.checkpointsOf(j, waitCheckpoint)), func(w *checkpoint) bool {
		return w.Job != j.Id || w.Attempt != j.Attempt
	})
	if m.extendHolds(j, waits, s.BusyMs) {
		m.resume(old, rec, logv1.StepKind_STEP_KIND_DUE)
		out.Resumed = j.Id
	}
}
