package cluster

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/calendar"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

const (
	// packCommands bounds a batch; each job of an enqueue counts as one.
	packCommands = 1024
	// packBytes limits a batch too. See batch.takes for what may exceed both limits.
	packBytes = 256 << 10
	// Larger batches write more bytes per second, but small jobs have to wait for them. So bulkBytes replaces packBytes
	// only when no small enqueue has come for bulkAfter.
	bulkBytes = 5 * packBytes
	bulkAfter = 10 * time.Second
	// maxQueued commands and maxQueuedBytes wait on the leader; then callers are told to come back later.
	maxQueued      = 16_384
	maxQueuedBytes = 64 << 20
	// maxUrgent heartbeats, finishes, releases and cancels wait; then their callers wait for room. They are never shed.
	maxUrgent = 65_536
	// After a batch with output, more output waits for as long as that batch took, but at most maxOutputRest and only until
	// coalesceBytes wait. It joins any batch that leaves earlier. So an idle cluster commits output immediately, and a busy
	// one collects more for each batch. A longer rest saves little: during a slow batch, much is collected anyway.
	maxOutputRest = time.Millisecond
	coalesceBytes = 64 << 10
	// maxLazyBytes of output wait on the leader; then callers are told to come back later. maxQueued bounds the commands.
	maxLazyBytes = 16 << 20
	// busyRetry is what a caller is told when the queue is full.
	busyRetry = 200 * time.Millisecond
)

// where a pending command is. Guarded by leadership.mu.
type where uint8

const (
	inQueue where = iota
	inFlight
	isParked
	isWoken
	isAnswered
)

// pending is one caller's command on its way.
type pending struct {
	command  *logv1.Command
	bytes    int
	weight   int
	class    class
	addsJobs bool
	claim    *logv1.Claim // nil for other commands

	// Guarded by leadership.mu from submit on.
	where where
	// direct: it needs no turn in the queue.
	direct bool
	// waits: an empty answer parks the claim.
	waits bool
	claimSpot

	// One of them takes the answer.
	answered chan struct{} // of a caller that blocks: told once, when outcome is there
	outcome  answer
	ticket   *Ticket // of a line
}

type answer struct {
	result *logv1.Result
	parked time.Duration
	err    error
}

// newPending is the command of a caller that blocks.
func newPending(command *logv1.Command) *pending {
	p := &pending{answered: make(chan struct{}, 1)}
	p.describe(command)
	return p
}

// describe a command as the queue sees it. From now on it must not be changed.
func (p *pending) describe(command *logv1.Command) {
	p.command, p.bytes, p.claim = command, proto.Size(command), command.GetClaim()
	var urgent, lazy bool
	p.weight, urgent, lazy, p.addsJobs = fsm.Queueing(command)
	switch {
	case urgent:
		p.class = urgentClass
	case lazy:
		p.class = outputClass
	default:
		p.class = normalClass
	}
}

// submit puts a command into the queue.
func (l *leadership) submit(ctx context.Context, p *pending) error {
	l.mu.Lock()
	defer l.unlock()
	return l.admit(ctx, p)
}

// admit a command into the queue. The caller holds mu, which is given up while there is no room for an urgent command.
func (l *leadership) admit(ctx context.Context, p *pending) error {
	for p.class == urgentClass && l.closed == nil && l.queue.loads[urgentClass].count >= maxUrgent {
		if l.room == nil {
			l.room = make(chan struct{})
		}
		room := l.room
		l.unlock()
		select {
		case <-room:
		case <-ctx.Done():
		}
		l.mu.Lock()
		if err := ctx.Err(); err != nil {
			return err
		}
	}
	if l.rules.Load() < fsm.TraceRules { // tracing must not fail an enqueue during a rolling upgrade
		p.command = fsm.WithoutTraces(p.command)
	}
	if l.rules.Load() < fsm.ResumeRules {
		fsm.DropResumable(p.command)
	}
	needs := fsm.Needs(p.command)
	if put := p.command.GetPutSchedule(); put != nil && l.rules.Load() < fsm.FlowRules { // the machine never reads a spec, but every leader does
		needs = max(needs, calendar.FormatVersion(put.GetSchedule().GetSpec()))
	}
	switch noSpace := l.checkSpace(p); {
	case l.closed != nil:
		return l.closed
	case needs > l.rules.Load():
		return l.tooOld(needs)
	case noSpace != nil:
		return noSpace
	}
	if err := l.queue.checkRoom(p); err != nil {
		return err
	}
	l.queue.push(p)
	if p.class == outputClass { // The proposer is woken for the first command, and when enough is waiting.
		if output := l.queue.loads[outputClass]; output.count == 1 || output.bytes >= coalesceBytes {
			poke(l.work)
		}
		return nil
	}
	poke(l.work)
	if l.want > 0 && l.hasGathered() {
		poke(l.gathered)
	}
	return nil
}

