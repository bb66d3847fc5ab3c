package fsm

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"slices"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	"github.com/fairlane-scheduler/fairlane/fsm/internal/wire"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// finish ends a claim by its worker's word. It is idempotent by fence: the same whole outcome again gets the same answer, whichever
// session asks, as long as the job is kept and has not ended mostEarlier further claims.
func (m *machine) finish(f *logv1.Finish, r *finishReply) {
	res := r.result
	if res.Refusal = checkFinish(f); res.Refusal != nil {
		return
	}
	s, refusal := m.touch(f.GetSession())
	if res.Refusal = refusal; refusal != nil {
		return
	}
	hash := m.outcomeHash(m.batch.rules, f)
	out := &r.out
	c, old, ok := m.held(s.id, f.GetFence())
	if ok {
		if res.Refusal = m.takeRest(f.GetRest(), old.Job); res.Refusal != nil {
			return
		}
	}
	r.value.Finish = out
	res.Value = &r.value
	if !ok {
		m.finishAgain(f, hash, out)
		return
	}
	var limited refused
	if isLimited(old.Job) {
		limited = m.takeRefusal(f.GetSnooze(), old.Job) // first, so that a refund opens no gate
		m.takeReport(f, &c, old.Job)
		if limited.limit == "" {
			m.gotThrough(old.Job, f.GetSuccess() != nil)
		}
	}
	m.drop(f.GetFence(), c, old.Job)
	m.finishes.set(f.GetFence(), c.job)
	m.finished++
	var room *jobstore.FinishedRecord
	if f.GetSuccess() != nil { // the job is final, so its record is stored encoded
		room = &m.ending
	}
	rec := old.EditFinish(room)
	rec.Finish.Fence, rec.Finish.Hash, rec.Finish.Cancelled = f.GetFence(), hash, old.Job.State == cancelled
	if f.Cost != nil && m.rules >= ResumeRules {
		recordCost(rec.Job, f.GetCost())
	}
	switch {
	case rec.Finish.Cancelled:
		m.note(rec, logv1.StepKind_STEP_KIND_LET_GO, 0)
		m.put(old, rec)
		m.settle(rec)
	case limited.limit != "":
		m.requeueRefused(old, rec, limited)
	default:
		m.outcome(f, old, rec)
	}
	out.State, out.Cancelled = rec.Job.State, rec.Finish.Cancelled
}

// emptySuccessHash is the outcomeHash of the most common outcome, a success without a result.
var emptySuccessHash = func() digest {
	data, _ := appendOutcome(nil, &logv1.Finish{Outcome: &logv1.Finish_Success{Success: &logv1.Success{}}})
	return sha256.Sum256(data)
}()

// outcomeHash tells a repeated finish from another one. The slice must not be changed.
func (m *machine) outcomeHash(format uint32, f *logv1.Finish) []byte {
	if s := f.GetSuccess(); s != nil && len(s.GetResult()) == 0 && wire.IsKnown(s) {
		return emptySuccessHash[:]
	}
	var hash digest
	if data, ok := appendOutcome(m.scratch[:0], f); ok {
		hash = m.sum(format, data)
	} else {
		hash = m.hashOf(format, &logv1.Finish{Outcome: f.GetOutcome()})
	}
	return hash[:]
}

func (m *machine) finishAgain(again *logv1.Finish, hash []byte, out *logv1.FinishResult) {
	fence := again.GetFence()
	hashIn := func(format uint32) []byte { return m.outcomeHash(format, again) }
	id, ok := m.finishes.get(fence)
	if ok {
		rec, _ := m.jobs.Find(id)
		for f := range rec.Finished {
			if f.GetFence() == fence && (bytes.Equal(f.GetHash(), hash) || m.hashedEarlier(f.GetHash(), hashIn)) {
				out.State, out.Cancelled = f.GetState(), f.GetCancelled()
				return
			}
		}
	}
	out.Refusal = refuse(logv1.Reason_REASON_LOST_CLAIM, "fence", number(fence))
}

// retireFinish makes room for the finish of the claim that begins. rec is an edit that is not stored yet.
func (m *machine) retireFinish(rec *jobRec) {
	last := rec.Finish
	rec.Finish = nil
	if m.batch.rules < 6 {
		m.finishes.drop(last.GetFence())
		return
	}
	keep := rec.Before()
	if len(keep) == mostEarlier {
		m.finishes.drop(keep[0].GetFence())
		keep = keep[1:]
	}
	rec.Earlier = jobstore.FinishesBefore(append(slices.Clip(keep), last)) // a copy: the old record has the other one
}

