package rpc

import (
	"context"
	"net/http"
	"time"

	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/pace"
)

// Every read whose cost depends on the size of the state is charged to its caller; see package pace.

// newRead returns a read of the caller. Callers without a key or a certificate share one account.
func (s *server) newRead(ctx context.Context) *pace.Read {
	if c := access.From(ctx); c != nil {
		return s.pacer.NewRead(c.Name)
	}
	return s.pacer.NewRead("")
}

// paced runs work when it is the caller's turn. work must not wait for the network. If ctx ends, work
// may be skipped or cut short, and paced returns the error of ctx.
func (s *server) paced(ctx context.Context, work func(context.Context)) error {
	read := pace.From(ctx)
	if read == nil {
		read = s.newRead(ctx)
		ctx = pace.With(ctx, read)
		defer read.Pause()
	}
	if err := read.Resume(ctx); err != nil {
		return err
	}
	work(ctx)
	return ctx.Err()
}

// pacedRead makes a method's function run in paced.
func pacedRead[Req, Resp any](read func(*server, context.Context, *Req) (*Resp, error)) func(*server, context.Context, *Req) (*Resp, error) {
	return func(s *server, ctx context.Context, r *Req) (resp *Resp, err error) {
		if ended := s.paced(ctx, func(ctx context.Context) { resp, err = read(s, ctx, r) }); ended != nil {
			resp, err = nil, ended
		}
		if err != nil {
			pace.From(ctx).Pause() // the call may now wait for the leader, and try again
		}
		return resp, err
	}
}

// pacedHandler keeps a request's read going until the response is encoded, which often takes longer
// than finding what it holds.
func (s *server) pacedHandler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		read := s.newRead(r.Context())
		defer read.Pause()
		next.ServeHTTP(pausingWriter{w, read}, r.WithContext(pace.With(r.Context(), read)))
	})
}

// pausingWriter pauses a read before it writes, so that a slow receiver delays nobody else.
type pausingWriter struct {
	http.ResponseWriter
	read *pace.Read
}

func (w pausingWriter) Write(data []byte) (int, error) {
	w.read.Pause()
	return w.ResponseWriter.Write(data)
}

func (w pausingWriter) Flush() {
	w.read.Pause()
	_ = http.NewResponseController(w.ResponseWriter).Flush() // an error means that the caller has gone
}

func (w pausingWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// hurry returns a JobFilter.Hurry that ends a page when half of the caller's remaining time has
// passed. Otherwise a search that is slowed down could time out on every attempt.
func hurry(ctx context.Context) func() bool {
	deadline, ok := ctx.Deadline()
	if !ok {
		return nil
	}
	halfway := time.Now().Add(time.Until(deadline) / 2)
	return func() bool { return time.Now().After(halfway) }
}

// insight returns a copy of the state whose scans let other reads in, and stop when ctx ends. Use
// it within paced.
func (s *server) insight(ctx context.Context) *fsm.Insight {
	insight := s.node.Insight()
	insight.Pace(func() bool { return pace.From(ctx).Yield(ctx) == nil })
	return insight
}
