package fairlane

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// callHandler runs one attempt inside the worker's middleware. A panic becomes an error.
func (s *slotRunner) callHandler(f RawHandler, c *claim) (result []byte, err error) {
	l := s.lane.session
	if f == nil {
		return nil, l.unhandled(c)
	}
	if c.raw.Attempt > 1 {
		if err := l.awaitEarlierAttempt(c); err != nil {
			return nil, err
		}
	}
	l.checkMemoryBudget(c)
	if err := l.assignDevices(c); err != nil {
		return nil, err
	}
	s.running, c.resume.goroutine = c, s.goroutine
	if len(l.worker.config.middleware) == 0 {
		result, err = l.runHandler(&c.handler, f, c)
	} else {
		result, err = l.runMiddleware(f, c)
	}
	s.running = nil
	return result, err
}

func (l *workerSession) runMiddleware(f RawHandler, c *claim) (_ []byte, err error) {
	defer catchPanic(&err)
	var result []byte
	err = around(&c.handler, l.worker.config.middleware, c.raw.JobMeta, func(ctx context.Context) (err error) {
		result, err = l.runHandler(ctx, f, c)
		return err
	})
	probeError(err)
	return result, err
}

// runHandler restores the payload, calls the handler and transforms its result.
func (l *workerSession) runHandler(ctx context.Context, f RawHandler, c *claim) (_ []byte, err error) {
	defer catchPanic(&err)
	if err := l.client.openPayload(unobserved(ctx), &c.raw); err != nil {
		return nil, err
	}
	c.observeStop() // loading the payload may have outlasted the lease
	if err := c.cutError(); err != nil {
		return nil, err
	}
	result, err := f(ctx, &c.raw)
	probeError(err)
	if err = c.resume.outcome(err); err != nil {
		return nil, err
	}
	c.stop.completed.Store(true)
	if l.client.store.store != nil && errors.Is(context.Cause(ctx), ErrDraining) {
		ctx = l.ctx // a result after the grace period still counts
	}
	return l.client.sealResult(ctx, result)
}

// probeError calls the methods of an application's error while a panic still fails only its job.
// They typically panic if the error is a nil pointer.
func probeError(err error) {
	if err != nil {
		_, _ = err.Error(), errors.Is(err, errGoexit)
	}
}

const (
	// retryLinger is how long a retry waits in its slot for an earlier attempt to return. After a
	// timeout, it often arrives before that attempt is told to stop.
	retryLinger     = 250 * time.Millisecond
	retryLingerStep = 10 * time.Millisecond
	minRetrySnooze  = 500 * time.Millisecond
	maxRetrySnooze  = 30 * time.Second
)

// awaitEarlierAttempt keeps one hung job from taking every slot with its retries. If an earlier
// attempt is still running on this worker, it returns the outcome that this attempt gets instead.
func (l *workerSession) awaitEarlierAttempt(c *claim) error {
	earlier, late := l.claims.earlierAttempt(c)
	for waited := time.Duration(0); earlier != nil && waited < retryLinger; waited += retryLingerStep {
		l.lost(earlier, l.lossOf(earlier)) // a job has one live claim
		time.Sleep(retryLingerStep)
		earlier, late = l.claims.earlierAttempt(c)
	}
	if earlier == nil {
		return nil
	}
	delay, left := min(max(late, minRetrySnooze), maxRetrySnooze), l.worker.config.stopTimeout-late
	if left > 0 {
		return Snooze(min(delay, max(left, minRetrySnooze)))
	}
	err := fmt.Errorf("attempt %d is still running on this worker, %v after its context was cancelled; make the handler return when its context is done",
		earlier.raw.Attempt, late.Round(time.Second))
	l.logger.Warn("a handler ignores its context and keeps its slot; this worker does not run the job again until it returns", "job", c.raw.ID, "kind", c.raw.Kind, "err", err)
	if earlier.timed == nil {
		return Snooze(delay) // it only lost its lease, and may take as long as it needs
	}
	// A release would bring the job straight back. A failure makes it avoid this worker, and end
	// after max_attempts.
	return err
}

// earlierAttempt returns the oldest attempt of c's job whose handler has not returned, or nil, and
// how long ago its claim was lost.
func (t *claims) earlierAttempt(c *claim) (earlier *claim, late time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, other := range t.held {
		if other.job == c.job && other.fence < c.fence && other.handling && (earlier == nil || other.fence < earlier.fence) {
			earlier = other
		}
	}
	if earlier != nil && earlier.state != claimHeld {
		late = t.clock.now().since(earlier.lostAt)
	}
	return earlier, late
}

var errObserverExit = errors.New("fairlane: the Observe callback exited its goroutine (runtime.Goexit, which t.Fatal calls)")

// observe calls the application's observer. A panic is only logged. runtime.Goexit takes one of the
// session's goroutines with it, so the worker stops instead of holding its claims forever.
func (l *workerSession) observe(e Event) {
	f := l.worker.config.observe
	if f == nil {
		return
	}
	err := errObserverExit
	defer func() {
		if errors.Is(err, errObserverExit) {
			l.end(err)
		} else if err != nil {
			l.logger.Error("the Observe callback panicked", "err", err)
		}
	}()
	defer catchPanic(&err)
	f(e)
	err = nil
}
