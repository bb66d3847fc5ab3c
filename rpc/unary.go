package rpc

import (
	"context"
	"errors"
	"net/http/httptrace"
	"strconv"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/fairlane-scheduler/fairlane/cluster"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/pace"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// unary serves a call: on this node, from its own state or at the leader. It has no type parameters
// because Go would compile a copy of this file for each of the API's methods.
type unary struct {
	typedSteps
	forwards, looks bool // the call has these functions
	own, deposes    bool // as in call
}

// typedSteps are the parts of serving a call that depend on its message types. Responses are already
// redacted for the caller.
type typedSteps interface {
	path() string
	newRequest() proto.Message
	validate(request any) error
	runHere(ctx context.Context, s *server, request any) (any, error)
	lookHere(ctx context.Context, s *server, request any) (any, error)
	forwardTo(ctx context.Context, leader *peer, request any) (any, error)
	isRepeatable(request any) bool
}

// serve a call at the node that was asked.
func (c unary) serve(ctx context.Context, s *server, r any) (any, error) {
	if err := c.validate(r); err != nil {
		return nil, err
	}
	limitWait(ctx, r)
	if !c.forwards {
		return c.runHere(ctx, s, r)
	}
	if c.looks {
		pace.From(ctx).Pause() // of a paced read that makes this call: it waits for the leader now
		least, asked, err := leastIndex(ctx)
		if err != nil {
			return nil, err
		}
		if (c.own || asked) && s.node.CaughtUp() {
			s.awaitIndex(ctx, least)
			return c.fromOwnState(ctx, s, r)
		}
	}
	return c.atLeader(ctx, s, r)
}

// indexHeader of a read names a log index that the caller has seen. Then the node that was asked answers from its own state, once that
// holds this entry, as it does with lists anyway: the read needs no leader, and the caller never sees what was before.
const indexHeader = "Fairlane-Index"

// leastIndex that a read must see; asked: the caller gave one.
func leastIndex(ctx context.Context) (least uint64, asked bool, err error) {
	info, ok := connect.CallInfoForHandlerContext(ctx)
	if !ok || len(info.RequestHeader()[indexHeader]) == 0 {
		return 0, false, nil
	}
	value := info.RequestHeader().Get(indexHeader)
	least, err = strconv.ParseUint(value, 10, 64)
	var f fields
	f.check(err == nil, "header "+indexHeader, strconv.Quote(rpcerr.Shorten(value)), "specify the index from an earlier response, or 0")
	return least, true, f.result()
}

// indexWait for an entry that the caller has seen elsewhere. Followers hear of a commit within a tenth of a second. It may never come, when
// the node is cut off: then the answer says itself how old it is.
const indexWait = time.Second

func (s *server) awaitIndex(ctx context.Context, least uint64) {
	if least == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, indexWait)
	defer cancel()
	_ = s.node.WaitApplied(ctx, least)
}

// fromOwnState repeats a read that misses something on a state that holds everything that was decided before the call: the
// thing may have been made a moment ago at another node.
func (c unary) fromOwnState(ctx context.Context, s *server, r any) (any, error) {
	resp, err := c.lookHere(ctx, s, r)
	if !missesSomething(err) {
		return resp, err
	}
	if err := s.known(ctx); err != nil {
		return nil, err
	}
	return c.lookHere(ctx, s, r)
}

// missesSomething tells whether a read says that something does not exist.
func missesSomething(err error) bool {
	if err == nil {
		return false
	}
	reason, _, _ := rpcerr.ReasonOf(err)
	return connect.CodeOf(err) == connect.CodeNotFound || reason == rpcerr.UnknownLane
}

// outcome says what a failed attempt at the leader may have done.
type outcome int

const (
	answered    outcome = iota // the response or error is final
	notExecuted                // the request reached no leader, or is harmless to repeat
	lost                       // the request was sent, and no response arrived
)

