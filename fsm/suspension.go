package fsm

import (
	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A suspended job is scheduled. Its due time is the earliest deadline of its waits, or 0 if it waits
// only for children. What it waits for is state and not an event, so it does not matter which comes first.

// IsSuspended reports whether a job waits for children, a quota, a signal or the end of a sleep.
func IsSuspended(j *logv1.Job) bool { return j.GetResume().GetSuspension() != nil }

func awaitsChildren(j *logv1.Job) bool {
	s := j.GetResume().GetSuspension()
	return s != nil && (s.ForChildren || !s.Recorded && s.Signal == "" && s.Quota == nil)
}

func (f *facts) awaitsSignal(j *logv1.Job, name string) bool {
	s := j.Resume.GetSuspension()
	if s.GetSignal() == name || !s.GetRecorded() {
		return s.GetSignal() == name
	}
	w := f.openWaitFor(j, name)
	return w != nil && w.Attempt == j.Attempt
}

func checkSuspend(s *logv1.Suspend) *logv1.Refusal {
	timeout, busy := s.GetTimeoutMs(), s.GetBusyMs()
	if len(s.GetWaits()) > 0 {
		return firstOf(checkCount("waits", len(s.Waits), MaxReplayRecords), checkCount("skipped", len(s.Skipped), MaxReplayRecords+MaxCheckpoints),
			within("busy_ms", &busy, 0, mostMillis))
	}
	if s.GetSignal() == "" {
		return within("timeout_ms", &timeout, 0, 0)
	}
	return firstOf(checkText("signal", s.GetSignal(), 1, MaxCheckpointNameBytes), within("timeout_ms", &timeout, 1, MaxSignalTimeoutMs))
}

// isSet reports whether a stored signal, which may be nil, ends a job's wait. A retry forgets timeouts.
func isSet(signal *checkpoint, j *logv1.Job) bool {
	return signal != nil && (!signal.TimedOut || signal.Job == j.Id)
}

// suspend stores the edit of a job whose claim has just ended.
func (m *machine) suspend(old, rec *jobRec, f *logv1.Finish) {
	j, s := rec.Job, f.GetSuspend()
	due, resumed := int64(0), logv1.StepKind_STEP_KIND_CHILDREN_ENDED
	waits, suspension := hasUnfinishedChildren(j), &logv1.Suspension{Signal: s.GetSignal()}
	var stepFields []byte
	if len(s.GetWaits()) > 0 {
		suspension, due, resumed = m.suspensionForWaits(j, s, f.GetSession())
		waits = resumed == 0
	} else if s.GetSignal() != "" {
		signal := m.checkpointOf(j, signalCheckpoint, s.GetSignal())
		if signal == nil && withinCheckpointLimits(j, 1, sizeOf(&checkpoint{Name: s.GetSignal()})) != nil { // the timeout could not be stored
			j.Error = signalLimitError
			j.Charged++
			m.again(old, rec, 0, ending{state: failed, never: true, last: logv1.StepKind_STEP_KIND_DISCARDED})
			return
		}
		due, resumed, waits = later(m.wall, s.GetTimeoutMs()), logv1.StepKind_STEP_KIND_SIGNALED, !isSet(signal, j)
		if signal != nil && signal.TimedOut {
			resumed = logv1.StepKind_STEP_KIND_SIGNAL_TIMED_OUT
		}
	} else if quota := j.Resume.GetFullQuota(); !waits && quota != nil && quota.Attempt == j.Attempt {
		due, resumed, waits = m.postponedUntil(j), logv1.StepKind_STEP_KIND_DUE, m.isStillFull(j, quota)
		suspension.Quota, stepFields = quota, quotaStepFields()
	}
	r := editResume(j)
	r.Resumes, r.FullQuota, j.StartByMs = true, nil, 0
	m.note(rec, logv1.StepKind_STEP_KIND_SUSPENDED, due, stepFields...)
	if !waits {
		m.resume(old, rec, resumed, stepFields...)
		return
	}
	r.Suspension, suspension.SinceMs = suspension, m.wall
	if m.schedule(old, rec, due); j.State == scheduled { // else it was superseded
		m.jobEvent(JobSuspended, j)
	}
}

// resume stores an edit whose suspension has ended.
func (m *machine) resume(old, rec *jobRec, why logv1.StepKind, stepFields ...byte) {
	editResume(rec.Job).Suspension, rec.Job.DueMs = nil, 0
	m.note(rec, why, 0, stepFields...)
	m.pendInPlace(old, rec)
}

// endSuspension is for a suspended job that is due.
func (m *machine) endSuspension(old *jobRec) {
	if awaitedQuota(old.Job) != nil {
		m.recheckQuota(old)
		return
	}
	rec, s, why := old.Edit(), old.Job.Resume.Suspension, logv1.StepKind_STEP_KIND_DUE
	if !s.Recorded || m.hasTimedOut(rec.Job, s.Signal) {
		m.storeTimeout(rec.Job, s.Signal)
		why = logv1.StepKind_STEP_KIND_SIGNAL_TIMED_OUT
	}
	m.resume(old, rec, why)
}

// storeTimeout stores a timeout in the signal's place, so that every later attempt sees it.
func (m *machine) storeTimeout(j *logv1.Job, signal string) {
	m.storeCheckpoints(j, &checkpoint{Type: signalCheckpoint, Name: signal, Job: j.Id, Attempt: j.Attempt, TimedOut: true})
}

func (m *machine) signalJob(s *logv1.SignalJob, res *logv1.Result) {
	if res.Refusal = checkCheckpoint(signalCheckpoint, s.GetName(), len(s.GetValue())); res.Refusal != nil {
		return
	}
	old, ok := m.currentOrSelf(s.GetJob())
	if !ok {
		res.Refusal = refuse(logv1.Reason_REASON_UNKNOWN_JOB, "job", number(s.GetJob()))
		return
	}
	j := old.Job
	out := &logv1.SignalResult{Job: j.Id, State: j.State}
	switch was := m.checkpointOf(j, signalCheckpoint, s.GetName()); {
	case isFinal(j.State):
		res.Refusal = wrongState(j.Id, stateName(j.State))
	case !isSet(was, j) && !m.hasTimedOut(j, s.GetName()):
		if m.rules >= ReplayRules && !m.awaitsSignal(j, s.GetName()) && m.openWaitFor(j, s.GetName()) == nil {
			out.Early, out.Awaited = true, j.Resume.GetSuspension().GetSignal()
		}
		out.State, res.Refusal = m.storeSignal(old, was, s)
		out.Stored = true
	case was == nil || was.TimedOut:
		res.Refusal = wrongState(j.Id, "signal_timed_out")
	}
	if res.Refusal == nil {
		res.Value = &logv1.Result_Signal{Signal: out}
	}
}

// storeSignal returns the job's new state. was is nil, or the timeout of a job that this one replaced.
func (m *machine) storeSignal(old *jobRec, was *checkpoint, s *logv1.SignalJob) (logv1.State, *logv1.Refusal) {
	c := &checkpoint{Type: signalCheckpoint, Name: s.GetName(), Value: jobstore.ValueOf(s.GetValue()), Job: old.Job.Id, Attempt: old.Job.Attempt, By: m.batch.by}
	var added uint32
	if was == nil {
		added = 1
	}
	if refusal := m.roomForCheckpoints(old.Job, added, sizeOf(c)-sizeOf(was)); refusal != nil {
		return none, refusal
	}
	rec := old.Edit()
	j := rec.Job
	if m.rules >= ReplayRules {
		c.Sequence = nextOrder(j)
	}
	if m.storeCheckpoints(j, c); m.byOperator() {
		m.record("signal_job", "job", number(j.Id), "signal", c.Name)
	}
	switch {
	case m.awaitsSignal(j, c.Name):
		m.resume(old, rec, logv1.StepKind_STEP_KIND_SIGNALED)
		return j.State, nil
	case j.State == pending && !old.Job.Resume.GetResumes():
		m.reindexPending(old, rec, false)
	default:
		m.put(old, rec)
	}
	m.jobEvent(JobUpdated, j)
	return j.State, nil
}