// outcome moves the job of a claim that just ended.
func (m *machine) outcome(f *logv1.Finish, old, rec *jobRec) {
	j := rec.Job
	switch o := f.GetOutcome().(type) {
	case *logv1.Finish_Success:
		m.trackSuccess(f.GetSession(), j)
		j.Result, j.Error = o.Success.GetResult(), ""
		m.note(rec, logv1.StepKind_STEP_KIND_SUCCEEDED, 0)
		m.end(old, rec, succeeded, false)
		m.jobEvent(JobFinished, j)
	case *logv1.Finish_Suspend:
		m.trackSuccess(f.GetSession(), j)
		m.suspend(old, rec, f)
	case *logv1.Finish_Failure:
		if cause := o.Failure.GetCause(); cause != 0 && !m.failedByChild(j, cause) {
			m.suspend(old, rec, f)
			return
		}
		if !o.Failure.GetDiscard() || m.rules < formatBounds { // a discard is the handler's verdict on the job
			m.trackFailure(f.GetSession(), j)
		}
		j.Error = o.Failure.GetError()
		j.Charged++
		delay := m.backoff(j)
		if m.keepsTurns() && m.limitsOf(j).hasDefaultBackoff() {
			delay = jittered(delay, j.Id, uint64(j.Attempt))
		}
		if o.Failure.RetryAfterMs != nil {
			delay = o.Failure.GetRetryAfterMs()
		}
		how := ending{state: failed, never: o.Failure.GetDiscard(), retry: logv1.StepKind_STEP_KIND_FAILED_RETRY, last: logv1.StepKind_STEP_KIND_FAILED}
		if how.never {
			how.last = logv1.StepKind_STEP_KIND_DISCARDED
		}
		m.again(old, rec, delay, how)
	case *logv1.Finish_Snooze:
		j.Error = cmp.Or(foreignLimitError(o.Snooze, j), j.Error)
		if snoozeDelay(o.Snooze) == 0 {
			m.note(rec, logv1.StepKind_STEP_KIND_SNOOZED, 0)
			m.pend(old, rec, true)
			return
		}
		due := later(m.wall, snoozeDelay(o.Snooze))
		m.note(rec, logv1.StepKind_STEP_KIND_SNOOZED, due)
		m.retryAt(old, rec, due)
	}
}

// ending says how a run ended that did not succeed.
type ending struct {
	state       logv1.State // if it was the last
	never       bool        // no other attempt, even if one is left
	retry, last logv1.StepKind
}

// again follows a failed or lost run, which is charged already: another attempt after the delay, or the final state.
func (m *machine) again(old, rec *jobRec, delay int64, how ending) {
	j := rec.Job
	failedStep := blameStep(j)
	if how.never || j.Charged >= m.limitsOf(j).maxAttempts() {
		m.note(rec, how.last, 0, failedStep...)
		m.end(old, rec, how.state, false)
		m.jobEvent(JobFinished, j)
		return
	}
	if how.state == failed {
		m.keepError(rec)
	}
	worker := j.Worker
	m.exclude(rec, worker)
	if delay == 0 {
		m.note(rec, how.retry, 0, failedStep...)
		m.pend(old, rec, true)
	} else {
		due := later(m.wall, delay)
		m.note(rec, how.retry, due, failedStep...)
		m.retryAt(old, rec, due)
	}
	m.liftOldest(worker)
}

func (m *machine) retryAt(old, rec *jobRec, due int64) {
	if m.schedule(old, rec, due); rec.Job.State == scheduled { // else it was superseded
		m.jobEvent(JobRetry, rec.Job)
	}
}

// endCancelled is the end of the claim of a job that was cancelled while it ran.
func (m *machine) endCancelled(old *jobRec, kind logv1.StepKind) {
	rec := old.Edit()
	m.note(rec, kind, 0)
	m.put(old, rec)
	m.settle(rec)
}

// claimEvent tells how a claim ended; state is the job's after it.
func (m *machine) claimEvent(kind EventKind, fence uint64, c claim, j *logv1.Job, s logv1.State) {
	m.event(Event{Kind: kind, Job: JobID(c.job), Queue: j.Queue, User: j.User, State: s, Fence: Fence(fence), Session: SessionID(c.session),
		Worker: j.Worker, Lane: c.lane, Schedule: j.Schedule})
}

// release gives jobs back: pending at once in their old place, not charged, nobody excluded.
func (m *machine) release(r *logv1.Release, res *logv1.Result) {
	if res.Refusal = checkFences(r.GetFences()); res.Refusal != nil {
		return
	}
	s, refusal := m.touch(r.GetSession())
	if res.Refusal = refusal; refusal != nil {
		return
	}
	out := &logv1.ReleaseResult{}
	for _, fence := range r.GetFences() {
		status := logv1.ClaimStatus_CLAIM_STATUS_LOST
		if _, _, ok := m.held(s.id, fence); ok {
			status = m.giveBack(fence)
		}
		out.Statuses = append(out.Statuses, status)
	}
	res.Value = &logv1.Result_Release{Release: out}
}

// giveBack releases one live claim.
func (m *machine) giveBack(fence uint64) logv1.ClaimStatus {
	c, _ := m.claims.Get(fence)
	old := m.claimed(c)
	m.drop(fence, c, old.Job)
	if old.Job.State == cancelled {
		m.endCancelled(old, logv1.StepKind_STEP_KIND_LET_GO)
		return logv1.ClaimStatus_CLAIM_STATUS_CANCELLED
	}
	rec := old.Edit()
	if waitsForStep(c.charges.GetMeter()) { // the wait continues without a slot, and must not expire either
		rec.Job.StartByMs = 0
	}
	m.note(rec, logv1.StepKind_STEP_KIND_RELEASED, 0)
	m.pend(old, rec, false)
	m.claimEvent(JobReleased, fence, c, old.Job, rec.Job.State)
	return logv1.ClaimStatus_CLAIM_STATUS_OK
}

// backoff is the wait after the failure that is charged last: first x factor^(charged-1), at most the most. It stops at the most, or
// after as many steps as the attempts, and cannot overflow: the most is below 2^53 and the factor below 2^20, so the quotient goes first.
func (m *machine) backoff(j *logv1.Job) int64 {
	l := m.limitsOf(j)
	delay, factor, most := l.firstBackoff(), int64(pick(l, factorField)), l.maxBackoff()
	for i := int32(1); i < j.Charged && delay < most && i < backoffStepsBound; i++ {
		if delay > most/factor*100+100 {
			return most
		}
		delay = min(delay*factor/100, most)
	}
	return delay
}
