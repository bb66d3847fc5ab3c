package fairlane

import (
	"container/heap"
	"runtime"
	"time"

	"github.com/fairlane-scheduler/fairlane/client/internal/goroutine"
)

// pace says how long a handler can take to do something that the SDK cannot observe.
type pace struct {
	react time.Duration // to act on an outcome, such as the winner of a race
	call  time.Duration // to call a recorded operation, beyond the time that it took before
	grace time.Duration // to call an operation beside a blocked wait
}

var (
	goroutinePace = pace{react: 20 * time.Millisecond, call: 100 * time.Millisecond, grace: 20 * time.Millisecond}
	scriptPace    = pace{react: 200 * time.Millisecond, call: time.Second, grace: 500 * time.Millisecond}
)

const (
	// maxReorders is how often an attempt waits in vain for the predecessor of an outcome, before it
	// concludes that the handler has changed its order.
	maxReorders = 3
	// maxNewHold limits how long a record that a deploy has moved can delay a new outcome.
	maxNewHold = 5 * time.Second
	// A busy process extends a pause by busyFactor times its length, and any period by at most maxBusyDelay.
	busyFactor   = 25
	maxBusyDelay = 200 * time.Millisecond
	// After carefulPauses, that applies only to the first of several concurrent outcomes.
	carefulPauses = 8
	// When the timer is later than maxLateness, the handler's goroutines had no CPU either. The excess
	// does not count toward an extension.
	maxLateness = 20 * time.Millisecond
	// minPause is the shortest pause that is worth a timer.
	minPause = 200 * time.Microsecond
)

// sequencer delivers outcomes one at a time, in the cluster's order.
type sequencer struct {
	outcomes   outcomeHeap
	delivering *operation   // woken, and not yet ended
	replaying  int          // queued operations that have a record
	starting   []*operation // steps that wait for those
	// delivered is the highest order that the handler has received, and last the latest.
	delivered, last    uint64
	deliveries, pauses int
	reorders           int
	active             time.Time     // of the latest call or outcome
	reacted            time.Time     // when the handler has probably reacted to the latest outcome
	reactExtra         time.Duration // how much later that can be in a busy process
	timer              *time.Timer
	alarm              alarm // for which timer is set
}

type outcomeHeap []*operation

func (h outcomeHeap) Len() int           { return len(h) }
func (h outcomeHeap) Less(i, j int) bool { return h[i].order < h[j].order }
func (h outcomeHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *outcomeHeap) Push(op any)       { *h = append(*h, op.(*operation)) }

func (h *outcomeHeap) Pop() any {
	op := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return op
}

// alarm collects the earliest time at which a decision has to be made again.
type alarm struct {
	now, next time.Time
	stalled   time.Duration // the lateness beyond maxLateness, summed over consecutive alarms
}

// following returns the alarm for the decision after a's.
func (a *alarm) following(now time.Time) alarm {
	if a.next.IsZero() {
		return alarm{now: now}
	}
	return alarm{now: now, stalled: a.stalled + max(now.Sub(a.next)-maxLateness, 0)}
}

// reached reports whether t has passed, and otherwise sets the alarm.
func (a *alarm) reached(t time.Time) bool {
	if !t.After(a.now) {
		return true
	}
	if a.next.IsZero() || t.Before(a.next) {
		a.next = t
	}
	return false
}

// passed is reached for the end of a period in which a goroutine should have acted. While the process
// is busy, that goroutine may be waiting for a CPU, so the period is extended by up to extra.
func (a *alarm) passed(t time.Time, extra time.Duration) bool {
	if !a.reached(t) {
		return false
	}
	return extra == 0 || a.now.Sub(t)-a.stalled >= extra || !goroutine.OthersBusy() || a.reached(a.now.Add(time.Millisecond))
}

