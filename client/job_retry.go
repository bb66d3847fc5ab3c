package fairlane

import (
	"cmp"
	"context"

	"github.com/fairlane-scheduler/fairlane/internal/notices"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// RetryFrom is like [Client.Retry], but the new job forgets the step or signal with this name, and
// everything that was saved after it. Its steps get new keys; see
// docs/features/resumable-jobs.md#manual-retries.
func (c *Client) RetryFrom(ctx context.Context, id JobID, name string) (*Handle, error) {
	if err := cmp.Or(checkName("step or signal", name), c.requireTimeline(ctx, "a retry from a step")); err != nil {
		return nil, err
	}
	return c.retry(ctx, id, false, name)
}

// RetryFrom runs the job again from a step or signal; see [Client.RetryFrom].
func (h *Handle) RetryFrom(ctx context.Context, name string) (*Handle, error) {
	return h.client.RetryFrom(ctx, h.ID, name)
}

// Current returns the job's latest manual retry, or the job itself if it has none. Use it to get, wait
// for or stream a stored ID that may have been retried or repaired since.
func (h *Handle) Current(ctx context.Context) (*Handle, error) {
	for id := uint64(h.ID); ; {
		res, err := read(ctx, h.client, attemptLimit, (*node).Get, &fairlanev1.GetRequest{Id: id, Current: true, AllowDropped: true})
		if err != nil {
			return nil, err
		}
		// An older node returns the job itself. IDs only rise, which ends the loop.
		job := res.GetJob()
		if id = job.GetRetriedAs(); id <= job.GetId() {
			return h.client.Job(JobID(job.GetId())), nil
		}
	}
}

// Current is [Handle.Current] for a job with a typed result.
func (h *TaskHandle[R]) Current(ctx context.Context) (*TaskHandle[R], error) {
	current, err := h.Handle.Current(ctx)
	if err != nil {
		return nil, err
	}
	return &TaskHandle[R]{Handle: current}, nil
}

// warnOf logs the cluster's warnings about a request.
func (c *Client) warnOf(ctx context.Context, warnings ...string) {
	for _, warning := range warnings {
		if warning != "" && !notices.Send(ctx, warning) {
			c.logger.Warn(warning)
		}
	}
}
