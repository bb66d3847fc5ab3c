package fairlane

import "time"

// RetryAfter returns an error that fails the attempt and retries the job after d instead of the
// usual backoff. The attempt counts toward max_attempts. d is rounded down to milliseconds and can
// be 0.
func RetryAfter(d time.Duration, err error) error { return &RetryAfterError{max(d, 0), err} }

// Discard returns an error that fails the job permanently, without further retries.
func Discard(err error) error { return &DiscardError{err} }

// Snooze returns an error that reschedules the job to run after d. The attempt does not count
// toward max_attempts.
func Snooze(d time.Duration) error { return &SnoozeError{Delay: max(d, 0)} }

// GiveBack returns an error that releases the job. The job immediately becomes pending again in its
// previous position, for any worker, and the attempt does not count toward max_attempts. This slot
// claims no job until pause has passed.
//
// Use it when the worker itself is at fault, for example because a binary or a disk is missing. err
// is passed to [Observe].
func GiveBack(pause time.Duration, err error) error { return &GiveBackError{max(pause, 0), err} }

// RetryAfterError is the error of [RetryAfter]. It matches [ErrRetryAfter] and wraps Err.
type RetryAfterError struct {
	Delay time.Duration
	Err   error
}

func (e *RetryAfterError) Error() string { return textOf(e.Err) }
func (e *RetryAfterError) Unwrap() error { return e.Err }

// Is reports whether target is [ErrRetryAfter].
func (e *RetryAfterError) Is(target error) bool { return target == ErrRetryAfter }

// DiscardError is the error of [Discard]. It matches [ErrDiscarded] and wraps Err.
type DiscardError struct{ Err error }

func (e *DiscardError) Error() string { return textOf(e.Err) }
func (e *DiscardError) Unwrap() error { return e.Err }

// Is reports whether target is [ErrDiscarded].
func (e *DiscardError) Is(target error) bool { return target == ErrDiscarded }

// SnoozeError is the error of [Snooze] and [RateLimited]. It matches [ErrSnoozed].
type SnoozeError struct {
	Delay time.Duration
	// Limit is the limit that is paused for Delay, or empty.
	Limit string
}

func (e *SnoozeError) Error() string {
	if e.Limit != "" {
		return "rate limited by " + e.Limit + " for " + e.Delay.String()
	}
	return "snoozed for " + e.Delay.String()
}

// Is reports whether target is [ErrSnoozed], or [ErrRateLimited] if there is a Limit.
func (e *SnoozeError) Is(target error) bool {
	return target == ErrSnoozed || target == ErrRateLimited && e.Limit != ""
}

// GiveBackError is the error of [GiveBack]. It matches [ErrGivenBack] and wraps Err.
type GiveBackError struct {
	Pause time.Duration
	Err   error
}

func (e *GiveBackError) Error() string { return textOf(e.Err) }
func (e *GiveBackError) Unwrap() error { return e.Err }

// Is reports whether target is [ErrGivenBack].
func (e *GiveBackError) Is(target error) bool { return target == ErrGivenBack }

func textOf(err error) string {
	if err == nil {
		return "no reason given"
	}
	return err.Error()
}