// atLeader runs a call here when this node leads, else at the leader. While no node leads the call is held, at most
// leaderWait. An attempt with an unknown outcome is retried only if the cluster deduplicates the request.
func (c unary) atLeader(ctx context.Context, s *server, r any) (any, error) {
	began, wait := time.Now(), waitOf(r)
	var last error
	var held time.Time
	unknown := false
	for {
		changed := s.lead.NextLeaderChange()
		resp, result, err := c.attempt(ctx, s, r)
		unknown = unknown || result == lost
		switch {
		case result == answered && (err == nil || !unknown):
			return resp, err
		case result == answered, result == lost && !isDeduplicated(r):
			// An error of the retry, such as BUSY, says nothing about the lost attempt.
			return nil, lostResponse()
		case err != nil:
			last = err
		}
		if held.IsZero() { // a long poll's time at the previous leader does not count
			held = began.Add(min(wait, time.Since(began)))
		}
		if err := s.awaitLeader(ctx, changed, held, last); err != nil {
			if unknown {
				return nil, lostResponse()
			}
			return nil, err
		}
		switch {
		case wait > 0 && unknown: // the lease of a job that the lost claim got is already running
			setWait(r, 0)
		case wait > 0: // the attempts that came to nothing have used some of it
			setWait(r, max(0, wait-time.Since(began)))
		}
	}
}

func lostResponse() error {
	return rpcerr.New(rpcerr.UnknownOutcome, "why", "the connection to the leader was lost before it responded")
}

// isDeduplicated reports whether a second copy of the request gets the response to the first.
func isDeduplicated(request any) bool {
	switch r := request.(type) {
	case interface{ GetRepeat() *v1.Repeat }:
		return r.GetRepeat().GetNumber() != 0
	case *v1.ClaimRequest:
		return r.GetNumber() != 0
	case *v1.FinishRequest:
		return r.GetNumber() != 0
	case *v1.ReleaseRequest:
		return r.GetNumber() != 0
	case *v1.OpenSessionRequest:
		return r.GetNonce() != 0
	case *v1.RegisterRequest:
		return r.GetNonce() != 0
	}
	return false
}

// attempt makes one attempt.
func (c unary) attempt(ctx context.Context, s *server, r any) (any, outcome, error) {
	if s.lead.IsLeader() {
		resp, err := c.runHere(ctx, s, r)
		if errors.Is(err, cluster.ErrNotLeader) {
			return nil, notExecuted, err
		}
		if !c.looks { // a read has had its turn
			s.awaitTurnIfLarge(ctx, resp, true)
		}
		return resp, answered, s.failure(err)
	}
	leader := s.leaderPeer()
	if leader == nil || wasForwarded(ctx) {
		return nil, notExecuted, nil
	}
	if result, err := s.checkForwardable(ctx, leader, r); err != nil {
		return nil, result, err
	}
	ctx, cancel := context.WithTimeout(ctx, waitOf(r)+forwardTime)
	defer cancel()
	repeatable := c.isRepeatable(r)
	if repeatable || !c.deposes {
		defer context.AfterFunc(leader.gone, cancel)()
	}

	var sent atomic.Bool
	traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteHeaders: func() { sent.Store(true) }})
	resp, err := c.forwardTo(traced, leader, r)
	switch {
	case err == nil:
		s.nameLeader(ctx)
		s.awaitTurnIfLarge(ctx, resp, !c.looks)
		return resp, answered, nil
	case connect.IsWireError(err):
		if reason, _, _ := rpcerr.ReasonOf(err); reason == rpcerr.NotLeader || reason == rpcerr.ShuttingDown {
			return nil, notExecuted, err
		}
		s.nameLeader(ctx)
		return nil, answered, err
	case !sent.Load() || repeatable:
		return nil, notExecuted, err
	}
	return nil, lost, err
}

// waitOf a request is how long the leader may hold it: its field wait_ms.
func waitOf(r any) time.Duration {
	if waits, ok := r.(interface{ GetWaitMs() int64 }); ok {
		return time.Duration(waits.GetWaitMs()) * time.Millisecond
	}
	return 0
}

func setWait(r any, wait time.Duration) {
	message := r.(proto.Message).ProtoReflect()
	message.Set(message.Descriptor().Fields().ByName("wait_ms"), protoreflect.ValueOfInt64(wait.Milliseconds()))
}
