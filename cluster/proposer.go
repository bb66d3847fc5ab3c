package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/cluster/events"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

const (
	// The proposer waits for the callers that it has just answered to come back as long as the last batch took, within these bounds: longer than
	// an entry takes there is nothing to be saved. The least alone is too short where processors are busy.
	leastGather, mostGather = 300 * time.Microsecond, 1500 * time.Microsecond
	// Where fewer than half of the callers came back so many times in a row, the proposer waits for them only once in vainProbe times.
	vainMost, vainProbe = 4, 16
	// refusedPause follows a batch that raft did not take, while a transfer of leadership goes on.
	refusedPause = 20 * time.Millisecond
)

// Propose a command and wait for the machine's answer. Errors that say that this attempt did nothing: ErrNotLeader,
// ErrShutdown, *BusyError, and the error of ctx alone. ErrUnknownOutcome: it was done or not.
func (n *Node) Propose(ctx context.Context, command *logv1.Command) (*logv1.Result, error) {
	l, err := n.lead()
	if err != nil {
		return nil, err
	}
	p := newPending(command)
	err = l.submit(ctx, p)
	var rules *RulesError
	if errors.As(err, &rules) && rules.Forming {
		if err = l.awaitRules(ctx, rules.Needs); err == nil {
			err = l.submit(ctx, p)
		}
	}
	if err != nil {
		return nil, err
	}
	select {
	case <-p.answered:
		return p.outcome.result, p.outcome.err
	case <-ctx.Done():
		a := l.abandon(p, ctx.Err())
		return a.result, a.err
	}
}

// lead gives the leadership that takes commands now.
func (n *Node) lead() (*leadership, error) {
	if n.isClosing() {
		return nil, ErrShutdown
	}
	if l := n.leading.Load(); l != nil {
		return l, nil
	}
	return nil, ErrNotLeader
}

// propose is the proposer: one goroutine, one batch in flight, until ctx ends.
func (l *leadership) propose() {
	var spare []fsm.Event
	for l.waitWork() {
		b := l.pack()
		if b == nil {
			continue
		}
		if err := l.checkLog(b); err != nil {
			l.refuseUnlogged(b, err)
			l.pause(refusedPause)
			continue
		}
		began := time.Now()
		outcome, err := l.commit(b, spare)
		spare = outcome.Events
		if err != nil {
			l.refuse(b, err)
			l.pause(refusedPause)
			continue
		}
		answers, queued := l.settle(b, outcome)
		took := time.Since(began)
		if b.outputs > 0 {
			l.restOutput(took)
		}
		if len(outcome.Outputs) > 0 || slices.ContainsFunc(outcome.Events, events.EndsJob) {
			only := b.outputs == len(b.pending) && len(b.readers) == 0 && len(outcome.Events) == 0
			l.node.wire.OutputCommitted(outcome.Index, only, queued == 0)
		}
		if answers > 1 || queued > 0 {
			l.gather(answers+queued, max(leastGather, min(mostGather, took), time.Duration(l.patience.Load())))
		}
	}
}

// restOutput makes further output wait, after a batch with output that took so long.
func (l *leadership) restOutput(took time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.outputDue = time.Now().Add(min(took, maxOutputRest))
}

// waitWork waits until there is something to propose; false when the leadership ends.
func (l *leadership) waitWork() bool {
	if l.ctx.Err() != nil {
		return false
	}
	now, lazyWait := l.hasWork()
	if now {
		return true
	}
	timer := time.NewTimer(min(time.Until(l.nextTick), lazyWait))
	defer timer.Stop()
	select {
	case <-l.work:
	case <-timer.C:
	case <-l.ctx.Done():
		return false
	}
	return true
}

// gather waits until so many commands are queued, but not longer than patience. A caller with one call in flight comes back at once
// after its answer; then its next command shares a batch with those that queued meanwhile. Where callers come by a clock of their own
// nobody comes back, and who comes meanwhile would wait in vain: then it waits now and then only, to find out when that changes.
func (l *leadership) gather(count int, patience time.Duration) {
	l.gathers++
	if l.vain >= vainMost && l.gathers%vainProbe != 0 {
		return
	}
	if !l.wantQueued(count) {
		l.vain = 0
		return
	}
	timer := time.NewTimer(patience)
	defer timer.Stop()
	select {
	case <-l.gathered:
	case <-timer.C:
	case <-l.ctx.Done():
	}
	if came := l.wantNone(); 2*came >= count {
		l.vain = 0
	} else {
		l.vain++
	}
}

func (l *leadership) pause(d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-l.ctx.Done():
	}
}

