package fairlane

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// watchMost is the longest time between two looks at the leases. Timers run on the monotonic clock alone; a wall clock that
// went further, because the machine slept, is noticed by looking.
const watchMost = time.Second

// claimState says who may still use a claim.
type claimState uint8

const (
	claimHeld      claimState = iota // the handler runs, or will
	claimFinishing                   // the handler returned; its outcome is on the way
	claimCut                         // the handler may have observed its outageStop: renewed until it is released
	claimLost                        // the cluster said that it is over
)

// claim is one job in our hands. The fields below mu are guarded by the table's lock.
type claim struct {
	fence  uint64
	job    JobID
	raw    RawJob
	lane   *lane
	lease  time.Duration
	beat   time.Duration // between heartbeats
	out    output
	actual actualCost
	resume resumeSlot
	timed  *timedContext // nil without a max_run
	// devices are taken from the worker's pool while the handler runs.
	devices map[string][]int

	ctx     context.Context
	handler handlerContext // ctx, for the application
	stop    outageStop
	cancel  context.CancelCauseFunc
	attempt attemptContext // the parent of ctx

	state    claimState
	granted  instant       // the lease is counted from here
	started  bool          // the local timer counts
	handling bool          // started, and the handler has not returned
	lostAt   instant       // when state became claimCut or claimLost
	renewed  chan struct{} // closed when the lease was renewed or the state changed; nil: nobody waits for that
}

// left gives the time until the handler must stop: three quarters of the lease, less what has passed.
func (c *claim) left(now instant) time.Duration { return c.lease/4*3 - now.since(c.granted) }

// claims is the table of what a session holds, as far as we know. Safe for many goroutines.
type claims struct {
	clock clock
	// Poked when a claim wants a heartbeat, or a look at its lease, earlier than planned.
	beatPoke, watchPoke chan struct{}

	mu   sync.Mutex
	held map[uint64]*claim
	over bool // the session is no more, and its claims are lost
	// When the heartbeats and the watch look next, on the monotonic clock. Only a claim that wants that earlier pokes them.
	nextBeat, nextLook time.Duration
}

func newClaims(c clock) *claims {
	return &claims{clock: c, held: map[uint64]*claim{}, beatPoke: make(chan struct{}, 1), watchPoke: make(chan struct{}, 1)}
}

func poke(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// add puts a claim into the table; granted is when its lease began at the earliest. With the session the claim is lost, also
// when the session ended before.
func (t *claims) add(n *lane, m *fairlanev1.Claim, granted instant) *claim {
	c := &claim{
		fence: m.GetFence(), job: JobID(m.GetJob().GetId()), lane: n, granted: granted,
		lease: time.Duration(m.GetLeaseMs()) * time.Millisecond,
		beat:  time.Duration(m.GetHeartbeatMs()) * time.Millisecond,
	}
	fillRaw(&c.raw, m, n.text)
	if c.beat <= 0 {
		c.beat = c.lease / 3
	}
	c.attempt.Context, c.attempt.repeated = n.session.values, c.raw.Attempt > 1 || m.GetJob().GetRetryOf() != 0
	c.ctx, c.cancel = context.WithCancelCause(&c.attempt)
	if m.GetMaxRunMs() > 0 {
		maxRun := time.Duration(m.GetMaxRunMs()) * time.Millisecond
		c.timed = &timedContext{
			Context: c.ctx, maxRun: maxRun, earliest: granted, deadline: time.Now().Add(maxRun),
			final: m.GetJob().GetLimits().GetOnTimeout() == fairlanev1.OnTimeout_ON_TIMEOUT_FAIL,
		}
		c.ctx = c.timed
	}
	c.handler = handlerContext{c.ctx, c}
	c.out.sender, c.out.claim, c.out.interval = n.session.sender, c, flushAfter
	c.raw.client, c.raw.output, c.raw.actual, c.raw.resume = n.session.client, &c.out, &c.actual, &c.resume
	c.resume.claim, c.resume.owner = c, JobID(m.GetJob().GetCheckpointOwner())
	c.resume.replayRecords = m.GetJob().GetReplayRecords() > 0
	c.resume.stored, c.resume.unfinishedChildren = m.GetJob().GetCheckpoints() > 0 || c.resume.replayRecords, m.GetJob().GetChildren().GetUnfinished() > 0
	t.mu.Lock()
	t.held[c.fence] = c
	over, early := t.over, c.granted.mono+c.beat < t.nextBeat
	t.mu.Unlock()
	if over {
		n.session.lost(c, context.Cause(n.session.ctx))
	}
	if early {
		poke(t.beatPoke)
	}
	return c
}

// loseAll says that the session is no more.
func (l *workerSession) loseAll() {
	t := l.claims
	t.mu.Lock()
	t.over = true
	all := slices.Collect(maps.Values(t.held))
	t.mu.Unlock()
	for _, c := range all {
		l.lost(c, context.Cause(l.ctx))
	}
}

// remove takes a claim out that is finished, released or lost.
func (t *claims) remove(c *claim) {
	c.out.end()
	c.cancel(nil)
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.held, c.fence)
}

