package fairlane

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fairlane-scheduler/fairlane/internal/claimgate"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// workerSession is one registration of a worker: a session and what hangs on it. When the cluster ends the session, the worker waits
// for its handlers and begins another session.
//
// Goroutines: one for the heartbeats, one that watches the leases, one that sends output, one that keeps the stream, one that waits for the end, one
// for each lane, one for each slot in use or with a claim that waits. aux, lanes and slots count them; live returns when all have.
type workerSession struct {
	worker     *Worker
	client     *Client
	logger     *slog.Logger
	id         uint64
	heartbeat  time.Duration
	book       *book
	claims     *claims
	sender     *sender
	callStream *callStream
	list       []*lane
	children   childCache
	idleWatch  *idleWatch // nil without ExitWhenIdle
	gate       *claimgate.Gate

	values context.Context // what handlers inherit from Run's context: its values, not its end
	ctx    context.Context // of all calls; ends with the session, its cause says why
	end    context.CancelCauseFunc

	drainBegun chan struct{} // closed when draining is set

	draining  atomic.Bool   // we are going: no new job is begun
	paused    atomic.Bool   // an operator drains us
	busy      atomic.Int64  // handlers that run
	waiting   atomic.Int64  // claims that wait for a job
	noneWaits chan struct{} // poked when no claim waits any more
	strange   atomic.Int64  // Unix time at which a job without a handler was last logged
	news      chan struct{} // poked when a heartbeat is to go out at once
	aux       sync.WaitGroup
	lanes     sync.WaitGroup
	slots     sync.WaitGroup
}

// errDrained ends a session whose worker has nothing left to do.
var errDrained = errors.New("drained")

// keyPause before a worker registers again whose key was refused.
const keyPause = time.Second

// run keeps one session after the other.
func (w *Worker) run(ctx context.Context) error {
	if d := w.config.maxIdle; d != nil && *d < 0 {
		return invalidArgument("ExitWhenIdle", fmt.Sprintf("is %v; pass 0 or more, or omit the option to keep an idle worker running", *d))
	}
	for _, d := range w.config.releaseAfter {
		if d < 0 {
			return invalidArgument("ReleaseAfter", fmt.Sprintf("is %v; pass a positive duration, or omit the option to keep the slot", d))
		}
	}
	if err := w.checkDeclared(); err != nil {
		return err
	}
	for {
		key := w.client.keys.Key()
		l, err := w.register(ctx)
		if err != nil {
			if ctx.Err() != nil {
				return nil
			}
			return fmt.Errorf("register worker %q: %w", w.config.name, err)
		}
		err = l.live(ctx)
		switch {
		case errors.Is(err, errDrained):
			return nil
		case errors.Is(err, ErrKeyEnded):
			// Sessions also end when the rights of their key change. The next registration says whether it is still valid.
			sleep(ctx, jitter(keyPause))
		case keyRefusal(err) != nil && w.client.keys.Renewed(key):
		case !errors.Is(err, ErrSessionEnded):
			return err
		case ctx.Err() != nil:
			return nil
		}
		w.config.logger.Warn("session ended; registering again", "session", l.id)
	}
}

// register makes a session.
func (w *Worker) register(ctx context.Context) (*workerSession, error) {
	ctx, cancel := w.client.bound(ctx)
	defer cancel()
	res, err := w.admit(ctx)
	if err != nil {
		return nil, err
	}
	for _, warning := range res.GetWarnings() {
		w.config.logger.Warn("registered with a warning", "warning", warning, "lanes", w.config.lanes)
	}
	l := &workerSession{worker: w, client: w.client, logger: w.config.logger, id: res.GetSession(),
		heartbeat: time.Duration(res.GetHeartbeatMs()) * time.Millisecond,
		book:      newBook(res.GetSession()), claims: newClaims(w.client.clock), drainBegun: make(chan struct{}), noneWaits: make(chan struct{}, 1), news: make(chan struct{}, 1)}
	l.callStream = newCallStream(l, w.config.single || w.client.streams.off.Load())
	l.sender = newSender(l)
	if d := w.config.maxIdle; d != nil {
		l.idleWatch = &idleWatch{session: l, after: *d, changed: make(chan struct{}, 1)}
	}
	if l.heartbeat <= 0 {
		l.heartbeat = 20 * time.Second
	}
	written := strings.Fields(w.config.lanes)
	for i, m := range res.GetLanes() {
		text := fmt.Sprintf("%s:%d", strings.Join(m.GetChain(), ">"), m.GetSlots())
		if len(written) == len(res.GetLanes()) {
			text = written[i]
		}
		n := newLane(l, i, text, int(m.GetSlots()))
		n.capsMemory = m.GetMemoryBytes() > 0
		l.list = append(l.list, n)
	}
	return l, nil
}

