package fairlane

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strconv"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// The values for [UniqueUntil].
const (
	UntilClaimed = fairlanev1.UniqueUntil_UNIQUE_UNTIL_CLAIMED
	UntilEnded   = fairlanev1.UniqueUntil_UNIQUE_UNTIL_ENDED
)

// The values for [When].
const (
	WhenSucceeded = fairlanev1.When_WHEN_SUCCEEDED
	WhenEnded     = fairlanev1.When_WHEN_ENDED
)

// JobRef is a [JobID], a [*Handle], a [*TaskHandle], a [*Batch] or a [Child].
type JobRef interface{ jobID() JobID }

func (id JobID) jobID() JobID  { return id }
func (h *Handle) jobID() JobID { return h.ID }
func (b *Batch) jobID() JobID  { return b.Job.ID }

// AfterJobs is [After] for handles and values of type [JobID].
func AfterJobs(jobs ...JobRef) EnqueueOption {
	ids := make([]uint64, len(jobs))
	for i, job := range jobs {
		ids[i] = uint64(job.jobID())
	}
	return After(ids...)
}

// Prerequisites counts the jobs that a job waits for by their outcomes: those in [After] and, for a
// batch, its members. Its getters return 0 if it is nil.
type Prerequisites = fairlanev1.Prerequisites

// ResultsOption configures [Client.Results].
type ResultsOption func(*resultsConfig)

type resultsConfig struct{ allowMissing bool }

// AllowMissing skips the prerequisites that have been deleted, instead of failing.
func AllowMissing() ResultsOption { return func(c *resultsConfig) { c.allowMissing = true } }

// Results yields a job's prerequisites, oldest first, with their states, results and errors but
// without their payloads. A retry that the job counts appears in the place of its original.
// [ResultOf] decodes a result. Pages are requested as they are needed.
//
// If a request fails, the last element carries the error. That is [ErrResultsMissing] if some
// prerequisites have been deleted. If the [Codec] or the [Store] fails for one result, its job comes
// with the error, and the iteration can continue.
func (c *Client) Results(ctx context.Context, id JobID, options ...ResultsOption) iter.Seq2[*JobInfo, error] {
	var config resultsConfig
	for _, option := range options {
		option(&config)
	}
	stored := pages(func(after uint64) ([]*JobInfo, uint64, error) {
		res, err := administer(ctx, &call{client: c, harmless: true}, (*node).ListPrerequisites,
			&fairlanev1.ListPrerequisitesRequest{Id: uint64(id), AfterId: after, Limit: maxListed, Results: true})
		if err == nil && res.GetMissing() > 0 && !config.allowMissing {
			err = resultsMissing(id, res.GetMissing())
		}
		return res.GetJobs(), res.GetNextAfterId(), err
	}, func(next, after uint64) bool { return next > after })
	return func(yield func(*JobInfo, error) bool) {
		for job, err := range stored {
			if err == nil {
				err = c.openResult(ctx, job)
			}
			if !yield(job, err) {
				return
			}
		}
	}
}

func resultsMissing(id JobID, missing uint64) error {
	return &Error{Reason: ErrResultsMissing, Metadata: map[string]string{"missing": strconv.FormatUint(missing, 10)}, Message: fmt.Sprintf(
		"the cluster has deleted %d of the prerequisites of job %d. Pass AllowMissing to read the others, and raise their queue's retention to prevent this", missing, id)}
}

// Results yields the job's prerequisites; see [Client.Results].
func (h *Handle) Results(ctx context.Context, options ...ResultsOption) iter.Seq2[*JobInfo, error] {
	return h.client.Results(ctx, h.ID, options...)
}

// Results yields the prerequisites of the running job; see [Client.Results]. An API key with only
// the worker role can read them while it holds the job's claim.
func (m JobMeta) Results(ctx context.Context, options ...ResultsOption) iter.Seq2[*JobInfo, error] {
	if m.client != nil && m.Prerequisites != nil {
		return m.client.Results(ctx, m.ID, options...)
	}
	return func(yield func(*JobInfo, error) bool) {
		for _, job := range m.results {
			if !yield(job, nil) {
				return
			}
		}
	}
}

// WithResults returns a copy whose [JobMeta.Results] yields these jobs and whose Prerequisites counts
// them. Use it to test a handler without a cluster.
func (m JobMeta) WithResults(jobs ...*JobInfo) JobMeta {
	p := &Prerequisites{Total: uint64(len(jobs))}
	counts := map[State]*uint64{StateSucceeded: &p.Succeeded, StateFailed: &p.Failed, StateTimedOut: &p.TimedOut, StateCancelled: &p.Cancelled}
	for _, job := range jobs {
		if count := counts[job.GetState()]; count != nil {
			*count++
		} else {
			p.Unfinished++
		}
	}
	m.client, m.Prerequisites, m.results = nil, p, slices.Clone(jobs)
	return m
}
