package rpc

import (
	"context"
	"net/http"
	"strconv"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/auth"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/gate"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// call is a method that answers once. One of the functions below, such as logged or fresh, makes it.
type call[Req, Resp any] struct {
	// check the fields of a request, at the node that was asked; nil: none of them can be wrong.
	check func(*Req) error
	// run it on the node that answers.
	run func(*server, context.Context, *Req) (*Resp, error)
	// forward it to the leader; nil: every node answers for itself.
	forward func(*peer, context.Context, *Req) (*Resp, error)
	// repeatable requests do no harm when they are sent twice, so a broken connection is no reason to give up; nil: none is.
	repeatable func(*Req) bool
	// deposes: the call can make the leader step down, so a new leader does not mean that its response is lost.
	deposes bool
	// look answers from the state of whichever node it runs on; nil: the call needs the leader.
	look func(*server, context.Context, *Req) (*Resp, error)
	// own: a node that has caught up looks for itself, unasked. See indexHeader.
	own bool
	// paced: the call's work is charged to its caller; see paced.go.
	paced bool

	// Of logged calls. about gives pairs that the sentence of a refusal may need; nil: none.
	command  func(*Req) *logv1.Command
	about    func(*Req) []string
	response func(*Req, *logv1.Result) (*Resp, error)
}

// logged is a call that the leader writes into the log as one command. The response is made of the request and of the
// result that the machine stores, and of nothing else: no clock, no node, no state of now. So a repeated call gets an
// equal one.
func logged[Req, Resp any](check func(*Req) error, command func(*Req) *logv1.Command, about func(*Req) []string,
	response func(*Req, *logv1.Result) (*Resp, error), forward func(*peer, context.Context, *Req) (*Resp, error),
	repeatable ...func(*Req) bool,
) *call[Req, Resp] {
	c := onLeader(check, nil, forward, repeatable...)
	c.command, c.about, c.response = command, about, response
	c.run = func(s *server, ctx context.Context, r *Req) (*Resp, error) { return c.propose(ctx, s, r) }
	return c
}

// onLeader is any other call that only the leader can serve.
func onLeader[Req, Resp any](check func(*Req) error, run func(*server, context.Context, *Req) (*Resp, error),
	forward func(*peer, context.Context, *Req) (*Resp, error), repeatable ...func(*Req) bool,
) *call[Req, Resp] {
	c := &call[Req, Resp]{check: check, run: run, forward: forward}
	if len(repeatable) > 0 {
		c.repeatable = repeatable[0]
	}
	return c
}

// deposing is onLeader for a call that can make the leader step down.
func deposing[Req, Resp any](check func(*Req) error, run func(*server, context.Context, *Req) (*Resp, error),
	forward func(*peer, context.Context, *Req) (*Resp, error), repeatable ...func(*Req) bool,
) *call[Req, Resp] {
	c := onLeader(check, run, forward, repeatable...)
	c.deposes = true
	return c
}

// fresh is a read that sees everything that was decided before the call. The leader makes it: a follower that asked for
// the index alone would learn only with raft's next heartbeat that the entry is committed.
func fresh[Req, Resp any](check func(*Req) error, read func(*server, context.Context, *Req) (*Resp, error),
	forward func(*peer, context.Context, *Req) (*Resp, error),
) *call[Req, Resp] {
	c := afterBarrier(check, pacedRead(read), forward)
	c.paced = true
	return c
}

// lookup is fresh for a read of one record. It is not paced, so it never waits for its caller's scans.
func lookup[Req, Resp any](check func(*Req) error, read func(*server, context.Context, *Req) (*Resp, error),
	forward func(*peer, context.Context, *Req) (*Resp, error),
) *call[Req, Resp] {
	return afterBarrier(check, readInTurn(read), forward)
}

// afterBarrier is what fresh and lookup have in common.
func afterBarrier[Req, Resp any](check func(*Req) error, read func(*server, context.Context, *Req) (*Resp, error),
	forward func(*peer, context.Context, *Req) (*Resp, error),
) *call[Req, Resp] {
	c := onLeader(check, func(s *server, ctx context.Context, r *Req) (*Resp, error) {
		if err := s.freshen(ctx); err != nil {
			return nil, err
		}
		return read(s, ctx, r)
	}, forward, always)
	c.look = read
	return c
}

// ownState is a read of the state of the node that was asked. It asks nobody and may lack the last milliseconds. While
// the node has not caught up it may lack anything, so the leader answers instead.
func ownState[Req, Resp any](check func(*Req) error, read func(*server, context.Context, *Req) (*Resp, error),
	forward func(*peer, context.Context, *Req) (*Resp, error),
) *call[Req, Resp] {
	c := onLeader(check, pacedRead(read), forward, always)
	c.look, c.own, c.paced = c.run, true, true
	return c
}

// here is a call about the node that was asked, and never forwarded.
func here[Req, Resp any](check func(*Req) error, run func(*server, context.Context, *Req) (*Resp, error)) *call[Req, Resp] {
	return &call[Req, Resp]{check: check, run: run}
}

// pacedHere is here for a read whose cost depends on the state or on the request.
func pacedHere[Req, Resp any](check func(*Req) error, read func(*server, context.Context, *Req) (*Resp, error)) *call[Req, Resp] {
	return &call[Req, Resp]{check: check, run: pacedRead(read), paced: true}
}

// What makes a request repeatable.
func always[R any](R) bool                             { return true }
func dryRun[R interface{ GetDryRun() bool }](r R) bool { return r.GetDryRun() }
func ofAnyMembers[R interface{ GetConfigurationIndex() uint64 }](r R) bool {
	return r.GetConfigurationIndex() == 0
}

func (c *call[Req, Resp]) path() string                             { return pathOf(c.described()) }
func (c *call[Req, Resp]) described() protoreflect.MethodDescriptor { return methodOf[Req]() }

func (c *call[Req, Resp]) handler(s *server, options ...connect.HandlerOption) http.Handler {
	every := connect.NewUnaryHandlerSimple(c.path(), func(ctx context.Context, r *Req) (*Resp, error) { return c.serve(ctx, s, r) }, options...)
	switch {
	case c.paced:
		return s.pacedHandler(every)
	case c.command != nil:
		return c.untyped().plainHandler(s, every)
	}
	return every
}

// serve a call at the node that was asked.
func (c *call[Req, Resp]) serve(ctx context.Context, s *server, r *Req) (*Resp, error) {
	out, err := c.untyped().serve(ctx, s, r)
	resp, _ := out.(*Resp) // nil with most errors
	return resp, err
}

func (c *call[Req, Resp]) untyped() unary {
	return unary{typedSteps: c, forwards: c.forward != nil, looks: c.look != nil, own: c.own, deposes: c.deposes}
}

// The methods of typedSteps.

func (c *call[Req, Resp]) newRequest() proto.Message { return any(new(Req)).(proto.Message) }

func (c *call[Req, Resp]) validate(r any) error {
	if c.check == nil {
		return nil
	}
	return c.check(r.(*Req))
}

func (c *call[Req, Resp]) runHere(ctx context.Context, s *server, r any) (any, error) {
	resp, err := c.run(s, ctx, r.(*Req))
	return show(ctx, s, resp), err
}

func (c *call[Req, Resp]) lookHere(ctx context.Context, s *server, r any) (any, error) {
	resp, err := c.look(s, ctx, r.(*Req))
	return show(ctx, s, resp), err
}

func (c *call[Req, Resp]) forwardTo(ctx context.Context, leader *peer, r any) (any, error) {
	return c.forward(leader, ctx, r.(*Req))
}

func (c *call[Req, Resp]) isRepeatable(r any) bool {
	return c.repeatable != nil && c.repeatable(r.(*Req))
}

// propose the command of a logged call on this node, which leads.
func (c *call[Req, Resp]) propose(ctx context.Context, s *server, r *Req) (*Resp, error) {
	command := c.command(r)
	result, waited, err := s.submit(ctx, command, waitOf(r))
	if err != nil {
		return nil, err
	}
	return c.respond(r, command, result, waited)
}

// respond to a logged call with what the machine said of its command. waited is how long a claim was parked; a repeated one
// was not.
func (c *call[Req, Resp]) respond(r *Req, command *logv1.Command, result *logv1.Result, waited time.Duration) (*Resp, error) {
	if result.GetRefusal() != nil {
		var about []string
		if c.about != nil {
			about = c.about(r)
		}
		return nil, refused(command, result, about...)
	}
	resp, err := c.response(r, result)
	if claimed, ok := any(resp).(*v1.ClaimResponse); ok && err == nil {
		claimed.ParkedMs = waited.Milliseconds()
	}
	return resp, err
}

// maxCommandBytes of a whole command in the log, all fields of all jobs together.
const maxCommandBytes = 2 << 20

func checkSize(command *logv1.Command) error {
	if size := proto.Size(command); size > maxCommandBytes {
		return rpcerr.New(rpcerr.TooLarge, "field", "the total size of the request's fields", "value", strconv.Itoa(size), "most", strconv.Itoa(maxCommandBytes))
	}
	return nil
}

// submit a command on this node, which leads, and wait for the machine's result. A claim waits for a job too.
func (s *server) submit(ctx context.Context, command *logv1.Command, wait time.Duration) (*logv1.Result, time.Duration, error) {
	if err := auth.LockedOut(ctx); err != nil {
		return nil, 0, err
	}
	if err := s.confine(ctx, command); err != nil {
		return nil, 0, err
	}
	s.sign(command, access.From(ctx))
	if checkSize(command) != nil {
		command = fsm.WithoutTraces(command) // tracing must not fail an enqueue
		if err := checkSize(command); err != nil {
			return nil, 0, err
		}
	}
	s.dropLimitReport(command)
	result, waited, err := s.node.Claim(ctx, command, wait)
	if dropWarm(command, err) {
		return s.node.Claim(ctx, command, wait)
	}
	return result, waited, err
}

// sign a command with the name of its caller, whose limits the machine then judges. Nodes of former versions know no names.
func (s *server) sign(command *logv1.Command, c *access.Caller) {
	if c != nil && c.Name != "" && s.node.HasKeys() {
		command.By = c.Name
	}
}

// refused is the error of a command that the machine refused as a whole.
func refused(command *logv1.Command, result *logv1.Result, about ...string) error {
	if r := command.GetRepeat(); r != nil {
		about = append([]string{"session", number(r.GetSession()), "number", number(r.GetNumber())}, about...)
	}
	return rpcerr.Refused(result.GetRefusal(), about...)
}

// propose a command on this node, which leads. A refusal is an error; about are pairs that its sentence may need.
func (s *server) propose(ctx context.Context, command *logv1.Command, about ...string) (*logv1.Result, error) {
	result, _, err := s.submit(ctx, command, 0)
	if err == nil && result.GetRefusal() != nil {
		err = refused(command, result, about...)
	}
	return result, err
}

// maxProxiedWait limits a long poll that came through a proxy, so that the response arrives before
// the usual timeout of 60 s even after a wait for a leader.
const maxProxiedWait = 50 * time.Second

// limitWait applies maxProxiedWait to a request message.
func limitWait(ctx context.Context, request any) {
	if waitOf(request) > maxProxiedWait && gate.Proxied(ctx) {
		setWait(request, maxProxiedWait)
	}
}
