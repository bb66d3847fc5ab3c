package fsm

import (
	"strings"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Started work is the checkpoints and output of unfinished jobs, and unfinished children. Since format
// version 10 it has its own limits, which a backlog cannot use up. A job is postponed before it pays
// for a step, so that the jobs that have begun can save theirs, finish, and free their space.
// docs/features/resumable-jobs.md#when-space-is-short has the rules.

// startedBytes is for all jobs, a user or an API key.
func (m *machine) startedBytes(h extrasHolder) int64 {
	if h.of == byAll {
		return m.ledger.started[h] + m.extras.total
	}
	return m.ledger.started[h] + m.extras.bytesOf(h)
}

// roomForStarted checks more started work against a percentage of max_state_bytes, and the reserve of
// that. The history counts for nothing, because eviction removes it, and the rest of the state for at
// most seven eighths of the maximum. An API key with little started work waits for no other.
func (m *machine) roomForStarted(who party, size, percent int64) *logv1.Refusal {
	most, started := m.settings.GetMaxStateBytes(), m.startedBytes(extrasHolder{of: byAll})
	ofKey, ofUser := m.startedBytes(extrasHolder{byKey, keyName(who.by)}), m.startedBytes(extrasHolder{byUser, who.user})
	held := ofKey
	if who.key == nil && percent == savePercent { // the finishers of a large user can pass this reserve
		held = min(ofKey, ofUser)
	}
	if held+size <= littleOf(m.reserveOf(most)) {
		percent = finishPercent
	}
	used, limit := started+min(m.bytes-started-m.classes.history(inBytes), most-most/startedDivisor), most*percent/100
	if used+size > limit {
		return refuse(logv1.Reason_REASON_STATE_FULL, "limit", limitBytes, "value", decimal(used), "most", decimal(limit))
	}
	if !m.reachesReserve(used, size, limit) {
		return nil
	}
	refusal := m.keepReserve(limitBytes, used, limit, "user", who.user, ofUser, size)
	if refusal != nil || who.key == nil {
		return refusal
	}
	return m.keepReserve(limitBytes, used, limit, "key", who.key.GetName(), ofKey, size)
}

// allowance is the byte quota of a holder, or 0, and what the checkpoints of its unfinished jobs take.
type allowance struct {
	of, name    string
	quota, held int64
}

func (m *machine) allowancesOf(j *logv1.Job, key *logv1.ApiKey) [3]allowance {
	held := m.ledger.checkpoints
	_, ofUser := m.userQuota(j.User)
	return [...]allowance{
		{"user", j.User, ofUser, held[extrasHolder{byUser, j.User}]},
		{"queue", j.Queue, m.liveQueue(j.Queue).rec.GetSettings().GetMaxBytes(), held[extrasHolder{byQueue, j.Queue}]},
		{"key", key.GetName(), key.GetQuota().GetMaxBytes(), held[extrasHolder{byKey, keyName(j.By)}]},
	}
}

// withinAllowances checks more checkpoints against a percentage of the byte quotas of a job's holders.
func (m *machine) withinAllowances(j *logv1.Job, key *logv1.ApiKey, grown, percent int64) (refusal *logv1.Refusal) {
	for _, a := range m.allowancesOf(j, key) {
		refusal = firstOf(refusal, exceeds(a.of, a.name, "max_bytes_for_checkpoints", a.held, grown, a.quota*percent/100))
	}
	return refusal
}

// spentLimit is a limit without a byte left, and the holder among whose jobs a few can still finish.
type spentLimit struct {
	name   string
	bytes  int64
	holder extrasHolder
}

// quotaHolders is in the order of allowancesOf.
func quotaHolders(j *logv1.Job) [3]extrasHolder {
	return [...]extrasHolder{{byUser, j.User}, {byQueue, j.Queue}, {byKey, keyName(j.By)}}
}

// spentLimits returns the limits of which a job has no byte left at this percentage.
func (m *machine) spentLimits(j *logv1.Job, percent int64) (spent []spentLimit) {
	who := m.partyOf(nil, j.By, j.User)
	for i, a := range m.allowancesOf(j, who.key) {
		if a.quota > 0 && a.held >= a.quota*percent/100 {
			spent = append(spent, spentLimit{"the quota max_bytes of its " + a.of, a.quota, quotaHolders(j)[i]})
		}
	}
	if m.roomForStarted(who, 1, percent) != nil {
		spent = append(spent, spentLimit{"the cluster's " + limitBytes, m.settings.GetMaxStateBytes(), extrasHolder{byKey, keyName(j.By)}})
	}
	return spent
}

// finishers are the jobs of a holder that continue while its others are postponed. Each depth has its
// own, because a parent cannot finish before its children.
type finishers struct {
	holder extrasHolder
	depth  uint32
}

func (l *ledger) countFinisher(j *logv1.Job, by int64) {
	for _, holder := range quotaHolders(j) {
		tally(l.finishing, finishers{holder, j.Resume.GetDepth()}, by)
	}
}

// admitAttempt returns a record of a job that may pay for steps, or else the limit that it waits for. A
// child belongs to work that has begun.
func (m *machine) admitAttempt(old *jobRec) (rec *jobRec, usedUp string) {
	j := old.Job
	begun, percent := j.Resume.GetResumes() || j.Resume.GetParent() != 0, int64(beginPercent)
	if begun {
		percent = continuePercent
	}
	spent := m.spentLimits(j, percent)
	if len(spent) == 0 || j.Resume.GetFinishing() {
		return old, ""
	}
	for _, limit := range spent {
		if !begun || m.ledger.finishing[finishers{limit.holder, j.Resume.GetDepth()}] >= max(limit.bytes/bytesPerFinisher, 1) {
			return old, limit.name
		}
	}
	rec = old.Edit()
	editResume(rec.Job).Finishing = true
	m.ledger.countFinisher(j, 1)
	m.put(old, rec)
	return rec, ""
}

// postponesResumed decides about a pending job with checkpoints that a lane is about to get.
func (m *machine) postponesResumed(id JobID) bool {
	old, _ := m.jobs.FindActive(uint64(id))
	_, usedUp := m.admitAttempt(old)
	if usedUp == "" {
		return false
	}
	rec := old.Edit()
	if rec.Job.Error == "" {
		rec.Job.Error = postponedError + usedUp
	}
	if m.schedule(old, rec, m.postponedUntil(old.Job)); rec.Job.State == scheduled { // else it was superseded
		m.jobEvent(JobUpdated, rec.Job)
	}
	return true
}

// postponeFirstStep decides about a running job that announces a step or enqueues a child. Only then is
// it known to need space. If it is postponed, its claim ends and the attempt does not count.
func (m *machine) postponeFirstStep(fence uint64, c claim, old *jobRec) (*jobRec, *logv1.Refusal) {
	j := old.Job
	if m.rules < formatFull || j.State != running || j.Resume.GetResumes() {
		return old, nil
	}
	rec, usedUp := m.admitAttempt(old)
	if usedUp == "" {
		return rec, nil
	}
	m.drop(fence, c, j)
	m.news(c.session)
	rec, due := old.Edit(), m.postponedUntil(old.Job)
	rec.Job.Error = postponedError + usedUp
	m.note(rec, logv1.StepKind_STEP_KIND_SNOOZED, due)
	m.retryAt(old, rec, due)
	m.claimEvent(JobReleased, fence, c, j, rec.Job.State)
	return nil, refuse(logv1.Reason_REASON_LOST_CLAIM, "fence", number(fence), "why", "the job was "+postponedError+usedUp)
}

func (m *machine) postponedUntil(j *logv1.Job) int64 {
	return later(m.wall, min(postponeMs+postponeEachMs*m.liveQueue(j.Queue).counts[scheduled], maxPostponeMs))
}

// endPostponement is for the edit of a job that is claimed.
func (m *machine) endPostponement(j *logv1.Job) {
	if m.rules >= formatFull && strings.HasPrefix(j.Error, postponedError) {
		j.Error = ""
	}
}
