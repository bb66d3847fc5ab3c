package fsm

import (
	"cmp"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Prerequisites visits the stored prerequisites of a job whose IDs are above after, in ascending
// order, until visit returns false. The jobs may lack their payloads, and must not be changed.
// missing counts all prerequisites that were deleted. A manual retry has those of its original.
func (m *Machine) Prerequisites(id, after JobID, visit func(*logv1.Job) bool) (missing uint64) {
	of, ok := m.jobs.Find(uint64(id))
	if !ok {
		return 0
	}
	source := cmp.Or(of.Job.Prerequisites.GetSource(), uint64(id))
	stored, more := uint64(m.memberCount[source]), true
	one := func(id uint64) {
		if more && id > uint64(after) {
			rec, _ := m.jobs.Find(id)
			more = visit(rec.Job)
		}
	}
	if rec, ok := m.jobs.Find(source); ok {
		for _, id := range rec.Job.Limits.GetAfter() {
			if m.jobs.Has(id) {
				stored++
				one(id)
			}
		}
	}
	m.memberIndex.Ascend(edge{source, uint64(after)}, func(e edge) bool {
		if e.from == source {
			one(e.to)
		}
		return e.from == source && more
	})
	return TotalOf(of.Job.Prerequisites) - stored
}

// bindPrerequisites notes what a blocked job waits for.
func (q *inquiry) bindPrerequisites() {
	j, p := q.job, q.job.Prerequisites
	c := Constraint{Kind: BoundDependency, Value: int64(p.Unfinished), Most: int64(TotalOf(p)), UntilMs: SealBy(j)}
	for _, id := range j.Limits.GetAfter() {
		if _, waits := q.edges.Get(edge{id, j.Id}); waits {
			q.answer.Awaited = append(q.answer.Awaited, JobID(id))
		}
	}
	q.bind(c)
	if p.Open {
		q.start(Change{Kind: ChangeSealBatch, UntilMs: c.UntilMs})
	}
	if p.Unfinished > 0 {
		q.start(Change{Kind: ChangePrerequisites, Value: c.Value})
	}
}
