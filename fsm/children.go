package fsm

import (
	"slices"
	"strconv"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A child is an ordinary job with a place, and a checkpoint of its parent. The parent counts its
// children's outcomes. Unlike a batch, it is told in the same step in which one changes: a child has
// only one parent, and MaxChildDepth bounds how far that can spread.
//
// A child is attached, and so kept out of the history, until its parent has succeeded and all of its
// children have ended, or until the parent is deleted or retried without its checkpoints.

// attachment is derived from an attached child: its parent's origin, and the outcome of its place.
type attachment struct {
	parent  uint64
	outcome logv1.State
}

func hasUnfinishedChildren(j *logv1.Job) bool { return j.Resume.GetChildren().GetUnfinished() > 0 }

// countsChild reports whether a current parent follows the outcome of the child with this origin.
// The children from before a fresh retry are older than the owner.
func countsChild(parent *logv1.Job, child uint64) bool {
	return child > ownerOf(parent) && (parent.State != succeeded || hasUnfinishedChildren(parent))
}

// parentOf returns the current job of a child's parent, if that follows the child.
func (f *facts) parentOf(j *logv1.Job) (*jobRec, bool) {
	if j.Resume.GetParent() == 0 {
		return nil, false
	}
	parent, ok := f.current(j.Resume.Parent)
	return parent, ok && countsChild(parent.Job, originOf(j))
}

// childOf returns the current job in the place of this ID, if it is a child of the parent's owner.
func (f *facts) childOf(parent *logv1.Job, id uint64) (*jobRec, bool) {
	rec, ok := f.current(id)
	return rec, ok && rec.Job.Resume.GetParent() == originOf(parent) && originOf(rec.Job) > ownerOf(parent)
}

// isLeftToRetry reports whether a child was already unsuccessful when its parent was retried.
func isLeftToRetry(child, parent *logv1.Job) bool {
	return isUnsuccessful(child.State) && child.Id < parent.Id && child.FinishedMs <= parent.EnqueuedMs
}

func (m *machine) enqueueChildren(e *logv1.EnqueueChildren, res *logv1.Result) {
	if n := len(e.GetChildren()); n < 1 || n > MaxJobsAtOnce {
		res.Refusal = invalid("children", strconv.Itoa(n), "1..1000")
		return
	}
	c, parent, refusal := m.resumingClaim(e.GetSession(), e.GetFence())
	if res.Refusal = refusal; refusal != nil {
		return
	}
	if parent.Job.State == cancelled {
		res.Refusal = refuse(logv1.Reason_REASON_JOB_CANCELLED, "fence", number(e.GetFence()))
		return
	}
	if _, res.Refusal = m.postponeFirstStep(e.GetFence(), c, parent); res.Refusal != nil {
		return
	}
	out := &logv1.ChildrenResult{}
	for _, n := range e.GetChildren() {
		var id uint64
		if id, out.Refusal = m.enqueueChild(m.claimed(c), n); out.Refusal != nil {
			break
		}
		out.Jobs = append(out.Jobs, id)
	}
	m.runDeferred()
	out.Unfinished = m.claimed(c).Job.Resume.GetChildren().GetUnfinished()
	if out.Refusal != nil && out.Unfinished == 0 {
		m.offerQuotaWait(m.claimed(c), out)
	}
	res.Value = &logv1.Result_Children{Children: out}
}

// enqueueChild returns the origin of the child with a name, which it creates unless there is one.
func (m *machine) enqueueChild(old *jobRec, child *logv1.NewChild) (uint64, *logv1.Refusal) {
	parent, kind := old.Job, child.GetJob().GetKind()
	if refusal := checkCheckpoint(childCheckpoint, child.GetName(), 0); refusal != nil {
		return 0, refusal
	}
	if known := m.checkpointOf(parent, childCheckpoint, child.GetName()); known != nil {
		if was := string(m.jobs.Bytes(known.Value, nil)); was != kind {
			return 0, invalid("kind", kind, strconv.Quote(was)+", the kind of the child that already has the name "+strconv.Quote(known.Name))
		}
		return known.Child, m.retryChild(parent, known.Child)
	}
	if refusal := m.checkChild(parent, child.GetJob()); refusal != nil {
		return 0, refusal
	}
	n := copyNewJob(child.GetJob())
	if n.User = parent.User; n.Trace == nil {
		n.Trace = parent.Trace
	}
	if n.Priority == 0 && !child.GetHasPriority() && m.keepsTurns() {
		n.Priority = parent.Priority
	}
	c := &checkpoint{Type: childCheckpoint, Name: child.GetName(), Value: jobstore.ValueOf([]byte(kind)), Job: parent.Id, Attempt: parent.Attempt}
	c.Sequence = parent.Resume.GetReplay().GetLast()
	a := admission{resume: &logv1.Resume{Parent: originOf(parent), Name: c.Name, Depth: parent.Resume.GetDepth() + 1, Attached: true}}
	admit := func() *logv1.Refusal { return m.admit(nil, m.batch.by, n, &a) }
	if refusal := firstOf(m.roomForCheckpoints(parent, 1, sizeOf(c)), m.onBehalfOfParent(parent, n, admit)); refusal != nil {
		return 0, refusal
	}
	c.Child = m.create(n, &a)
	m.childIndex.Set(edge{originOf(parent), c.Child})
	m.attached[c.Child] = attachment{parent: originOf(parent)}
	rec := old.Edit()
	m.storeCheckpoints(rec.Job, c)
	editChildren(rec.Job).Unfinished++
	m.put(old, rec)
	return c.Child, nil
}

// editChildren returns the counts of an edit, which may then be changed.
func editChildren(j *logv1.Job) *logv1.Prerequisites {
	r := editResume(j)
	if r.Children = proto.CloneOf(r.Children); r.Children == nil {
		r.Children = &logv1.Prerequisites{}
	}
	return r.Children
}

// checkChild refuses what would let a child be another job, or wait for one outside of its parent.
func (m *machine) checkChild(parent *logv1.Job, n *logv1.NewJob) *logv1.Refusal {
	l := n.GetLimits()
	switch {
	case n == nil:
		return invalid("job", "missing", "the job of the child")
	case n.GetUser() != "" && n.GetUser() != parent.User:
		return invalid("user", n.GetUser(), "no user, because a child has that of its parent")
	case n.GetIdempotencyKey() != "":
		return invalid("idempotency_key", "set", "no idempotency key, because its name identifies a child")
	case l.GetUnique() != "" || l.GetBatch() != 0 || l.GetOpen() || l.GetCallback():
		return invalid("options", "set", "a child without unique, batch, open or callback")
	case parent.Resume.GetDepth() >= MaxChildDepth:
		return checkpointLimit(parent, "depth", MaxChildDepth+1, MaxChildDepth)
	case m.batch.key != nil && !ownsUser(m.batch.key, parent.User):
		return outside(m.batch.key, "user", parent.User, usersOf(m.batch.key))
	}
	for _, id := range l.GetAfter() {
		if _, isSibling := m.childOf(parent, id); !isSibling {
			return invalid("after", number(id), "another child of job "+number(parent.Id)+" that still exists, because a child can wait only for those")
		}
	}
	return nil
}

// retryChild retries a child that a manual retry of its parent has enqueued again. So a child that the
// handler no longer asks for does not run again, and neither does one that needs such a sibling.
func (m *machine) retryChild(parent *logv1.Job, origin uint64) *logv1.Refusal {
	old, ok := m.current(origin)
	if !ok || !isLeftToRetry(old.Job, parent) {
		return nil
	}
	if !accepts(old.Job.Limits, failed) && slices.ContainsFunc(old.Job.Limits.GetAfter(), func(id uint64) bool {
		if sibling, stored := m.current(id); stored {
			return isUnsuccessful(sibling.Job.State)
		}
		return unsuccessfulOf(old.Job.Prerequisites) > 0
	}) {
		return nil
	}
	child := &logv1.NewJob{Kind: old.Job.Kind, Queue: old.Job.Queue, User: old.Job.User}
	return m.onBehalfOfParent(parent, child, func() *logv1.Refusal {
		if refusal := m.mayChange(origin); refusal != nil {
			return refusal
		}
		_, refusal := m.retryInPlace(old, retryRequest{bulk: true, byParent: true})
		return refusal
	})
}

// tellParent makes the parent of a place count its outcome. It does nothing unless that is an attached child.
func (m *machine) tellParent(origin uint64, outcome logv1.State) {
	was, isAttached := m.attached[origin]
	if !isAttached || was.outcome == outcome {
		return
	}
	m.attached[origin] = attachment{was.parent, outcome}
	old, ok := m.current(was.parent)
	if !ok || !countsChild(old.Job, origin) {
		return
	}
	rec := old.Edit()
	j := rec.Job
	counts := editChildren(j)
	*counterOf(counts, was.outcome)--
	*counterOf(counts, outcome)++
	if awaitsChildren(j) && (counts.Unfinished == 0 || outcome != none && slices.Contains(j.Resume.Suspension.Watched, origin)) {
		by := m.batch.by
		m.batch.by = "" // whoever ended the child did nothing to the parent
		m.resume(old, rec, logv1.StepKind_STEP_KIND_CHILDREN_ENDED)
		m.batch.by = by
		return
	}
	m.put(old, rec)
	m.noteCounts(j.Id)
	if hasUnfinishedChildren(j) != hasUnfinishedChildren(old.Job) && m.isSettled(j) {
		m.reshelve(j.Id)
		m.releaseChildren(j)
		s := m.placeStatus(j)
		if m.announce(s); hasUnfinishedChildren(j) { // or an outer batch could end before the follow-up reaches it
			m.tellBatches(s)
		}
	}
}

// releaseChildren starts to detach the children of a job that will never read them again.
func (m *machine) releaseChildren(j *logv1.Job) {
	if j.State == succeeded && j.Resume.GetChildren() != nil && !hasUnfinishedChildren(j) {
		m.reviewChildren(originOf(j), 0)
	}
}

// cancelChildren starts to cancel the children of a current job that is final.
func (m *machine) cancelChildren(j *logv1.Job) {
	if hasUnfinishedChildren(j) {
		m.reviewChildren(originOf(j), j.Id)
	}
}

// reviewChildren queues the visit that cancels and detaches children. cancelled is the parent's job
// that was cancelled, or 0.
func (m *machine) reviewChildren(origin, cancelled uint64) {
	if _, any := nextEdge(m.childIndex, origin, 0); !any {
		return
	}
	v := visit{kind: reviewsChildren, status: status{origin: origin, job: cancelled}, walk: walk{by: m.batch.by}}
	if pending, ok := m.queuedVisit(origin, reviewsChildren); ok && cancelled == 0 {
		v.job, v.by = pending.job, pending.by
	}
	m.pushVisit(v)
}

// reviewChild is the visit of one child. A retry of the parent stops its cancellation.
func (m *machine) reviewChild(v *visit, origin uint64) {
	if _, isAttached := m.attached[origin]; !isAttached {
		return
	}
	cancels, detaches := v.job != 0, true
	if parent, stored := m.current(v.origin); stored {
		cancels, detaches = parent.Job.Id == v.job || origin < ownerOf(parent.Job), !countsChild(parent.Job, origin)
		if origin < parent.Job.Resume.GetRewoundBy() {
			child, _ := m.current(origin)
			cancels = cancels || m.isForgottenChild(parent.Job, child.Job)
		}
	}
	if cancels {
		rec, _ := m.current(origin)
		m.batch.by = v.by
		m.cancelRecord(rec, logv1.StepKind_STEP_KIND_PARENT_CANCELLED)
		m.batch.by = ""
	}
	if detaches {
		old, _ := m.current(origin)
		rec := old.Edit()
		editResume(rec.Job).Attached = false
		m.put(old, rec)
		delete(m.attached, origin)
		m.reshelve(rec.Job.Id)
	}
}

// failedByChild notes the cause of a permanent failure in an edit. It reports false if that child has
// been retried since the worker read it, so that the job should wait for it instead.
func (m *machine) failedByChild(j *logv1.Job, cause uint64) bool {
	child, isChild := m.childOf(j, cause)
	switch {
	case !isChild:
	case isUnsuccessful(child.Job.State):
		editResume(j).FailedChild = child.Job.Id
	case child.Job.Id != cause:
		return false
	}
	return true
}

// isFailedByChild reports whether the repair of a child brings back its parent.
func isFailedByChild(j *logv1.Job) bool { return j.State == failed && j.Resume.GetFailedChild() != 0 }

// repairParent continues a repair from a child that it has retried.
func (m *machine) repairParent(w walk, child *logv1.Job) {
	parent, ok := m.parentOf(child)
	switch {
	case !ok:
	case !isFailedByChild(parent.Job):
		m.ascend(w, parent)
	case m.obstacleOf(parent.Job, false) == nil:
		m.onBehalf(w, parent, func() (refusal *logv1.Refusal) {
			_, refusal = m.retryForRepair(w, parent, retriesNone)
			return refusal
		})
	}
}

// unlinkResume is the part of unlink for a current job that was deleted. It returns its work.
func (m *machine) unlinkResume(j *logv1.Job) (work int) {
	origin := originOf(j)
	if parent := j.Resume.Parent; parent != 0 {
		m.tellParent(origin, j.State)
		delete(m.attached, origin)
		m.childIndex.Delete(edge{parent, origin})
	}
	if j.Resume.Children != nil && (j.State != succeeded || hasUnfinishedChildren(j)) {
		m.reviewChildren(origin, 0)
	}
	return m.dropCheckpoints(j)
}
