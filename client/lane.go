package fairlane

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/fairlane-scheduler/fairlane/client/internal/goroutine"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const (
	// claimWait is how long a claim waits on the server for a job.
	claimWait = 30 * time.Second
	// pollWait replaces it in a unary call, which has no keep-alives: a worker that is suspended
	// can be given a job only this long after it was last heard from.
	pollWait = 3 * time.Second
	// creditMost of claims of one session that wait at the same time; beyond it each lane still has one. It leaves most numbers of the window
	// (bookWindow) to other calls.
	creditMost = 256
	// The back-off of a lane after a refusal or at_capacity, in percent.
	laneBackoffFirst  = time.Second
	laneBackoffMost   = 10 * time.Second
	laneBackoffFactor = 115
	// emptyGap is the least time that a claim with an empty answer takes.
	emptyGap = 50 * time.Millisecond
)

// pauseReason is why a lane makes no claims for a while; the larger one wins.
type pauseReason uint8

const (
	pauseNone    pauseReason = iota
	pauseRefused             // the claim was refused, or the cluster counts the lane as full
	pauseDrained             // an operator drains the worker
)

// lane is one lane of a session. Over a stream it keeps a claim waiting on the server for each free slot, else one at a time. Each lane has a goroutine
// of its own and shares nothing with the others, so that a lane full of slow jobs delays nobody.
type lane struct {
	session *workerSession
	index   int
	text    string
	slots   int
	// capsMemory is true if the lane has a memory cap of its own.
	capsMemory bool

	// freed is poked when run should look again, and ended when a job of the lane has ended.
	freed, ended chan struct{}

	mu      sync.Mutex
	taken   int // slots with a slot runner: 0 <= waiting <= taken <= slots
	waiting int // slot runners whose claim waits
	paused  pauseReason
	// probing: after a pause, one claim at a time until one has brought a job.
	probing bool

	backoff time.Duration // the next pause; owned by run
}

func newLane(l *workerSession, index int, text string, slots int) *lane {
	return &lane{session: l, index: index, text: text, slots: slots, backoff: laneBackoffFirst,
		freed: make(chan struct{}, 1), ended: make(chan struct{}, 1)}
}

// run starts a slot runner for each slot whose claim may wait, until ctx ends.
func (n *lane) run(ctx context.Context) {
	for ctx.Err() == nil {
		sit, why := n.look()
		switch {
		case why == pauseDrained:
			n.waitWhilePaused(ctx)
			n.over()
		case why == pauseRefused:
			n.pause(ctx)
			n.over()
		case sit:
			n.resetBackoff()
			newSlotRunner(n, ctx).start()
		default:
			select {
			case <-n.freed:
			case <-ctx.Done():
			}
		}
	}
}

// look takes a slot if there is one and a claim may wait for it, or says what is wrong.
func (n *lane) look() (sit bool, why pauseReason) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.paused != pauseNone {
		return false, n.paused
	}
	if n.taken == n.slots || !n.mayWait() {
		return false, pauseNone
	}
	n.taken++
	n.wait()
	return true, pauseNone
}

// mayWait reports whether one more claim may wait; n.mu is held.
func (n *lane) mayWait() bool {
	checking, empty := n.session.idleWatch.state(n)
	switch {
	case n.paused != pauseNone || n.session.draining.Load() || empty || !n.session.gate.IsOpen():
		return false
	case n.waiting == 0:
		return true
	}
	return !checking && !n.probing && n.session.waiting.Load() < creditMost && n.session.callStream.streaming()
}

// wait counts one more claim that waits; n.mu is held.
func (n *lane) wait() {
	n.waiting++
	n.session.waiting.Add(1)
}

// noWait counts one less; n.mu is held.
func (n *lane) noWait() {
	n.waiting--
	if n.session.waiting.Add(-1) == 0 {
		poke(n.session.noneWaits)
	}
}

// again lets a slot runner without a job claim another one; false: its slot is free. taking: jobs are still taken.
func (n *lane) again(taking bool) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if taking && n.mayWait() {
		n.wait()
		return true
	}
	n.taken--
	poke(n.freed)
	return false
}

// keeps lets a slot runner repeat a claim that came back empty; false: its slot is free.
func (n *lane) keeps() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.noWait()
	if n.mayWait() {
		n.wait()
		return true
	}
	n.taken--
	poke(n.freed)
	return false
}