// holds reports whether the fence is in the table.
func (t *claims) holds(fence uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.held[fence] != nil
}

// listed gives what a heartbeat names: what the handler or its outcome still needs.
func (t *claims) listed() []*claim {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := make([]*claim, 0, len(t.held))
	for _, c := range t.held {
		if c.state != claimLost {
			out = append(out, c)
		}
	}
	return out
}

// planBeat gives how long until the next claim wants a heartbeat; most if none wants one earlier. A new claim that does pokes beatPoke.
func (t *claims) planBeat(most time.Duration) time.Duration {
	now := t.clock.now()
	t.mu.Lock()
	defer t.mu.Unlock()
	defer func() { t.nextBeat = now.mono + most }()
	for _, c := range t.held {
		if c.state != claimLost {
			most = min(most, c.beat-now.since(c.granted))
		}
	}
	return most
}

// renew counts the lease from a heartbeat, or a piece of output, that was sent then. Their answers may come out of order.
func (t *claims) renew(c *claim, sent instant) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if sent.mono > c.granted.mono {
		c.granted = sent
	}
	if c.stop.due.Load() && c.left(t.clock.now()) > 0 {
		c.stop.due.Store(false)
		poke(t.watchPoke)
	}
	c.wake()
}

// wake tells start that something changed; the table's lock is held.
func (c *claim) wake() {
	if c.renewed != nil {
		close(c.renewed)
		c.renewed = nil
	}
}

// start makes the local timer of the claim count and reports true. With nothing left of the lease it first waits for a
// heartbeat; false: the claim is lost meanwhile, or stop ended.
func (t *claims) start(stop context.Context, c *claim) bool {
	for {
		now := t.clock.now()
		t.mu.Lock()
		if c.state != claimHeld || c.ctx.Err() != nil {
			t.mu.Unlock()
			return false
		}
		if c.left(now) > 0 {
			c.started, c.handling = true, true
			early := now.mono+c.left(now) < t.nextLook
			t.mu.Unlock()
			if early {
				poke(t.watchPoke)
			}
			return true
		}
		if c.renewed == nil {
			c.renewed = make(chan struct{})
		}
		renewed := c.renewed
		t.mu.Unlock()
		select {
		case <-renewed:
		case <-stop.Done():
			return false
		}
	}
}

// returned moves a claim whose handler has returned to its outcome, and gives the state that it had before.
func (t *claims) returned(c *claim) claimState {
	t.mu.Lock()
	defer t.mu.Unlock()
	before := c.state
	c.handling = false
	if before == claimHeld {
		c.state = claimFinishing
	}
	return before
}

// lose ends a claim for its handler and returns the state that it had before.
func (t *claims) lose(c *claim, state claimState, cause error) claimState {
	t.mu.Lock()
	before := c.state
	switch before {
	case claimCut:
		c.state = state
	case claimHeld:
		c.state, c.lostAt = state, t.clock.now()
		c.wake()
	}
	t.mu.Unlock()
	if before == claimHeld {
		c.cancel(cause)
	}
	return before
}

// overdue marks and returns the claims whose local timer has run out, and how long until the next one does, at most watchMost.
func (t *claims) overdue() (out []*claim, next time.Duration) {
	now, next := t.clock.now(), watchMost
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range t.held {
		if c.state != claimHeld || !c.started || c.stop.due.Load() {
			continue
		}
		if left := c.left(now); left > 0 {
			next = min(next, left)
		} else {
			c.stop.wasDue.Store(true)
			c.stop.due.Store(true)
			out = append(out, c)
		}
	}
	t.nextLook = now.mono + next
	return out, next
}

// watch is the local timer of all leases: it cuts off handlers that the cluster may soon think dead. It returns when ctx ends.
func (l *workerSession) watch(ctx context.Context) {
	timer := time.NewTimer(watchMost)
	defer timer.Stop()
	for {
		late, next := l.claims.overdue()
		for _, c := range late {
			if c.stop.listening.Load() {
				c.observeStop()
			}
		}
		timer.Reset(next)
		select {
		case <-timer.C:
		case <-l.claims.watchPoke:
		case <-ctx.Done():
			return
		}
	}
}

