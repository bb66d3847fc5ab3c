package fairlane

import (
	"context"
	"sync/atomic"

	"github.com/fairlane-scheduler/fairlane/internal/scripted"
)

// outageStop is the worker's own stop of a handler, after three quarters of a lease without an
// acknowledged heartbeat. It takes effect only when the handler can observe it. Until then the claim's
// context stays live, so earlier output, saves and the result just wait for the cluster. From then on the
// claim is claimCut, and whatever completes may be partial.
type outageStop struct {
	due       atomic.Bool // until the lease is renewed; written under the claim table's lock
	wasDue    atomic.Bool
	listening atomic.Bool // the handler has called Done, so it can see a stop without another call
	completed atomic.Bool // the handler has succeeded, so there is nothing left to stop
}

// handlerContext is the claim's context as the application gets it. Reading it observes the stop.
type handlerContext struct {
	context.Context
	claim *claim
}

func (h *handlerContext) Done() <-chan struct{} {
	if !h.claim.stop.listening.Load() {
		h.claim.stop.listening.Store(true)
	}
	h.claim.observeStop()
	return h.Context.Done()
}

func (h *handlerContext) Err() error {
	h.claim.observeStop()
	return h.Context.Err()
}

func (h *handlerContext) Value(key any) any {
	if key == (scripted.CompletedKey{}) {
		return &h.claim.stop.completed
	}
	return h.Context.Value(key)
}

// unobserved lets the SDK use a handler's context without observing the stop. A derived context is
// returned unchanged, because it can have a cancellation of its own.
func unobserved(ctx context.Context) context.Context {
	if h, ok := ctx.(*handlerContext); ok {
		return h.Context
	}
	return ctx
}

// observeStop makes a stop that is due take effect. c can be nil.
func (c *claim) observeStop() {
	if c != nil && c.stop.due.Load() && !c.stop.completed.Load() {
		c.cut()
	}
}

// cut cancels the handler. The claim is renewed until the handler returns, and is then released.
func (c *claim) cut() {
	l := c.lane.session
	if l.claims.lose(c, claimCut, ErrClaimLost) == claimHeld {
		l.logger.Warn("no heartbeat response for three quarters of the lease; handler cancelled", "job", c.raw.ID, "fence", c.fence)
		l.tell(EventLost, c, ErrClaimLost)
	}
}

// cutError returns ErrClaimLost if the handler may have observed the stop. c can be nil.
func (c *claim) cutError() error {
	if c == nil || !c.stop.wasDue.Load() {
		return nil
	}
	t := c.lane.session.claims
	t.mu.Lock()
	defer t.mu.Unlock()
	if c.state == claimCut {
		return ErrClaimLost
	}
	return nil
}