// got says that a claim brought a job.
func (n *lane) got() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.noWait()
	n.probing = false
	if n.taken < n.slots {
		poke(n.freed)
	}
}

// gone says that a claim brought none, and that the slot runner ends.
func (n *lane) gone(why pauseReason) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.noWait()
	n.taken--
	n.paused = max(n.paused, why)
	poke(n.freed)
}

// over ends a pause; the lane is careful at first.
func (n *lane) over() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.paused, n.probing = pauseNone, true
}

// resetBackoff resets the back-off if a job ended since the last pause.
func (n *lane) resetBackoff() {
	select {
	case <-n.ended:
		n.backoff = laneBackoffFirst
	default:
	}
}

// pause backs off. The end of one of the lane's jobs ends the pause and resets it.
func (n *lane) pause(ctx context.Context) {
	timer := time.NewTimer(n.backoff)
	defer timer.Stop()
	n.backoff = min(n.backoff*laneBackoffFactor/100, laneBackoffMost)
	select {
	case <-timer.C:
	case <-n.ended:
		n.backoff = laneBackoffFirst
	case <-ctx.Done():
	}
}

// waitWhilePaused waits while an operator drains the worker; heartbeats say when that is over. It
// also returns when an idle check needs a claim from the lane.
func (n *lane) waitWhilePaused(ctx context.Context) {
	n.session.paused.Store(true)
	for n.session.paused.Load() && ctx.Err() == nil {
		if checking, empty := n.session.idleWatch.state(n); checking && !empty {
			return
		}
		select {
		case <-time.After(time.Second):
		case <-n.freed:
		case <-ctx.Done():
		}
	}
}

// accept puts the claim of an answer into the table; nil: the answer is empty. The caller ends its number afterwards.
func (n *lane) accept(k *call, res *fairlanev1.ClaimResponse) *claim {
	if res.GetClaim() == nil {
		return nil
	}
	granted := k.first
	if !k.unknown {
		// After an unknown attempt the job may have been handed out to that one, before this one stopped waiting.
		now := k.client.clock.now()
		granted = granted.add(time.Duration(res.GetParkedMs()) * time.Millisecond)
		granted = instant{mono: min(granted.mono, now.mono), wall: min(granted.wall, now.wall)}
	}
	return n.session.claims.add(n, res.GetClaim(), granted)
}

// errGoexit is the failure of a handler that ended its goroutine.
var errGoexit = errors.New("the handler exited its goroutine (runtime.Goexit)")

// slotRunner is a slot in use. Its goroutine claims a job, runs it, and reports the outcome; the answer
// can bring the next job. It makes one call at a time, so it can use its request messages again.
type slotRunner struct {
	lane   *lane
	taking context.Context // jobs are taken until this ends

	k           call
	e           *streamCall
	asking      fairlanev1.ClaimRequest
	askingCall  fairlanev1.WorkCall_Claim
	ending      fairlanev1.FinishRequest
	endingCall  fairlanev1.WorkCall_Finish
	success     fairlanev1.Success
	successCase fairlanev1.FinishRequest_Success
	next        fairlanev1.NextClaim

	// running is the claim whose handler runs on this goroutine; nil: none.
	running   *claim
	goroutine uint64
}

func newSlotRunner(n *lane, taking context.Context) *slotRunner {
	s := &slotRunner{lane: n, taking: taking}
	s.askingCall.Claim, s.endingCall.Finish, s.successCase.Success = &s.asking, &s.ending, &s.success
	s.next.Lane = uint32(n.index)
	s.e = n.session.streamCall(&s.k)
	return s
}

// start gives the slot runner its goroutine.
func (s *slotRunner) start() {
	s.lane.session.slots.Add(1)
	go s.run(nil)
}

