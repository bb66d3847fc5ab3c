package rpc

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strconv"
	"sync"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/fsm"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/auth"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/gate"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

const (
	// maxWorkCalls of one message, and maxWorkSettles.
	maxWorkCalls   = 2048
	maxWorkSettles = 4096
	// maxWorkOpen calls of a stream may be unanswered.
	maxWorkOpen = 4096
	// maxWorkBytes of unanswered commands: while there are more, the stream is not read on.
	maxWorkBytes = 8 << 20
	// maxAnswerBytes of one message to a worker, about; a larger answer goes alone.
	maxAnswerBytes = 1 << 20
)

// workConn is a worker's stream as its handler sees it.
type workConn = connect.BidiStream[v1.WorkRequest, v1.WorkResponse]

// workRoute is the stream in both directions.
type workRoute struct{}

func (w workRoute) path() string                           { return pathOf(w.described()) }
func (workRoute) described() protoreflect.MethodDescriptor { return methodOf[v1.WorkRequest]() }

func (w workRoute) handler(s *server, options ...connect.HandlerOption) http.Handler {
	return connect.NewBidiStreamHandler(w.path(), s.work, options...)
}

// work serves a worker's stream here when this node leads, else it passes the messages on to the leader. While no node leads the beginning of
// the stream is held, at most leaderWait. A stream that stands ends with the leadership.
func (s *server) work(ctx context.Context, stream *workConn) error {
	s.streams.Add(1)
	defer s.streams.Add(-1)
	began := time.Now()
	for {
		changed := s.lead.NextLeaderChange()
		err, nothingDone := s.workAt(ctx, stream)
		if !nothingDone {
			return err
		}
		if err := s.awaitLeader(ctx, changed, began, err); err != nil {
			return err
		}
	}
}

// workAt makes one attempt at the node that leads. nothingDone: none was reached, and another may be made.
func (s *server) workAt(ctx context.Context, stream *workConn) (err error, nothingDone bool) {
	if s.lead.IsLeader() {
		ready := make(chan struct{}, 1)
		line, err := s.node.OpenLine(ready)
		if errors.Is(err, cluster.ErrNotLeader) {
			return err, true
		}
		if err != nil {
			return s.failure(err), false
		}
		defer line.Close()
		caller := access.From(ctx)
		w := &workStream{server: s, stream: stream, line: line, ready: ready, caller: caller, use: s.keys.UseOf(caller), room: make(chan struct{}, 1),
			news: make(chan struct{}, 1), calls: make(map[uint64]*workCall)}
		return w.run(ctx), false
	}
	leader := s.leaderPeer()
	if leader == nil || wasForwarded(ctx) {
		return nil, true
	}
	return s.passOn(ctx, stream, leader)
}

// workStream is a worker's stream on the leader. Two goroutines: one reads calls and submits them, the handler's own sends what is answered.
type workStream struct {
	*server
	stream *workConn
	line   *cluster.Line
	// ready is told when there is something to send, or the reader has ended.
	ready chan struct{}
	// room is told when answers were sent.
	room chan struct{}
	// news is told when the worker is to send a heartbeat.
	news chan struct{}

	caller *access.Caller
	use    *auth.KeyUse // nil: the caller has no key

	// delayed has a goroutine for each save that awaits children.
	delayed sync.WaitGroup

	// Of the reader alone.
	session   uint64
	stopWatch func()        // of the session; nil: none began
	silence   *silenceWatch // nil: the worker has not promised keep-alives

	mu      sync.Mutex
	calls   map[uint64]*workCall // unanswered, by id
	bytes   int                  // of their commands
	refused []*v1.WorkAnswer     // of calls that were never submitted
	ended   error                // why the reader ended; io.EOF: the worker sends no more
}

// run the stream until it ends. What is answered by then is sent.
func (w *workStream) run(ctx context.Context) error {
	if err := w.stream.Send(&v1.WorkResponse{ResumeCalls: true}); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	var reader sync.WaitGroup
	reader.Go(func() { w.read(ctx) })
	err := w.write(ctx)
	cancel()
	gate.StopReading(ctx)
	reader.Wait()
	w.delayed.Wait()
	if w.stopWatch != nil {
		w.stopWatch()
	}
	if w.silence != nil {
		w.silence.stop()
	}
	return err
}

