package fairlane

import (
	"context"
	"errors"
	"time"

	"github.com/fairlane-scheduler/fairlane/internal/compat"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// JobUpdate holds the changes to a scheduled or pending job. Zero fields change nothing. Set at
// most one of RunNow, Delay and RunAt.
type JobUpdate struct {
	// Priority is the new priority, such as new(int32(5)). It is lowered to the queue's ceiling.
	Priority *int32
	// RunNow ends the job's delay or backoff.
	RunNow bool
	// Delay and RunAt set the job's earliest start, with millisecond precision.
	Delay time.Duration
	RunAt time.Time
	// AddLimit adds a limit, as "name" or "name:key", but never replaces one. If an operator sets no
	// other field, it also applies to a running job.
	AddLimit string
}

func (u JobUpdate) message() (*fairlanev1.JobUpdate, error) {
	m := &fairlanev1.JobUpdate{Priority: u.Priority}
	if u.AddLimit != "" {
		m.AddLimit = &u.AddLimit
	}
	switch delay, at := u.Delay != 0, !u.RunAt.IsZero(); {
	case u.RunNow && (delay || at), delay && at:
		return nil, invalidArgument("update", "has several start times; set only one of RunNow, Delay and RunAt")
	case u.RunNow:
		m.Start = &fairlanev1.JobUpdate_RunNow{RunNow: true}
	case delay:
		m.Start = &fairlanev1.JobUpdate_DelayMs{DelayMs: u.Delay.Milliseconds()}
	case at:
		m.Start = &fairlanev1.JobUpdate_RunAtMs{RunAtMs: u.RunAt.UnixMilli()}
	case u.Priority == nil && u.AddLimit == "":
		return nil, invalidArgument("update", "is empty; set Priority, RunNow, Delay, RunAt or AddLimit")
	}
	return m, nil
}

// explainOldUpdate names the cause when an older node rejects AddLimit.
func explainOldUpdate(err error) error {
	if e, ok := errors.AsType[*Error](err); ok && compat.RejectsUpdate(e.Metadata) {
		return &Error{Reason: ErrClusterTooOld, Code: "FL1109", Message: compat.AddLimitTooOld, Metadata: map[string]string{"code": "FL1109"}}
	}
	return err
}

// UpdatedJob has a job's state, priority and due time after an update.
type UpdatedJob = fairlanev1.UpdateJobResponse

// Update changes the priority or start time of a job, or adds a limit. The job remains subject to its
// limits, its coordinator and its prerequisites. It returns [ErrWrongState] unless the job is scheduled
// or pending, except as [JobUpdate.AddLimit] says.
func (c *Client) Update(ctx context.Context, id JobID, update JobUpdate) (*UpdatedJob, error) {
	m, err := update.message()
	if err != nil {
		return nil, err
	}
	if err := c.requireCurrent(ctx, "updating a job"); err != nil {
		return nil, err
	}
	res, err := numbered(ctx, c, false, (*node).UpdateJob, func(r *fairlanev1.Repeat) *fairlanev1.UpdateJobRequest {
		return &fairlanev1.UpdateJobRequest{Id: uint64(id), Update: m, Repeat: r}
	})
	return res, explainOldUpdate(err)
}

// RunNow ends a job's delay or backoff; see [Client.Update].
func (c *Client) RunNow(ctx context.Context, id JobID) (*UpdatedJob, error) {
	return c.Update(ctx, id, JobUpdate{RunNow: true})
}

// RetryWith is [Client.Retry] with other arguments. They are encoded as in [Client.Enqueue], with
// the client's [Codec] and [Store]. The job keeps its options, so enqueue middleware does not run. It
// starts without checkpoints.
func (c *Client) RetryWith(ctx context.Context, id JobID, args any) (*Handle, error) {
	if err := c.requireCurrent(ctx, "retrying a job with a new payload"); err != nil {
		return nil, err
	}
	job, err := c.message(ctx, NewJob{Kind: "RetryWith", Args: args}) // the kind appears only in errors
	if err != nil {
		return nil, err
	}
	res, err := numbered(ctx, c, false, (*node).RetryWithPayload, func(r *fairlanev1.Repeat) *fairlanev1.RetryWithPayloadRequest {
		req := &fairlanev1.RetryWithPayloadRequest{Id: uint64(id), Repeat: r, Payload: &fairlanev1.RetryWithPayloadRequest_Data{Data: job.GetData()}}
		if job.GetJson() != "" {
			req.Payload = &fairlanev1.RetryWithPayloadRequest_Json{Json: job.GetJson()}
		}
		return req
	})
	if err != nil {
		return nil, err
	}
	c.warnOf(ctx, res.GetWarnings()...)
	return c.Job(JobID(res.GetId())), nil
}

// Delete deletes a finished job with its payload, result and output. Its idempotency key stays in
// use, and it is not erased from the Raft log, from backups or from a [Store]. It returns
// [ErrWrongState] if the job has not finished, a worker still holds its claim, or it is a member of an
// unfinished batch.
func (c *Client) Delete(ctx context.Context, id JobID) error {
	if err := c.requireCurrent(ctx, "deleting a job"); err != nil {
		return err
	}
	_, err := numbered(ctx, c, false, (*node).DeleteJob, func(r *fairlanev1.Repeat) *fairlanev1.DeleteJobRequest {
		return &fairlanev1.DeleteJobRequest{Id: uint64(id), Repeat: r}
	})
	return err
}

// AttemptInfo is one attempt of a job, with its worker, times, outcome and error.
type AttemptInfo = fairlanev1.Attempt

// Attempts returns a job's attempts, oldest first. The cluster keeps only the latest ones, so the
// first can have a number above 1; see docs/limits.md.
func (c *Client) Attempts(ctx context.Context, id JobID) ([]*AttemptInfo, error) {
	res, err := administer(ctx, &call{client: c, harmless: true}, (*node).ListAttempts, &fairlanev1.ListAttemptsRequest{Id: uint64(id)})
	return res.GetAttempts(), err
}

// Update changes the job's priority or start time; see [Client.Update].
func (h *Handle) Update(ctx context.Context, update JobUpdate) (*UpdatedJob, error) {
	return h.client.Update(ctx, h.ID, update)
}

// RunNow ends the job's delay or backoff; see [Client.Update].
func (h *Handle) RunNow(ctx context.Context) (*UpdatedJob, error) { return h.client.RunNow(ctx, h.ID) }

// RetryWith runs the job again with other arguments; see [Client.RetryWith].
func (h *Handle) RetryWith(ctx context.Context, args any) (*Handle, error) {
	return h.client.RetryWith(ctx, h.ID, args)
}

// Delete deletes the finished job; see [Client.Delete].
func (h *Handle) Delete(ctx context.Context) error { return h.client.Delete(ctx, h.ID) }

// Attempts returns the job's attempts; see [Client.Attempts].
func (h *Handle) Attempts(ctx context.Context) ([]*AttemptInfo, error) {
	return h.client.Attempts(ctx, h.ID)
}
