package rpc

import (
	"context"
	"errors"
	"io"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/auth"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/codec"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// checks are the interceptors that give what a codec or Connect found wrong with a request an error of the table.
type checks struct{}

func (checks) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	next = strictly(next)
	return codec.RefuseUnreadable(func(ctx context.Context, request connect.AnyRequest) (connect.AnyResponse, error) {
		if err := auth.LockedOut(ctx); err != nil {
			return nil, err
		}
		if waitOf(request.Any()) <= 0 {
			response, err := next(ctx, request)
			return response, asTold(ctx, err)
		}
		bound, stop := auth.WhileAllowed(ctx)
		defer stop()
		response, err := next(bound, request)
		return response, asTold(ctx, auth.WhyEnded(bound, err))
	})
}

func (checks) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return next
}

func (checks) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return func(ctx context.Context, conn connect.StreamingHandlerConn) error {
		bound, stop := auth.WhileAllowed(ctx)
		defer stop()
		if conn.Spec().StreamType == connect.StreamTypeBidi {
			return asTold(ctx, auth.WhyEnded(bound, next(bound, &checkedStream{conn})))
		}
		return asTold(ctx, auth.WhyEnded(bound, next(bound, &checkedConn{StreamingHandlerConn: conn, caller: access.From(ctx)})))
	}
}

// checkedConn reads the one request of a server stream.
type checkedConn struct {
	connect.StreamingHandlerConn
	caller   *access.Caller
	received int
}

// Send sends nothing once the caller's right to call has ended. The stream's context is cancelled
// only a moment later, and a handler with a backlog does not look at it.
func (c *checkedConn) Send(message any) error {
	if err := auth.Ended(c.caller); err != nil {
		return err
	}
	return c.StreamingHandlerConn.Send(message)
}

func (c *checkedConn) Receive(message any) error {
	err := c.StreamingHandlerConn.Receive(message)
	method := codec.MethodName(c.Spec().Procedure)
	want := "one " + method + " request in one envelope"
	switch {
	case errors.Is(err, io.EOF) && c.received > 0:
		return err // the regular end
	case errors.Is(err, io.EOF):
		return rpcerr.New(rpcerr.Malformed, "why", "it contains no message", "want", want)
	case err != nil:
		if _, _, ok := rpcerr.ReasonOf(err); ok {
			return err
		}
		return rpcerr.New(rpcerr.Malformed, "why", err.Error(), "want", want)
	}
	if c.received++; c.received > 1 {
		return rpcerr.New(rpcerr.Malformed, "why", "it contains more than one message", "want", want)
	}
	if why, found := codec.Unreadable(message.(proto.Message)); found {
		return codec.DecodeError(why, method)
	}
	return nil
}

// checkedStream reads the messages of a caller that streams.
type checkedStream struct{ connect.StreamingHandlerConn }

func (c *checkedStream) Receive(message any) error {
	err := c.StreamingHandlerConn.Receive(message)
	method := codec.MethodName(c.Spec().Procedure)
	switch {
	case errors.Is(err, io.EOF):
		return err
	case err != nil:
		if _, _, ok := rpcerr.ReasonOf(err); ok || connect.CodeOf(err) == connect.CodeCanceled {
			return err
		}
		return rpcerr.New(rpcerr.Malformed, "why", err.Error(), "want", method+" requests, each in an envelope")
	}
	if why, found := codec.Unreadable(message.(proto.Message)); found {
		return codec.DecodeError(why, method)
	}
	return nil
}
