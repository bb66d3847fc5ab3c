package fsm

import (
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Backlog counts unfinished jobs. Each job is counted once.
type Backlog struct {
	Pending, Retrying, Delayed, Running int64
}

// Add adds n times another backlog.
func (b *Backlog) Add(other Backlog, n int64) {
	b.Pending += n * other.Pending
	b.Retrying += n * other.Retrying
	b.Delayed += n * other.Delayed
	b.Running += n * other.Running
}

// count adds n jobs in the state of j.
func (b *Backlog) count(j *logv1.Job, n int64) {
	switch state := j.GetState(); {
	case state == pending:
		b.Pending += n
	case state == running:
		b.Running += n
	case IsRetrying(j):
		b.Retrying += n
	case state == scheduled:
		b.Delayed += n
	}
}

func (q *queueLive) backlog() Backlog {
	return Backlog{Pending: q.counts[pending], Retrying: q.retrying, Delayed: q.counts[scheduled] - q.retrying, Running: q.counts[running]}
}

func (m *machine) Backlog(selected func(queue string) bool) (sum Backlog) {
	for name, q := range m.queueLive { // a sum, so the order does not show
		if selected(name) {
			sum.Add(q.backlog(), 1)
		}
	}
	return sum
}

// Transition is a change of one job's state.
type Transition struct {
	// AtMs is the machine's wall clock.
	AtMs  int64
	Job   JobID
	Queue string
	// From is unspecified for a new job.
	From, To logv1.State
	// Change is the effect on the queue's backlog, and Backlog is the result.
	Change, Backlog Backlog
	// SpanMs is how long the job was pending if an attempt starts, or how long the attempt ran if
	// one ends.
	SpanMs int64
	// AttemptFailed is true if an attempt failed, timed out or lost its lease.
	AttemptFailed bool
}

func (m *machine) Observe(observer func(Transition)) { m.observer = observer }

// observe is called before the new record is counted. old is nil for a new job.
func (m *machine) observe(q *queueLive, old *jobRec, j *logv1.Job) {
	var before *logv1.Job
	if old != nil {
		before = old.Job
	}
	t := Transition{AtMs: m.wall, Job: JobID(j.Id), Queue: j.Queue, From: before.GetState(), To: j.State}
	if t.From == t.To {
		return
	}
	t.Change.count(before, -1)
	t.Change.count(j, 1)
	t.Backlog = q.backlog()
	t.Backlog.Add(t.Change, 1)
	switch {
	case t.To == running:
		t.SpanMs = m.waited(before)
	case t.From == running:
		t.SpanMs = max(0, m.wall-before.GetStartedMs())
		t.AttemptFailed = j.Charged > before.GetCharged() || t.To == failed || t.To == timedOut
	}
	m.observer(t)
}
