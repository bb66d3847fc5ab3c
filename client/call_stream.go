package fairlane

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// errUnary is given to a call that waits on the stream when the session goes on by single calls.
var errUnary = errors.New("using unary RPCs")

// streamCall is one call of a session on its way over the stream. One goroutine makes it and waits for its answer; answered, it may be filled again.
//
// While the call is open, callStream.mu guards everything in it but the request, which nobody changes.
type streamCall struct {
	callStream *callStream
	k          *call // what is known of the attempts
	call       fairlanev1.WorkCall
	bytes      int  // about the size of the call in a message
	once       bool // a heartbeat: it overtakes the others, waits for no stream, and is not sent again in another one
	resumes    bool // a save or children: it is sent alone unless the current stream accepts it
	waits      *fairlanev1.ClaimRequest

	id          uint64
	written     bool // in the stream that stands
	interrupted bool // a claim that is to be answered now
	due         instant
	// done gets the answer, or why there is none. It has room for one, and at most one is on its way.
	done chan streamCallEnd
}

// streamCallEnd is what became of a call.
type streamCallEnd struct {
	answer *fairlanev1.WorkAnswer
	err    error
}

// smallCall is about the size of a call without a payload, in bytes.
const smallCall = 64

// streamCall makes one that is filled with a request by the caller.
func (l *workerSession) streamCall(k *call) *streamCall {
	return &streamCall{callStream: l.callStream, k: k, bytes: smallCall, done: make(chan streamCallEnd, 1)}
}

// interrupt asks the cluster to answer a claim that waits.
func (e *streamCall) interrupt() {
	c := e.callStream
	c.mu.Lock()
	defer c.mu.Unlock()
	c.settleNow(e)
}

// carry sends the call over the stream until it is answered or finally refused, or until ctx ends.
// streamed is false if the call has to be sent alone: there is no stream, or the call is too large for
// one. k then knows which attempts were made.
func (c *callStream) carry(ctx context.Context, e *streamCall) (answer *fairlanev1.WorkAnswer, streamed bool, err error) {
	var last error
	for {
		if !c.submit(e) {
			return nil, false, nil
		}
		var end streamCallEnd
		select {
		case end = <-e.done:
		case <-ctx.Done():
			if c.drop(e) {
				return nil, true, e.k.gaveUp(ctx, last)
			}
			end = <-e.done
		}
		if errors.Is(end.err, errUnary) {
			return nil, false, nil
		}
		if end.err != nil {
			return nil, true, end.err
		}
		body := end.answer.GetError()
		if body == nil {
			return end.answer, true, nil
		}
		refusal := refusalOf(body)
		switch refusal.judge() {
		case verdictFinal:
			return nil, true, e.k.refused(refusal)
		case verdictUnknown:
			e.k.unknown = true
		}
		if last = refusal; e.once {
			return nil, true, refusal
		}
		if !sleep(ctx, refusal.RetryAfter+jitter(e.k.nextPause())) {
			return nil, true, e.k.gaveUp(ctx, last)
		}
	}
}

const (
	// callsPerMessage and messageMost (bytes) of one message of a stream; the cluster takes 2,048 and 4 MiB. A larger call goes by itself.
	callsPerMessage = 1024
	messageMost     = 1 << 20
	// streamMost bytes of one call. A larger one is sent alone: a proxy may refuse it, and that must
	// not end the stream of all others.
	streamMost = 512 << 10
	// maxOpenForSaves leaves room for the numbered calls among the 4,096 that a stream can have open.
	maxOpenForSaves = 2048
	// keptQueue is how long a queue may be for its memory to be kept.
	keptQueue = 4096
)

// callStream carries the calls of one session over a stream. Calls that become ready while a message is
// being sent share the next message. When a stream ends, its unanswered calls are sent again on the next
// one, with the same numbers.
//
// Open calls are bounded by the numbers of the session (bookWindow), plus maxOpenForSaves, one heartbeat and one piece of
// output. Safe for many goroutines. Lock book.mu before mu, never the other way round.
type callStream struct {
	session *workerSession
	poke    chan struct{} // something is to be written

	mu      sync.Mutex
	unary   bool // calls are sent alone
	stands  bool // a stream does, as far as is known
	resumes bool // the stream that stands accepts saves and children
	last    uint64
	open    map[uint64]*streamCall // unanswered
	queue   []*streamCall          // open, and to be written in this order
	settle  []uint64               // claims that the cluster is to be asked to answer
	at      *node                  // where the stream stands, or is to stand; nil: not yet known
	// stopWatch ends workerSession.watchClaims, which runs while calls are sent alone; nil: it does not.
	stopWatch context.CancelFunc
}

func newCallStream(l *workerSession, unary bool) *callStream {
	return &callStream{session: l, unary: unary, poke: make(chan struct{}, 1), open: map[uint64]*streamCall{}}
}

// streaming reports whether calls go over the stream.
func (c *callStream) streaming() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.unary
}

// suspect ends a stream on which a heartbeat got no answer in time.
func (c *callStream) suspect() {
	c.mu.Lock()
	at := c.at
	c.mu.Unlock()
	if at != nil {
		c.session.client.nodes.suspect(at)
	}
}