// live runs jobs until ctx or the session ends; then it stops everything and waits for it. The error says why it ended.
func (l *workerSession) live(ctx context.Context) error {
	l.values = context.WithoutCancel(ctx)
	l.gate = claimgate.From(ctx)
	bound, stop := l.client.bound(l.values)
	defer stop()
	l.ctx, l.end = context.WithCancelCause(bound)
	defer l.end(nil)
	l.observe(Event{Kind: EventRegistered, Session: l.id})
	l.aux.Go(func() { l.beats(l.ctx) })
	if !l.worker.config.runThrough {
		l.aux.Go(func() { l.watch(l.ctx) })
	}
	l.aux.Go(func() { l.sender.run(l.ctx) })
	if l.gate != nil {
		l.aux.Go(l.followGate)
	}
	l.aux.Go(func() {
		<-l.ctx.Done()
		l.loseAll()
	})
	if l.callStream.streaming() {
		l.aux.Go(func() { l.callStream.run(l.ctx) })
	} else {
		l.aux.Go(func() { l.watchClaims(l.ctx) })
	}
	taking, stopTaking := context.WithCancel(l.ctx)
	defer stopTaking()
	declared, err := l.declare(ctx)
	if err != nil {
		return l.refused(err)
	}
	if declared {
		l.aux.Go(func() { l.declareLate(taking) })
		for _, n := range l.list {
			l.lanes.Go(func() { n.run(taking) })
		}
	}
	if l.awaitShutdown(ctx) {
		err = l.drain(stopTaking)
	} else {
		err = l.collapse(ctx)
	}
	l.lanes.Wait()
	l.aux.Wait()
	return err
}

// awaitShutdown waits until ctx is done or the worker is idle. It returns false if the session ends first.
func (l *workerSession) awaitShutdown(ctx context.Context) bool {
	if l.idleWatch != nil {
		return l.idleWatch.wait(ctx)
	}
	select {
	case <-ctx.Done():
		return true
	case <-l.ctx.Done():
		return false
	}
}

// collapse handles a session that the cluster has ended, or whose key it refuses: its claims are lost. A slot stays taken until
// its handler has returned, so that the next session never runs more jobs than the lanes allow.
func (l *workerSession) collapse(ctx context.Context) error {
	if e := keyRefusal(context.Cause(l.ctx)); e != nil {
		l.logger.Warn("the cluster rejected this session's API key; the claims on its running jobs are lost", "err", e)
	}
	l.lanes.Wait()
	done := l.idle()
	select {
	case <-done:
		return context.Cause(l.ctx)
	case <-ctx.Done():
	}
	if !waitFor(done, l.worker.config.stopTimeout) {
		return l.handlersLeft()
	}
	return context.Cause(l.ctx)
}

// idle gives a channel that closes when no slot is taken. No lane may be claiming any more.
func (l *workerSession) idle() <-chan struct{} {
	done := make(chan struct{})
	go func() {
		l.slots.Wait()
		close(done)
	}()
	return done
}

// sessionEnd ends this side when err says that the session is no more.
func (l *workerSession) sessionEnd(err error) {
	switch {
	case errors.Is(err, ErrSessionReplaced):
		l.end(ErrSessionReplaced)
	case errors.Is(err, ErrSessionEnded), isForeignSession(err):
		l.end(ErrSessionEnded)
	default:
		if e := keyRefusal(err); e != nil {
			l.end(e)
		}
	}
}

// lost ends a claim for its handler; why is for the observer.
func (l *workerSession) lost(c *claim, why error) {
	cause, timedOut := error(ErrClaimLost), errors.Is(why, ErrAttemptTimedOut)
	if timedOut {
		cause = why
	}
	before := l.claims.lose(c, claimLost, cause)
	if timedOut && (before == claimHeld || before == claimCut) {
		l.logTimeout(c)
	}
	if before == claimHeld {
		l.tell(EventLost, c, why)
	}
}

