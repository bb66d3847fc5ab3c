package fsm

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// HistoryDepth says how far back a queue's finished jobs are complete. Retention and eviction have
// removed nothing of the jobs that finished from these times on. 0: they have removed nothing at all.
type HistoryDepth struct {
	// JobsSinceMs is for the records of all jobs, ValuesSinceMs for their payloads, results and
	// output, and FailuresSinceMs for the jobs that failed, timed out or were cancelled by a prerequisite.
	JobsSinceMs, ValuesSinceMs, FailuresSinceMs int64
}

// noteRemoval is called before a job loses its values, or is deleted, without a caller's request.
func (f *facts) noteRemoval(j *logv1.Job, deleted bool) {
	if f.rules < formatFull {
		return
	}
	before, _ := f.depths.Get(j.Queue)
	d, since := before, min(j.FinishedMs+1, f.wall) // the clock may have been set back
	if d.ValuesSinceMs = max(d.ValuesSinceMs, since); deleted {
		d.JobsSinceMs = max(d.JobsSinceMs, since)
	}
	if needsRepair(j) {
		d.FailuresSinceMs = max(d.FailuresSinceMs, since)
	}
	if d != before {
		f.depths.Set(j.Queue, d)
	}
}

// clampDepths follows a clock that was set back.
func (f *facts) clampDepths() {
	for _, name := range f.depths.Keys() {
		d, _ := f.depths.Get(name)
		f.depths.Set(name, HistoryDepth{min(d.JobsSinceMs, f.wall), min(d.ValuesSinceMs, f.wall), min(d.FailuresSinceMs, f.wall)})
	}
}

// withDepth returns a queue's record for a snapshot.
func (f *facts) withDepth(q *logv1.QueueRecord) *logv1.QueueRecord {
	if d, any := f.depths.Get(q.GetName()); any {
		q = proto.CloneOf(q)
		q.JobsSinceMs, q.ValuesSinceMs, q.FailuresSinceMs = d.JobsSinceMs, d.ValuesSinceMs, d.FailuresSinceMs
	}
	return q
}

// loadDepth is the inverse of withDepth.
func (f *facts) loadDepth(q *logv1.QueueRecord) {
	if d := (HistoryDepth{q.JobsSinceMs, q.ValuesSinceMs, q.FailuresSinceMs}); d != (HistoryDepth{}) {
		f.depths.Load(q.GetName(), d)
		q.JobsSinceMs, q.ValuesSinceMs, q.FailuresSinceMs = 0, 0, 0
	}
}

func (i *insight) Gap(f JobFilter) (queue string, untilMs int64) {
	if f.FinishedFrom == 0 {
		return "", 0
	}
	queues := narrowed(f.Queue, f.Within.Queues)
	onlyFailures := len(f.States) > 0 && !slices.ContainsFunc(f.States, func(s logv1.State) bool { return !isFailure(s) })
	i.depths.Ascend(f.Within.QueuePrefix, func(name string, d HistoryDepth) bool {
		if !strings.HasPrefix(name, f.Within.QueuePrefix) {
			return false
		}
		since := d.JobsSinceMs
		if onlyFailures {
			since = d.FailuresSinceMs
		}
		if since > max(f.FinishedFrom, untilMs) && (queues == nil || slices.Contains(queues, name)) {
			queue, untilMs = name, since
		}
		return i.spend(1)
	})
	return queue, untilMs
}
