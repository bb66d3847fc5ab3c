package rpc

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/pace"
)

// One log entry can wake thousands of requests. They respond in turns, so that the next entry need
// not wait for all of them; see pace.Turns.

// smallResponse is the size up to which the response to a write costs no more than its request did.
const smallResponse = 8 << 10

func lineOf(ctx context.Context, urgent bool) pace.Line {
	line := pace.Line{Urgent: urgent}
	if c := access.From(ctx); c != nil {
		line.Caller = c.Name
	}
	return line
}

// inTurn runs read, which fetches the content of a response from this node's state, in the caller's
// turn. It reads no earlier, so a request holds no large value while it waits. It fails if ctx ends.
func (s *server) inTurn(ctx context.Context, read func()) error {
	return s.failure(s.turns.Take(ctx, lineOf(ctx, false), read))
}

// readInTurn makes a method's function run in inTurn.
func readInTurn[Req, Resp any](read func(*server, context.Context, *Req) (*Resp, error)) func(*server, context.Context, *Req) (*Resp, error) {
	return func(s *server, ctx context.Context, r *Req) (resp *Resp, err error) {
		if ended := s.inTurn(ctx, func() { resp, err = read(s, ctx, r) }); ended != nil {
			return nil, ended
		}
		return resp, err
	}
}

// awaitTurn delays a response that is already decided. It stops waiting if ctx ends.
func (s *server) awaitTurn(ctx context.Context, urgent bool) {
	_ = s.turns.Take(ctx, lineOf(ctx, urgent), func() {}) // an error must not hide what was committed
}

// awaitTurnIfLarge is awaitTurn for a response from the log or the leader, such as a claimed job.
func (s *server) awaitTurnIfLarge(ctx context.Context, response any, urgent bool) {
	if message, ok := response.(proto.Message); ok && proto.Size(message) > smallResponse {
		s.awaitTurn(ctx, urgent)
	}
}
