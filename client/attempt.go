package fairlane

import (
	"context"
	"errors"
	"sync"
)

// attemptContext lets Client.Batch find the attempt that called it. It holds the batches that the
// handler failed to fill, because only the attempt's outcome says whether it will fill them again.
type attemptContext struct {
	context.Context
	// repeated is true if an earlier attempt, or the job that this one retries, may have added members.
	repeated bool

	mu             sync.Mutex
	unfilled       map[JobID]*Batch
	ended, retried bool
}

type attemptKey struct{}

func (a *attemptContext) Value(key any) any {
	if key == (attemptKey{}) {
		return a
	}
	return a.Context.Value(key)
}

// attemptOf returns nil outside a handler.
func attemptOf(ctx context.Context) *attemptContext {
	a, _ := ctx.Value(attemptKey{}).(*attemptContext)
	return a
}

// keep reports whether the batch is left to a later attempt, or to end.
func (a *attemptContext) keep(b *Batch) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.ended {
		return a.retried
	}
	if a.unfilled == nil {
		a.unfilled = map[JobID]*Batch{}
	}
	a.unfilled[b.Job.ID] = b
	return true
}

// keeps reports whether this attempt created the batch and failed to fill it. a can be nil.
func (a *attemptContext) keeps(id JobID) bool {
	if a == nil {
		return false
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.unfilled[id] != nil
}

// sealed says that the handler has completed a batch after all. a can be nil.
func (a *attemptContext) sealed(id JobID) {
	if a == nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.unfilled, id)
}

// end cancels the unfilled batches, unless the job will be retried.
func (a *attemptContext) end(retried bool) (err error) {
	a.mu.Lock()
	unfilled := a.unfilled
	a.unfilled, a.ended, a.retried = nil, true, retried
	a.mu.Unlock()
	if !retried {
		for _, b := range unfilled {
			err = b.abandon(a, err)
		}
	}
	return err
}

// runsAgain reports whether the job gets another attempt, after its handler returned err while the
// claim was in this state.
func (c *claim) runsAgain(state claimState, err error) bool {
	if c.ctx.Err() == nil && state == claimHeld {
		return err != nil && c.raw.WillRetry(err)
	}
	switch cause := context.Cause(c.ctx); {
	case errors.Is(cause, ErrCancelled):
		return false
	case errors.Is(cause, ErrAttemptTimedOut):
		return !c.timed.final && !c.raw.isLast()
	case state == claimLost:
		return !c.raw.isLast() || !errors.Is(cause, ErrClaimLost) // the end of a session can release it
	}
	return state == claimCut || err != nil // it is released
}
