package fairlane

import (
	"context"
	"fmt"
	"reflect"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// JobID identifies a job. The cluster assigns IDs in increasing order.
type JobID uint64

// Fence is a fencing token. Every claim gets a higher one than all earlier claims in the cluster.
type Fence uint64

// JobInfo is the cluster's record of a job.
type JobInfo = fairlanev1.Job

// State is the state of a job. Succeeded, failed, timed out and cancelled are final.
type State = fairlanev1.JobState

// The states of a job.
const (
	StateScheduled = fairlanev1.JobState_JOB_STATE_SCHEDULED
	StatePending   = fairlanev1.JobState_JOB_STATE_PENDING
	StateRunning   = fairlanev1.JobState_JOB_STATE_RUNNING
	StateSucceeded = fairlanev1.JobState_JOB_STATE_SUCCEEDED
	StateFailed    = fairlanev1.JobState_JOB_STATE_FAILED
	StateTimedOut  = fairlanev1.JobState_JOB_STATE_TIMED_OUT
	StateCancelled = fairlanev1.JobState_JOB_STATE_CANCELLED
)

// Final reports whether a job in this state has finished.
func Final(s State) bool { return s >= StateSucceeded }

// Handle refers to an enqueued job. It is safe for concurrent use.
type Handle struct {
	ID JobID
	// Deduplicated reports that an existing job has the idempotency key or holds the unique key.
	// This handle refers to that job. After a retry or a repair, it reports that the job, or an
	// earlier retry in its place, is unfinished or has succeeded.
	Deduplicated bool
	// Repaired is set by [Client.Repair], and is nil otherwise.
	Repaired *RepairReport

	client   *Client
	callback JobID // that was enqueued with the job, or 0
}

// Get returns the job's current state.
func (h *Handle) Get(ctx context.Context) (*JobInfo, error) { return h.client.Get(ctx, h.ID) }

// Wait blocks until the job finishes. See [Client.Wait].
func (h *Handle) Wait(ctx context.Context) (*JobInfo, error) { return h.client.Wait(ctx, h.ID) }

// Cancel cancels the job; see [Client.Cancel].
func (h *Handle) Cancel(ctx context.Context) (bool, error) { return h.client.Cancel(ctx, h.ID) }

// Retry runs the job again as a new one; see [Client.Retry].
func (h *Handle) Retry(ctx context.Context) (*Handle, error) { return h.client.Retry(ctx, h.ID) }

// RetryFresh runs the job again without its checkpoints; see [Client.RetryFresh].
func (h *Handle) RetryFresh(ctx context.Context) (*Handle, error) {
	return h.client.RetryFresh(ctx, h.ID)
}

// Job returns a handle for an existing job ID without contacting the cluster.
func (c *Client) Job(id JobID) *Handle { return &Handle{ID: id, client: c} }

// Get returns a job's current state. It reflects every write that was acknowledged before the call.
// It loads values that are in the [Store]; if that fails, it returns the job and the error.
func (c *Client) Get(ctx context.Context, id JobID) (*JobInfo, error) {
	job, err := c.getSealed(ctx, id)
	if err != nil {
		return nil, err
	}
	return job, c.openJob(ctx, job)
}

// getSealed returns a job as the cluster has it.
func (c *Client) getSealed(ctx context.Context, id JobID) (*JobInfo, error) {
	res, err := read(ctx, c, attemptLimit, (*node).Get, &fairlanev1.GetRequest{Id: uint64(id)})
	return res.GetJob(), err
}

// Cancel cancels a scheduled, pending or running job and reports whether this call cancelled it. Of
// several concurrent calls, only one returns true. It returns [ErrWrongState] if the job has
// already finished in a state other than cancelled. A running handler's context is cancelled.
// Cancelling a batch also cancels its members.
func (c *Client) Cancel(ctx context.Context, id JobID) (bool, error) {
	res, err := numbered(ctx, c, false, (*node).Cancel, func(r *fairlanev1.Repeat) *fairlanev1.CancelRequest {
		return &fairlanev1.CancelRequest{Id: uint64(id), Repeat: r}
	})
	if err != nil {
		return false, err
	}
	if state := res.GetState(); !res.GetCancelled() && Final(state) && state != StateCancelled {
		return false, wrongState(id, state, "scheduled, pending or running")
	}
	return res.GetCancelled(), nil
}

// Retry enqueues a failed, timed-out or cancelled job again, as a new job that links to the
// original. In a chain or batch, the new job takes the original's place, and retrying again returns
// it with [Handle.Deduplicated] set; see docs/features/repair.md#retry-in-place. [Client.Repair] also retries
// the jobs that the failure cancelled. It logs a warning if the job was retried before, or runs
// without a prerequisite that did not succeed.
func (c *Client) Retry(ctx context.Context, id JobID) (*Handle, error) {
	return c.retry(ctx, id, false, "")
}

// RetryFresh is like [Client.Retry], but the new job starts without the checkpoints, and unfinished
// children are cancelled; see docs/features/resumable-jobs.md#manual-retries.
func (c *Client) RetryFresh(ctx context.Context, id JobID) (*Handle, error) {
	if err := c.requireRepair(ctx, "a fresh retry"); err != nil {
		return nil, err
	}
	return c.retry(ctx, id, true, "")
}

func (c *Client) retry(ctx context.Context, id JobID, fresh bool, from string) (*Handle, error) {
	res, err := numbered(ctx, c, false, (*node).Retry, func(r *fairlanev1.Repeat) *fairlanev1.RetryRequest {
		return &fairlanev1.RetryRequest{Id: uint64(id), Repeat: r, Fresh: fresh, FromStep: from}
	})
	if err != nil {
		return nil, err
	}
	c.warnOf(ctx, res.GetWarnings()...)
	c.renewObjects(ctx, JobID(res.GetId()))
	return &Handle{ID: JobID(res.GetId()), Deduplicated: res.GetDeduplicated(), client: c}, nil
}

// ResultOf decodes the result of a finished job into R. It returns a [*JobError] if the job did not
// succeed, and [ErrNotYours] if the API key cannot read the result, unless R is an empty struct.
func ResultOf[R any](job *JobInfo) (R, error) {
	var result R
	if job.GetState() != StateSucceeded {
		return result, &JobError{ID: JobID(job.GetId()), State: job.GetState(), Message: job.GetError()}
	}
	if job.GetRedacted() && reflect.TypeFor[R]().Size() > 0 {
		return result, &Error{Reason: ErrNotYours, Code: "FL1515", Metadata: map[string]string{"what": "job"}, Message: fmt.Sprintf(
			"job %d succeeded, but it belongs to someone else, so this API key cannot read its result. "+
				"Use a key that can act for the job's user, or Client.Wait to wait without the result", job.GetId())}
	}
	if len(job.GetResult()) == 0 {
		return result, nil
	}
	if raw, ok := any(&result).(*Raw); ok {
		*raw = job.GetResult()
		return result, nil
	}
	if err := unmarshal(job.GetResult(), &result); err != nil {
		return result, fmt.Errorf("fairlane: result of job %d: %w", job.GetId(), err)
	}
	return result, nil
}

// Wait blocks until the job finishes and returns it, whether or not it succeeded. An error means
// that waiting or decoding failed, not that the job failed. Wait reconnects to another node if its
// node becomes unreachable.
func (c *Client) Wait(ctx context.Context, id JobID) (*JobInfo, error) {
	job, err := c.waitSealed(ctx, id)
	if err != nil {
		return nil, err
	}
	return job, c.openJob(ctx, job)
}

// waitSealed returns the finished job as the cluster has it.
func (c *Client) waitSealed(ctx context.Context, id JobID) (*JobInfo, error) {
	var job *JobInfo
	f := &follower[fairlanev1.WatchJobRequest, fairlanev1.WatchJobResponse]{client: c, open: (*node).WatchJob, confirm: c.knows(id),
		// Each connection begins with the job as it is, so that there is no position to go on from.
		request: func() *fairlanev1.WatchJobRequest { return &fairlanev1.WatchJobRequest{Id: uint64(id)} },
		take: func(m *fairlanev1.WatchJobResponse) error {
			if job = m.GetJob(); Final(job.GetState()) {
				return errLast
			}
			return nil
		},
	}
	if err := f.run(ctx); err != nil {
		return nil, err
	}
	return job, nil
}
