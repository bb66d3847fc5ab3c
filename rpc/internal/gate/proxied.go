package gate

import (
	"context"
	"net/http"

	"github.com/fairlane-scheduler/fairlane/rpc/internal/auth"
)

type proxiedKey struct{}

// MarkProxied records in the context that a request came through a proxy, for Proxied.
func MarkProxied(r *http.Request) *http.Request {
	if !auth.IsProxied(r) {
		return r
	}
	return r.WithContext(context.WithValue(r.Context(), proxiedKey{}, true))
}

// Proxied reports whether a request that may wait came through a proxy.
func Proxied(ctx context.Context) bool { return ctx.Value(proxiedKey{}) != nil }
