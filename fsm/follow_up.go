package fsm

import (
	"github.com/tidwall/btree"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// The end of one job can concern a million others. What it causes is therefore stored in a list of
// follow-ups, of which each log entry processes a bounded part. A follow-up carries all that it
// needs, so it does not matter if the job is deleted meanwhile.
//
// This file has the follow-ups of format version 8. visit.go has those of later versions.

// firstMember is below the ID of every member.
const firstMember = 1

// followUp either delivers the outcome of a job, or visits the members of a finished batch.
type followUp struct {
	job     uint64
	outcome logv1.State
	batch   uint64 // that has not counted the outcome yet; 0: none

	membersFrom uint64 // the lowest member that has not been visited; 0: this is an outcome
	cancels     bool   // the visit cancels a member, instead of releasing its result
	by          string // who cancelled the batch
}

func (m *machine) pushFollowUp(f followUp) {
	last, _, _ := m.followUps.Max()
	m.followUps.Load(last+1, f)
	m.bytes += followUpBytes
}

func (m *machine) hasFollowUps() bool { return m.followUps.Len()+m.visits.Len() > 0 }

// startFollowUps is called when a job settles.
func (m *machine) startFollowUps(j *logv1.Job) {
	if m.rules >= RepairRules {
		if j.Prerequisites != nil || j.Limits.GetBatch() != 0 || j.Lineage != nil || j.Resume != nil || m.dependents.Len() > 0 {
			m.startVisits(j)
		}
		return
	}
	batch := j.Limits.GetBatch()
	if _, awaited := nextEdge(m.edges, j.Id, 0); awaited || batch != 0 {
		m.pushFollowUp(followUp{job: j.Id, outcome: j.State, batch: batch})
	}
	switch {
	case !j.Limits.GetOpen():
	case m.memberCount[j.Id] == 0:
		delete(m.keepsFrom, j.Id)
	default:
		m.pushFollowUp(followUp{job: j.Id, membersFrom: firstMember})
	}
}

// runFollowUps processes follow-ups until the log entry reaches maxFollowUpWork.
func (m *machine) runFollowUps() {
	if m.visits.Len() > 0 {
		m.runVisits()
	}
	var unstored recount
	for m.followUps.Len() > 0 && m.batch.followed < maxFollowUpWork {
		_, f, _ := m.followUps.PopMin()
		m.bytes -= followUpBytes
		if f.membersFrom != 0 {
			m.storeRecount(&unstored)
		}
		turn, done := min(followUpTurn, maxFollowUpWork-m.batch.followed), 0
		for done < turn && m.visitNext(&f, &unstored) {
			done++
		}
		if m.batch.followed += max(done, 1); done == turn {
			m.pushFollowUp(f)
		}
	}
	m.storeRecount(&unstored)
}

// visitNext visits one more dependent or member, and reports whether there was one.
func (m *machine) visitNext(f *followUp, unstored *recount) bool {
	if f.membersFrom != 0 {
		return m.visitMember(f)
	}
	dependent := f.batch
	if f.batch = 0; dependent == 0 {
		var found bool
		if dependent, found = nextEdge(m.edges, f.job, 0); !found {
			return false
		}
		m.edges.Delete(edge{f.job, dependent})
	}
	m.deliver(unstored, dependent, f.job, f.outcome)
	return true
}

// recount is an edit that has changed only counts, and is not stored yet. Members of one batch tend
// to finish together, and then share one write of its record.
type recount struct{ old, rec *jobRec }

// storeRecount must be called before anything but deliver reads a job.
func (m *machine) storeRecount(r *recount) {
	if r.rec != nil {
		m.put(r.old, r.rec)
		*r = recount{}
	}
}

// deliver tells a dependent the outcome of one prerequisite. A dependent that has finished keeps
// counting, so that a cancelled batch shows what became of its members.
func (m *machine) deliver(r *recount, dependent, prerequisite uint64, outcome logv1.State) {
	if r.rec == nil || r.rec.Job.Id != dependent {
		m.storeRecount(r)
		old, ok := m.jobs.Find(dependent)
		if !ok { // a batch can be deleted before its members finish
			return
		}
		r.old = old
		r.rec, _ = editPrerequisites(old)
	}
	old, rec, j := r.old, r.rec, r.rec.Job
	j.Prerequisites.Unfinished--
	countOutcome(j.Prerequisites, outcome)
	if isFinal(j.State) && j.Limits.GetOpen() && j.Prerequisites.Unfinished == 0 {
		m.storeRecount(r)
		m.releaseKept(rec)
	}
	if isFinal(j.State) || IsBlocked(j) && accepts(j.Limits, outcome) {
		m.noteCounts(j.Id)
		return
	}
	if *r = (recount{}); accepts(j.Limits, outcome) {
		m.unblock(old, rec)
		return
	}
	j.Prerequisites.Cause, j.Error = prerequisite, "cancelled: prerequisite job "+number(prerequisite)+" "+outcomeVerb(outcome)
	m.note(rec, logv1.StepKind_STEP_KIND_PREREQUISITE_FAILED, 0)
	m.end(old, rec, cancelled, false)
	m.jobEvent(JobCancelled, j)
}

func outcomeVerb(outcome logv1.State) string {
	switch outcome {
	case failed:
		return "failed"
	case timedOut:
		return "timed out"
	}
	return "was cancelled"
}

// visitMember cancels or releases one more member, and reports whether there was one.
func (m *machine) visitMember(f *followUp) bool {
	id, found := nextEdge(m.memberIndex, f.job, f.membersFrom)
	if !found {
		if !f.cancels {
			delete(m.keepsFrom, f.job)
		}
		return false
	}
	f.membersFrom = id + 1
	rec, _ := m.jobs.Find(id)
	if f.cancels {
		m.batch.by = f.by
		m.cancelRecord(rec, logv1.StepKind_STEP_KIND_BATCH_CANCELLED)
		m.batch.by = ""
		return true
	}
	if m.keepsFrom[f.job] = f.membersFrom; m.isSettled(rec.Job) {
		m.releaseKept(rec)
	}
	return true
}

// edge leads from a prerequisite to a job that names it in after, or from a batch to a member.
type edge struct{ from, to uint64 }

func edgeLess(a, b edge) bool { return a.from < b.from || a.from == b.from && a.to < b.to }

// nextEdge returns the lowest job, from least on, to which an edge leads.
func nextEdge(tree *btree.BTreeG[edge], from, least uint64) (to uint64, found bool) {
	if tree.Len() == 0 {
		return 0, false
	}
	tree.Ascend(edge{from, least}, func(e edge) bool {
		to, found = e.to, e.from == from
		return false
	})
	return to, found
}