const (
	// fencesPerBeat in one heartbeat; the cluster takes no more.
	fencesPerBeat = 1024
	// beatGap between two heartbeats, whatever is urgent.
	beatGap = 100 * time.Millisecond
	// A heartbeat that is not answered within three quarters of the interval, in these bounds, is sent to another node: a
	// server that hangs must not cost the leases.
	beatLimitLeast = 500 * time.Millisecond
	beatLimitMost  = 5 * time.Second
)

// pulse is the state of the heartbeats of one session. One goroutine owns it.
type pulse struct {
	session *workerSession
	// ghosts are claims that the cluster says are ours and that we do not hold, with the number that the next call had when we
	// first heard of them: only a call below it can still bring them.
	ghosts map[uint64]uint64
}

// beats sends heartbeats until ctx ends. One is due an interval after the last, or when a claim wants one earlier. They go on a
// goroutine of their own and never wait for another call.
func (l *workerSession) beats(ctx context.Context) {
	p := &pulse{session: l, ghosts: map[uint64]uint64{}}
	timer := time.NewTimer(l.heartbeat)
	defer timer.Stop()
	last, failures := l.client.clock.now(), 0
	soon := time.Duration(0) // after the last one, because there are news; 0: there are none
	for {
		gone := l.client.clock.now().since(last)
		due := max(l.claims.planBeat(l.heartbeat-gone), beatGap-gone)
		if soon > 0 {
			due = min(due, soon-gone)
		}
		if failures > 0 {
			due = min(max(due, jitter(beatGap<<min(failures-1, 3))), l.heartbeat)
		}
		timer.Reset(max(due, 0))
		select {
		case <-ctx.Done():
			return
		case <-l.claims.beatPoke:
			continue // a new claim may want one earlier
		case <-l.news:
			soon = beatGap
			continue
		case <-timer.C:
		}
		last = l.client.clock.now()
		err := p.beat(ctx)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			failures++
			l.logger.Debug("heartbeat failed", "err", err, "failures", failures)
			l.worker.reachability.failed("cannot reach the cluster; retrying", heartbeatPatience, err)
			continue
		}
		l.worker.reachability.reached()
		failures = 0
		// The news may be about a claim that is still on its way to us: ask again, until it is here or the usual heartbeat does.
		if soon *= 2; len(p.ghosts) == 0 || soon >= l.heartbeat {
			soon = 0
		}
	}
}

// watchClaims hears of news for a session that makes single calls, until ctx ends. Without it a cancel would wait for the next heartbeat, as it does in
// a cluster that does not know this call.
func (l *workerSession) watchClaims(ctx context.Context) {
	for {
		f := &follower[fairlanev1.WatchClaimsRequest, fairlanev1.WatchClaimsResponse]{client: l.client, open: (*node).WatchClaims,
			request: func() *fairlanev1.WatchClaimsRequest { return &fairlanev1.WatchClaimsRequest{Session: l.id} },
			take: func(m *fairlanev1.WatchClaimsResponse) error {
				if m.GetHeartbeatNow() {
					poke(l.news)
				}
				return nil
			},
		}
		err := f.run(ctx)
		if !sleep(ctx, jitter(retryMost)) {
			return
		}
		l.logger.Debug("retrying the request for claim updates", "err", err)
	}
}

// beat sends one heartbeat for all claims, in parts if there are very many.
func (p *pulse) beat(ctx context.Context) error {
	listed := p.session.claims.listed()
	unlisted := map[uint64]bool{}
	for {
		part := listed[:min(len(listed), fencesPerBeat)]
		listed = listed[len(part):]
		res, sent, err := p.send(ctx, part)
		if err != nil {
			return err
		}
		p.take(part, res, sent)
		for _, fence := range res.GetUnlisted() {
			unlisted[fence] = true
		}
		if len(listed) == 0 {
			break
		}
	}
	p.settleGhosts(unlisted)
	return nil
}

