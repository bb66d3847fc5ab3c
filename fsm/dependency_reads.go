package fsm

import (
	"cmp"
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// OriginOf returns the ID of the first job in a job's place, which is its own unless it is a retry in place.
func OriginOf(j *logv1.Job) JobID { return JobID(originOf(j)) }

func (i *insight) Current(id JobID) (*logv1.Job, bool) {
	rec, ok := i.currentOrSelf(uint64(id))
	if !ok {
		return nil, false
	}
	return rec.Job, true
}

func (m *machine) Prerequisites(id, after JobID, visit func(*logv1.Job) bool) (missing uint64) {
	of, ok := m.currentOrSelf(uint64(id))
	if !ok {
		return 0
	}
	source := originOf(of.Job)
	named := of.Job.Limits.GetAfter()
	if !hasNeeds(of.Job) && of.Job.Prerequisites != nil {
		source, named = of.Job.Prerequisites.Source, nil
		if rec, ok := m.jobs.Find(source); ok {
			source, named = originOf(rec.Job), rec.Job.Limits.GetAfter()
		}
	}
	if rec, ok := m.jobs.Find(uint64(after)); ok { // a caller may continue after the last job that it got
		after = OriginOf(rec.Job)
	}
	stored, more := uint64(m.memberCount[source]), true
	find := func(origin uint64) (*jobRec, bool) {
		if !follows(of.Job) {
			if rec, ok := m.jobs.Find(m.countedJob(edge{origin, source})); ok {
				return rec, true
			}
		}
		return m.current(origin)
	}
	for _, origin := range named {
		if rec, ok := find(origin); ok {
			stored++
			more = more && (origin <= uint64(after) || visit(rec.Job))
		}
	}
	for origin := range edgesFrom(m.memberIndex, source, uint64(after)) {
		if !more {
			break
		}
		if origin != uint64(after) {
			rec, _ := find(origin)
			more = visit(rec.Job)
		}
	}
	return max(TotalOf(of.Job.Prerequisites), stored) - stored
}

func (m *machine) Dependents(id, after JobID, visit func(*logv1.Job) bool) {
	of, ok := m.jobs.Find(uint64(id))
	if !ok {
		return
	}
	for origin := range edgesFrom(m.dependents, originOf(of.Job), uint64(after)) {
		if rec, _ := m.current(origin); origin != uint64(after) && !visit(rec.Job) {
			return
		}
	}
}

// bindPrerequisites notes what a blocked job waits for.
func (q *inquiry) bindPrerequisites() {
	j, p := q.job, q.job.Prerequisites
	if !hasNeeds(j) {
		p = nil
	}
	c := Constraint{Kind: BoundDependency, Value: int64(p.GetUnfinished()), Most: int64(TotalOf(p)), UntilMs: SealBy(j)}
	for _, id := range j.Limits.GetAfter() {
		if contained(q.edges, edge{id, originOf(j)}) {
			retry, _ := q.currents.Get(id)
			q.answer.Awaited = append(q.answer.Awaited, JobID(cmp.Or(retry, id)))
		}
	}
	q.bind(c)
	if p.GetOpen() {
		q.start(Change{Kind: ChangeSealBatch, UntilMs: c.UntilMs})
	}
	if c.Value > 0 || !p.GetOpen() {
		q.start(Change{Kind: ChangePrerequisites, Value: c.Value})
	}
}

// What Why reads at most to follow a job's prerequisites.
const (
	maxWhyLooks    = 20_000
	maxWhyCauses   = 10
	maxWhySiblings = 1000 // unfinished ones of one job, among which it looks for a missing seal
)

// followPrerequisites says which job holds up a blocked one, or which jobs a cancelled one needs.
func (i *insight) followPrerequisites(a *WhyAnswer) {
	if j := a.Job; IsBlocked(j) || awaitsChildren(j) {
		a.BlockedBy = i.blockerOf(j)
	} else if j.Prerequisites.GetCause() != 0 && j.RetriedAs == 0 {
		causes, _ := i.causesOf(j, maxWhyCauses, maxWhyLooks)
		for _, id := range causes {
			a.NeedsRetry = append(a.NeedsRetry, JobID(id))
			i.noteObstacle(a, id)
		}
	}
}

// noteObstacle notes what a repair needs in order to retry a cause.
func (i *insight) noteObstacle(a *WhyAnswer, cause uint64) {
	rec, stored := i.current(cause)
	if !stored || isSuperseded(rec.Job) || rec.Job.RetriedAs != 0 || rec.Job.ValuesDropped {
		a.Unrepairable = true
		return
	}
	if i.obstacleOf(rec.Job, false) == nil {
		return
	}
	if batch, ok := i.current(rec.Job.Limits.GetBatch()); ok && batch.Job.Prerequisites.GetCancelsMembers() && !slices.Contains(a.MustName, JobID(batch.Job.Id)) {
		a.MustName = append(a.MustName, JobID(batch.Job.Id))
	}
	a.MustName = append(a.MustName, JobID(rec.Job.Id))
}

// blockerOf descends through unfinished prerequisites and children. It returns nil if j waits for no other job.
func (f *facts) blockerOf(j *logv1.Job) (blocker *logv1.Job) {
	for looks := 0; looks < maxWhyLooks; j = blocker {
		if c, claimed := f.claims.Get(j.Lineage.GetPriorFence()); claimed {
			rec, _ := f.jobs.Find(c.job)
			return rec.Job
		}
		next := f.unfinishedNeed(j, &looks)
		if next == nil {
			next = f.unfinishedChild(j, &looks)
		}
		if next == nil {
			break
		}
		if blocker = next; SealBy(blocker) != 0 {
			break
		}
	}
	return blocker
}

// unfinishedNeed returns a prerequisite that has not ended, or nil. It prefers an unsealed batch,
// because that may wait for a producer that is gone. Finished members cost a hundredth of a look.
func (f *facts) unfinishedNeed(j *logv1.Job, looks *int) (first *logv1.Job) {
	if !hasNeeds(j) || j.Prerequisites.Unfinished == 0 {
		return nil
	}
	found, passed := uint64(0), 0
	for origin := range f.needsOf(j) {
		id, _ := f.currents.Get(origin)
		rec, ok := f.jobs.FindActive(cmp.Or(id, origin))
		if !ok && contained(f.edges, edge{origin, originOf(j)}) {
			rec, ok = f.current(origin) // it has finished, but its tree or its claim has not
		}
		if isMember := origin > originOf(j); ok && (isMember || !isFinal(j.State)) {
			if SealBy(rec.Job) != 0 {
				return rec.Job
			}
			first, found, *looks = cmp.Or(first, rec.Job), found+1, *looks+1
		} else if passed++; passed%100 == 0 {
			*looks++
		}
		if found == min(j.Prerequisites.Unfinished, maxWhySiblings) || *looks >= maxWhyLooks {
			break
		}
	}
	return first
}
