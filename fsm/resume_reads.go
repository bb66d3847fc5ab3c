package fsm

import (
	"cmp"
	"slices"
	"sort"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// CheckpointKey is the position of a checkpoint among those of its job.
type CheckpointKey struct {
	Type logv1.CheckpointType
	Name string
}

func (m *machine) Checkpoints(id JobID, from CheckpointKey, visit func(c *logv1.CheckpointRecord, needsRetry bool) bool) {
	if rec, ok := m.current(uint64(id)); ok && rec.Job.State != succeeded {
		m.ListCheckpoints(id, from, func(c ListedCheckpoint) bool { return visit(c.Whole(), c.NeedsRetry) })
	}
}

// ListedCheckpoint is a checkpoint whose value and output have not been read.
type ListedCheckpoint struct {
	// Record lacks the value and the output, except that the value of a child is its kind.
	Record     *logv1.CheckpointRecord
	ValueBytes int
	// NeedsRetry is true for a child that enqueuing it again would retry.
	NeedsRetry bool
	// Whole returns the record with its value and output, which it may read from disk. It must be
	// called during the visit.
	Whole func() *logv1.CheckpointRecord
}

func (m *machine) ListCheckpoints(id JobID, from CheckpointKey, visit func(ListedCheckpoint) bool) {
	m.eachCheckpoint(id, from, func(c *checkpoint, needsRetry bool) bool {
		listed := ListedCheckpoint{Record: c.record(), ValueBytes: c.Value.Len(), NeedsRetry: needsRetry,
			Whole: func() *logv1.CheckpointRecord { return m.wholeCheckpoint(c, nil, nil) }}
		if c.Child != 0 {
			listed.Record = listed.Whole()
		}
		return visit(listed)
	})
}

func (m *machine) eachCheckpoint(id JobID, from CheckpointKey, visit func(c *checkpoint, needsRetry bool) bool) {
	rec, ok := m.current(uint64(id))
	if ok && rec.Job.Resume.GetPacked() > 0 {
		m.eachPacked(rec.Job, from, func(c *checkpoint) bool { return visit(c, false) })
	}
	if !ok || rec.Job.Resume.GetCheckpoints() == 0 { // a follow-up may still be deleting some
		return
	}
	j := rec.Job
	m.checkpoints.Ascend(&checkpoint{Owner: ownerOf(j), Type: from.Type, Name: from.Name}, func(c *checkpoint) bool {
		switch {
		case c.Owner != ownerOf(j):
			return false
		case c.Type == signalCheckpoint && !isSet(c, j):
			return true
		case j.State == succeeded:
			return visit(c, false)
		case c.Type == waitCheckpoint && m.isLapsed(j, c):
			c = c.clone()
			forgetOutcome(j, c)
			return visit(c, false)
		case c.Child == 0 || c.Child > j.Id || m.attached[c.Child].outcome == succeeded:
			return visit(c, false)
		}
		child, stored := m.current(c.Child)
		return visit(c, stored && isLeftToRetry(child.Job, j))
	})
}

func (m *machine) Children(id, after JobID, only []uint64, visit func(*logv1.Job) bool) (missing uint64) {
	rec, ok := m.currentOrSelf(uint64(id))
	if !ok {
		return 0
	}
	parent := rec.Job
	if rec, ok := m.jobs.Find(uint64(after)); ok { // a caller may continue after the last job that it got
		after = OriginOf(rec.Job)
	}
	origins := edgesFrom(m.childIndex, originOf(parent), max(ownerOf(parent), uint64(after)))
	if len(only) > 0 {
		origins = slices.Values(slices.Compact(slices.Sorted(slices.Values(only))))
	}
	for origin := range origins {
		if origin <= uint64(after) {
			continue
		}
		if child, isChild := m.childOf(parent, origin); isChild && originOf(child.Job) == origin && !visit(child.Job) {
			break
		}
	}
	stored := uint64(rankOf(m.childIndex, edge{originOf(parent) + 1, 0}) - rankOf(m.childIndex, edge{originOf(parent), ownerOf(parent)}))
	return max(TotalOf(parent.Resume.GetChildren()), stored) - stored
}

func (m *machine) Current(id JobID) (*logv1.Job, bool) {
	rec, ok := m.currentOrSelf(uint64(id))
	if !ok {
		return nil, false
	}
	return rec.Job, true
}

func (m *machine) LiveClaim(id JobID) (fence Fence, by string) {
	rec, stored := m.jobs.Find(uint64(id))
	if !stored {
		return 0, ""
	}
	c, live := m.claims.Get(rec.Job.Fence)
	if !live {
		return 0, ""
	}
	return Fence(rec.Job.Fence), m.SessionBy(SessionID(c.session))
}

// rankOf returns the number of edges before one.
func rankOf(tree *edgeTree, e edge) int {
	return sort.Search(tree.Len(), func(i int) bool {
		at, _ := tree.GetAt(i)
		return !edgeLess(at, e)
	})
}

// bindSuspension notes what a suspended job waits for.
func (q *inquiry) bindSuspension() {
	j := q.job
	s := j.Resume.Suspension
	for _, signal := range append([]string{s.Signal}, s.OtherSignals...) {
		if signal == "" {
			continue
		}
		q.bind(Constraint{Kind: BoundSignal, Signal: signal, UntilMs: j.DueMs})
		q.start(Change{Kind: ChangeSignal, Signal: signal, UntilMs: j.DueMs})
	}
	if s.Sleep != "" {
		q.due = max(q.wall, j.DueMs)
		q.bind(Constraint{Kind: BoundScheduled, UntilMs: j.DueMs})
		q.start(Change{Kind: ChangeWait, UntilMs: j.DueMs})
	}
	if !awaitsChildren(j) && s.Quota == nil {
		return
	}
	unfinished := int64(j.Resume.Children.GetUnfinished())
	q.bind(Constraint{Kind: BoundChildren, Value: unfinished, Most: int64(TotalOf(j.Resume.Children))})
	q.start(Change{Kind: ChangeChildren, Value: unfinished})
}

// unfinishedChild returns a child that holds up a suspended or final job, or nil. It prefers an
// unfinished one to one that has only its claim or its own children left, because that is cheaper to find.
func (f *facts) unfinishedChild(j *logv1.Job, looks *int) *logv1.Job {
	if !awaitsChildren(j) && (!isFinal(j.State) || !hasUnfinishedChildren(j)) {
		return nil
	}
	children, passed := edgesFrom(f.childIndex, originOf(j), ownerOf(j)), 0
	for origin := range children {
		if passed++; passed%100 == 1 {
			*looks++
		}
		retry, _ := f.currents.Get(origin)
		if rec, ok := f.jobs.FindActive(cmp.Or(retry, origin)); ok {
			return rec.Job
		}
	}
	for origin := range children {
		if *looks++; *looks >= maxWhyLooks {
			break
		}
		if rec, _ := f.current(origin); f.placeStatus(rec.Job).outcome == none {
			return rec.Job
		}
	}
	return nil
}
