package fsm

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Since format version 9, a retry takes the place of the original. A place is named by its origin,
// the ID of its first job, and has one current job. Options, edges and indexes refer to origins, so
// a retry moves none of them: it inherits the counts, and the original is marked as replaced.

// RepairRules is the first format version with retries in place, repairs, positions and callbacks.
const RepairRules = formatBounds

func originOf(j *logv1.Job) uint64 { return cmp.Or(j.Lineage.GetOrigin(), j.Id) }

func isRetryInPlace(j *logv1.Job) bool { return j.Lineage.GetOrigin() != 0 }

func isUnsuccessful(s logv1.State) bool { return s > succeeded }

// hasNeeds reports whether a job has prerequisites of its own, and not only the counts of another job.
func hasNeeds(j *logv1.Job) bool { return j.Prerequisites != nil && j.Prerequisites.Source == 0 }

// editLineage returns the lineage of an edit, which may then be changed.
func editLineage(j *logv1.Job) *logv1.Lineage {
	l := j.Lineage
	j.Lineage = &logv1.Lineage{Origin: l.GetOrigin(), FirstState: l.GetFirstState(), Replaced: l.GetReplaced(), Recounting: l.GetRecounting(),
		Repairing: l.GetRepairing(), PriorFence: l.GetPriorFence(), Recoverable: l.GetRecoverable(), NeedsRepair: l.GetNeedsRepair(),
		DependentsRepair: l.GetDependentsRepair(), Newest: l.GetNewest(), SupersededBy: l.GetSupersededBy(), Renewable: l.GetRenewable()}
	return j.Lineage
}

// annotate stores and returns a record with a changed lineage, and with a step unless that is 0.
func (m *machine) annotate(old *jobRec, step logv1.StepKind, change func(*logv1.Lineage)) *jobRec {
	rec := old.Edit()
	if change(editLineage(rec.Job)); step != 0 {
		m.note(rec, step, 0)
	}
	m.put(old, rec)
	return rec
}

// current returns the job that is now in the place of the job with this ID. It also finds the retry
// of an origin that was deleted.
func (f *facts) current(id uint64) (*jobRec, bool) { return f.lookCurrent(id, nil) }

// lookCurrent is current with room for the record; see jobstore.Table.Look.
func (f *facts) lookCurrent(id uint64, room *jobRec) (*jobRec, bool) {
	if retry, ok := f.currents.Get(id); ok {
		return f.jobs.Look(retry, room)
	}
	rec, ok := f.jobs.Look(id, room)
	if !ok || !rec.Job.Lineage.GetReplaced() {
		return rec, ok
	}
	if retry, ok := f.currents.Get(originOf(rec.Job)); ok {
		return f.jobs.Look(retry, room)
	}
	return nil, false
}

// currentOrSelf is current, but returns a replaced job itself once the current one has been deleted.
func (f *facts) currentOrSelf(id uint64) (*jobRec, bool) {
	if rec, ok := f.current(id); ok {
		return rec, true
	}
	return f.jobs.Find(id)
}

// retried returns the job that a retry of this ID is about.
func (f *facts) retried(id uint64) (*jobRec, *logv1.Refusal) {
	rec, ok := f.currentOrSelf(id)
	switch {
	case !ok:
		return nil, refuse(logv1.Reason_REASON_UNKNOWN_JOB, "job", number(id))
	case rec.Job.Lineage.GetReplaced():
		return nil, alreadyRetried(rec.Job)
	}
	return rec, nil
}

// hasPlace reports whether a plain retry replaces a current job. A job that has a separate retry has
// given its work to that one, and stays where it is.
func (f *facts) hasPlace(j *logv1.Job) bool {
	return j.RetriedAs == 0 && (isRetryInPlace(j) || hasNeeds(j) || j.Limits.GetBatch() != 0 || isNewest(j) || f.hasDependents(j.Id) ||
		j.Resume.GetResumes() || j.Resume.GetParent() != 0)
}

func (f *facts) hasDependents(origin uint64) bool {
	_, found := nextEdge(f.dependents, origin, 0)
	return found
}

// retryInPlace is a plain retry of a job that has a place.
func (m *machine) retryInPlace(old *jobRec, r retryRequest) (uint64, *logv1.Refusal) {
	step := logv1.StepKind_STEP_KIND_RETRIED_BY_HAND
	if r.byParent {
		step = logv1.StepKind_STEP_KIND_RETRIED_BY_PARENT
	}
	j, refusal := m.replace(old, r, step, func(retry *logv1.Job) {
		if retry.Lineage.Recounting = hasNeeds(retry); r.byParent {
			retry.DueMs = m.futureStart(old.Job)
		}
	})
	if refusal != nil {
		return 0, refusal
	}
	if hasNeeds(j) {
		v := visit{kind: visitsNeeds, status: status{origin: originOf(j)}}
		if pending, ok := m.queuedVisit(v.origin, visitsNeeds); ok { // a repair that is under way continues
			v.walk, v.scope = pending.walk, pending.scope
		}
		if r.bulk {
			v.job = old.Job.Id
		}
		m.pushVisit(v)
	}
	if v, ok := m.queuedVisit(originOf(j), announces); ok {
		v.renews, v.by = true, m.batch.by
		m.pushVisit(v)
	}
	return j.Id, nil
}