// commit one batch: stamped, replicated and applied here. The error is one of this package. The
// events of the outcome may overwrite spare, even after an error.
func (l *leadership) commit(b *batch, spare []fsm.Event) (fsm.Outcome, error) {
	l.node.proposing.Lock()
	defer l.node.proposing.Unlock()
	if l.ctx.Err() != nil { // the leadership ended while a restore held the lock
		return fsm.Outcome{}, ErrNotLeader
	}
	clock := l.node.config.Clock
	b.entry.Rules = l.rules.Load()
	b.entry.NowMs = clock.WallMillis()
	b.entry.MonotonicMs = clock.MonotonicMillis()
	b.entry.Leadership = l.id
	data, err := proto.MarshalOptions{UseCachedSize: true}.Marshal(&b.entry) // that of each command: see describe
	if err != nil {                                                          // nothing of it went anywhere
		return fsm.Outcome{}, fmt.Errorf("%w: cannot encode a command: %w", ErrNotLeader, err)
	}
	f := &flight{first: &data[0], batch: &b.entry, done: make(chan fsm.Outcome, 1), spare: spare}
	l.node.machine.flight.Store(f)
	answered := make(chan error, 1)
	go func() { answered <- l.node.raft.Apply(data, 0).Error() }()
	select {
	case outcome := <-f.done:
		afterCommit(&b.entry)
		return outcome, nil
	case err = <-answered:
	case <-l.ctx.Done():
		err = l.ctx.Err()
	}
	select { // both may have come
	case outcome := <-f.done:
		afterCommit(&b.entry)
		return outcome, nil
	default:
	}
	if err == nil {
		err = errors.New("the batch was committed, but its results were lost")
	}
	return fsm.Outcome{}, proposalError(err)
}

// refuse answers a batch of which nothing is known, or that raft did not take.
func (l *leadership) refuse(b *batch, err error) {
	l.mu.Lock()
	defer l.unlock()
	for _, p := range b.pending {
		l.answer(p, answer{err: err})
	}
	for _, r := range b.readers {
		r <- read{err: ErrNotLeader} // a read did nothing, whatever became of its batch
	}
	l.rerank(b)
	l.rescanAll() // if this leadership goes on, others get what these claims were woken for
	l.noteRefusal(err)
	l.flying = nil
	l.nextTick = time.Now().Add(refusedPause)
}

// settle answers a batch that was applied, and parks and wakes claims after it. It returns the number of answers, and of
// the commands that queued while it was in flight.
func (l *leadership) settle(b *batch, outcome fsm.Outcome) (answers, queued int) {
	l.mu.Lock()
	defer l.unlock()
	queued = l.queued()
	l.inHandOff, l.flying = false, nil
	l.rerank(b)
	l.node.View(func(m *fsm.Machine) {
		var missed []wish
		var granted map[wish]bool
		for i, p := range b.pending {
			result := outcome.ResultForCaller(i)
			if len(l.deferred) > 0 && p.wish.Count == 0 && !p.hasFinder() {
				p.wish = l.takeDeferred(result)
			}
			switch {
			case p.wish.Count > 0 && !grants(result, &p.wish):
				missed = append(missed, p.wish)
			case p.wish.Count > 0:
				if granted == nil {
					granted = make(map[wish]bool)
				}
				granted[p.wish] = true
			case p.hasFinder():
				l.ajar = append(l.ajar, p.finder)
			}
			if l.keepsWaiting(p, result) {
				l.park(m, p)
				continue
			}
			l.answer(p, answer{result: result, parked: p.parked})
			l.hurryRepeats(p)
			if i >= b.riders { // who streams does not come back at once: nobody gathers for him
				answers++
			}
		}
		l.wakeAfter(m, &outcome, missed, granted)
		l.watchTicks(&outcome)
		l.schedule(m, outcome.More)
		l.tickForDeferred()
	})
	for _, r := range b.readers {
		r <- read{index: outcome.Index}
	}
	return answers, queued
}

// idleTick is the longest time between two batches while a session exists. A batch moves the lease
// clock by one second at most, so a later one would lose time.
const idleTick = 900 * time.Millisecond

// noTick is the time to the next batch that nobody asks for, when nothing needs one.
const noTick = time.Hour

// schedule when the next batch must go out even if nobody asks for one. The caller holds mu.
func (l *leadership) schedule(m *fsm.Machine, more bool) {
	wait := noTick
	due, leaseEnd, hasWall, _ := m.NextTimers()
	if m.HasSessions() { // and so a lease ends some day
		_, now := m.Clocks()
		wait = min(time.Duration(l.idle.Load()), time.Duration(max(leaseEnd-now, 1))*time.Millisecond)
	}
	if hasWall {
		left := time.Duration(min(due-l.node.config.Clock.WallMillis(), noTick.Milliseconds())) * time.Millisecond
		wait = min(wait, max(left, time.Millisecond))
	}
	if more {
		wait = 0
	}
	l.nextTick = time.Now().Add(wait)
}

// read is the answer to one reader.
type read struct {
	index uint64
	err   error
}

// ReadBarrier gives a log index such that a state which holds it holds everything that was decided before the call.
// Leader only. All readers that wait share one batch, empty if nothing else is to be proposed; so the answer comes from a
// majority and not from a leader that was replaced without knowing it.
func (n *Node) ReadBarrier(ctx context.Context) (index uint64, err error) {
	l, err := n.lead()
	if err != nil {
		return 0, err
	}
	answered := make(chan read, 1)
	l.mu.Lock()
	if l.closed != nil {
		err = l.closed
	} else {
		l.readers = append(l.readers, answered)
		poke(l.work)
	}
	l.mu.Unlock()
	if err != nil {
		return 0, err
	}
	select {
	case r := <-answered:
		return r.index, r.err
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

// requestBatch asks for another batch, even an empty one, without waiting for it.
func (l *leadership) requestBatch() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed == nil && len(l.readers) == 0 {
		l.readers = append(l.readers, make(chan read, 1))
		poke(l.work)
	}
}

// poke sends a signal without waiting. If one is still unread, that one stands for both.
func poke(signal chan<- struct{}) {
	select {
	case signal <- struct{}{}:
	default:
	}
}