// send makes one attempt. A heartbeat has no number and is never repeated: the next one says more.
func (p *pulse) send(ctx context.Context, part []*claim) (*fairlanev1.HeartbeatResponse, instant, error) {
	l := p.session
	req := &fairlanev1.HeartbeatRequest{Session: l.id, Fences: make([]uint64, len(part)), Resumable: true}
	for i, c := range part {
		req.Fences[i] = c.fence
	}
	ctx, cancel := context.WithTimeout(ctx, l.beatLimit())
	defer cancel()
	key := l.client.keys.Key()
	target, _ := l.client.nodes.pick()
	k := &call{client: l.client, first: l.client.clock.now(), unknown: true, harmless: true} // counted from here, not from when it is written
	e := l.streamCall(k)
	e.call.Call, e.once, e.bytes = &fairlanev1.WorkCall_Heartbeat{Heartbeat: req}, true, smallCall+10*len(part)
	sent := k.first
	answer, streamed, err := l.callStream.carry(ctx, e)
	res := answer.GetHeartbeat()
	if streamed && err != nil {
		if ctx.Err() != nil {
			l.callStream.suspect()
		}
		l.sessionEnd(err)
		return nil, sent, err
	}
	if !streamed {
		pending := l.client.nodes.track(target, cancel)
		res, err = target.Heartbeat(ctx, req)
		l.client.nodes.untrack(pending)
	}
	if err != nil {
		e := fromWire(err)
		if errors.Is(err, context.DeadlineExceeded) && !connect.IsWireError(err) {
			l.client.nodes.suspect(target)
		}
		switch {
		case keyRefusal(e) != nil && l.client.keys.Renewed(key): // the next one shows it
		case isSessionEnd(e), keyRefusal(e) != nil:
			l.sessionEnd(e)
		case e.judge() != verdictFinal && e.Reason != ErrBusy:
			l.client.nodes.leave(target, e.leader())
		}
		return nil, sent, e
	}
	if len(res.GetStatuses()) != len(part) {
		return nil, sent, fmt.Errorf("fairlane: received %d statuses for %d claims", len(res.GetStatuses()), len(part))
	}
	return res, sent, nil
}

// beatLimit is how long one attempt of a heartbeat may take.
func (l *workerSession) beatLimit() time.Duration {
	return min(max(l.heartbeat*3/4, beatLimitLeast), beatLimitMost)
}

// take hands the answer to the claims.
func (p *pulse) take(part []*claim, res *fairlanev1.HeartbeatResponse, sent instant) {
	l := p.session
	l.paused.Store(res.GetDraining())
	for i, c := range part {
		switch res.GetStatuses()[i] {
		case fairlanev1.ClaimStatus_CLAIM_STATUS_OK:
			l.claims.renew(c, sent)
		case fairlanev1.ClaimStatus_CLAIM_STATUS_CANCELLED:
			l.claims.renew(c, sent)
			c.cancel(ErrCancelled)
		case fairlanev1.ClaimStatus_CLAIM_STATUS_LOST:
			l.lost(c, l.lossOf(c))
		}
	}
}

// settleGhosts releases the claims that the cluster counts as ours although we do not hold them, as soon as no unanswered call
// can still bring them. Without that, an answer that never arrived would take a slot for as long as the worker lives.
func (p *pulse) settleGhosts(unlisted map[uint64]bool) {
	l := p.session
	known := make(map[uint64]uint64, len(unlisted))
	var release []uint64
	for fence := range unlisted {
		horizon, seen := p.ghosts[fence]
		if !seen {
			horizon = l.book.horizon()
		}
		// In this order: a call puts what it brings into the table before it counts as answered.
		switch {
		case l.book.claimOpenBelow(horizon):
			known[fence] = horizon
			if !seen {
				l.book.settleBelow(horizon) // over a stream a claim may wait for ever
			}
		case !l.claims.holds(fence):
			release = append(release, fence)
		}
	}
	p.ghosts = known
	for len(release) > 0 {
		part := release[:min(len(release), fencesPerBeat)]
		release = release[len(part):]
		l.aux.Go(func() {
			l.logger.Info("releasing claims whose response never arrived", "fences", part)
			if err := l.release(l.ctx, part); err != nil && !errors.Is(err, context.Canceled) {
				l.logger.Debug("release failed", "err", err)
			}
		})
	}
}

// release gives claims back. It is repeated until answered or ctx ends.
func (l *workerSession) release(ctx context.Context, fences []uint64) error {
	t, err := l.book.begin(ctx, false)
	if err != nil {
		return err
	}
	defer t.end()
	k := &call{client: l.client, limit: attemptLimit}
	e := l.streamCall(k)
	e.call.Call = &fairlanev1.WorkCall_Release{Release: &fairlanev1.ReleaseRequest{Fences: fences, Number: t.number}}
	e.bytes += 10 * len(fences)
	_, streamed, err := l.callStream.carry(ctx, e)
	if !streamed {
		_, err = do(ctx, k, (*node).Release, func(bool) *fairlanev1.ReleaseRequest {
			return &fairlanev1.ReleaseRequest{Session: l.id, Fences: fences, Number: t.number, Lowest: l.book.low()}
		})
	}
	l.sessionEnd(err)
	return err
}