// futureStart returns the due time that an automatic retry keeps, of a job that was not meant to run yet, or 0.
func (m *machine) futureStart(j *logv1.Job) int64 {
	if j.Attempt == 0 && j.DueMs > m.wall {
		return j.DueMs
	}
	return 0
}

// replace adds a retry in the place of an unsuccessful current job, and notes a step in the latter.
// adjust can set the retry's start and what it waits for, in a lineage of its own.
func (m *machine) replace(old *jobRec, r retryRequest, step logv1.StepKind, adjust func(retry *logv1.Job)) (*logv1.Job, *logv1.Refusal) {
	was := old.Job
	origin, settled, kept := originOf(was), m.isSettled(was), m.keepsPrerequisites(was)
	fresh := r.fresh || r.payload != nil
	rec, refusal := m.draftRetry(old, r.payload, func(j *logv1.Job) {
		j.Resume = inheritedResume(was, m.lastJob+1, fresh)
		if j.Limits.GetUnique() != "" && !isNewest(was) {
			j.Limits = proto.CloneOf(j.Limits)
			j.Limits.Unique, j.Limits.UniqueUntil, j.Limits.DebounceMs, j.Limits.MaxDebounceMs = nil, nil, nil, nil
		}
		if hasNeeds(j) {
			j.Prerequisites = proto.CloneOf(j.Prerequisites)
			j.Prerequisites.Cause, j.Prerequisites.CancelsMembers = 0, false
		}
		l := editLineage(j)
		if l.Origin, l.FirstState, l.Recoverable = origin, cmp.Or(l.FirstState, was.State), false; !settled {
			l.PriorFence = was.Fence
		}
		adjust(j)
	})
	if refusal != nil {
		return nil, refusal
	}
	j := rec.Job
	m.addJob(rec, j.DueMs, 0)
	m.currents.Set(origin, j.Id)
	m.countFailedMember(was, -1)
	link := old.Edit()
	link.Job.RetriedAs = j.Id
	l := editLineage(link.Job)
	l.Replaced, l.Newest, l.Recounting = true, false, false
	m.note(link, step, 0)
	m.putReplaced(old, link)

	if fresh {
		m.dropCheckpoints(was)
		m.reviewChildren(origin, 0)
	}
	if isNewest(j) {
		m.newest[uniqueOf(j)] = j.Id
	}
	if j.Lineage.Repairing {
		m.countUndecided(j, 1)
	}
	if j.Limits.GetOpen() {
		m.keepsFrom[origin] = firstMember
	}
	if !kept {
		m.keepPrerequisites(j, 1)
	}
	s := m.placeStatus(j)
	if s.batch != 0 && !settled && origin == was.Id { // without an edge, the batch would seem to have counted the first outcome
		m.edges.Set(edge{origin, s.batch})
	}
	m.tellBatches(s)
	s.batch = 0
	m.announce(s)
	m.reshelve(was.Id)
	return j, nil
}

// priorClaimEnds is called when a job settles that was replaced while its claim lived.
func (m *machine) priorClaimEnds(origin uint64) {
	old, ok := m.current(origin)
	if !ok {
		return
	}
	rec := old.Edit()
	if editLineage(rec.Job).PriorFence = 0; isFinal(rec.Job.State) {
		m.put(old, rec)
		m.announce(m.placeStatus(rec.Job))
		return
	}
	rec.Job.Prerequisites = proto.CloneOf(rec.Job.Prerequisites)
	m.advance(old, rec, counted{})
}

// dropOrigin is the part of unlink for a place whose current job was deleted. It returns its work.
func (m *machine) dropOrigin(j *logv1.Job) (work int) {
	s := m.placeStatus(j)
	m.currents.Delete(s.origin)
	if isNewest(j) {
		delete(m.newest, uniqueOf(j))
	}
	if m.keepsPrerequisites(j) {
		m.keepPrerequisites(j, -1)
	}
	for _, kind := range [...]logv1.VisitKind{releases, visitsNeeds, visitsDependents} {
		m.dropVisit(s.origin, kind)
	}
	m.releaseMembers(s.origin)
	if s.batch != 0 {
		m.reshelveMember(s.batch, s.origin)
	}
	// Nothing follows the job's tree any longer, and its callbacks are no longer kept.
	if (isUnsuccessful(s.first) || s.outcome == none) && m.hasDependents(s.origin) || s.batch != 0 && m.hasCounted(edge{s.origin, s.batch}) {
		s.outcome = j.State
		m.announce(s)
	}
	return 2 * len(j.Limits.GetAfter())
}
