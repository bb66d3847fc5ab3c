package fairlane

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"
)

// ErrAttemptTimedOut is the cause of a handler's context when the attempt exceeds [MaxRun]. It wraps
// [ErrClaimLost], so test for it first. It does not match [ErrTimedOut], which is about a job that
// the caller waits for.
var ErrAttemptTimedOut error = attemptTimedOut{}

type attemptTimedOut struct{}

func (attemptTimedOut) Error() string { return "fairlane: the attempt exceeded max_run" }
func (attemptTimedOut) Unwrap() error { return ErrClaimLost }

// timedContext is the context of an attempt that has a max_run. It reports a deadline but has no
// timer, because only the cluster ends an attempt.
type timedContext struct {
	context.Context
	maxRun time.Duration
	// earliest is when the cluster started the attempt at the earliest. After a resent claim, that
	// can be long before it did, so the deadline counts from the claim's arrival instead.
	earliest instant
	deadline time.Time
	final    bool // the job is not retried after a timeout, even with attempts left
	// moved replaces earliest and deadline once a step has waited for a named limit.
	moved atomic.Pointer[remainingRun]
}

// remainingRun is what was left of max_run at some time.
type remainingRun struct {
	left   time.Duration
	at     time.Time
	paused bool
}

// grantTransit is how old the remaining time of a grant is assumed to be.
const grantTransit = 250 * time.Millisecond

func (c *timedContext) setRemaining(left time.Duration, paused bool) {
	c.moved.Store(&remainingRun{left, time.Now(), paused})
}

func (c *timedContext) Deadline() (time.Time, bool) {
	switch m := c.moved.Load(); {
	case m == nil:
		return c.deadline, true
	case m.paused:
		return time.Now().Add(m.left), true
	default:
		return m.at.Add(m.left), true
	}
}

func (c *timedContext) mayHaveExpired(now instant) bool {
	if m := c.moved.Load(); m != nil {
		return !m.paused && time.Since(m.at) >= m.left-grantTransit
	}
	return now.since(c.earliest) >= c.maxRun
}

// lossOf returns the reason for a claim that the cluster reports as lost. The protocol does not say
// whether its lease or its max_run expired.
func (l *workerSession) lossOf(c *claim) error {
	if c.timed != nil && c.timed.mayHaveExpired(l.client.clock.now()) &&
		!errors.Is(context.Cause(c.ctx), ErrCancelled) {
		return ErrAttemptTimedOut
	}
	return ErrClaimLost
}

func (l *workerSession) logTimeout(c *claim) {
	level := slog.LevelWarn
	if c.timed.final || c.raw.isLast() {
		level = slog.LevelError
	}
	l.logger.Log(c.ctx, level, "attempt timed out", "job", c.raw.ID, "kind", c.raw.Kind, "attempt", c.raw.Attempt,
		"err", fmt.Errorf("%w (%v)", ErrAttemptTimedOut, c.timed.maxRun))
}

// maxDeadlineSlack limits how much earlier than the deadline a library is assumed to give up,
// because it rounds the remaining time.
const maxDeadlineSlack = 100 * time.Millisecond

// awaitTimeout holds back a failure that the context's deadline may have caused, until the cluster
// ends the attempt. Dialers and drivers run their own timers, and reporting their error would turn a
// timeout into an ordinary failure, which is retried even with [FailOnTimeout].
func (c *claim) awaitTimeout(err error) {
	if err == nil || c.timed == nil || errors.Is(err, ErrSnoozed) || errors.Is(err, ErrGivenBack) {
		return
	}
	deadline, _ := c.timed.Deadline()
	if time.Until(deadline) <= min(c.timed.maxRun/100, maxDeadlineSlack) {
		<-c.ctx.Done() // also if the lease is lost, the job is cancelled or the grace period expires
	}
}