// read messages until one is wrong, the worker sends no more, or ctx ends.
func (w *workStream) read(ctx context.Context) {
	ended := w.takeAll(ctx)
	w.mu.Lock()
	w.ended = ended
	w.mu.Unlock()
	w.wake()
}

// takeAll messages. A panic ends the stream alone, as it would end a call alone.
func (w *workStream) takeAll(ctx context.Context) (ended error) {
	defer func() {
		if cause := recover(); cause != nil {
			ended = w.recovered(ctx, w.stream.Spec(), nil, cause)
		}
	}()
	for {
		message, err := w.stream.Receive()
		if err == nil {
			err = ctx.Err() // what came before the end is read on after it
		}
		if err == nil {
			err = w.take(ctx, message)
		}
		if err != nil {
			return err
		}
	}
}

func (w *workStream) wake() {
	select {
	case w.ready <- struct{}{}:
	default:
	}
}

// take one message. An error ends the stream; a call that is wrong by itself is answered.
func (w *workStream) take(ctx context.Context, message *v1.WorkRequest) error {
	if err := w.check(message); err != nil {
		return err
	}
	if w.silence != nil {
		w.silence.heard()
	} else if message.GetKeepAlive() {
		w.silence = watchSilence(maxSilence, w.line.SettleAll)
	}
	tickets := make([]*cluster.Ticket, 0, len(message.GetCalls()))
	var refused []*v1.WorkAnswer
	var delayed []*workCall
	calls := make([]*workCall, len(message.GetCalls()))
	for i, r := range message.GetCalls() {
		c := new(workCall) // each by itself: a claim that waits must not keep the others
		calls[i] = c
		if err := c.prepare(r, w.session, message.GetLowest()); err != nil {
			w.refusals.Count(nil, nil, err)
			refused = append(refused, &v1.WorkAnswer{Id: r.GetId(), Answer: &v1.WorkAnswer_Error{Error: rpcerr.Body(err)}})
			continue
		}
		w.sign(c.Command, w.caller)
		w.dropLimitReport(c.Command)
		if r.GetSave().GetAwaitChildren() {
			delayed = append(delayed, c)
		} else {
			tickets = append(tickets, &c.Ticket)
		}
	}
	if err := w.enter(message, calls, refused); err != nil {
		return err
	}
	if w.use != nil {
		w.use.Spend(ctx, len(tickets)+len(delayed))
	}
	if len(tickets) > 0 {
		w.line.Submit(ctx, tickets)
		bytes := 0
		for _, t := range tickets {
			bytes += t.Bytes()
		}
		w.mu.Lock()
		w.bytes += bytes
		w.mu.Unlock()
	}
	for _, c := range delayed {
		w.submitAfterChildren(ctx, c)
	}
	w.settle(message.GetSettle())
	return w.awaitRoom(ctx)
}

// submitAfterChildren submits a save in the background, so that it delays no other call.
func (w *workStream) submitAfterChildren(ctx context.Context, c *workCall) {
	w.mu.Lock()
	w.bytes += proto.Size(c.Command)
	w.mu.Unlock()
	w.delayed.Go(func() {
		w.awaitChildren(ctx, c.request.GetSave())
		w.line.Submit(ctx, []*cluster.Ticket{&c.Ticket})
	})
}

// check a message as a whole.
func (w *workStream) check(message *v1.WorkRequest) error {
	var f fields
	if w.session == 0 {
		f.requiredID("session", message.GetSession())
		w.session = message.GetSession()
	}
	if s := message.GetSession(); s != 0 && s != w.session {
		f.wrong("session", number(s), "specify the session of the first message, "+number(w.session)+", or omit it")
	}
	f.atMost("calls", len(message.GetCalls()), maxWorkCalls, "calls", " per message")
	f.atMost("settle", len(message.GetSettle()), maxWorkSettles, "ids", "")
	if w.stopWatch == nil && w.session != 0 {
		w.stopWatch = w.node.Events().WatchSession(fsm.SessionID(w.session), w.news)
	}
	return f.result()
}

