package fairlane

import (
	"context"
	"errors"
	"net"
	"net/http"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

const (
	// standLimit is how long a stream may take to stand: a node waits up to 5 s for a leader. A direct one to the leader, which only saves a hop, has
	// directLimit, and so has the visit before it.
	standLimit  = attemptLimit
	directLimit = time.Second
	// lateLook is how often a connection looks for answers that are late.
	lateLook = time.Second
	// keepAliveEvery is the longest time between two messages of a stream. The leader gives no job
	// to the waiting claims of a worker that it has not heard from for three times as long.
	keepAliveEvery = time.Second
)

var errLate = errors.New("fairlane: a request on the stream timed out")

// connection is one stream at one node. One goroutine reads it and another writes it.
type connection struct {
	target  *node
	stream  *connect.BidiStreamForClientSimple[fairlanev1.WorkRequest, fairlanev1.WorkResponse]
	leader  string // another node leads
	resumes bool   // the leader accepts saves and children
	ctx     context.Context
	cancel  context.CancelCauseFunc
	all     sync.WaitGroup
}

// dial opens a stream at a node and waits until it stands. The connection has to be closed.
func (c *callStream) dial(ctx context.Context, target *node, limit time.Duration) (*connection, error) {
	c.mu.Lock()
	c.at = target
	c.mu.Unlock()
	ctx, cancel := context.WithCancelCause(ctx)
	k := &connection{target: target, ctx: ctx, cancel: cancel}
	timer := time.AfterFunc(limit, func() { cancel(errLate) })
	defer timer.Stop()
	k.all.Go(func() { c.guard(k) })
	err := k.begin(c)
	if err != nil {
		err = k.why(err)
		k.close()
		return nil, err
	}
	return k, nil
}

// begin sends the first message and receives the first one.
func (k *connection) begin(c *callStream) (err error) {
	workers := fairlanev1connect.NewWorkerServiceClient(c.session.client.streams.client, k.target.url, wireOptions)
	if k.stream, err = workers.Work(k.ctx); err != nil {
		return err
	}
	// The end of the context alone does not end a stream whose request is still open: the transport waits for more of it.
	k.all.Go(func() {
		<-k.ctx.Done()
		_ = k.stream.CloseResponse()
		_ = k.stream.CloseRequest()
	})
	first := &fairlanev1.WorkRequest{Session: c.session.id, Lowest: c.session.book.low(), KeepAlive: true}
	_ = k.stream.Send(first) // if this fails, what is received says why
	answer, err := k.stream.Receive()
	if err != nil {
		return err
	}
	k.leader, k.resumes = answer.GetLeaderUrl(), answer.GetResumeCalls()
	return nil
}

// guard ends the connection when its node is suspected or an answer is late.
func (c *callStream) guard(k *connection) {
	silent := c.session.client.nodes.silence(k.target)
	nodes := c.session.client.nodes
	defer nodes.untrack(nodes.track(k.target, func() { k.cancel(errFailover) }))
	look := time.NewTicker(lateLook)
	defer look.Stop()
	for {
		select {
		case <-silent:
			k.cancel(errSilent)
		case <-look.C:
			if c.overdue() {
				k.cancel(errLate)
			}
		case <-k.ctx.Done():
			return
		}
	}
}

// why is the reason of a failure: our own, if it was we who ended the connection.
func (k *connection) why(err error) error {
	if cause := context.Cause(k.ctx); errors.Is(cause, errSilent) || errors.Is(cause, errLate) || errors.Is(cause, errFailover) {
		return cause
	}
	return err
}

// close ends the stream and waits for its goroutines.
func (k *connection) close() {
	k.cancel(nil)
	k.all.Wait()
}

// serve carries calls until the stream ends, and closes it.
func (c *callStream) serve(k *connection) error {
	k.all.Go(func() { c.write(k) })
	for {
		m, err := k.stream.Receive()
		if err != nil {
			err = k.why(err)
			k.close()
			return err
		}
		c.answered(m.GetAnswers())
		if m.GetHeartbeatNow() {
			poke(c.session.news)
		}
	}
}

// write sends what is queued, as much as there is with each message, and keep-alives in between.
func (c *callStream) write(k *connection) {
	m := &fairlanev1.WorkRequest{}
	idle, sent := time.NewTimer(keepAliveEvery), time.Now()
	defer idle.Stop()
	for {
		select {
		case <-c.poke:
		case <-idle.C:
			if time.Since(sent) >= keepAliveEvery {
				if k.stream.Send(&fairlanev1.WorkRequest{KeepAlive: true}) != nil {
					return
				}
				sent = time.Now()
			}
			idle.Reset(keepAliveEvery - time.Since(sent))
			continue
		case <-k.ctx.Done():
			return
		}
		// Slots that are about to submit something go first: without this, the first of many answers that came together would be followed by a message
		// of its own. With nothing else to run it takes no time.
		runtime.Gosched()
		for c.gather(m) {
			if k.stream.Send(m) != nil {
				return // the reader is told why
			}
			sent = time.Now()
		}
	}
}

const (
	// While no stream can be had, single calls are made: after patienceFirst when no stream ever stood, else after patience. Streams are then tried
	// at pauses that double from retryFirst to retryMost.
	patienceFirst = 5 * time.Second
	patience      = 15 * time.Second
	retryFirst    = time.Second
	retryMost     = time.Minute
)

// outage is the time without a stream. One goroutine owns it.
type outage struct {
	began   instant
	tries   *call // its pauses and its moves from node to node
	refused int   // nodes in a row that know no streams
	keyTold bool  // a stream that stood was ended because of its key
	pause   time.Duration
}

// run keeps a stream until ctx ends, or for good has none.
func (c *callStream) run(ctx context.Context) {
	client := c.session.client
	o := &outage{began: client.clock.now(), tries: &call{client: client}}
	again := false // calls were made before this stream
	probe := c.session.prober()
	for ctx.Err() == nil {
		key := client.keys.Key()
		target, count := client.nodes.pick()
		k, err := c.dial(ctx, target, standLimit)
		stood := err == nil
		if stood {
			k = c.direct(ctx, k)
			client.streams.stood.Store(true)
			began := client.clock.now()
			again = again || !c.streaming()
			c.goStreaming(k.resumes)
			if again {
				poke(c.session.news) // nobody watched the claims in between
			}
			again, probe = true, c.session.prober()
			target, err = k.target, c.serve(k)
			if now := client.clock.now(); now.since(began) >= streamSettled {
				o = &outage{began: now, tries: &call{client: client}}
			}
			o.refused, o.pause = 0, 0
		}
		if ctx.Err() != nil {
			return
		}
		e := fromWire(err)
		refused := keyRefusal(e) != nil
		// A stream that stood also ends when the rights of its key change. The next one shows what is left of them.
		mayStand := stood && !o.keyTold && e.Reason == ErrKeyEnded
		if isSessionEnd(e) || refused && !client.keys.Renewed(key) && !mayStand {
			c.session.sessionEnd(e)
			return
		}
		c.again(e)
		if refused {
			o.keyTold = true
			continue
		}
		if !c.consider(ctx, o, e, count) {
			return
		}
		if c.streaming() { // otherwise the unary claims do it
			probe(e)
		}
		c.move(ctx, o, target, e)
	}
}

// direct goes to the leader when the node only passes everything on; without success it stays with the node. The leader is asked who it is before, because
// behind a load balancer or NAT its address may lead nowhere, or to another cluster, which knows nothing of the session.
func (c *callStream) direct(ctx context.Context, k *connection) *connection {
	client := c.session.client
	if k.leader == "" || !client.streams.mayGoDirect(client.clock.now()) {
		return k
	}
	visit, cancel := context.WithTimeout(ctx, directLimit)
	leader, pause := client.nodes.leaderAt(visit, k.leader, k.target)
	cancel()
	if leader == nil {
		client.streams.noWay(client.clock.now().add(pause))
		c.session.logger.Debug("cannot open a direct stream to the leader: it is unreachable at that address", "leader", k.leader)
		return k
	}
	better, err := c.dial(ctx, leader, directLimit)
	if err != nil {
		client.streams.noWay(client.clock.now().add(visitPause))
		c.mu.Lock()
		c.at = k.target
		c.mu.Unlock()
		c.session.logger.Debug("cannot open a direct stream to the leader", "leader", k.leader, "err", err)
		return k
	}
	k.close()
	client.nodes.leave(k.target, k.leader)
	return better
}

// consider decides whether single calls are made; false: for good.
func (c *callStream) consider(ctx context.Context, o *outage, e *Error, nodes int) bool {
	s, logger := c.session.client.streams, c.session.logger
	if e.status == connect.CodeUnimplemented || e.Reason == errUnknownMethod || errors.Is(e.cause, errNotHTTP2) {
		if o.refused++; o.refused >= nodes {
			s.off.Store(true)
			s.told.Do(func() {
				logger.Info("streaming is unavailable (old cluster version, or a proxy without HTTP/2); using unary RPCs", "err", e)
			})
			c.goUnary(ctx)
			return false
		}
	}
	most := patience
	if !s.stood.Load() {
		most = patienceFirst
	}
	if c.session.client.clock.now().since(o.began) >= most && c.streaming() {
		logger.Info("cannot establish a stream; using unary RPCs until one is established", "err", e)
		c.goUnary(ctx)
	}
	return true
}

// move goes on to the next node, with a pause after each round over all; while single calls are made there is no hurry, and they choose the node.
func (c *callStream) move(ctx context.Context, o *outage, target *node, e *Error) {
	if c.streaming() {
		o.tries.wait(ctx, target, e)
		return
	}
	o.pause = min(max(2*o.pause, retryFirst), retryMost)
	sleep(ctx, jitter(o.pause))
}

// errUnknownMethod is the reason of a server that does not know a call.
const errUnknownMethod Reason = "UNKNOWN_METHOD"

// errNotHTTP2 is an answer in HTTP/1.1 where one in HTTP/2 was wanted.
var errNotHTTP2 = errors.New("fairlane: the server does not support HTTP/2")

// streams is what a client knows about the streams of workers. Safe for many goroutines.
type streams struct {
	client connect.HTTPClient
	off    atomic.Bool // there are none here: an old cluster, or no HTTP/2 on the way
	stood  atomic.Bool // one stood once
	told   sync.Once

	mu       sync.Mutex
	noDirect instant // no direct stream to the leader before this; guarded by mu
}

// mayGoDirect reports whether a direct stream to the leader is to be tried.
func (s *streams) mayGoDirect(now instant) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return now.mono >= s.noDirect.mono
}

