package fairlane

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// session is the client's session with the cluster. It is opened by the first call that changes something, and again when the
// cluster has ended it because it was idle. Safe for many goroutines.
type session struct {
	client *Client
	name   string
	// lock is held while book is read or the session is being opened; a channel, so that waiting for it can end.
	lock chan struct{}
	book *book // nil: not open
	// nonce is that of book, or of an opening that may have taken place, or 0. Using it again finds
	// that session instead of leaving it behind.
	nonce uint64

	mu    sync.Mutex
	heard instant // of the last response in the session
}

// confirmAfter is how long a session can be idle before it is opened again, ahead of the next
// write. If the write itself found that the session has expired, after an attempt that got no
// response, nobody could tell what that attempt did. The other SDKs do the same.
const confirmAfter = 30 * time.Second

// responded records that the cluster has just renewed the session.
func (s *session) responded() {
	now := s.client.clock.now()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.heard = now
}

func (s *session) isFresh() bool {
	now := s.client.clock.now()
	s.mu.Lock()
	defer s.mu.Unlock()
	return now.since(s.heard) < confirmAfter
}

func newSession(c *Client, name string) *session {
	return &session{client: c, name: name, lock: make(chan struct{}, 1)}
}

// current gives the book of the open session and opens one if needed.
func (s *session) current(ctx context.Context) (*book, error) {
	select {
	case s.lock <- struct{}{}:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	defer func() { <-s.lock }()
	if s.book != nil && s.isFresh() {
		return s.book, nil
	}
	b, err := s.open(ctx, &call{client: s.client, limit: attemptLimit, harmless: true})
	if isForeignSession(err) {
		s.book, s.nonce = nil, 0
		return s.open(ctx, &call{client: s.client, limit: attemptLimit, harmless: true})
	}
	return b, err
}

// open opens the session; s.lock is held.
func (s *session) open(ctx context.Context, k *call) (*book, error) {
	nonce := cmp.Or(s.nonce, newNonce())
	res, err := do(ctx, k, (*node).OpenSession, func(bool) *fairlanev1.OpenSessionRequest {
		return &fairlanev1.OpenSessionRequest{Nonce: nonce, Name: s.name}
	})
	if err != nil {
		if k.unknown {
			s.nonce = nonce
		}
		return nil, err
	}
	if s.book == nil || s.book.session != res.GetSession() {
		s.book = newBook(res.GetSession())
	}
	s.nonce = nonce
	s.responded()
	return s.book, nil
}

// closeLimit is how long Close waits for the cluster.
const closeLimit = 2 * time.Second

// close ends the session, which otherwise counts against the cluster's limits until it expires.
// The client is already closed, so whoever holds the lock is about to release it.
func (s *session) close() {
	s.lock <- struct{}{}
	defer func() { <-s.lock }()
	ctx, cancel := context.WithTimeout(context.Background(), closeLimit)
	defer cancel()
	if s.book == nil && s.nonce != 0 {
		_, _ = s.open(ctx, s.client.lastCall(cancel))
	}
	if s.book != nil {
		s.client.endSession(ctx, s.book.session)
	}
	s.book, s.nonce = nil, 0
}

// endSession tries to end a session. An old cluster refuses that for a client's session.
func (c *Client) endSession(ctx context.Context, id uint64) {
	ctx, cancel := context.WithTimeout(ctx, closeLimit)
	defer cancel()
	_, err := do(ctx, c.lastCall(cancel), (*node).Deregister, func(bool) *fairlanev1.DeregisterRequest {
		return &fairlanev1.DeregisterRequest{Session: id}
	})
	if err != nil {
		c.logger.Debug("could not end the session; it expires later", "session", id, "err", err)
	}
}

// lastCall returns a call that gives up once no node was reachable, instead of waiting for one.
func (c *Client) lastCall(giveUp func()) *call {
	_, left := c.nodes.pick()
	return &call{client: c, limit: closeLimit, harmless: true, failed: func(e *Error) {
		if e.Reason == "" {
			if left--; left <= 0 {
				giveUp()
			}
		}
	}}
}

// forget drops a session that has ended, unless another caller did so and opened a new one.
func (s *session) forget(ctx context.Context, b *book) {
	select {
	case s.lock <- struct{}{}:
	case <-ctx.Done():
		return
	}
	if s.book == b {
		s.book, s.nonce = nil, 0
	}
	<-s.lock
}

// newNonce draws the random number by which the cluster knows a repeated opening; never 0.
func newNonce() uint64 { return rand.Uint64() | 1 }

// change is how a call that changes something is sent.
type change struct {
	// keyed: the request protects itself by an idempotency key, so that it may also be sent in another session.
	keyed bool
	// unknown: a former call may have done the same already.
	unknown bool
	// failed is told why the call has to be sent again, and whether it may have taken place already; nil: nobody is.
	failed func(why error, unknown bool)
}

// numbered sends a call that changes something, under one number in the session. keyed: see change.
func numbered[Req, Res any](ctx context.Context, c *Client, keyed bool, method service[Req, Res], build func(*fairlanev1.Repeat) *Req) (*Res, error) {
	return sendChange(ctx, c, change{keyed: keyed}, method, build)
}

func sendChange[Req, Res any](ctx context.Context, c *Client, how change, method service[Req, Res], build func(*fairlanev1.Repeat) *Req) (*Res, error) {
	ctx, cancel := c.bound(ctx)
	defer cancel()
	unknown := how.unknown
	for {
		b, err := c.session.current(ctx)
		if err != nil {
			if unknown {
				err = unknownOutcome(err)
			}
			return nil, err
		}
		k := &call{client: c, limit: attemptLimit, unknown: unknown}
		if how.failed != nil {
			k.failed = func(e *Error) { how.failed(e, k.unknown) }
		}
		res, err := sendNumbered(ctx, k, b, method, build)
		if err == nil {
			c.session.responded()
		}
		if err == nil || !isSessionEnd(err) {
			return res, err
		}
		if how.failed != nil {
			how.failed(err, k.unknown)
		}
		c.session.forget(ctx, b)
		unknown = k.unknown
		// Unknown and not protected by a key: sent again in a new session it might take place twice.
		if k.unknown && !how.keyed || errors.Is(err, ErrSessionReplaced) {
			return nil, err
		}
		c.logger.Debug("session ended; opening a new one", "session", b.session)
	}
}

func sendNumbered[Req, Res any](ctx context.Context, k *call, b *book, method service[Req, Res], build func(*fairlanev1.Repeat) *Req) (*Res, error) {
	t, err := b.begin(ctx, false)
	if err != nil {
		return nil, k.gaveUp(ctx, nil)
	}
	defer t.end()
	return do(ctx, k, method, func(bool) *Req { return build(t.repeat()) })
}

// bookWindow is how far numbers may run ahead of the lowest unanswered one. The cluster keeps the answers of that many.
const bookWindow = 1024

// book numbers the calls of one session and knows which of them are unanswered. Safe for many goroutines.
//
// lowest <= number < next <= lowest + bookWindow for every open number.
type book struct {
	session uint64

	mu     sync.Mutex
	next   uint64
	lowest uint64              // no open number is below it
	open   [bookWindow]*ticket // unanswered: a number lies at its rest; nil: answered
	full   int                 // calls that wait for room
	moved  chan struct{}       // closed and replaced when lowest rises while calls wait
}

// ticket is one numbered call, from before its first attempt until its answer or until nobody waits for it any more.
type ticket struct {
	book   *book
	number uint64
	// bringsClaim: the answer may hand out a job.
	bringsClaim bool
	// interrupted: a call that waits on the server is to settle soon, because younger numbers need room. book.mu guards it and those below, which are told.
	interrupted bool
	closed      chan struct{} // closed when interrupted; nil: nobody listens
	streamCall  *streamCall
}

func newBook(session uint64) *book {
	return &book{session: session, next: 1, lowest: 1, moved: make(chan struct{})}
}

// begin draws the number of a new call. With bookWindow numbers from the lowest unanswered one on it waits for room. A call whose number is half a
// window old is asked to settle, so that those that wait for long do not hold up the others. The error is the context's.
func (b *book) begin(ctx context.Context, bringsClaim bool) (*ticket, error) {
	for {
		b.mu.Lock()
		if b.next-b.lowest < bookWindow {
			t := &ticket{book: b, number: b.next, bringsClaim: bringsClaim}
			b.open[t.number%bookWindow] = t
			b.next++
			old := b.open[(t.number-bookWindow/2)%bookWindow]
			if old != nil {
				old.interruptNow()
			}
			b.mu.Unlock()
			return t, nil
		}
		moved := b.moved
		b.full++
		b.mu.Unlock()
		var err error
		select {
		case <-moved:
		case <-ctx.Done():
			err = context.Cause(ctx)
		}
		b.mu.Lock()
		b.full--
		b.mu.Unlock()
		if err != nil {
			return nil, err
		}
	}
}

// interruptNow asks the call to settle; book.mu is held.
func (t *ticket) interruptNow() {
	if t.interrupted {
		return
	}
	t.interrupted = true
	if t.closed != nil {
		close(t.closed)
	}
	if t.streamCall != nil {
		t.streamCall.interrupt()
	}
}

// interrupt gives a channel that closes when the call is to settle.
func (t *ticket) interrupt() <-chan struct{} {
	t.book.mu.Lock()
	defer t.book.mu.Unlock()
	if t.closed == nil {
		t.closed = make(chan struct{})
		if t.interrupted {
			close(t.closed)
		}
	}
	return t.closed
}

// interrupts makes a call on a stream settle when it is to.
func (t *ticket) interrupts(e *streamCall) {
	t.book.mu.Lock()
	defer t.book.mu.Unlock()
	if t.streamCall = e; t.interrupted {
		e.interrupt()
	}
}

// end says that the answer has arrived, or that nobody will ask for it again. A repetition has no effect.
func (t *ticket) end() {
	b := t.book
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.open[t.number%bookWindow] != t {
		return
	}
	b.open[t.number%bookWindow], t.streamCall = nil, nil
	before := b.lowest
	for b.lowest < b.next && b.open[b.lowest%bookWindow] == nil {
		b.lowest++
	}
	if b.lowest != before && b.full > 0 {
		close(b.moved)
		b.moved = make(chan struct{})
	}
}

// horizon is the number that the next call will get.
func (b *book) horizon() uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.next
}

// claimOpenBelow reports whether an unanswered call with a number below the horizon may still hand out a job.
func (b *book) claimOpenBelow(horizon uint64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	for number := b.lowest; number < min(horizon, b.next); number++ {
		if t := b.open[number%bookWindow]; t != nil && t.bringsClaim {
			return true
		}
	}
	return false
}

// settleBelow asks all calls below the horizon to settle.
func (b *book) settleBelow(horizon uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for number := b.lowest; number < min(horizon, b.next); number++ {
		if t := b.open[number%bookWindow]; t != nil {
			t.interruptNow()
		}
	}
}

// low is the lowest number still unanswered, as each attempt reports it.
func (b *book) low() uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.lowest
}

// repeat is what an attempt of this call carries.
func (t *ticket) repeat() *fairlanev1.Repeat {
	return &fairlanev1.Repeat{Session: t.book.session, Number: t.number, Lowest: t.book.low()}
}
