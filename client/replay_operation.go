package fairlane

import (
	"cmp"
	"container/heap"
	"context"
	"crypto/sha256"
	"fmt"
	"time"

	"github.com/fairlane-scheduler/fairlane/client/internal/goroutine"
)

// operation is one call of a step or a wait; see docs/replay-protocol.md. The resumption's mutex
// guards the fields that change.
type operation struct {
	parent *operation // the enclosing step, or nil
	key    string     // of a step's call
	record *record    // nil for a step that has to run
	after  uint64
	idle   time.Duration
	// seen is the number of outcomes that had been delivered at the call.
	seen int

	// order is the position of the outcome. It is held until the requests up to barrier have returned.
	order, barrier uint64
	// wake is poked when the step can start, and when the outcome can be delivered.
	wake                   chan struct{}
	queued, blocked, ended bool
	// plain is how a wait without a record suspends the job.
	plain     *suspension
	goroutine uint64 // that called a wait

	// counted is true while a step runs or waits under a grant. countedInside counts such steps in its function.
	counted       bool
	countedInside int

	// The rest is for a step whose function runs.
	scope
	running      bool
	blockedWaits int // that it encloses
	output       []byte
	// interrupted is a suspension or a stop that the function has received from an operation. A value
	// that it returns all the same is not the step's, and is not saved.
	interrupted error
}

// scope is the handler, or the function of one step.
type scope struct {
	calls  map[string]int // by the step's name
	began  time.Time      // of the first call
	active time.Time      // of the latest call or outcome
	open   int            // operations that have not ended
}

func (r *resumption) scopeOf(op *operation) *scope {
	if op.parent == nil {
		return &r.top
	}
	return &op.parent.scope
}

func (op *operation) parentKey() string {
	if op.parent == nil {
		return ""
	}
	return op.parent.key
}

// A call that follows a pause beside an open operation may come from the handler's own timer. That
// can have started several steps ago, and those take no time in a replay.
const (
	minTimerIdle = 2 * time.Millisecond
	maxTimerIdle = time.Minute
)

// call begins an operation, which register creates. A suspension between the two would miss the call,
// and nothing would resume the job for it.
func (r *resumption) call(ctx context.Context, name string, register func(context.Context, string) *operation) (*operation, error) {
	defer r.occupy()()
	if err := r.begin(ctx); err != nil {
		return nil, err
	}
	return register(ctx, name), nil
}

// newOperation registers a call, which must be passed to end. r.mu is held.
func (r *resumption) newOperation(ctx context.Context) *operation {
	op := &operation{parent: r.enclosingStep(ctx), after: r.delivered, seen: r.deliveries, wake: make(chan struct{}, 1)}
	s, now := r.scopeOf(op), time.Now()
	s.began = cmp.Or(s.began, now)
	op.idle = now.Sub(cmp.Or(s.active, now))
	if op.idle >= minTimerIdle && s.open > 0 {
		op.idle = max(op.idle, min(now.Sub(s.began), maxTimerIdle))
	}
	s.active, r.active = now, now
	s.open++
	r.busy++
	return op
}

// countCall returns the key of a step's call. r.mu is held.
func (r *resumption) countCall(op *operation, name string) string {
	s := r.scopeOf(op)
	if s.calls == nil {
		s.calls = map[string]int{}
	}
	s.calls[name]++
	if op.parent == nil {
		return fmt.Sprintf("%d:%s", s.calls[name], name)
	}
	sum := sha256.Sum256([]byte(op.parent.key))
	return fmt.Sprintf("%d.%x:%s", s.calls[name], sum[:4], name)
}

// queue adds an outcome to those that are waiting to be delivered. r.mu is held.
func (r *resumption) queue(op *operation, order, barrier uint64) {
	if order == 0 { // an older cluster saved it
		poke(op.wake)
		return
	}
	op.order, op.barrier, op.queued = order, barrier, true
	if op.record != nil {
		r.replaying++
	}
	heap.Push(&r.outcomes, op)
}

// await blocks until the operation is woken. It fails if ctx is done or the attempt is over first.
func (r *resumption) await(ctx context.Context, op *operation) error {
	select {
	case <-op.wake:
		return nil
	case <-ctx.Done():
	case <-r.attempt.Done():
	case <-r.halted:
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.refusal(ctx)
}

// end is the last thing that an operation does before it returns to the handler.
func (r *resumption) end(op *operation) {
	r.mu.Lock()
	defer r.unlock()
	r.setBlocked(op, false)
	s := r.scopeOf(op)
	op.ended, op.output, r.active = true, nil, time.Now()
	s.open--
	r.busy--
	if op.record != nil {
		delete(op.record.callers, op)
		if op.queued {
			r.replaying--
		}
	}
	if r.delivering == op {
		s.active = r.active
		r.noteDelivery(op)
	}
}

// occupy keeps the attempt from being idle during work that is not an operation.
func (r *resumption) occupy() (done func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.busy++
	return func() {
		r.mu.Lock()
		defer r.unlock()
		r.busy--
		r.active = time.Now()
	}
}

// enter runs the function of a step, and lets enclosingStep and writingStep find the step meanwhile.
func (r *resumption) enter(ctx context.Context, op *operation, run func(context.Context)) {
	outer := goroutine.Current()
	tag := goroutine.Retag(ctx)
	defer goroutine.Restore(outer)
	r.mu.Lock()
	if _, known := r.tags[outer]; !known {
		r.tags[outer] = op.parent
	}
	r.tags[tag], r.running[op], op.running, r.ran = op, true, true, true
	r.active = time.Now()
	op.active = r.active
	r.concurrent = r.concurrent || r.scopeOf(op).open > 1
	r.mu.Unlock()
	defer func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.running, op)
		r.concurrent = r.concurrent || r.scopeOf(op).open > 1
		if op.running = false; op.blockedWaits > 0 {
			r.busy++
		}
	}()
	run(context.WithValue(ctx, r, op))
}

// nearestRunning returns op or the closest step around it whose function is running. op can be nil.
func (op *operation) nearestRunning() *operation {
	for op != nil && !op.running {
		op = op.parent
	}
	return op
}

// enclosingStep returns the step that makes a call, or nil. The goroutine identifies it if the
// step's function uses an outer context instead of its own. r.mu is held.
func (r *resumption) enclosingStep(ctx context.Context) *operation {
	given, _ := ctx.Value(r).(*operation)
	own := r.tags[goroutine.Current()]
	for step := own; step != given; step = step.parent {
		if step == nil {
			return given.nearestRunning()
		}
	}
	return own.nearestRunning()
}

// writingStep returns the step that the calling goroutine belongs to, or nil. r.mu is held.
func (r *resumption) writingStep() *operation {
	step, known := r.tags[goroutine.Current()]
	if !known && len(r.running) == 1 { // the step has probably set its own profiler labels
		for only := range r.running {
			return only
		}
	}
	return step.nearestRunning()
}
