package rpc

import (
	"context"
	"net"
	"net/http"

	"github.com/fairlane-scheduler/fairlane/rpc/internal/auth"
)

// ServeSocket is Serve for the socket in the data directory. Whoever may open it is an admin, so it must be its owner's alone: the first key is made there, and a
// new one when all are lost.
func ServeSocket(ctx context.Context, listener *net.UnixListener, handler http.Handler) error {
	server := NewServer(handler)
	server.ConnContext = auth.SocketOrigin
	return serveUntil(ctx, server, func() error { return server.Serve(listener) })
}
