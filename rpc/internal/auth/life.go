package auth

import (
	"context"
	"errors"

	"github.com/fairlane-scheduler/fairlane/rpc/access"
)

// WhileAllowed gives a context for what takes long. It ends with the caller's right to call; stop it.
func WhileAllowed(ctx context.Context) (bound context.Context, stop func()) {
	c := access.From(ctx)
	if c == nil || c.Life == nil {
		return ctx, func() {}
	}
	bound, cancel := context.WithCancelCause(ctx)
	release := context.AfterFunc(c.Life, func() { cancel(context.Cause(c.Life)) })
	return bound, func() {
		release()
		cancel(nil)
	}
}

// endOfKey is why the life of a caller has ended.
type endOfKey struct {
	name  string
	doubt func() error
}

func (e *endOfKey) Error() string { return "API key " + e.name + " is no longer valid" }

// WhyEnded is the error of what took long: if the caller's right to call ended, that.
func WhyEnded(ctx context.Context, err error) error {
	if c := access.From(ctx); err != nil && HasEnded(c) {
		return Ended(c)
	}
	return err
}

// HasEnded tells whether a caller's right to call has: its key has ended, or it now needs one.
func HasEnded(c *access.Caller) bool { return c != nil && c.Life != nil && c.Life.Err() != nil }

// Ended returns the error for a caller whose right to call has ended, or else nil.
func Ended(c *access.Caller) error {
	if !HasEnded(c) {
		return nil
	}
	if locked, ok := errors.AsType[lockout](context.Cause(c.Life)); ok {
		return locked.refusal(c)
	}
	if ended, ok := errors.AsType[*endOfKey](context.Cause(c.Life)); ok {
		if err := ended.doubt(); err != nil {
			return err
		}
	}
	return KeyEnded(c.Name)
}

// LockedOut is Ended for callers without an API key. It is for unary requests, whose body can arrive
// long after the guard admitted them. The state machine checks keys again.
func LockedOut(ctx context.Context) error {
	if c := access.From(ctx); c != nil && c.Key == nil {
		return Ended(c)
	}
	return nil
}