// run works until the slot has nothing to do. If a handler ends its goroutine (runtime.Goexit), another
// goroutine takes the slot over.
func (s *slotRunner) run(exited *claim) {
	s.goroutine = goroutine.ID()
	over := false
	defer func() {
		if c := s.running; !over && c != nil {
			s.running = nil
			go s.run(c)
			return
		}
		s.lane.session.slots.Done()
	}()
	var c *claim
	waits := exited == nil // the lane has counted our claim
	if exited != nil {
		s.lane.session.busy.Add(-1)
		c = s.returned(exited, nil, errGoexit)
		poke(s.lane.ended)
	}
	for {
		for c != nil {
			c = s.runOne(c)
			poke(s.lane.ended)
		}
		if !waits {
			s.lane.session.idleWatch.ended()
			if !s.lane.again(s.taking.Err() == nil) {
				break
			}
		}
		waits = false
		if c = s.claim(); c == nil {
			break
		}
	}
	over = true
}

// claim asks until there is a job; nil: the slot runner ends.
func (s *slotRunner) claim() *claim {
	n, l := s.lane, s.lane.session
	for {
		began := l.client.clock.now()
		c, reason, err := s.ask()
		switch {
		case c != nil:
			l.idleWatch.started()
			n.got()
			return c
		case s.taking.Err() != nil:
			n.gone(pauseNone)
			return nil
		case err != nil:
			l.logger.Warn("claim rejected", "lane", n.text, "err", err)
			n.gone(pauseRefused)
			return nil
		case reason == fairlanev1.EmptyReason_EMPTY_REASON_AT_CAPACITY:
			n.gone(pauseRefused)
			return nil
		case reason == fairlanev1.EmptyReason_EMPTY_REASON_DRAINING:
			n.gone(pauseDrained)
			return nil
		}
		// Nothing to do: ask again at once, unless the server did not wait.
		// A claim that was resent after a failover, or that an idle check settled, is not meant to wait.
		if !s.k.unknown && l.idleWatch.current() == nil {
			sleep(s.taking, emptyGap-l.client.clock.now().since(began))
		}
		if !n.keeps() {
			return nil
		}
	}
}

// ask asks for one job and waits for it on the server. The same number is sent until there is an answer.
func (s *slotRunner) ask() (*claim, fairlanev1.EmptyReason, error) {
	n, l := s.lane, s.lane.session
	t, err := l.book.begin(s.taking, true)
	if err != nil {
		return nil, 0, err
	}
	defer t.end()
	// After the number is drawn, so that a check that starts later settles this claim.
	check := l.idleWatch.current()
	brief := check != nil || !l.gate.IsOpen()
	s.k = call{client: l.client, limit: pollWait + attemptLimit, interrupted: brief}
	s.asking.Lane, s.asking.WaitMs, s.asking.Number = uint32(n.index), claimWait.Milliseconds(), t.number
	s.e.call.Call, s.e.bytes, s.e.waits, s.e.interrupted = &s.askingCall, smallCall, &s.asking, brief
	t.interrupts(s.e)
	var res *fairlanev1.ClaimResponse
	answer, streamed, err := l.callStream.carry(s.taking, s.e)
	if streamed {
		res = answer.GetClaim()
	} else {
		s.k.interrupt, s.k.failed = t.interrupt(), l.prober()
		res, err = do(s.taking, &s.k, (*node).Claim, func(interrupted bool) *fairlanev1.ClaimRequest {
			req := &fairlanev1.ClaimRequest{Session: l.id, Lane: uint32(n.index), Number: t.number, Lowest: l.book.low()}
			if !interrupted {
				req.WaitMs = pollWait.Milliseconds()
			}
			return req
		})
	}
	if err != nil {
		l.sessionEnd(err)
		return nil, 0, err
	}
	reason := res.GetReason()
	if check != nil && (reason == fairlanev1.EmptyReason_EMPTY_REASON_NOTHING || reason == fairlanev1.EmptyReason_EMPTY_REASON_DRAINING) {
		l.idleWatch.confirm(check, n)
	}
	return n.accept(&s.k, res), reason, nil
}

// runOne runs one job to the end of its claim; the claim that it gives takes the same slot.
func (s *slotRunner) runOne(c *claim) *claim {
	l := s.lane.session
	if l.draining.Load() || !l.claims.start(l.ctx, c) {
		if l.claims.returned(c) == claimLost {
			l.claims.remove(c)
			return nil
		}
		s.giveBack(c)
		return nil
	}
	l.tell(EventStarted, c, nil)
	l.busy.Add(1)
	result, err := s.callHandler(l.worker.handler(c.raw.Kind), c)
	l.busy.Add(-1)
	return s.returned(c, result, err)
}