// queued commands that do not wait for others. The caller holds mu.
func (l *leadership) queued() int {
	return l.queue.loads[urgentClass].count + l.queue.loads[normalClass].count
}

// wantQueued asks for a signal when so many commands are queued; false if they are already. wantNone takes it back.
func (l *leadership) wantQueued(count int) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.want = count
	select {
	case <-l.gathered:
	default:
	}
	return !l.hasGathered()
}

// hasGathered reports whether the wanted number of commands is queued, or enough bytes to fill a batch. The caller holds mu.
func (l *leadership) hasGathered() bool {
	return l.queued() >= l.want || l.queue.loads[urgentClass].bytes+l.queue.loads[normalClass].bytes >= packBytes
}

// wantNone wants no signal any more, and gives the number of commands that are queued.
func (l *leadership) wantNone() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.want = 0
	return l.queued()
}

// hasWork tells whether an entry is to be made now, and how long the output that waits may wait on; noTick: none waits.
func (l *leadership) hasWork() (now bool, lazyWait time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	lazyWait = l.lazyWait()
	return l.hasOther() || lazyWait <= 0, lazyWait
}

// hasOther work than output. The caller holds mu.
func (l *leadership) hasOther() bool {
	return l.queued() > 0 || l.fires.next != nil || len(l.readers) > 0 || l.hasWakes()
}

// lazyWait is how much longer output waits for a batch of its own; noTick if no output is queued. The caller holds mu.
func (l *leadership) lazyWait() time.Duration {
	switch output := l.queue.loads[outputClass]; {
	case output.count == 0:
		return noTick
	case output.bytes >= coalesceBytes:
		return 0
	}
	return time.Until(l.outputDue)
}

// batch is what goes into one log entry, and who waits for it.
type batch struct {
	entry   logv1.Batch
	pending []*pending
	readers []chan read

	weight, bytes int
	maxBytes      int
	riders        int  // commands at the front for which nobody gathers: output, and a fire
	outputs       int  // those of them that are output
	hasTurn       bool // a command that waited for its turn has joined
	// coordinated: one new job of these coordinators can be claimed in this batch.
	coordinated map[string]bool
}

// takes reports whether a command may join. Direct commands always do, and so does one other command of any size.
func (b *batch) takes(p *pending) bool {
	return p.direct || !b.hasTurn || b.weight+p.weight <= packCommands && b.bytes+p.bytes <= b.maxBytes
}

// newBatch returns an empty batch with its size limit. The caller holds mu.
func (l *leadership) newBatch() *batch {
	if slices.ContainsFunc(l.queue.direct, func(p *pending) bool { return p.addsJobs }) {
		l.smallJobs = time.Now()
	}
	if time.Since(l.smallJobs) > bulkAfter {
		return &batch{maxBytes: bulkBytes}
	}
	return &batch{maxBytes: packBytes}
}

func (b *batch) add(p *pending) {
	p.where = inFlight
	b.pending = append(b.pending, p)
	b.weight += p.weight
	b.bytes += p.bytes
}

