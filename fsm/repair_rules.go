package fsm

import (
	"iter"
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// This file says what a repair does with a job. The repair and its dry run share it.

type repairAction uint8

const (
	leave       repairAction = iota
	descendInto              // its prerequisites decide
	retryNow
)

// isCancelledByFailure reports whether a repair can bring a job back without being asked for it.
func isCancelledByFailure(j *logv1.Job) bool {
	return j.Lineage.GetRecoverable() && j.Prerequisites.GetCause() != 0 && !j.Prerequisites.CancelsMembers
}

// IsCancelledOnPurpose reports whether a repair retries a cancelled job only if the caller names it.
// Under format version 9, that includes every job that was cancelled before it.
func IsCancelledOnPurpose(j *logv1.Job) bool {
	return j.GetState() == cancelled && !j.GetLineage().GetRecoverable()
}

// lacksRecoverable reports whether a prerequisite or its batch cancelled a job before format version 9,
// which noted that only in the job's history.
func lacksRecoverable(rec *jobRec) (lacks bool) {
	j := rec.Job
	if !IsCancelledOnPurpose(j) || j.Prerequisites.GetCause() == 0 && j.Limits.GetBatch() == 0 || j.RetriedAs != 0 || isSuperseded(j) {
		return false
	}
	for _, step := range decodeSteps(rec).GetSteps() {
		switch step.GetKind() {
		case logv1.StepKind_STEP_KIND_PREREQUISITE_FAILED:
			lacks = j.Prerequisites.GetCause() != 0
		case logv1.StepKind_STEP_KIND_BATCH_CANCELLED:
			lacks = true
		case logv1.StepKind_STEP_KIND_CANCEL_CONFIRMED:
			return false
		default:
		}
	}
	return lacks
}

// markRecoverable runs when the state reaches format version 10, for the jobs of lacksRecoverable.
func (m *machine) markRecoverable(ids []uint64) {
	for _, id := range ids {
		if rec, ok := m.jobs.Find(id); ok {
			m.annotate(rec, 0, func(l *logv1.Lineage) { l.Recoverable = true })
		}
	}
}

// actionFor is for a current job that a repair needs, and that the caller did not name. batchRetried
// is true in a dry run that has retried the job's batch.
func (f *facts) actionFor(j *logv1.Job, batchRetried bool) (repairAction, *logv1.Refusal) {
	if !isUnsuccessful(j.State) {
		if IsBlocked(j) && hasNeeds(j) && !accepts(j.Limits, failed) {
			return descendInto, nil
		}
		return leave, nil
	}
	if obstacle := f.obstacleOf(j, batchRetried); obstacle != nil {
		return leave, obstacle
	}
	if isCancelledByFailure(j) {
		return descendInto, nil
	}
	return retryNow, nil
}

// obstacleOf says why an unsuccessful job must not be retried automatically, or returns nil.
func (f *facts) obstacleOf(j *logv1.Job, batchRetried bool) *logv1.Refusal {
	switch {
	case isSuperseded(j):
		return supersededRefusal(j)
	case j.RetriedAs != 0:
		return alreadyRetried(j)
	case IsCancelledOnPurpose(j):
		return wrongState(j.Id, "cancelled_on_purpose")
	case j.Resume.GetParent() != 0:
		if parent, stored := f.current(j.Resume.Parent); stored && (parent.Job.State == cancelled || originOf(j) < ownerOf(parent.Job) ||
			f.isForgottenChild(parent.Job, j)) {
			return wrongState(j.Id, "abandoned_by_"+number(parent.Job.Id))
		}
		return nil
	case j.Limits.GetBatch() == 0 || batchRetried:
		return nil
	}
	batch, stored := f.current(j.Limits.GetBatch())
	if stored && batch.Job.Prerequisites.GetCancelsMembers() {
		return wrongState(j.Id, "cancelled_batch_"+number(batch.Job.Id))
	}
	if !stored && j.State == cancelled { // nothing says whether the batch was cancelled
		return wrongState(j.Id, "cancelled_on_purpose")
	}
	return nil
}

// deletedRefusal is for a deleted prerequisite of j. Its ID is 0 if it is not known.
func deletedRefusal(id uint64, j *logv1.Job) *logv1.Refusal {
	if id == 0 {
		return wrongState(j.Id, "member_deleted")
	}
	return wrongState(id, "deleted")
}

// scopeOf says which prerequisites a repair retries for a job that the caller did not name. A batch
// that accepts any outcome still gets back the members that were cancelled with it.
func scopeOf(j *logv1.Job) logv1.RetryScope {
	switch {
	case !accepts(j.Limits, failed):
		return retriesAll
	case j.Prerequisites.GetCancelsMembers():
		return retriesCancelledMembers
	}
	return retriesNone
}

func inScope(scope logv1.RetryScope, of, prerequisite *logv1.Job) bool {
	return scope == retriesAll || scope == retriesCancelledMembers && prerequisite.Limits.GetBatch() == originOf(of) &&
		prerequisite.Lineage.GetRecoverable() && !isCancelledByFailure(prerequisite)
}

// needsOf yields the origins of the jobs in a job's option after, and then of its stored members.
func (f *facts) needsOf(j *logv1.Job) iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		for _, id := range j.Limits.GetAfter() {
			if !yield(id) {
				return
			}
		}
		if j.Limits.GetOpen() {
			edgesFrom(f.memberIndex, originOf(j), 0)(yield)
		}
	}
}

// edgesFrom yields where the edges from an origin lead, from least on. The tree must not change meanwhile.
func edgesFrom(tree *edgeTree, from, least uint64) iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		tree.Ascend(edge{from, least}, func(e edge) bool { return e.from == from && yield(e.to) })
	}
}

// causesOf returns up to most jobs that must be retried before j can run: its unsuccessful
// prerequisites or, where a failure cancelled those, theirs. A cause may have been deleted. When it has
// read maxLooks jobs, it returns the jobs at which it stopped.
func (f *facts) causesOf(j *logv1.Job, most, maxLooks int) (causes []uint64, looks int) {
	seen := map[uint64]bool{}
	for stack := []*logv1.Job{j}; len(stack) > 0 && len(causes) < most; {
		at := stack[len(stack)-1]
		stack = stack[:len(stack)-1]
		found, deleted := false, uint64(0)
		look := func(id uint64) {
			rec, stored := f.current(id)
			if looks++; !stored && deleted == 0 {
				deleted = id
			}
			if !stored || !isUnsuccessful(rec.Job.State) {
				return
			}
			if found = true; seen[rec.Job.Id] {
				return
			}
			if seen[rec.Job.Id] = true; isCancelledByFailure(rec.Job) {
				stack = append(stack, rec.Job)
			} else {
				causes = append(causes, rec.Job.Id)
			}
		}
		if cause := at.Prerequisites.GetCause(); cause != 0 && looks < maxLooks { // it may be beyond the members that are read
			look(cause)
		}
		for id := range f.needsOf(at) {
			if looks >= maxLooks || len(causes) >= most {
				break
			}
			look(id)
		}
		switch {
		case found:
		case deleted != 0 && unsuccessfulOf(at.Prerequisites) > 0:
			causes = append(causes, deleted)
		case at != j:
			causes = append(causes, at.Id)
		}
	}
	slices.Sort(causes)
	return slices.Compact(causes), looks
}
