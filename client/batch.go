package fairlane

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// abandonTimeout limits how long [Client.Batch] tries to cancel a batch that it could not fill.
const abandonTimeout = 10 * time.Second

// Batch adds members to a batch. It is an [Enqueuer], so it can be passed to [Task.Enqueue], and it
// is safe for concurrent use.
//
// Members belong to the batch's user. They can join until the batch is sealed and all of its members
// have finished; after that, enqueueing fails with [ErrBatchClosed].
type Batch struct {
	// Job is the completion job, whose ID is the batch's. Cancelling it cancels the members.
	Job *Handle

	user string
	used atomic.Bool // Member was called
	// refillable is true if a later attempt of the calling handler would find this batch again.
	refillable bool
	refill     *refill // nil unless Client.Batch found that the batch already existed
}

// Batch creates a batch, calls fill to add its members, and seals it. It returns the completion job,
// which becomes pending when all members have finished; see [When]. The handle is returned with any
// error after the batch was created.
//
// If fill returns an error or panics, the batch and its members are cancelled, even if ctx is done.
// The exception is a batch with an [IdempotencyKey], or one nested in it, if ctx is derived from a
// handler's context. It is cancelled when that handler returns, and only if its job will not be retried.
//
// A batch that already existed ([Handle.Deduplicated]) is never cancelled, and is sealed only if
// fill adds a member, or if it is empty in a handler's later attempt. fill still runs for it. In a
// handler's later attempt, a member without a key of its own returns the existing member with the
// same kind, queue and arguments. Any other such member fails with [ErrBatchClosed] if the batch is
// sealed, as does every member if the batch was cancelled on purpose or has expired. See
// docs/features/batch-helpers.md.
func (c *Client) Batch(ctx context.Context, completion NewJob, fill func(*Batch) error) (job *Handle, err error) {
	b, err := c.OpenBatch(ctx, completion)
	if err != nil {
		return nil, err
	}
	attempt := attemptOf(ctx)
	repeated := false
	if attempt != nil {
		m, attached := completion.inspect()
		outer := cmp.Or(attached.batch, &Batch{})
		b.refillable = m.GetIdempotencyKey() != "" || outer.refillable
		repeated = attempt.repeated || outer.refill != nil && outer.refill.match
	}
	own := !b.Job.Deduplicated || attempt.keeps(b.Job.ID)
	if b.Job.Deduplicated {
		if b.refill, err = c.newRefill(ctx, b.Job.ID, own || repeated); err != nil {
			return b.Job, err
		}
		own = own || repeated && b.refill.empty // or a batch without members would wait for 24 hours
	}
	filled := false
	defer func() {
		if !filled && !b.Job.Deduplicated && (!b.refillable || !attempt.keep(b)) {
			err = b.abandon(ctx, err)
		}
	}()
	if err := fill(b); err != nil {
		return b.Job, err
	}
	filled = true
	if !b.used.Load() && !own { // its creator may still be adding members
		return b.Job, nil
	}
	if b.refill != nil && b.refill.dead != nil {
		return b.Job, b.refill.dead.Err
	}
	if _, err = b.Seal(ctx); err == nil {
		attempt.sealed(b.Job.ID)
	}
	return b.Job, err
}

// abandon cancels the batch, and returns cause with any failure to do so.
func (b *Batch) abandon(ctx context.Context, cause error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abandonTimeout)
	defer cancel()
	if _, err := b.Job.Cancel(ctx); err != nil && !errors.Is(err, ErrWrongState) {
		return errors.Join(cause, fmt.Errorf("fairlane: batch %d could not be cancelled, and expires 24 hours after it was created: %w", b.Job.ID, err))
	}
	return cause
}

// OpenBatch creates a batch for the caller to seal. A batch that is not sealed within 24 hours times
// out, and its members are cancelled. [Client.Batch] seals automatically.
func (c *Client) OpenBatch(ctx context.Context, completion NewJob) (*Batch, error) {
	job, err := c.Enqueue(ctx, completion.Kind, completion.Args, append(slices.Clip(completion.Options), OpenBatch(true))...)
	if err != nil {
		return nil, err
	}
	return &Batch{Job: job, user: (&OutgoingJob{NewJob: completion}).User()}, nil
}

// JoinBatch returns an existing batch, so that another process or a running member can add to it.
func (c *Client) JoinBatch(ctx context.Context, id JobID) (*Batch, error) {
	job, err := c.getSealed(ctx, id)
	if err != nil {
		return nil, err
	}
	return &Batch{Job: c.Job(id), user: job.GetUser()}, nil
}

// Member returns the option that makes a job a member, for [Producer.Send] or a nested batch. Flush a
// producer before you seal the batch.
func (b *Batch) Member() EnqueueOption {
	b.used.Store(true)
	join := InBatch(uint64(b.Job.ID))
	return func(j *fairlanev1.NewJob) {
		join(j)
		if j.GetUser() == "" {
			j.User = b.user
		}
		if b.refillable || b.refill != nil {
			attach(j, func(a *attachments) { a.batch = b })
		}
	}
}

// members returns copies of the jobs that join the batch.
func (b *Batch) members(jobs []NewJob) []NewJob {
	jobs, member := slices.Clone(jobs), b.Member()
	for i := range jobs {
		jobs[i] = jobs[i].with(member)
	}
	return jobs
}

// Enqueue adds one member; see [Client.Enqueue].
func (b *Batch) Enqueue(ctx context.Context, kind string, args any, options ...EnqueueOption) (*Handle, error) {
	return b.Job.client.Enqueue(ctx, kind, args, append(slices.Clip(options), b.Member())...)
}

// EnqueueMany adds any number of members. Unlike [Client.EnqueueMany], it also returns the first
// error among the outcomes, so that an incomplete batch is not sealed by accident.
func (b *Batch) EnqueueMany(ctx context.Context, jobs []NewJob) ([]Enqueued, error) {
	outcomes, err := b.Job.client.EnqueueMany(ctx, b.members(jobs))
	if i := slices.IndexFunc(outcomes, func(e Enqueued) bool { return e.Err != nil }); err == nil && i >= 0 {
		err = fmt.Errorf("jobs[%d]: %w", i, outcomes[i].Err)
	}
	return outcomes, err
}

// Seal seals the batch; see [Client.SealBatch].
func (b *Batch) Seal(ctx context.Context) (*SealedBatch, error) {
	return b.Job.client.SealBatch(ctx, b.Job.ID)
}

// SealedBatch says whether a call sealed a batch, and has the batch's state.
type SealedBatch = fairlanev1.SealBatchResponse

// SealBatch lets a batch run once its members have finished, or immediately if it has none. Sealing
// a batch again changes nothing, and the seal of a finished batch is recorded for its retry. It returns
// [ErrInvalidArgument] for any other job.
func (c *Client) SealBatch(ctx context.Context, id JobID) (*SealedBatch, error) {
	if err := c.requireCurrent(ctx, "sealing a batch"); err != nil {
		return nil, err
	}
	return numbered(ctx, c, false, (*node).SealBatch, func(r *fairlanev1.Repeat) *fairlanev1.SealBatchRequest {
		return &fairlanev1.SealBatchRequest{Id: uint64(id), Repeat: r}
	})
}