// unlock does whatever the caller's changes have made possible, and releases r.mu.
func (r *resumption) unlock() {
	defer r.mu.Unlock()
	if r.timer != nil {
		r.timer.Stop()
	}
	if r.stopped() != nil {
		return
	}
	a := r.alarm.following(time.Now())
	missing := r.deliver(&a)
	// A missing record inside a step is called only if that step starts.
	if r.replaying == 0 || missing != nil && missing.listed.GetParent() != "" {
		for len(r.starting) > 0 && r.hasReacted(r.starting[0], &a) {
			poke(r.starting[0].wake)
			r.starting = r.starting[1:]
		}
	}
	r.admitSteps()
	r.watchIdle(&a)
	r.alarm = a
	if !a.next.IsZero() {
		r.timer = time.AfterFunc(a.next.Sub(a.now), func() {
			runtime.Gosched() // a timer's goroutine otherwise overtakes those that wait for a CPU
			r.mu.Lock()
			r.unlock()
		})
	}
}

// deliver wakes the next operation if it can. It returns the record that prevents that, if any.
func (r *resumption) deliver(a *alarm) *record {
	for len(r.outcomes) > 0 && r.outcomes[0].ended {
		heap.Pop(&r.outcomes)
	}
	if r.delivering != nil || len(r.outcomes) == 0 {
		return nil
	}
	op := r.outcomes[0]
	if op.barrier > r.settled || !r.hasReacted(op, a) {
		return nil
	}
	if missing := r.missingRival(op, a); missing != nil {
		return missing
	}
	heap.Pop(&r.outcomes)
	r.delivering = op
	poke(op.wake)
	return nil
}

// hasReacted reports whether op can follow the latest outcome. A sequential call always can.
func (r *resumption) hasReacted(op *operation, a *alarm) bool {
	if op.seen == r.deliveries {
		return true
	}
	if a.passed(r.reacted, r.reactExtra) {
		r.reactExtra = 0
		return true
	}
	return false
}

// noteDelivery gives the handler time to react before a concurrent outcome. Goroutines give no sign
// of that. The pauses shrink, so that their sum stays small in a large fan-out, but the first of
// several concurrent outcomes always gets one.
func (r *resumption) noteDelivery(op *operation) {
	r.delivering, r.last, r.delivered = nil, op.order, max(r.delivered, op.order)
	r.deliveries++
	r.alarm = alarm{}
	if !r.hasRivals(op) {
		return
	}
	place := time.Duration(r.deliveries - op.seen)
	pause := max(r.pace.react*4/time.Duration(4+r.pauses), r.pace.react/10/(place*place))
	if r.pauses++; pause >= minPause {
		r.reacted, r.reactExtra = r.active.Add(pause), 0
		if place == 1 || r.pauses <= carefulPauses {
			r.reactExtra = min(pause*busyFactor, maxBusyDelay)
		}
	}
}

// hasRivals reports whether any operation is open, apart from the steps around one that has ended.
func (r *resumption) hasRivals(ended *operation) bool {
	for step := ended.parent; step != nil; step = step.parent {
		if r.scopeOf(step).open > 1 {
			return true
		}
	}
	return r.scopeOf(ended).open > 0
}

// missingRival returns a record that the handler should call before it gets op's outcome, or nil.
func (r *resumption) missingRival(op *operation, a *alarm) *record {
	overdue := func(idle time.Duration) bool {
		return r.preparing == 0 && a.passed(r.active.Add(idle+r.pace.call), maxBusyDelay)
	}
	after := op.after
	if op.record != nil {
		after = op.record.after
		// Goroutines start in any order. If a race's loser started only after the winner had been
		// delivered, the two look sequential.
		if before := r.byOrder[op.record.due]; before != nil && !before.called && before.order > r.delivered && r.reorders < maxReorders {
			if !overdue(0) {
				return before
			}
			r.reorders++
			delete(r.byOrder, before.order)
		}
	}
	for ; len(r.expected) > 0; r.expected = r.expected[1:] {
		rival := r.expected[0]
		if rival.called || rival.order > 0 && rival.order <= after {
			continue
		}
		if rival.due > max(r.delivered, after) || rival.after >= op.order {
			break
		}
		idle := time.Duration(rival.listed.GetIdleMs()) * time.Millisecond
		if op.record == nil || op.record.listed == nil {
			idle = min(idle, maxNewHold)
		}
		if !overdue(idle) {
			return rival
		}
		if rival.order == 0 || rival.order > r.cursorOrder {
			r.abandoned = append(r.abandoned, rival)
		}
	}
	return nil
}
