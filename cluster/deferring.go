package cluster

import (
	"slices"
	"time"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A worker without a stream parks one claim for each lane, and sends the next when that has a job. A
// burst would therefore put one job on every such worker, however well they fit on one. So where
// jobs are packed, a lane stays in the index for a moment after its last claim was woken. A job for
// which it is the best lane wakes no claim, and is placed again after each batch.

const (
	// deferMillis is how long a lane's next claim is expected, and the longest that a job waits for one.
	deferMillis = 250
	// deferredJobs is how many jobs may wait like this, which limits the work after each batch.
	deferredJobs = 128
)

// deferring is guarded by leadership.mu. Times are on the monotonic clock.
type deferring struct {
	// expected lanes are in the index without a parked claim, until the given time.
	expected map[fsm.LaneRef]int64
	sweepAt  int64
	// deferred has one wish for each job that is left for such a lane, until deferUntil.
	deferred   []wish
	deferUntil int64 // 0: no job is deferred
}

func (l *leadership) monotonicMillis() int64 { return l.node.config.Clock.MonotonicMillis() }

// expectNext keeps a lane in the index if its last claim is about to be woken for a job that is packed.
func (l *leadership) expectNext(m *fsm.Machine, lane *parkedLane, job *wish) {
	if lane.claims.Len() > 1 {
		return
	}
	packed := job.Needs != "" || job.MemoryBytes > 0 && lane.offer.Limited || m.IsAutoscaled(job.Queue)
	if !packed {
		return
	}
	if state, _ := l.waiters.State(m, lane.ref); state.FreeSlots > 1 {
		l.expected[lane.ref] = l.monotonicMillis() + deferMillis
	}
}

func (l *leadership) isExpected(ref fsm.LaneRef) bool {
	_, expected := l.expected[ref]
	return expected
}

func (l *leadership) stopExpecting(ref fsm.LaneRef) {
	if l.isExpected(ref) {
		delete(l.expected, ref)
		l.waiters.Remove(ref)
	}
}

// sweepExpected removes the lanes that have not parked another claim in time.
func (l *leadership) sweepExpected() {
	if len(l.expected) == 0 {
		return
	}
	now := l.monotonicMillis()
	if now < l.sweepAt {
		return
	}
	l.sweepAt = now + deferMillis
	for ref, until := range l.expected {
		if until <= now {
			l.stopExpecting(ref)
		}
	}
}

// mayDefer reports whether one more job may wait for an expected lane.
func (l *leadership) mayDefer(m *fsm.Machine, ref fsm.LaneRef) bool {
	now := l.monotonicMillis()
	state, _ := l.waiters.State(m, ref)
	return state.FreeSlots > 0 && now < l.expected[ref] && len(l.deferred) < deferredJobs && (l.deferUntil == 0 || now < l.deferUntil)
}

func (l *leadership) deferJob(w wish) {
	if l.deferUntil == 0 {
		l.deferUntil = l.monotonicMillis() + deferMillis
	}
	l.deferred = append(l.deferred, w)
}

// takeDeferred removes and returns the deferred wish, if any, whose job a claim got.
func (l *leadership) takeDeferred(result *logv1.Result) (w wish) {
	for i := range l.deferred {
		if grants(result, &l.deferred[i]) {
			w = l.deferred[i]
			l.deferred = slices.Delete(l.deferred, i, i+1)
			break
		}
	}
	return w
}

// placeDeferred places the deferred jobs again, after a batch.
func (l *leadership) placeDeferred(m *fsm.Machine) {
	deferred := l.deferred
	l.deferred = nil
	for _, w := range deferred {
		l.wakeReady(m, w)
	}
	if len(l.deferred) == 0 {
		l.deferUntil = 0
	}
}

// tickForDeferred makes sure that a batch follows when the deferred jobs have waited long enough.
func (l *leadership) tickForDeferred() {
	if len(l.deferred) == 0 {
		return
	}
	due := time.Now().Add(time.Duration(l.deferUntil-l.monotonicMillis()) * time.Millisecond)
	if due.Before(l.nextTick) {
		l.nextTick = due
	}
}