// returned ends the claim of a handler that has returned.
func (s *slotRunner) returned(c *claim, result []byte, err error) *claim {
	l := s.lane.session
	outcome := c.resume.close(err)
	l.worker.devices.put(c.devices) // after its running steps, and before the cluster frees them
	if outcome != nil && c.stop.wasDue.Load() && !errors.Is(outcome, ErrSnoozed) {
		c.cut() // the outage may have caused the failure
	}
	l.tell(EventReturned, c, outcome)
	c.awaitTimeout(outcome)
	if _, panicked := errors.AsType[*PanicError](err); !panicked {
		err = outcome
	}
	l.logFailure(c, err) // a suspension does not hide a panic from the log
	err = outcome
	state := l.claims.returned(c)
	if err := c.attempt.end(c.runsAgain(state, err)); err != nil {
		l.logger.Warn("a batch that the handler failed to fill is still open", "job", c.raw.ID, "err", err)
	}
	switch state {
	case claimLost:
		l.claims.remove(c)
		return nil
	case claimCut:
		s.giveBack(c)
		return nil
	}
	if err != nil && errors.Is(context.Cause(c.ctx), ErrDraining) && !errors.Is(err, ErrSuspended) {
		s.giveBack(c)
		return nil
	}
	if g, ok := errors.AsType[*GiveBackError](err); ok {
		if c.actual.Load() != nil && errors.Is(context.Cause(c.ctx), ErrCancelled) {
			return s.finish(c, nil, err) // a release cannot report the cost
		}
		s.giveBack(c)
		sleep(s.taking, g.Pause)
		return nil
	}
	return s.finish(c, result, err)
}

// unhandled puts a job off that this worker has no handler for, so that another worker can take it; no attempt is charged. A cluster gives such jobs
// only to a worker that could not say which kinds it handles: while it is being upgraded, or if there are too many.
func (l *workerSession) unhandled(c *claim) error {
	now, last := time.Now().Unix(), l.strange.Load()
	if now-last >= unhandledLogSeconds && l.strange.CompareAndSwap(last, now) {
		l.logger.Warn("no handler for this job kind; returning the job to the queue", "kind", c.raw.Kind, "job", c.raw.ID, "queue", c.raw.Queue)
	}
	return Snooze(time.Duration(min(c.raw.Attempt, maxUnhandledSeconds)) * time.Second)
}

const (
	unhandledLogSeconds = 10
	maxUnhandledSeconds = 30 // for which a job is put off; each claim adds a second
)

// giveBack releases a claim that has no outcome.
func (s *slotRunner) giveBack(c *claim) {
	l := s.lane.session
	l.saveCosts(c)
	if err := l.release(l.ctx, []uint64{c.fence}); err == nil {
		l.tell(EventReleased, c, nil)
	} else if l.ctx.Err() == nil {
		l.logger.Warn("release failed", "job", c.raw.ID, "fence", c.fence, "err", err)
	}
	l.claims.remove(c)
}

// finish reports the outcome until the cluster has answered, and gives the claim for the freed slot that came with the answer.
func (s *slotRunner) finish(c *claim, result []byte, outcome error) *claim {
	l := s.lane.session
	res, next, replaced, err := s.report(c, result, outcome)
	level := slog.LevelWarn
	if err == nil && outcome == nil && replaced != nil && (c.raw.isLast() || s.ending.GetFailure().GetDiscard()) {
		level = slog.LevelError // the handler succeeded, so no other line says that the job has failed
	}
	if l.ctx.Err() == nil { // otherwise the stream may still be writing the request
		s.success.Result, s.ending.Outcome, s.ending.Rest = nil, nil, nil // an idle slot must not keep them
	}
	// Out of the table only now: until the answer, heartbeats keep the claim alive.
	l.claims.remove(c)
	if err == nil {
		err = fromBody(res.GetError())
		if res.GetCancelled() {
			err, level = ErrCancelled, slog.LevelInfo // somebody asked for it
		}
	}
	if err = cmp.Or(err, replaced); err == nil {
		l.tell(EventFinished, c, nil)
		return next
	}
	if errors.Is(err, ErrClaimLost) && errors.Is(l.lossOf(c), ErrAttemptTimedOut) {
		l.logTimeout(c)
		err = fmt.Errorf("%w: %w", ErrAttemptTimedOut, err)
	} else if l.ctx.Err() == nil {
		l.logger.Log(c.ctx, level, "job outcome rejected", "job", c.raw.ID, "fence", c.fence, "err", err)
	}
	l.tell(EventRefused, c, err)
	return next
}