// enter the calls of a message among the unanswered ones.
func (w *workStream) enter(message *v1.WorkRequest, calls []*workCall, refused []*v1.WorkAnswer) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	for i, r := range message.GetCalls() {
		id := r.GetId()
		if id == 0 {
			return rpcerr.New(rpcerr.InvalidArgument, "field", callField(i, "id"), "value", "missing", "want", "give each call a unique, nonzero ID")
		}
		if _, used := w.calls[id]; used {
			return rpcerr.New(rpcerr.InvalidArgument, "field", callField(i, "id"), "value", number(id), "want", "use an ID that no other outstanding call on the stream has")
		}
		w.calls[id] = calls[i]
	}
	if len(w.calls) > maxWorkOpen {
		return rpcerr.New(rpcerr.TooManyOpen, "session", number(w.session))
	}
	if len(refused) > 0 {
		w.refused = append(w.refused, refused...)
		w.wake()
	}
	return nil
}

func callField(i int, name string) string { return "calls[" + strconv.Itoa(i) + "]." + name }

// settle claims by their ids; one that is answered already is none.
func (w *workStream) settle(ids []uint64) {
	if len(ids) == 0 {
		return
	}
	tickets := make([]*cluster.Ticket, 0, len(ids))
	w.mu.Lock()
	for _, id := range ids {
		if c, known := w.calls[id]; known {
			tickets = append(tickets, &c.Ticket)
		}
	}
	w.mu.Unlock()
	w.line.Settle(tickets)
}

// awaitRoom while too much is unanswered.
func (w *workStream) awaitRoom(ctx context.Context) error {
	for {
		w.mu.Lock()
		full := w.bytes > maxWorkBytes
		w.mu.Unlock()
		if !full {
			return nil
		}
		select {
		case <-w.room:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// write answers until the stream ends.
func (w *workStream) write(ctx context.Context) error {
	var tickets []*cluster.Ticket
	var settled bool
	tick := time.NewTicker(w.keepalive)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			if err := w.stream.Send(&v1.WorkResponse{}); err != nil {
				return err
			}
			continue
		case <-w.ready:
		case <-w.news:
			if err := w.stream.Send(&v1.WorkResponse{HeartbeatNow: true}); err != nil {
				return err
			}
			continue
		case <-ctx.Done():
			return w.failure(ctx.Err())
		}
		w.mu.Lock()
		ended := w.ended
		w.mu.Unlock()
		var lost error
		tickets, lost = w.line.Take(tickets[:0])
		if auth.HasEnded(w.caller) {
			return w.failure(context.Canceled) // the interceptor says why
		}
		if err := w.send(tickets); err != nil {
			return err
		}
		clear(tickets)
		switch {
		case lost != nil:
			return w.failure(lost)
		case errors.Is(ended, io.EOF):
			if !settled {
				settled = true
				w.line.SettleAll()
				w.wake() // there may be nothing left that would
			}
			if w.idle() {
				return nil
			}
		case ended != nil:
			return w.failure(ended)
		}
	}
}

// idle: nothing is unanswered.
func (w *workStream) idle() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.calls) == 0
}

// send the answers that came together, in one message unless they are large.
func (w *workStream) send(tickets []*cluster.Ticket) error {
	answers := w.leave(tickets)
	for sent := 0; len(answers) > 0; {
		n, size := 0, 0
		for n < len(answers) && n < maxWorkCalls && (n == 0 || size < maxAnswerBytes) {
			if save := answers[n].GetSave(); save != nil { // only now, so that one message's results are in memory
				w.addChildren(tickets[sent+n].Owner.(*workCall).request.GetSave(), save)
			}
			size += answerSize(answers[n])
			n++
		}
		if err := w.stream.Send(&v1.WorkResponse{Answers: answers[:n]}); err != nil {
			return err
		}
		clear(answers[:n])
		answers, sent = answers[n:], sent+n
	}
	return nil
}

// leave makes the answers, first those of the tickets; their calls are unanswered no longer.
func (w *workStream) leave(tickets []*cluster.Ticket) []*v1.WorkAnswer {
	answers := make([]*v1.WorkAnswer, 0, len(tickets))
	bytes := 0
	for _, t := range tickets {
		answers = append(answers, t.Owner.(*workCall).answer(w.server))
		bytes += t.Bytes()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	answers = append(answers, w.refused...)
	w.refused = nil
	for _, a := range answers {
		delete(w.calls, a.GetId())
	}
	w.bytes -= bytes
	select {
	case w.room <- struct{}{}:
	default:
	}
	return answers
}