// pack the next batch: output, a fire, urgent commands, then others with enqueues before claims, then the parked claims that the new jobs
// wake. Claims for a freed limit go before the finishes, see contenders.go. nil if nothing is to be proposed now.
func (l *leadership) pack() *batch {
	l.mu.Lock()
	defer l.unlock()
	b := l.newBatch()
	goes := l.hasOther() || l.lazyWait() <= 0 || !time.Now().Before(l.nextTick)
	l.node.View(func(m *fsm.Machine) {
		l.look(m)
		l.takeFire(b)
		claims := l.takeWoken(b)
		var taken [classes][]*pending
		if goes || len(claims) > 0 {
			taken = l.takeQueued(m, b)
		}
		// Output precedes the finishes, because what was sent before a finish belongs to the attempt.
		b.pending = slices.Concat(taken[outputClass], b.pending, taken[urgentClass])
		b.outputs = len(taken[outputClass])
		b.riders += b.outputs
		claims = b.putAhead(append(claims, l.wakeContenders(m, b)...))
		for _, p := range taken[normalClass] {
			if p.claim != nil {
				claims = append(claims, p)
			} else {
				b.pending = append(b.pending, p)
			}
		}
		for _, p := range b.pending {
			claims = append(claims, l.wakeFor(m, b, l.newJobs(m, p.command))...)
		}
		b.pending = append(b.pending, claims...)
	})
	b.readers, l.readers = l.readers, nil
	if len(b.pending) == 0 && len(b.readers) == 0 && time.Now().Before(l.nextTick) {
		l.rerank(b) // the callers of woken claims may have left
		l.tickForDeferred()
		return nil
	}
	l.flying = b.pending
	b.entry.Commands = make([]*logv1.Command, len(b.pending))
	for i, p := range b.pending {
		b.entry.Commands[i] = p.command
	}
	return b
}

// takeQueued counts commands into the batch until it is full, and returns them by class. It parks the
// claims that would find no job.
func (l *leadership) takeQueued(m *fsm.Machine, b *batch) (taken [classes][]*pending) {
	refusal := l.node.refusal.Load()
	for p := l.queue.first(); p != nil; p = l.queue.first() {
		if refusal != nil && p.class == normalClass && refuses(m, p) {
			l.queue.pop()
			l.node.refused.Add(1)
			l.answer(p, answer{err: refusal})
			continue
		}
		if p.claim != nil && p.waits && mayPark(m, p) {
			l.queue.pop()
			l.park(m, p)
			continue
		}
		if !b.takes(p) {
			break
		}
		b.hasTurn = b.hasTurn || !p.direct
		l.queue.pop()
		l.fly(b, p)
		taken[p.class] = append(taken[p.class], p)
	}
	if l.room != nil && l.queue.loads[urgentClass].count < maxUrgent {
		close(l.room)
		l.room = nil
	}
	return taken
}

// mayPark: the claim would find nothing, it is not the repeat of one that was answered, and its sender may make it. Stored answers and refusals come from
// the log.
func mayPark(m *fsm.Machine, p *pending) bool {
	return !hasAnswer(m, p) && m.Judge(p.command.GetBy(), p.command) == nil && m.Peek(fsm.SessionID(p.claim.GetSession()), p.claim.GetLane()) == fsm.PeekNothing
}

// hasAnswer: the log holds an answer to this call already.
func hasAnswer(m *fsm.Machine, p *pending) bool {
	r := p.command.GetRepeat()
	return r != nil && m.Answered(fsm.SessionID(r.GetSession()), r.GetNumber())
}

// fly counts a command into the batch. The caller gives it its position.
func (l *leadership) fly(b *batch, p *pending) {
	p.where = inFlight
	b.weight += p.weight
	b.bytes += p.bytes
}

// abandon a command whose caller left: its answer if there is one, else what is known of its outcome.
func (l *leadership) abandon(p *pending, cause error) answer {
	l.mu.Lock()
	defer l.unlock()
	if p.where == isAnswered {
		<-p.answered
		return p.outcome
	}
	return l.drop(p, cause)
}

// drop an unanswered command whose caller left. The caller holds mu.
func (l *leadership) drop(p *pending, cause error) answer {
	switch p.where {
	case inFlight:
		p.waits = false // an empty answer of it must not be parked
		return answer{err: fmt.Errorf("%w: %w", ErrUnknownOutcome, cause)}
	case isParked:
		l.unpark(p)
	case isWoken:
		l.passOn(p.wish)
		if p.hasFinder() {
			l.open(p.finder)
		}
	}
	l.answer(p, answer{err: cause})
	return answer{err: cause}
}

// answer the caller, once. The caller holds mu.
func (l *leadership) answer(p *pending, a answer) {
	if p.where == isAnswered {
		return
	}
	p.where = isAnswered
	if p.ticket != nil {
		p.ticket.line.deliver(p.ticket, a)
		return
	}
	p.outcome = a
	p.answered <- struct{}{}
}
