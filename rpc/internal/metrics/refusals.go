package metrics

import (
	"context"
	"net/http"
	"sync/atomic"

	"connectrpc.com/connect"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/auth"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

var refusalCount = describe("refusals_total", "Errors that this node returned to clients, by reason. Each job of a batch counts.", "reason")

// Refusals counts errors by reason, and is the interceptor that does so. It is safe for concurrent
// use. The zero value counts nothing.
type Refusals map[rpcerr.Reason]*atomic.Uint64

// NewRefusals returns a counter for every reason in the error table.
func NewRefusals() Refusals {
	r := make(Refusals)
	for _, entry := range rpcerr.Table {
		r[entry.Reason] = new(atomic.Uint64)
	}
	return r
}

// Count skips a forwarded request: the node that the client called counts it.
func (r Refusals) Count(request http.Header, response any, err error) {
	if request[auth.ForwardedHeader] != nil {
		return
	}
	if err != nil {
		reason, _, _ := rpcerr.ReasonOf(err)
		r.add(reason)
		return
	}
	switch response := response.(type) {
	case *v1.EnqueueManyResponse:
		for _, result := range response.GetResults() {
			r.CountBody(result.GetError())
		}
	case *v1.FinishResponse:
		r.CountBody(response.GetError())
	}
}

// CountBody counts an error that is part of a response, if body is not nil.
func (r Refusals) CountBody(body *v1.ErrorBody) {
	if body != nil {
		r.add(rpcerr.Reason(body.GetReason()))
	}
}

func (r Refusals) add(reason rpcerr.Reason) {
	if n := r[reason]; n != nil {
		n.Add(1)
	}
}

func (r Refusals) collect(out samples) {
	for reason, n := range r {
		out.counter(refusalCount, n.Load(), string(reason))
	}
}

func (r Refusals) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, request connect.AnyRequest) (connect.AnyResponse, error) {
		response, err := next(ctx, request)
		var message any
		if err == nil {
			message = response.Any()
		}
		r.Count(request.Header(), message, err)
		return response, err
	}
}

func (Refusals) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return next
}

func (r Refusals) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return func(ctx context.Context, conn connect.StreamingHandlerConn) error {
		err := next(ctx, conn)
		r.Count(conn.RequestHeader(), nil, err)
		return err
	}
}