// shortErrorBytes of a handler's error are kept if the whole one is rejected.
const shortErrorBytes = 256

// report sends the outcome. If the request is rejected, it sends a failure instead, which frees the
// slot, and replaced is the reason.
func (s *slotRunner) report(c *claim, result []byte, outcome error) (res *fairlanev1.FinishResponse, next *claim, replaced, err error) {
	l := s.lane.session
	replace := func(why error) {
		replaced, result = why, nil
		if outcome == nil { // another attempt would return the same result
			outcome = Discard(fmt.Errorf("result rejected: %w", why))
			return
		}
		_, permanent := errors.AsType[*DiscardError](outcome)
		outcome = fmt.Errorf("%s\n\nthe full outcome was rejected: %w", cut(outcome.Error(), shortErrorBytes), why)
		if permanent {
			outcome = Discard(outcome)
		}
	}
	if outcome != nil {
		result = nil
	} else if err := checkSize("result", len(result)); err != nil {
		replace(err)
	}
	rest, rejected := c.out.rest(l.ctx, finishBytes-len(result))
	for {
		if rejected != nil && outcome == nil { // readers must not take partial output for the whole
			replaced, result, outcome = rejected, nil, fmt.Errorf("output rejected: %w", rejected)
		}
		res, next, err = s.sendFinish(c, result, outcome, rest)
		switch {
		case err == nil || !isBadResult(err):
			return res, next, replaced, err
		case rest != nil: // the outcome may fit without the output
			c.out.resume(rest)
			rest, rejected = c.out.rest(l.ctx, 0)
		case replaced == nil:
			replace(err)
		default:
			return res, next, replaced, err
		}
	}
}

// isBadResult reports that the request itself was refused, not the claim.
func isBadResult(err error) bool {
	return errors.Is(err, ErrTooLarge) || errors.Is(err, ErrInvalidArgument) || errors.Is(err, ErrMalformed)
}

func (s *slotRunner) sendFinish(c *claim, result []byte, outcome error, rest *fairlanev1.OutputRest) (*fairlanev1.FinishResponse, *claim, error) {
	l := s.lane.session
	t, err := l.book.begin(l.ctx, true)
	if err != nil {
		return nil, nil, err
	}
	defer t.end()
	s.k = call{client: l.client, limit: attemptLimit}
	s.fillFinish(c, t.number, result, outcome, rest)
	var res *fairlanev1.FinishResponse
	answer, streamed, err := l.callStream.carry(l.ctx, s.e)
	if streamed {
		res = answer.GetFinish()
	} else {
		res, err = do(l.ctx, &s.k, (*node).Finish, func(bool) *fairlanev1.FinishRequest {
			return &fairlanev1.FinishRequest{Session: l.id, Fence: c.fence, Number: t.number, Lowest: l.book.low(), Rest: rest,
				Outcome: s.ending.Outcome, Next: s.ending.Next, Cost: s.ending.Cost}
		})
	}
	if err != nil {
		l.sessionEnd(err)
		return nil, nil, err
	}
	return res, s.lane.accept(&s.k, res.GetNext()), nil
}

// fillFinish writes the request. What it says is decided once: a repetition must be the same.
func (s *slotRunner) fillFinish(c *claim, number uint64, result []byte, outcome error, rest *fairlanev1.OutputRest) {
	l, req := s.lane.session, &s.ending
	req.Fence, req.Number, req.Rest, req.Next, req.Cost = c.fence, number, rest, nil, c.actual.Load()
	if outcome == nil {
		s.success.Result = result
		req.Outcome = &s.successCase
	} else {
		setOutcome(req, nil, outcome)
	}
	if !l.draining.Load() && !l.paused.Load() && l.gate.IsOpen() {
		req.Next = &s.next
	}
	s.e.call.Call, s.e.waits = &s.endingCall, nil
	s.e.bytes = smallCall + len(result) + len(rest.GetData())
	if outcome != nil {
		s.e.bytes += maxErrorBytes
	}
}
