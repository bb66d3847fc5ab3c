package fsm

import (
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// RetryPlan is what a plain retry would do. It does not check quotas or rights.
type RetryPlan struct {
	// Job would be retried, unless Deduplicated is true. It may lack its payload and result.
	Job          *logv1.Job
	Deduplicated bool
	// Earlier is the latest retry that Job already has, or nil if it has none or that was deleted.
	Earlier *logv1.Job
	// Skipped has some of the unsuccessful prerequisites that the retry would not wait for.
	Skipped []*logv1.Job
	// Forgotten has the steps, cursors, children and signals that the retry would forget, oldest first.
	Forgotten []CheckpointKey
}

// maxSkipped is how many prerequisites a RetryPlan names.
const maxSkipped = 5

func (i *insight) PlanRetry(r *logv1.Retry, child func(*logv1.Job)) (plan RetryPlan, _ *logv1.Refusal) {
	request := retryRequestOf(r)
	rec, deduplicated, refusal := i.retryTarget(r.GetJob(), request)
	if refusal != nil {
		return plan, refusal
	}
	j := rec.Job
	if plan.Job, plan.Deduplicated = j, deduplicated; deduplicated {
		return plan, nil
	}
	if request.payload == nil && j.ValuesDropped {
		return plan, valuesDropped(j)
	}
	plan.Earlier, plan.Skipped = i.LatestRetry(JobID(j.Id)), i.SkippedPrerequisites(j)
	var rewind rewinding
	if request.fromStep != "" {
		if rewind, refusal = i.planRewind(j, request.fromStep); refusal != nil {
			return plan, refusal
		}
		i.spend(int(j.Resume.GetCheckpoints()))
	}
	forgotten := map[uint64]bool{}
	for _, c := range rewind.forgotten {
		if forgotten[c.Child] = true; !c.isReplay() && !c.TimedOut {
			plan.Forgotten = append(plan.Forgotten, CheckpointKey{c.Type, c.Name})
		}
	}
	if child != nil && !request.fresh && request.payload == nil {
		i.eachRetriedChild(j, func(origin uint64) bool { return forgotten[origin] }, child)
	}
	return plan, nil
}

// eachRetriedChild visits the descendants that a retry of j retries if its handler enqueues them again.
func (i *insight) eachRetriedChild(j *logv1.Job, skips func(origin uint64) bool, visit func(*logv1.Job)) {
	if j.Resume.GetChildren() == nil {
		return
	}
	for c := range i.checkpointsOf(j, childCheckpoint) {
		if !i.spend(1) {
			return
		}
		if rec, ok := i.current(c.Child); ok && isUnsuccessful(rec.Job.State) && !skips(c.Child) {
			visit(rec.Job)
			i.eachRetriedChild(rec.Job, skips, visit)
		}
	}
}

func (i *insight) SkippedPrerequisites(j *logv1.Job) (skipped []*logv1.Job) {
	if !hasNeeds(j) || accepts(j.Limits, failed) {
		return nil
	}
	add := func(id uint64) {
		rec, ok := i.current(id)
		if ok && isUnsuccessful(rec.Job.State) && !slices.ContainsFunc(skipped, func(s *logv1.Job) bool { return s.Id == rec.Job.Id }) {
			skipped = append(skipped, rec.Job)
		}
	}
	add(j.Prerequisites.Cause) // it may be beyond the members that are read
	looks := 0
	for id := range i.needsOf(j) {
		if looks++; looks > maxWhyLooks || len(skipped) == maxSkipped || !i.spend(1) {
			break
		}
		add(id)
	}
	return skipped
}

// LatestRetry follows retries in place, and separate ones. The origin of the former may have been deleted.
func (f *facts) LatestRetry(id JobID) (latest *logv1.Job) {
	for hops, next := 0, uint64(id); next != 0 && hops <= maxFollowedRetries; hops++ {
		rec, ok := f.currentOrSelf(next)
		if !ok {
			break
		}
		if next = rec.Job.RetriedAs; rec.Job.Id != uint64(id) {
			latest = rec.Job
		}
	}
	return latest
}

// maxFollowedRetries bounds the separate retries that one read follows.
const maxFollowedRetries = 100

// countRetried counts a failed or timed-out job that has a retry.
func (q *queueLive) countRetried(j *logv1.Job, by int64) {
	if j.RetriedAs != 0 && isFailure(j.State) {
		q.retried[j.State-failed] += by
	}
}
