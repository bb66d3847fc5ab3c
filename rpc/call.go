package rpc

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"net/http/httptrace"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/auth"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/codec"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/gate"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/pace"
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
	c := lookup(check, pacedRead(read), forward)
	c.paced = true
	return c
}

// lookup is fresh for a read of one record. It is not paced, so it never waits for its caller's scans.
func lookup[Req, Resp any](check func(*Req) error, read func(*server, context.Context, *Req) (*Resp, error),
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
	if c.paced {
		return s.pacedHandler(every)
	}
	if c.command == nil {
		return every
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s.lead.IsLeader() && isPlain(r) {
			c.servePlain(s, w, r)
			return
		}
		every.ServeHTTP(w, r)
	})
}

// plainCodecs by the content type that calls name.
var plainCodecs = map[string]interface {
	connect.Codec
	MarshalAppend(dst []byte, message any) ([]byte, error)
}{"application/proto": codec.Binary{}, "application/json": codec.JSON{Subtype: "json"}}

// isPlain tells whether a request for a logged call is one that the leader gets by the thousand: a message, and no header that asks for
// more. The gate has looked at those that every request may have.
func isPlain(r *http.Request) bool {
	kind, shown := r.Header["Content-Type"], r.Header["Authorization"]
	return r.Method == http.MethodPost && len(kind) == 1 && plainCodecs[kind[0]] != nil && r.Header[gate.StrictHeader] == nil &&
		r.Header[forwardedHeader] == nil && (len(shown) == 0 || strings.HasPrefix(shown[0], "Bearer "))
}

// bodies of plain calls and of their answers, to be used again.
var bodies = sync.Pool{New: func() any { return new(bytes.Buffer) }}

// maxBodyKept is the largest buffer that is reused. One that grew to hold the largest command fits.
const maxBodyKept = 4 * maxCommandBytes

// maxUnchunked is the size up to which net/http sets the length of a response itself.
const maxUnchunked = 2 << 10

func keepBody(body *bytes.Buffer) {
	if body.Cap() <= maxBodyKept {
		body.Reset()
		bodies.Put(body)
	}
}

// servePlain answers as Connect would, with half of the work.
func (c *call[Req, Resp]) servePlain(s *server, w http.ResponseWriter, r *http.Request) {
	kind := r.Header["Content-Type"]
	format := plainCodecs[kind[0]]
	resp, err := c.plain(s, r, format)
	err = s.failure(err)
	s.refusals.Count(r.Header, resp, err)
	if err != nil {
		_ = s.writer.Write(w, r, err)
		return
	}
	body := bodies.Get().(*bytes.Buffer)
	defer keepBody(body)
	out, err := format.MarshalAppend(body.AvailableBuffer(), resp)
	if err != nil {
		_ = s.writer.Write(w, r, s.internal("writing a response", err))
		return
	}
	w.Header()["Content-Type"] = kind
	if len(out) > maxUnchunked {
		w.Header()["Content-Length"] = []string{strconv.Itoa(len(out))}
	}
	_, _ = w.Write(out) // an error means that the caller has gone
}

// plain reads a request and runs it.
func (c *call[Req, Resp]) plain(s *server, r *http.Request, format connect.Codec) (resp *Resp, err error) {
	ctx := r.Context()
	defer func() {
		if cause := recover(); cause != nil {
			if abort, ok := cause.(error); ok && errors.Is(abort, http.ErrAbortHandler) {
				panic(cause)
			}
			err = s.recovered(ctx, connect.Spec{Procedure: c.path()}, r.Header, cause)
		}
	}()
	if ms := r.Header.Get("Connect-Timeout-Ms"); ms != "" {
		n, _ := strconv.ParseInt(ms, 10, 64) // the gate has seen that it is a number
		bound, cancel := context.WithTimeout(ctx, time.Duration(n)*time.Millisecond)
		defer cancel()
		ctx = bound
	}
	body := bodies.Get().(*bytes.Buffer)
	if _, err := body.ReadFrom(r.Body); err != nil {
		return nil, err
	}
	req := new(Req)
	message := any(req).(proto.Message)
	_ = format.Unmarshal(body.Bytes(), message) // an error is left in the message
	keepBody(body)                              // the call may wait for long
	if why, found := codec.Unreadable(message); found {
		return nil, codec.DecodeError(why, codec.MethodName(c.path()))
	}
	if waitOf(req) <= 0 {
		resp, err = c.serve(ctx, s, req)
		return resp, asTold(ctx, err)
	}
	bound, stop := auth.WhileAllowed(ctx)
	defer stop()
	resp, err = c.serve(bound, s, req)
	return resp, asTold(ctx, auth.WhyEnded(bound, err))
}

// serve a call at the node that was asked.
func (c *call[Req, Resp]) serve(ctx context.Context, s *server, r *Req) (*Resp, error) {
	if c.check != nil {
		if err := c.check(r); err != nil {
			return nil, err
		}
	}
	limitWait(ctx, r)
	if c.forward == nil {
		return c.answer(ctx, s, r, c.run)
	}
	if c.look != nil {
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

// answer a call on this node by run or look, with what of it the caller sees.
func (c *call[Req, Resp]) answer(ctx context.Context, s *server, r *Req, by func(*server, context.Context, *Req) (*Resp, error)) (*Resp, error) {
	resp, err := by(s, ctx, r)
	return show(ctx, s, resp), err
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
func (c *call[Req, Resp]) fromOwnState(ctx context.Context, s *server, r *Req) (*Resp, error) {
	resp, err := c.answer(ctx, s, r, c.look)
	if !missesSomething(err) {
		return resp, err
	}
	if err := s.known(ctx); err != nil {
		return nil, err
	}
	return c.answer(ctx, s, r, c.look)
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
func (c *call[Req, Resp]) atLeader(ctx context.Context, s *server, r *Req) (*Resp, error) {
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
func (c *call[Req, Resp]) attempt(ctx context.Context, s *server, r *Req) (*Resp, outcome, error) {
	if s.lead.IsLeader() {
		resp, err := c.answer(ctx, s, r, c.run)
		if errors.Is(err, cluster.ErrNotLeader) {
			return nil, notExecuted, err
		}
		return resp, answered, s.failure(err)
	}
	leader := s.leaderPeer()
	if leader == nil || wasForwarded(ctx) {
		return nil, notExecuted, nil
	}
	if err := s.checkForwardable(r); err != nil {
		return nil, answered, err
	}
	ctx, cancel := context.WithTimeout(ctx, waitOf(r)+forwardTime)
	defer cancel()
	repeatable := c.repeatable != nil && c.repeatable(r)
	if repeatable || !c.deposes {
		defer context.AfterFunc(leader.gone, cancel)()
	}

	var sent atomic.Bool
	traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteHeaders: func() { sent.Store(true) }})
	resp, err := c.forward(leader, traced, r)
	switch {
	case err == nil:
		s.nameLeader(ctx)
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