// submit queues a call; false: it has to be sent alone.
func (c *callStream) submit(e *streamCall) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.unary || e.bytes > streamMost || e.once && !c.stands || e.resumes && (!c.resumes || len(c.open) >= maxOpenForSaves) {
		return false
	}
	c.last++
	e.id, e.written, e.due = c.last, false, instant{}
	e.call.Id = e.id
	c.open[e.id] = e
	if e.once {
		c.queue = slices.Insert(c.queue, 0, e)
	} else {
		c.queue = append(c.queue, e)
	}
	poke(c.poke)
	return true
}

// drop forgets a call for which nobody waits any more; false: its end is on the way to it.
func (c *callStream) drop(e *streamCall) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.open[e.id] != e {
		return false
	}
	if e.written {
		e.k.unknown = true
	}
	c.remove(e)
	return true
}

// remove takes a call out that will have no answer; c.mu is held.
func (c *callStream) remove(e *streamCall) {
	delete(c.open, e.id)
	if !e.written {
		if i := slices.Index(c.queue, e); i >= 0 {
			c.queue = slices.Delete(c.queue, i, i+1)
		}
	}
}

// settleNow asks for the answer to a claim; c.mu is held.
func (c *callStream) settleNow(e *streamCall) {
	if e.interrupted {
		return
	}
	e.interrupted = true
	if e.written && c.open[e.id] == e {
		c.settle = append(c.settle, e.id)
		e.due = c.session.client.clock.now().add(attemptLimit)
		poke(c.poke)
	}
}

// settleAll asks for the answers to all claims that wait.
func (c *callStream) settleAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range c.open {
		if e.waits != nil {
			c.settleNow(e)
		}
	}
}

// gather fills the next message; false: there is nothing to say.
func (c *callStream) gather(m *fairlanev1.WorkRequest) bool {
	low := c.session.book.low() // before the lock; an older one is only lower
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.session.client.clock.now()
	m.Lowest, m.Calls = low, m.Calls[:0]
	m.Settle, c.settle = c.settle, m.Settle[:0]
	size := 0
	for _, e := range c.queue {
		if len(m.Calls) == callsPerMessage || size > 0 && size+e.bytes > messageMost {
			break
		}
		size += e.bytes
		e.written = true
		if !e.k.unknown {
			e.k.first = now
		}
		if e.waits == nil || e.interrupted {
			e.due = now.add(attemptLimit)
		}
		if e.waits != nil && e.interrupted {
			e.waits.WaitMs = 0
		}
		m.Calls = append(m.Calls, &e.call)
	}
	c.queue = slices.Delete(c.queue, 0, len(m.Calls))
	if len(c.queue) == 0 && cap(c.queue) > keptQueue {
		c.queue = nil
	}
	return len(m.Calls) > 0 || len(m.Settle) > 0
}

// answered hands answers to those who wait. One that nobody waits for any more is dropped: if it brings a job, the heartbeats find it.
func (c *callStream) answered(answers []*fairlanev1.WorkAnswer) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, a := range answers {
		if e := c.open[a.GetId()]; e != nil && e.written {
			delete(c.open, e.id)
			e.done <- streamCallEnd{answer: a}
		}
	}
}

// overdue reports whether an answer is late that does not wait for a job.
func (c *callStream) overdue() bool {
	now := c.session.client.clock.now()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range c.open {
		if e.written && e.due != (instant{}) && now.mono >= e.due.mono {
			return true
		}
	}
	return false
}

// again queues everything that a stream left unanswered, in the former order. Of what was written nobody can say what it did; a claim of which that is
// so is only to be answered, because its lease, if it has one, has begun at some time since it was first sent. Nothing is being written meanwhile.
func (c *callStream) again(why error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stands, c.resumes = false, false
	c.settle = c.settle[:0]
	c.queue = c.queue[:0]
	for _, e := range c.open {
		switch {
		case e.once:
			delete(c.open, e.id)
			e.done <- streamCallEnd{err: why}
			continue
		case e.resumes:
			delete(c.open, e.id)
			e.done <- streamCallEnd{err: errUnary}
			continue
		case e.written:
			e.k.unknown, e.written, e.due = true, false, instant{}
			e.interrupted = e.waits != nil
		}
		c.queue = append(c.queue, e)
	}
	slices.SortFunc(c.queue, func(a, b *streamCall) int { return cmp.Compare(a.id, b.id) })
	if len(c.queue) > 0 {
		poke(c.poke)
	}
}

// goUnary sends everything alone until a stream stands again, or ctx ends.
func (c *callStream) goUnary(ctx context.Context) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unary = true
	if c.stopWatch == nil {
		ctx, c.stopWatch = context.WithCancel(ctx)
		c.session.aux.Go(func() { c.session.watchClaims(ctx) })
	}
	for _, e := range c.open {
		e.done <- streamCallEnd{err: errUnary}
	}
	clear(c.open)
	c.queue, c.settle = nil, nil
}

// goStreaming sends everything over the stream from now on.
func (c *callStream) goStreaming(resumes bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unary, c.stands, c.resumes = false, true, resumes
	if c.stopWatch != nil {
		c.stopWatch()
		c.stopWatch = nil
	}
}
