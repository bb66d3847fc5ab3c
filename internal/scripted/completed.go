package scripted

import (
	"context"
	"sync/atomic"
)

// CompletedKey is the key under which a handler's context has the *atomic.Bool that Complete sets.
type CompletedKey struct{}

// Complete tells the worker that the script of the handler with this context has succeeded. An outage
// then no longer cancels the handler, which may still be collecting the script's output.
func Complete(ctx context.Context) {
	if completed, ok := ctx.Value(CompletedKey{}).(*atomic.Bool); ok {
		completed.Store(true)
	}
}