// tell reports an event of a claim.
func (l *workerSession) tell(kind EventKind, c *claim, err error) {
	l.observe(Event{Kind: kind, Session: l.id, Job: c.raw.ID, Fence: c.raw.Fence, Lane: c.lane.index, Err: err})
}

// goodbyeLimit bounds the calls Drain and Deregister each: a cluster that does not answer must not hold up a shutdown, and
// ends the session by itself.
const goodbyeLimit = 5 * time.Second

// settleLimit is how long claims may take to be answered once the cluster knows that the worker goes.
const settleLimit = time.Second

// drain is the orderly end: take no more jobs, let handlers finish within the grace time, give the rest back, deregister.
// Heartbeats go on until the last handler has returned.
func (l *workerSession) drain(stopTaking func()) error {
	cfg := l.worker.config
	l.draining.Store(true)
	close(l.drainBegun)
	l.observe(Event{Kind: EventDraining, Session: l.id})
	l.logger.Info("draining", "running", l.busy.Load())
	began := l.client.clock.now()

	// The cluster then answers the claims that wait on it, so that none is cut off with a job on its way.
	l.goodbye(func(ctx context.Context, k *call) error {
		_, err := do(ctx, k, (*node).Drain, func(bool) *fairlanev1.DrainRequest {
			return &fairlanev1.DrainRequest{Session: l.id}
		})
		return err
	})
	l.settled()
	stopTaking()
	l.lanes.Wait()

	done := l.idle()
	if !waitFor(done, cfg.grace-l.client.clock.now().since(began)) {
		for _, c := range l.claims.listed() {
			c.cancel(ErrDraining)
		}
		waitFor(done, cfg.stopTimeout)
	}
	left := l.busy.Load()
	l.saveCosts(l.claims.listed()...)
	l.deregister()
	l.end(errDrained)
	if left > 0 {
		return l.handlersLeft()
	}
	<-done // calls end with the session, and no handler runs
	return errDrained
}

// settled asks for an answer to all claims that wait on the stream, and waits for them within settleLimit. Then the end cuts none off.
func (l *workerSession) settled() {
	if !l.callStream.streaming() {
		return
	}
	timer := time.NewTimer(settleLimit)
	defer timer.Stop()
	l.callStream.settleAll()
	for l.waiting.Load() > 0 {
		select {
		case <-l.noneWaits:
		case <-timer.C:
			return
		case <-l.ctx.Done():
			return
		}
	}
}

func (l *workerSession) deregister() {
	l.goodbye(func(ctx context.Context, k *call) error {
		_, err := do(ctx, k, (*node).Deregister, func(bool) *fairlanev1.DeregisterRequest {
			return &fairlanev1.DeregisterRequest{Session: l.id}
		})
		return err
	})
}

// goodbye makes one of the last calls; without an answer the worker goes all the same.
func (l *workerSession) goodbye(send func(context.Context, *call) error) {
	ctx, cancel := context.WithTimeout(l.ctx, goodbyeLimit)
	defer cancel()
	err := send(ctx, &call{client: l.client, limit: goodbyeLimit, harmless: true})
	if err != nil && !errors.Is(err, ErrSessionEnded) { // an attempt whose answer was lost may have ended it
		l.logger.Warn("could not notify the cluster that this worker is shutting down", "err", err)
	}
}

// refused is the end of a session before it took a job, because something that it needs was refused.
func (l *workerSession) refused(why error) error {
	l.deregister()
	l.end(why)
	l.aux.Wait()
	return why
}

func (l *workerSession) handlersLeft() error {
	return &Error{Reason: ErrHandlersLeft, Message: fmt.Sprintf(
		"%d handlers were still running %v after their contexts were cancelled; their jobs were released. Make handlers return when ctx.Done() is closed",
		l.busy.Load(), l.worker.config.stopTimeout)}
}

// waitFor reports whether done closed within d.
func waitFor(done <-chan struct{}, d time.Duration) bool {
	timer := time.NewTimer(max(d, 0))
	defer timer.Stop()
	select {
	case <-done:
		return true
	case <-timer.C:
		select {
		case <-done:
			return true
		default:
			return false
		}
	}
}
