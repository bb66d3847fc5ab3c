package fairlane

import (
	"context"
	"errors"
	"slices"
)

// prepared is a job that is ready to be sent, together with its callback.
type prepared struct {
	message  *newJobMessage
	callback *newJobMessage // nil without OnFinish
	refill   *refill        // nil unless the job joins a batch that already existed
	// settled is the outcome of a member that must not be sent, or nil.
	settled *Enqueued
}

func (p prepared) count() int {
	if p.callback == nil {
		return 1
	}
	return 2
}

func (p prepared) payloadBytes() int { return payloadBytes(p.message) + payloadBytes(p.callback) }

// encodedBytes is the size in a request.
func (p prepared) encodedBytes() int {
	if p.callback == nil {
		return encodedBytes(p.message)
	}
	const positionBytes = 4
	return encodedBytes(p.message) + encodedBytes(p.callback) + positionBytes
}

// keyed reports whether an idempotency key protects the job, given that one protects the jobs
// before it in the request. The cluster derives the keys of callbacks and of a chain's later jobs.
func (p prepared) keyed() bool {
	return p.message.GetIdempotencyKey() != "" || len(p.message.GetOptions().GetAfterPositions()) > 0
}

// prepare encodes and checks a job. earlier are the jobs before it in the same call.
func (c *Client) prepare(ctx context.Context, j NewJob, earlier []prepared) (p prepared, err error) {
	if p.message, err = j.message(); err != nil {
		return p, err
	}
	attached := j.takeAttachments(p.message)
	if attached.callback != nil {
		if err := c.requireRepair(ctx, "a callback"); err != nil {
			return p, err
		}
		if p.callback, err = c.callbackMessage(ctx, p.message, *attached.callback); err != nil {
			return p, err
		}
	}
	if attached.batch != nil && attached.batch.refill != nil {
		p.refill = attached.batch.refill
		if p.settled, err = p.refill.settle(ctx, p.message, earlier); p.settled != nil || err != nil {
			return p, err
		}
	}
	if err := c.seal(ctx, p.message); err != nil {
		return p, err
	}
	return p, checkSize("the total size of the job's and its callback's payloads", p.payloadBytes())
}

// isCause reports whether a job was rejected for a reason of its own, not for that of another job in
// an atomic request.
func isCause(err error) bool { return err != nil && !errors.Is(err, ErrNotAll) }

// firstCause returns the index of the job that made an atomic request fail, or -1 if it succeeded.
func firstCause(outcomes []Enqueued) int {
	if i := slices.IndexFunc(outcomes, func(e Enqueued) bool { return isCause(e.Err) }); i >= 0 {
		return i
	}
	return slices.IndexFunc(outcomes, func(e Enqueued) bool { return e.Err != nil })
}

// heldBack reports whether a job was rejected only because its request was atomic.
func heldBack(outcomes []Enqueued) bool {
	return len(outcomes) > 1 && slices.ContainsFunc(outcomes, func(e Enqueued) bool { return errors.Is(e.Err, ErrNotAll) })
}
