package rpc

import (
	"context"
	"net/http"
	"time"

	"github.com/fairlane-scheduler/fairlane/rpc/internal/auth"
)

// maxProxiedWait limits a long poll that came through a proxy, so that the response arrives before
// the usual timeout of 60 s even after a wait for a leader.
const maxProxiedWait = 50 * time.Second

type proxiedKey struct{}

// markProxied records in the context that a request came through a proxy, for limitWait.
func markProxied(r *http.Request) *http.Request {
	if !auth.IsProxied(r) {
		return r
	}
	return r.WithContext(context.WithValue(r.Context(), proxiedKey{}, true))
}

// limitWait applies maxProxiedWait to a request message.
func limitWait(ctx context.Context, request any) {
	if waitOf(request) > maxProxiedWait && ctx.Value(proxiedKey{}) != nil {
		setWait(request, maxProxiedWait)
	}
}
