package fsm

import (
	"github.com/tidwall/btree"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Since format version 9, a prerequisite's outcome can be withdrawn, because it can be retried. So a
// job does not receive outcomes once: it knows what it has counted for each prerequisite, and tell
// makes that agree with the prerequisite's status. Late and repeated visits are therefore harmless.
//
// What a job has counted for a prerequisite is, in this order:
//   - unfinished, if the edge is in edges;
//   - the outcome of a retry, if the edge is in countedRetries;
//   - else the outcome of the first job. Only a member can be unfinished without a record, until its
//     first job settles.

type edgeTree = btree.BTreeG[edge]

// status is what a place means to the jobs that wait for it.
type status struct {
	origin, job, batch uint64
	outcome            logv1.State // none until the job and its whole tree have ended
	first              logv1.State // of the first job; none until that has settled or was retried
}

// counted is the job and the outcome that a dependent counts. The zero value is unfinished.
type counted struct {
	job     uint64
	outcome logv1.State
}

type countedRetry struct {
	edge // from the prerequisite to the dependent or batch
	counted
}

func countedRetryLess(a, b countedRetry) bool { return edgeLess(a.edge, b.edge) }

func (s *status) counted() counted {
	if s.outcome == none {
		return counted{}
	}
	return counted{s.job, s.outcome}
}

// placeStatus is for a current job.
func (f *facts) placeStatus(j *logv1.Job) status {
	s := status{origin: originOf(j), job: j.Id, batch: j.Limits.GetBatch(), first: j.Lineage.GetFirstState()}
	if !f.isSettled(j) {
		return s
	}
	if s.origin == j.Id {
		s.first = j.State
	}
	if f.rules < RepairRules || j.Lineage.GetPriorFence() == 0 && !j.Lineage.GetRecounting() && !f.hasUnfinishedMembers(j) && !hasUnfinishedChildren(j) {
		s.outcome = j.State
	}
	return s
}

func (f *facts) hasUnfinishedMembers(j *logv1.Job) bool {
	unfinished, after := j.Prerequisites.GetUnfinished(), j.Limits.GetAfter()
	if !j.Limits.GetOpen() || unfinished == 0 || unfinished > uint64(len(after)) {
		return j.Limits.GetOpen() && unfinished > 0
	}
	for _, id := range after {
		if contained(f.edges, edge{id, originOf(j)}) {
			unfinished--
		}
	}
	return unfinished > 0
}

func (f *facts) countedBy(dependent uint64, s *status) counted {
	e := edge{s.origin, dependent}
	if contained(f.edges, e) {
		return counted{}
	}
	if c, ok := f.countedRetries.Get(countedRetry{edge: e}); ok {
		return c.counted
	}
	if s.first == none {
		return counted{}
	}
	return counted{s.origin, s.first}
}

// countedJob returns the job whose outcome is counted for a prerequisite that has had one, or 0.
func (f *facts) countedJob(e edge) uint64 {
	return f.countedBy(e.to, &status{origin: e.from, first: failed}).job
}

func (f *facts) hasCounted(e edge) bool {
	return contained(f.edges, e) || contained(f.countedRetries, countedRetry{edge: e})
}

func (f *facts) forgetCounted(e edge) {
	f.edges.Delete(e)
	f.countedRetries.Delete(countedRetry{edge: e})
}

func (f *facts) setCounted(e edge, c counted) {
	if f.forgetCounted(e); c.outcome == none {
		f.edges.Set(e)
	} else if c.job != e.from {
		f.countedRetries.Set(countedRetry{e, c})
	}
}

// follows reports whether a job's counts follow the retries of its prerequisites. They stop when it
// becomes pending. A job that was cancelled before that keeps counting, for its own retry.
func follows(j *logv1.Job) bool {
	return hasNeeds(j) && j.Attempt == 0 && j.PlacedMs == 0 && (j.State == scheduled || isFinal(j.State))
}

// announce starts to tell everything that waits for a place its new status. It must be called whenever
// that changes, because a pending announcement is trusted to be current.
func (m *machine) announce(s status) {
	v, pending := m.queuedVisit(s.origin, announces)
	if pending || s.batch != 0 || m.hasDependents(s.origin) {
		m.pushVisit(visit{kind: announces, status: s, renews: v.renews, walk: v.walk})
	}
	if len(m.attached) > 0 {
		m.tellParent(s.origin, s.outcome)
	}
}

// announceTo has a new job told an outcome. An announcement that is under way reaches it anyway.
func (m *machine) announceTo(dependent uint64, s status) {
	if m.rules < RepairRules {
		m.pushFollowUp(followUp{job: s.origin, outcome: s.outcome})
	} else if s.batch = 0; !m.isQueued(s.origin, announces) {
		m.pushVisit(visit{kind: announces, status: s, from: dependent})
	}
}

// tellBatches tells a member's batch its status immediately, and each outer batch that this concerns.
func (m *machine) tellBatches(s status) {
	for range maxToldBatches {
		var r recount
		changed := s.batch != 0 && m.tellBatch(&r, s)
		if m.storeRecount(&r); !changed {
			return
		}
		batch, _ := m.current(s.batch)
		s = m.placeStatus(batch.Job)
	}
}

// tellBatch reports whether the batch had finished, and its status has changed.
func (m *machine) tellBatch(r *recount, s status) (changed bool) {
	if s.outcome == succeeded && m.isQueued(s.origin, visitsDependents) {
		s.outcome = none // the repair may still bring back other members
	}
	stored := m.loadRecount(r, s.batch)
	if stored {
		changed = m.tell(r, s, true)
	}
	if !stored || !m.jobs.Has(s.job) {
		// A deleted batch keeps the counted job until it has released the member.
		e := edge{s.origin, s.batch}
		was := m.countedJob(e)
		if m.forgetCounted(e); was != s.origin {
			m.reshelve(was)
			m.reshelve(s.origin)
		}
	}
	return changed
}

// tellDependent tells a job that names the visit's origin in after.
func (m *machine) tellDependent(r *recount, v *visit, dependent uint64) {
	m.loadRecount(r, dependent)
	isCallback := r.old.Job.Limits.GetCallback()
	m.tell(r, v.status, true)
	if m.storeRecount(r); isCallback {
		m.tellCallback(v, dependent)
	}
}

// loadRecount makes r the recount of the current job of an origin, and reports whether there is one.
func (m *machine) loadRecount(r *recount, origin uint64) (stored bool) {
	if r.rec != nil && originOf(r.rec.Job) == origin {
		return true
	}
	m.storeRecount(r)
	r.old, stored = m.current(origin)
	return stored
}

// tell makes the job that r has loaded count a status. An outcome that the job does not accept cancels
// it if cancels is set. tell reports whether the job had finished, and its own status has changed.
func (m *machine) tell(r *recount, s status, cancels bool) (changed bool) {
	old := r.old
	if !follows(old.Job) || m.countedBy(originOf(old.Job), &s) == s.counted() {
		return false
	}
	if r.rec == nil {
		r.rec, _ = editPrerequisites(old)
	}
	rec, j := r.rec, r.rec.Job
	lingered := isFinal(j.State) && m.hasUnfinishedMembers(j)
	m.countStatus(j, s)
	var cause counted
	if cancels && isUnsuccessful(s.outcome) && !accepts(j.Limits, s.outcome) {
		cause = s.counted()
	}
	switch {
	case isFinal(j.State):
		changed = lingered != m.hasUnfinishedMembers(j)
		if changed || j.Limits.GetOpen() && j.Prerequisites.Unfinished <= 1 {
			m.storeRecount(r)
			m.reshelve(j.Id)
		}
		if changed = changed && m.isSettled(j); changed {
			m.announce(m.placeStatus(j))
		}
	case cause.outcome != none || j.Lineage.GetRepairing() || !IsBlocked(j) || !IsBlocked(old.Job):
		*r = recount{}
		if m.advance(old, rec, cause); !IsBlocked(j) { // it has had an event
			return false
		}
	}
	m.noteCounts(j.Id)
	return changed
}

// countStatus makes an edit with its own copy of the counts agree with a status.
func (m *machine) countStatus(j *logv1.Job, s status) (changed bool) {
	origin := originOf(j)
	was, now := m.countedBy(origin, &s), s.counted()
	if was == now {
		return false
	}
	*counterOf(j.Prerequisites, was.outcome)--
	*counterOf(j.Prerequisites, now.outcome)++
	m.setCounted(edge{s.origin, origin}, now)
	switch isMember := s.origin > origin; {
	case isMember && was.job != 0:
		m.reshelve(was.job)
	case !isMember && m.keepsPrerequisites(j):
		if now.job > s.origin {
			m.keepFor(now.job, 1)
		}
		if was.job > s.origin {
			m.keepFor(was.job, -1)
		}
	}
	return true
}

// catchUp makes an edit count the announcements that have not reached it yet, so that no decision
// depends on how far the follow-ups are behind. It returns a new outcome that the job does not accept.
func (m *machine) catchUp(j *logv1.Job) (cause counted) {
	if len(m.queued) == 0 {
		return cause
	}
	m.batch.followed += len(j.Limits.GetAfter()) / itemsPerWeight
	for _, id := range j.Limits.GetAfter() {
		v, pending := m.queuedVisit(id, announces)
		if pending && m.countStatus(j, v.status) && cause.outcome == none && isUnsuccessful(v.outcome) && !accepts(j.Limits, v.outcome) {
			cause = v.counted()
		}
	}
	return cause
}

// caughtUp is catchUp for a job whose start time has come. It returns the job's record, or nil if the
// job waits again or was cancelled.
func (m *machine) caughtUp(old *jobRec) *jobRec {
	if len(m.queued) == 0 || !follows(old.Job) {
		return old
	}
	rec, _ := editPrerequisites(old)
	if m.advance(old, rec, counted{}); IsBlocked(rec.Job) || isFinal(rec.Job.State) {
		return nil
	}
	return rec
}

// advance stores an edit of a scheduled job with its own copy of the counts. It cancels the job for a
// cause, or lets it run if it has nothing left to wait for.
func (m *machine) advance(old, rec *jobRec, cause counted) {
	j := rec.Job
	if l := j.Lineage; l.GetRepairing() {
		if cause = (counted{}); !l.Recounting && !m.lacksNeed(j) {
			m.decideToRun(j)
		}
	}
	if cause.outcome == none && !IsBlocked(j) {
		cause = m.catchUp(j)
	}
	switch {
	case cause.outcome != none:
		m.cancelFor(old, rec, cause.job, outcomeVerb(cause.outcome))
	case !IsBlocked(j) && IsBlocked(old.Job):
		m.unblock(old, rec)
	case IsBlocked(j) && !IsBlocked(old.Job):
		m.note(rec, logv1.StepKind_STEP_KIND_BLOCKED_AGAIN, 0)
		m.reindex(old, rec)
	case SealBy(j) != SealBy(old.Job):
		m.reindex(old, rec)
	default:
		m.put(old, rec)
	}
}

// cancelFor stores an edit of a scheduled job as cancelled by what happened to a prerequisite.
func (m *machine) cancelFor(old, rec *jobRec, prerequisite uint64, happened string) {
	j := rec.Job
	j.Prerequisites.Cause, j.Error = prerequisite, "cancelled: prerequisite job "+number(prerequisite)+" "+happened
	if prerequisite == 0 {
		j.Error = "cancelled: a member that did not succeed " + happened
	}
	editLineage(j).Recoverable = prerequisite != 0
	m.note(rec, logv1.StepKind_STEP_KIND_PREREQUISITE_FAILED, 0)
	m.end(old, rec, cancelled, false)
	m.jobEvent(JobCancelled, j)
}
