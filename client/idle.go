package fairlane

import (
	"context"
	"sync"
	"time"
)

// A check that is not complete after checkFirst starts again, with twice as much time up to
// maxCheck. Otherwise one lane without a response would keep the others from claiming, and their
// responses would become stale. The Python and TypeScript SDKs use the same times.
const (
	checkFirst = time.Second
	maxCheck   = time.Minute
)

// idleWatch decides when a worker with [ExitWhenIdle] exits. Safe for concurrent use. A nil
// idleWatch never starts a check.
//
// When no job has run for long enough, it starts a check: waiting claims are settled, and each lane
// sends one claim that does not wait. The cluster decides such a claim through its log, so an empty
// response proves that nothing was ready. A lane with that response stops claiming. Any job cancels
// the check and runs as usual, so the worker only exits with no job and no claim outstanding.
type idleWatch struct {
	session *workerSession
	after   time.Duration
	changed chan struct{} // poked when the last job has ended

	mu      sync.Mutex
	running int       // slots that have a job
	since   time.Time // when the last job ended
	check   *idleCheck
}

// idleCheck is one round of claims. idleWatch.mu guards it.
type idleCheck struct {
	limit   time.Duration
	expires time.Time
	empty   map[*lane]bool
}

// started records that a slot has a job. Call it before the claim stops counting as waiting.
func (w *idleWatch) started() {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.running++
	if w.check != nil {
		w.check = nil
		w.wakeLanes()
	}
}

// ended records that a slot has reported its outcome and has no further job.
func (w *idleWatch) ended() {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.running--; w.running == 0 {
		w.since = time.Now()
		poke(w.changed)
	}
}

// current returns the check in progress, or nil.
func (w *idleWatch) current() *idleCheck {
	if w == nil {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.check
}

// state reports whether a check is in progress, and whether it has found the lane empty.
func (w *idleWatch) state(n *lane) (checking, empty bool) {
	if w == nil {
		return false, false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.check != nil, w.check != nil && w.check.empty[n]
}

// confirm records an empty response to a claim that was sent during the check.
func (w *idleWatch) confirm(check *idleCheck, n *lane) {
	w.mu.Lock()
	defer w.mu.Unlock()
	check.empty[n] = true
}

func (w *idleWatch) wakeLanes() {
	for _, n := range w.session.list {
		poke(n.freed)
	}
}

// wait waits until the worker is idle or ctx is done. It returns false if the session ends first.
func (w *idleWatch) wait(ctx context.Context) bool {
	l := w.session
	w.mu.Lock()
	w.since = time.Now()
	w.mu.Unlock()
	for {
		idle, began, next := w.step()
		if idle {
			l.logger.Info("exiting because the worker is idle", "exit_when_idle", w.after)
			return true
		}
		if began {
			l.book.settleBelow(l.book.horizon())
			w.wakeLanes()
		}
		select {
		case <-time.After(next):
		case <-w.changed:
		case <-l.noneWaits:
		case <-ctx.Done():
			return true
		case <-l.ctx.Done():
			return false
		}
	}
}

// step starts a check if one is due. next is the time until the next step, unless something changes.
func (w *idleWatch) step() (idle, began bool, next time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	limit := checkFirst
	switch check := w.check; {
	case w.running > 0:
		return false, false, time.Hour
	case check == nil:
		if left := w.after - time.Since(w.since); left > 0 {
			return false, false, left
		}
	case len(check.empty) == len(w.session.list) && w.session.waiting.Load() == 0:
		return true, false, 0
	case time.Now().Before(check.expires):
		return false, false, time.Until(check.expires)
	default:
		limit = min(2*check.limit, maxCheck)
	}
	w.check = &idleCheck{limit: limit, expires: time.Now().Add(limit), empty: map[*lane]bool{}}
	return false, true, limit
}
