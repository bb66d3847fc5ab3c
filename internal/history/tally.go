package history

import (
	"math"
	"math/bits"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Counts is what happened in a period.
type Counts[N uint32 | uint64] struct {
	Enqueued, Started                      N
	Succeeded, Failed, TimedOut, Cancelled N
	// FailedAttempts failed, timed out or lost their lease, whether or not the job is retried.
	FailedAttempts N
}

func (c *Counts[N]) count(t *fsm.Transition) {
	if t.From == logv1.State_STATE_UNSPECIFIED {
		c.Enqueued++
	}
	if t.AttemptFailed {
		c.FailedAttempts++
	}
	switch t.To {
	case logv1.State_STATE_RUNNING:
		c.Started++
	case logv1.State_STATE_SUCCEEDED:
		c.Succeeded++
	case logv1.State_STATE_FAILED:
		c.Failed++
	case logv1.State_STATE_TIMED_OUT:
		c.TimedOut++
	case logv1.State_STATE_CANCELLED:
		c.Cancelled++
	default:
	}
}

func (c *Counts[N]) merge(other *Counts[N]) {
	c.Enqueued += other.Enqueued
	c.Started += other.Started
	c.Succeeded += other.Succeeded
	c.Failed += other.Failed
	c.TimedOut += other.TimedOut
	c.Cancelled += other.Cancelled
	c.FailedAttempts += other.FailedAttempts
}

// Activity ranks queues by how much happened in them. Failures count twice.
func (c *Counts[N]) Activity() int64 {
	return int64(c.Enqueued+c.Started+c.Succeeded+c.Cancelled) + 2*int64(c.Failed+c.TimedOut+c.FailedAttempts)
}

// Percentiles of durations. Count is the number of durations; if it is 0, the rest is undefined.
type Percentiles struct{ Count, P50Ms, P95Ms, P99Ms uint32 }

// merge gives an upper bound: percentiles of parts cannot be combined exactly.
func (p *Percentiles) merge(other Percentiles) {
	*p = Percentiles{p.Count + other.Count, max(p.P50Ms, other.P50Ms), max(p.P95Ms, other.P95Ms), max(p.P99Ms, other.P99Ms)}
}

// smallBacklog is fsm.Backlog at half the size.
type smallBacklog [4]int32

func (b *smallBacklog) add(more *fsm.Backlog) {
	b[0] += int32(more.Pending)
	b[1] += int32(more.Retrying)
	b[2] += int32(more.Delayed)
	b[3] += int32(more.Running)
}

func (b smallBacklog) expand() fsm.Backlog {
	return fsm.Backlog{Pending: int64(b[0]), Retrying: int64(b[1]), Delayed: int64(b[2]), Running: int64(b[3])}
}

// row is one queue, or the cluster, in one step.
type row struct {
	queue      string
	lastFailed fsm.JobID // of the newest failed attempt
	Counts[uint32]
	wait, run       Percentiles
	backlog, change smallBacklog // at the step's end, and since its start
}

// tally is a row that is still being counted.
type tally struct {
	row
	waits, runs histogram
}

func (t *tally) add(move *fsm.Transition, backlog *fsm.Backlog) {
	t.count(move)
	t.backlog = smallBacklog{}
	t.backlog.add(backlog)
	t.change.add(&move.Change)
	if move.AttemptFailed {
		t.lastFailed = move.Job
	}
	switch {
	case startsAttempt(move):
		t.waits.add(move.SpanMs)
	case endsAttempt(move):
		t.runs.add(move.SpanMs)
	}
}

func startsAttempt(t *fsm.Transition) bool { return t.To == logv1.State_STATE_RUNNING }
func endsAttempt(t *fsm.Transition) bool   { return t.From == logv1.State_STATE_RUNNING }

func (t *tally) summary() row {
	out := t.row
	out.wait, out.run = t.waits.percentiles(), t.runs.percentiles()
	return out
}

// histogram counts durations of up to 24 days in four buckets per power of two, so the middle of a
// bucket is within 12.5% of its values. Durations below 8 ms are exact.
type histogram struct {
	count   uint32
	buckets [120]uint32
}

func (h *histogram) add(ms int64) {
	value := uint32(min(max(ms, 0), math.MaxInt32))
	shift := max(0, bits.Len32(value)-3)
	h.buckets[4*shift+int(value>>shift)]++
	h.count++
}

func (h *histogram) percentiles() Percentiles {
	if h.count == 0 {
		return Percentiles{}
	}
	return Percentiles{h.count, h.percentile(50), h.percentile(95), h.percentile(99)}
}

// percentile returns the middle of the bucket that holds the nearest rank.
func (h *histogram) percentile(percent uint64) uint32 {
	rank, at := (uint64(h.count)*percent+99)/100, 0
	for seen := uint64(h.buckets[0]); seen < rank; seen += uint64(h.buckets[at]) {
		at++
	}
	shift := max(0, at/4-1)
	return uint32(at-4*shift)<<shift + 1<<shift/2
}
