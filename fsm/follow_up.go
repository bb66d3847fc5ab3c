package fsm

import (
	"github.com/tidwall/btree"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// The end of one job can concern a million others. What it causes is therefore stored in a list of
// follow-ups, of which each log entry works off a bounded part. A follow-up carries all that it
// needs, so it does not matter if the job is deleted meanwhile.

// These belong to Rules.
const (
	// maxFollowUpWork is how many dependents and members one log entry visits.
	maxFollowUpWork = 4096
	// followUpTurn is how many of them one follow-up visits before it goes to the end of the list,
	// so that a large batch does not hold up the dependencies of others.
	followUpTurn = 256
	// followUpBytes is what a follow-up counts in the bytes of the state.
	followUpBytes = 128
)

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

func (m *Machine) pushFollowUp(f followUp) {
	last, _, _ := m.followUps.Max()
	m.followUps.Load(last+1, f)
	m.bytes += followUpBytes
}

// startFollowUps is called when a job settles.
func (m *Machine) startFollowUps(j *logv1.Job) {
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

// runFollowUps works off follow-ups until the log entry has used up its bound.
func (m *Machine) runFollowUps() {
	for m.followUps.Len() > 0 && m.batch.followed < maxFollowUpWork {
		_, f, _ := m.followUps.PopMin()
		m.bytes -= followUpBytes
		visit := m.deliverNext
		if f.membersFrom != 0 {
			visit = m.visitMember
		}
		turn, done := min(followUpTurn, maxFollowUpWork-m.batch.followed), 0
		for done < turn && visit(&f) {
			done++
		}
		if m.batch.followed += max(done, 1); done == turn {
			m.pushFollowUp(f)
		}
	}
}

// deliverNext tells one more dependent the outcome, and reports whether there was one.
func (m *Machine) deliverNext(f *followUp) bool {
	dependent := f.batch
	if f.batch = 0; dependent == 0 {
		var found bool
		if dependent, found = nextEdge(m.edges, f.job, 0); !found {
			return false
		}
		m.edges.Delete(edge{f.job, dependent})
	}
	m.deliver(dependent, f.job, f.outcome)
	return true
}

// visitMember cancels or releases one more member, and reports whether there was one.
func (m *Machine) visitMember(f *followUp) bool {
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
		m.countKept(rec, -1)
		m.addToHistory(rec.Job)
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
