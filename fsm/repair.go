package fsm

import (
	"cmp"
	"slices"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/wire"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A repair walks in two directions. It descends through a job's prerequisites to the jobs that failed
// by themselves, and retries those. From each retry it ascends through the dependents, and brings back
// each cancelled one that has no unsuccessful prerequisite left. Retries are thus created in the order
// in which they can run, so a repair that reaches a quota has still made progress.
//
// A job remembers the newest repair that has passed it in each direction, so a walk is linear.

const (
	retriesNone             = logv1.RetryScope_RETRY_SCOPE_UNSPECIFIED
	retriesCancelledMembers = logv1.RetryScope_RETRY_SCOPE_CANCELLED_MEMBERS
	retriesAll              = logv1.RetryScope_RETRY_SCOPE_ALL
)

// RepairReport is what one repair has done, or would do.
type RepairReport struct {
	// Retried counts the new jobs.
	Retried uint64
	// Refusal is the error for RefusedJob, the first job that could not be retried. It is nil if no job was refused.
	RefusedJob uint64
	Refusal    *logv1.Refusal
}

func (r *RepairReport) refused(job uint64, why *logv1.Refusal) {
	if r.Refusal == nil {
		r.RefusedJob, r.Refusal = job, why
	}
}

func (m *machine) Repair(number uint64) (report RepairReport, ended bool) {
	report, _ = m.repairs.Get(number)
	return report, m.repairWork[number] == 0
}

// nextRepair returns the number of a repair, which keepReport must follow unless it changes nothing.
func (m *machine) nextRepair() uint64 {
	last, _, _ := m.repairs.Max()
	return last + 1
}

func (m *machine) keepReport(number uint64, r RepairReport) {
	if m.repairs.Set(number, r); m.repairs.Len() > maxRepairReports {
		m.repairs.PopMin()
	}
}

func (m *machine) report(w walk, job uint64, refusal *logv1.Refusal) {
	r, ok := m.repairs.Get(w.repair)
	if !ok {
		return
	}
	if refusal == nil {
		r.Retried++
	} else {
		r.refused(job, refusal)
	}
	m.repairs.Set(w.repair, r)
}

func (m *machine) repair(r *logv1.Retry, res *logv1.Result) {
	if r.GetPayload() != nil {
		res.Refusal = invalid("payload", "set", "no payload in a repair; retry the job with it first")
		return
	}
	if res.Refusal = checkNotFresh(r.GetFresh()); res.Refusal != nil {
		return
	}
	out := &logv1.RetryResult{Repair: m.nextRepair()}
	if out.Job, out.Deduplicated, res.Refusal = m.repairNamed(out.Repair, r.GetJob()); res.Refusal != nil {
		return
	}
	res.Value = &logv1.Result_Retry{Retry: out}
	var report RepairReport
	if !out.Deduplicated {
		report.Retried++
	}
	m.keepReport(out.Repair, report)
}

func checkNotFresh(fresh bool) *logv1.Refusal {
	if fresh {
		return invalid("fresh", "set", "no fresh start in a repair; retry the job with it first")
	}
	return nil
}

// repaired returns the job that a repair of this ID is about. A job that was retried outside of its
// place is represented by that retry, or it could succeed twice.
func (f *facts) repaired(id uint64) (*jobRec, *logv1.Refusal) {
	rec, refusal := f.retried(id)
	for hops := 0; refusal == nil && rec.Job.RetriedAs != 0; hops++ {
		next, ok := f.current(rec.Job.RetriedAs)
		if !ok || hops == maxSeparateRetries {
			return nil, alreadyRetried(rec.Job)
		}
		rec = next
	}
	if refusal == nil && isSuperseded(rec.Job) && isUnsuccessful(rec.Job.State) {
		return nil, supersededRefusal(rec.Job)
	}
	return rec, refusal
}

func (m *machine) walkFrom(repair uint64, j *logv1.Job) walk {
	return walk{by: m.batch.by, repair: repair, user: j.User, root: originOf(j)}
}

// repairNamed starts a repair at a job that the caller names, and returns the job in its place.
func (m *machine) repairNamed(repair, id uint64) (current uint64, deduplicated bool, refusal *logv1.Refusal) {
	rec, refusal := m.repaired(id)
	if refusal != nil {
		return 0, false, refusal
	}
	w := m.walkFrom(repair, rec.Job)
	if isUnsuccessful(rec.Job.State) {
		current, refusal = m.retryForRepair(w, rec, retriesAll)
		return current, false, refusal
	}
	if hasNeeds(rec.Job) {
		rec = m.descend(w, rec)
	}
	m.ascend(w, rec)
	return rec.Job.Id, true, nil
}

// retryForRepair retries a job whatever its prerequisites' outcomes, and continues in both directions.
func (m *machine) retryForRepair(w walk, old *jobRec, scope logv1.RetryScope) (uint64, *logv1.Refusal) {
	j, refusal := m.replaceForRepair(w, old, func(l *logv1.Lineage) {
		l.NeedsRepair, l.Recounting = w.repair, hasNeeds(old.Job)
		l.Repairing = l.Recounting && scope != retriesNone
	})
	if refusal == nil && hasNeeds(j) {
		m.pushVisit(visit{kind: visitsNeeds, status: status{origin: originOf(j)}, walk: w, scope: scope})
	}
	return j.GetId(), refusal
}

func (m *machine) replaceForRepair(w walk, old *jobRec, hold func(*logv1.Lineage)) (*logv1.Job, *logv1.Refusal) {
	j, refusal := m.replace(old, retryRequest{}, logv1.StepKind_STEP_KIND_REPAIRED, func(retry *logv1.Job) {
		retry.DueMs, retry.Lineage.DependentsRepair = m.futureStart(old.Job), w.repair
		hold(retry.Lineage)
	})
	if refusal == nil {
		m.pushDependents(w, j)
	}
	return j, refusal
}

// descend queues the visit of a job's prerequisites, and returns its new record.
func (m *machine) descend(w walk, old *jobRec) *jobRec {
	m.pushVisit(visit{kind: visitsNeeds, status: status{origin: originOf(old.Job)}, walk: w, scope: retriesAll})
	if old.Job.Lineage.GetRepairing() {
		m.countUndecided(old.Job, -1)
	}
	rec := m.annotate(old, 0, func(l *logv1.Lineage) { l.NeedsRepair = max(l.NeedsRepair, w.repair) })
	if rec.Job.Lineage.Repairing {
		m.countUndecided(rec.Job, 1)
	}
	return rec
}

// ascend queues the visit of the dependents of an earlier retry that is unfinished or has succeeded.
func (m *machine) ascend(w walk, old *jobRec) {
	if j := old.Job; isRetryInPlace(j) && !isUnsuccessful(j.State) && j.Lineage.DependentsRepair < w.repair {
		m.annotate(old, 0, func(l *logv1.Lineage) { l.DependentsRepair = w.repair })
		if m.pushDependents(w, j); j.State == succeeded {
			m.reshelve(j.Id)
			m.tellBatches(m.placeStatus(j))
		}
	}
}

func (m *machine) pushDependents(w walk, j *logv1.Job) {
	if s := (status{origin: originOf(j), batch: j.Limits.GetBatch()}); s.batch != 0 || m.hasDependents(s.origin) || j.Resume.GetAttached() {
		m.pushVisit(visit{kind: visitsDependents, status: s, walk: w, renews: true})
	}
}

// isStopped reports whether the job at which a walk began has been cancelled on purpose since.
func (m *machine) isStopped(w walk) bool {
	rec, ok := m.current(w.root)
	return ok && rec.Job.State == cancelled && (!rec.Job.Lineage.GetRecoverable() || rec.Job.Prerequisites.GetCause() == 0)
}

// visitNeeds is one turn of visitsNeeds.
func (m *machine) visitNeeds(v *visit, until int) (done bool) {
	rec, _ := m.current(v.origin)
	j := rec.Job
	if m.batch.followed++; v.scope != retriesNone && m.isStopped(v.walk) {
		v.scope = retriesNone
	}
	if v.scope == retriesNone && !j.Lineage.GetRecounting() {
		return true
	}
	for _, id := range j.Limits.GetAfter() {
		if id >= v.from {
			v.from = id + 1
			if m.batch.followed++; m.visitNeed(v, j, id) && m.batch.followed >= until {
				return false
			}
		}
	}
	if !m.eachEdge(m.memberIndex, v, max(until, m.batch.followed+1), func(member uint64) { m.visitNeed(v, j, member) }) {
		return false
	}
	old, _ := m.current(v.origin)
	if rec = old; old.Job.Lineage.GetRecounting() {
		rec, _ = editPrerequisites(old)
		if editLineage(rec.Job).Recounting = false; isFinal(rec.Job.State) {
			m.put(old, rec)
			m.announce(m.placeStatus(rec.Job))
		} else {
			m.advance(old, rec, counted{})
		}
	}
	if v.scope != retriesNone {
		m.bringBack(v.walk, rec)
	}
	return true
}

// visitNeed visits one prerequisite of j, and reports whether it is stored.
func (m *machine) visitNeed(v *visit, j *logv1.Job, origin uint64) (stored bool) {
	rec, stored := m.current(origin)
	if !stored {
		return false
	}
	if j.Lineage.GetRecounting() {
		m.recountNeed(v, m.placeStatus(rec.Job))
	}
	if v.scope != retriesNone && rec.Job.Lineage.GetNeedsRepair() < v.repair && inScope(v.scope, j, rec.Job) {
		if obstacle := m.need(v.walk, rec); obstacle != nil && !accepts(j.Limits, failed) {
			m.report(v.walk, rec.Job.Id, obstacle)
		}
	}
	return true
}

// recountNeed brings the counts of a new retry up to date. An outcome cancels the retry only if it was
// waiting for it, or if it is that of another retry in a bulk: the job's prerequisite could fail again
// between two log entries of the request.
func (m *machine) recountNeed(v *visit, s status) {
	var r recount
	if s.batch == v.origin && s.outcome == succeeded && m.isQueued(s.origin, visitsDependents) {
		s.outcome = none // as in tellBatch
	}
	m.loadRecount(&r, v.origin)
	m.tell(&r, s, m.countedBy(v.origin, &s).outcome == none)
	if m.storeRecount(&r); v.job == 0 || s.job < v.job || s.job == s.origin || !isUnsuccessful(s.outcome) {
		return
	}
	if old, _ := m.current(v.origin); old.Job.State == scheduled && !accepts(old.Job.Limits, s.outcome) {
		rec, _ := editPrerequisites(old)
		m.advance(old, rec, s.counted())
	}
}

// need repairs a job that the caller did not name. It returns why the job must not be retried, or nil.
func (m *machine) need(w walk, rec *jobRec) (obstacle *logv1.Refusal) {
	action, obstacle := m.actionFor(rec.Job, false)
	switch action {
	case descendInto:
		m.descend(w, rec)
	case retryNow:
		m.onBehalf(w, rec, func() (refusal *logv1.Refusal) {
			_, refusal = m.retryForRepair(w, rec, scopeOf(rec.Job))
			return refusal
		})
	}
	return obstacle
}

// visitDependents is one turn of visitsDependents.
func (m *machine) visitDependents(v *visit, until int) (done bool) {
	rec, _ := m.current(v.origin)
	m.batch.followed++
	continues := !isUnsuccessful(rec.Job.State) && !mayBeCancelled(rec.Job) && !m.isStopped(v.walk) // callbacks are copied in any case
	next := func(origin uint64) {
		if !continues {
			return
		}
		dependent, ok := m.current(origin)
		if ok && dependent.Job.Lineage.GetRepairing() { // its counts do not change for a tree that had not ended
			edit, _ := editPrerequisites(dependent)
			m.advance(dependent, edit, counted{})
		} else if ok {
			m.bringBack(v.walk, dependent)
			m.ascend(v.walk, dependent)
		}
	}
	next(v.batch)
	if v.batch = 0; continues && v.from == 0 {
		m.repairParent(v.walk, rec.Job)
	}
	told := *v
	told.status = m.placeStatus(rec.Job)
	return m.eachEdge(m.dependents, v, max(until, m.batch.followed+1), func(origin uint64) {
		m.tellDependent(new(recount), &told, origin)
		next(origin)
	})
}

// mayBeCancelled reports whether a retry's dependents must stay cancelled until it is decided. They
// could otherwise use up the quota that its prerequisites need.
func mayBeCancelled(j *logv1.Job) bool { return j.Lineage.GetRepairing() && !accepts(j.Limits, failed) }

// bringBack retries a job that a failure cancelled, once it has no unsuccessful prerequisite left.
func (m *machine) bringBack(w walk, old *jobRec) {
	if !isCancelledByFailure(old.Job) {
		return
	}
	rec := old
	if unsuccessfulOf(old.Job.Prerequisites) > 0 && len(old.Job.Limits.GetAfter()) > 0 {
		rec, _ = editPrerequisites(old)
		m.catchUp(rec.Job)
		m.put(old, rec)
		m.reshelve(rec.Job.Id)
	}
	if !m.lacksNeed(rec.Job) && m.obstacleOf(rec.Job, false) == nil {
		m.onBehalf(w, rec, func() (refusal *logv1.Refusal) {
			_, refusal = m.replaceForRepair(w, rec, func(*logv1.Lineage) {})
			return refusal
		})
	}
}

// lacksNeed reports whether a job has an unsuccessful prerequisite. The counts do not suffice, because
// they have such a job as unfinished until its tree and its claim have ended.
func (m *machine) lacksNeed(j *logv1.Job) bool {
	return unsuccessfulOf(j.Prerequisites) > 0 || m.failedMembers[originOf(j)] > 0 || slices.ContainsFunc(j.Limits.GetAfter(), func(origin uint64) bool {
		retry, _ := m.currents.Get(origin)
		if !contained(m.edges, edge{origin, originOf(j)}) {
			return false
		}
		rec, final := m.jobs.FindFinal(cmp.Or(retry, origin))
		return final && rec.Job.State != succeeded
	})
}

// countFailedMember counts a current job that has become unsuccessful (by 1), or was replaced or deleted (by -1).
func (m *machine) countFailedMember(j *logv1.Job, by int64) {
	if isUnsuccessful(j.State) && j.Limits.GetBatch() != 0 {
		tally(m.failedMembers, j.Limits.GetBatch(), by)
	}
}

// onBehalf runs the automatic retry of a job with the rights and quotas that the caller has now.
func (m *machine) onBehalf(w walk, old *jobRec, retry func() *logv1.Refusal) {
	j, by, key := old.Job, m.batch.by, m.batch.key
	m.batch.followed += retryWork + len(j.Limits.GetAfter())/itemsPerWeight + old.Payload/retryBytesPerWork
	var refusal *logv1.Refusal
	m.batch.by = w.by
	if m.batch.key, refusal = m.judge(w.by, &logv1.Command{Op: &logv1.Command_Retry{Retry: &logv1.Retry{Job: j.Id}}}); refusal == nil {
		refusal = retry()
	}
	if m.report(w, j.Id, refusal); refusal != nil {
		rec := old.Edit()
		m.note(rec, logv1.StepKind_STEP_KIND_RETRY_REFUSED, 0, wire.AppendNumber(nil, stepReason, uint64(refusal.GetReason()))...)
		m.put(old, rec)
	}
	m.batch.by, m.batch.key = by, key
}
