package fsm

import (
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A visit is a follow-up since format version 9. An origin has at most one visit of each kind, and a
// new one replaces it. So no sequence of retries and repairs makes the list grow faster than the jobs.

const (
	announces        = logv1.VisitKind_VISIT_KIND_ANNOUNCE        // tells the batch and the dependents a status
	releases         = logv1.VisitKind_VISIT_KIND_RELEASE         // stops keeping the jobs in after
	releasesMembers  = logv1.VisitKind_VISIT_KIND_RELEASE_MEMBERS // stops keeping the members
	cancelsMembers   = logv1.VisitKind_VISIT_KIND_CANCEL
	visitsNeeds      = logv1.VisitKind_VISIT_KIND_NEEDS      // recounts a retry's prerequisites, and repairs those in scope
	visitsDependents = logv1.VisitKind_VISIT_KIND_DEPENDENTS // brings back what a failure cancelled
	concludes        = logv1.VisitKind_VISIT_KIND_CONCLUDE   // decides a retry that its repair could not complete
	reviewsChildren  = logv1.VisitKind_VISIT_KIND_REVIEW_CHILDREN
	dropsCheckpoints = logv1.VisitKind_VISIT_KIND_DROP_CHECKPOINTS // its origin is an owner
)

type visit struct {
	kind logv1.VisitKind
	// status is complete only in an announcement, where batch is 0 once that has been told. In
	// cancelsMembers and reviewsChildren, job is the one that was cancelled. In visitsNeeds it is the
	// job that a bulk retry replaced.
	status
	from uint64 // the lowest origin that has not been visited
	walk
	scope  logv1.RetryScope
	renews bool // callbacks that no longer wait are copied
}

// walk says on whose behalf a visit acts.
type walk struct {
	by     string // as Command.by
	repair uint64 // 0: it is not part of one, and the rest is not set
	user   string
	root   uint64 // the origin whose cancel stops it
}

type visitKey struct {
	origin uint64
	kind   logv1.VisitKind
}

func (m *machine) isQueued(origin uint64, kind logv1.VisitKind) bool {
	return len(m.queued) > 0 && m.queued[visitKey{origin, kind}] != 0
}

func (m *machine) queuedVisit(origin uint64, kind logv1.VisitKind) (visit, bool) {
	if n := m.queued[visitKey{origin, kind}]; n != 0 {
		return m.visits.Get(n)
	}
	return visit{}, false
}

// pushVisit puts a visit at the end of the list.
func (m *machine) pushVisit(v visit) {
	last, _, _ := m.visits.Max()
	replaced, any := m.visits.Delete(m.queued[visitKey{v.origin, v.kind}])
	if any {
		m.countVisit(0, &replaced, -1)
	}
	m.visits.Load(last+1, v)
	m.countVisit(last+1, &v, 1)
}

func (m *machine) dropVisit(origin uint64, kind logv1.VisitKind) {
	if !m.isQueued(origin, kind) {
		return
	}
	v, _ := m.visits.Delete(m.queued[visitKey{origin, kind}])
	if m.countVisit(0, &v, -1); v.repair != 0 {
		m.concludeIfIdle(v.user)
	}
}

// countVisit indexes a visit that was added with this number (by 1), or was removed (by -1).
func (m *machine) countVisit(n uint64, v *visit, by int64) {
	if m.bytes += by * followUpBytes; by > 0 {
		m.queued[visitKey{v.origin, v.kind}] = n
	} else {
		delete(m.queued, visitKey{v.origin, v.kind})
	}
	if v.repair != 0 {
		tally(m.walks, v.user, by)
		tally(m.repairWork, v.repair, by)
	}
}

// startVisits is called when a job settles.
func (m *machine) startVisits(j *logv1.Job) {
	origin := originOf(j)
	if j.Lineage.GetReplaced() {
		m.priorClaimEnds(origin)
		return
	}
	if batch := j.Limits.GetBatch(); batch != 0 && origin == j.Id {
		m.edges.Set(edge{origin, batch})
	}
	m.announce(m.placeStatus(j))
	m.releaseChildren(j)
	switch n := len(j.Limits.GetAfter()); {
	case n == 0 || j.State != succeeded && !j.Limits.GetCallback():
	case n <= maxInlineReleases:
		m.keepPrerequisites(j, -1)
	default:
		m.pushVisit(visit{kind: releases, status: status{origin: origin}})
	}
	if j.State == succeeded && j.Limits.GetOpen() {
		m.releaseMembers(origin)
	}
	if j.State == succeeded && j.Lineage.GetNewest() {
		delete(m.newest, uniqueOf(j))
	}
}

// runVisits gives visits their turns until the log entry reaches maxFollowUpWork. A visit stays in the
// list during its turn, because others ask whether it is pending.
func (m *machine) runVisits() {
	var unstored recount
	for m.visits.Len() > 0 && m.batch.followed < maxFollowUpWork {
		n, v, _ := m.visits.Min()
		if v.kind != announces {
			m.storeRecount(&unstored)
		}
		m.batch.followed++
		done := m.takeTurn(&v, min(m.batch.followed+followUpTurn, maxFollowUpWork+1), &unstored)
		switch {
		case m.queued[visitKey{v.origin, v.kind}] != n: // its own turn has replaced it
		case !done:
			m.pushVisit(v)
		default:
			m.dropVisit(v.origin, v.kind)
			m.endVisit(&v)
		}
	}
	m.storeRecount(&unstored)
}

// takeTurn continues a visit until m.batch.followed reaches until, and reports whether it is done.
func (m *machine) takeTurn(v *visit, until int, unstored *recount) (done bool) {
	switch v.kind {
	case announces:
		if v.batch != 0 {
			m.tellBatch(unstored, v.status)
			v.batch = 0
		}
		return m.eachEdge(m.dependents, v, until, func(dependent uint64) { m.tellDependent(unstored, v, dependent) })
	case releases:
		rec, _ := m.current(v.origin)
		m.keepPrerequisites(rec.Job, -1)
		m.batch.followed += len(rec.Job.Limits.GetAfter())
	case releasesMembers:
		return m.eachEdge(m.memberIndex, v, until, func(member uint64) {
			m.keepsFrom[v.origin] = v.from
			m.reshelveMember(v.origin, member)
		})
	case cancelsMembers:
		if batch, ok := m.current(v.origin); ok && batch.Job.Id != v.job { // a retry stops the cancellation
			return true
		}
		m.batch.by = v.by
		done = m.eachEdge(m.memberIndex, v, until, func(member uint64) {
			rec, _ := m.current(member)
			m.cancelRecord(rec, logv1.StepKind_STEP_KIND_BATCH_CANCELLED)
		})
		m.batch.by = ""
		return done
	case visitsNeeds:
		return m.visitNeeds(v, until)
	case visitsDependents:
		return m.visitDependents(v, until)
	case concludes:
		m.conclude(v)
	case reviewsChildren:
		return m.eachEdge(m.childIndex, v, until, func(child uint64) { m.reviewChild(v, child) })
	case dropsCheckpoints:
		deleted, done := m.deleteCheckpoints(v.origin, (until-m.batch.followed)*checkpointsPerWeight)
		m.batch.followed += deleted / checkpointsPerWeight
		return done
	}
	return true
}

// endVisit does what must wait until a visit has left the list.
func (m *machine) endVisit(v *visit) {
	if v.renews {
		m.reshelveOrigin(v.origin)
	}
	switch v.kind {
	case releasesMembers:
		delete(m.keepsFrom, v.origin)
	case visitsDependents:
		if rec, ok := m.current(v.origin); ok && rec.Job.State == succeeded {
			m.tellBatches(m.placeStatus(rec.Job))
		}
	case concludes:
		m.concludeIfIdle(v.user)
	}
}

// eachEdge calls one for the edges from a visit's origin, and reports whether none is left.
func (m *machine) eachEdge(tree *edgeTree, v *visit, until int, one func(to uint64)) (done bool) {
	for {
		to, found := nextEdge(tree, v.origin, v.from)
		if !found || m.batch.followed >= until {
			return !found
		}
		v.from = to + 1
		m.batch.followed++
		one(to)
	}
}

// adoptLinks runs when the state reaches format version 9. It turns the follow-ups into visits, and
// starts to keep what unfinished and unsuccessful jobs need.
func (m *machine) adoptLinks() {
	for m.followUps.Len() > 0 {
		_, f, _ := m.followUps.PopMin()
		m.bytes -= followUpBytes
		m.adoptFollowUp(f)
	}
	seen := map[uint64]bool{}
	m.dependents.Scan(func(e edge) bool {
		if !seen[e.to] {
			seen[e.to] = true
			if rec, _ := m.jobs.Find(e.to); m.keepsPrerequisites(rec.Job) {
				m.eachKeptBy(rec.Job, func(id uint64) { m.keptFor[id]++ })
			}
		}
		return true
	})
	for batch := range m.memberCount { // each alone, so the order does not show
		if rec, ok := m.jobs.Find(batch); ok && m.keepsMembers(rec.Job) {
			m.keepsFrom[batch] = firstMember
		}
	}
	m.reshelveLinked()
}

func (m *machine) adoptFollowUp(f followUp) {
	rec, stored := m.jobs.Find(f.job)
	v := visit{status: status{origin: f.job}, from: f.membersFrom}
	switch {
	case f.cancels:
		v.kind, v.job, v.by = cancelsMembers, f.job, f.by
	case f.membersFrom != 0 && stored && m.keepsMembers(rec.Job):
		return
	case f.membersFrom != 0:
		v.kind = releasesMembers
	case f.batch == 0 && m.isQueued(f.job, announces):
		return
	default:
		v.kind, v.status = announces, status{origin: f.job, job: f.job, outcome: f.outcome, first: f.outcome}
		if stored {
			v.status = m.placeStatus(rec.Job)
		}
		if v.batch = f.batch; f.batch != 0 {
			m.edges.Set(edge{f.job, f.batch})
		}
	}
	m.pushVisit(v)
}