// noWay says that the leader could not be reached directly, and until when that is not to be tried again.
func (s *streams) noWay(until instant) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.noDirect = until
}

// byScheme sends HTTP/2 without TLS to http:// addresses, and to https:// ones what is agreed on with the server.
type byScheme struct{ plain, secure *http.Transport }

func (t *byScheme) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.URL.Scheme == "https" {
		return t.secure.RoundTrip(req)
	}
	return t.plain.RoundTrip(req)
}

func (t *byScheme) CloseIdleConnections() {
	t.plain.CloseIdleConnections()
	t.secure.CloseIdleConnections()
}

// newStreamTransport notices within seconds that the other side is dead.
func newStreamTransport() *byScheme {
	one := func(set func(*http.Protocols)) *http.Transport {
		t := newTransport()
		t.TLSNextProto = nil
		t.Protocols = new(http.Protocols)
		set(t.Protocols)
		t.HTTP2 = &http.HTTP2Config{SendPingTimeout: 2 * time.Second, PingTimeout: 2 * time.Second, WriteByteTimeout: 5 * time.Second}
		return t
	}
	t := &byScheme{
		plain:  one(func(p *http.Protocols) { p.SetUnencryptedHTTP2(true) }),
		secure: one(func(p *http.Protocols) { p.SetHTTP1(true); p.SetHTTP2(true) }),
	}
	dial := t.plain.DialContext
	t.plain.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return &http2Conn{Conn: conn}, nil
	}
	return t
}

// http2Only sends with a client that may speak HTTP/1.1 too, and fails when the answer comes in it: a stream goes both ways at the same time.
type http2Only struct{ connect.HTTPClient }

func (c http2Only) Do(req *http.Request) (*http.Response, error) {
	res, err := c.HTTPClient.Do(req)
	if err == nil && res.ProtoMajor < 2 {
		_ = res.Body.Close()
		return nil, errNotHTTP2
	}
	return res, err
}

// http2Conn fails when the first byte from the server is not one of HTTP/2: a frame begins with its length, which is small. One goroutine reads it.
type http2Conn struct {
	net.Conn
	seen bool
}

func (c *http2Conn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 && !c.seen {
		if c.seen = true; p[0] == 'H' { // "HTTP/1.1 400 Bad Request"
			return 0, errNotHTTP2
		}
	}
	return n, err
}
