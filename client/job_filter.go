package fairlane

import (
	"cmp"
	"context"
	"iter"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/internal/compat"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// JobFilter selects the jobs that meet all of its conditions. The zero value has none, and each
// method returns a copy with one condition set:
//
//	fairlane.JobFilter{}.Queue("mail").ErrorContains("timeout")
//
// A condition with an empty value makes a call fail with [ErrInvalidArgument], so that an unset
// variable cannot widen a selection.
type JobFilter struct {
	filter *fairlanev1.JobFilter
	err    error
}

func (f JobFilter) with(field string, empty bool, set func(*fairlanev1.JobFilter)) JobFilter {
	f.filter = proto.CloneOf(cmp.Or(f.filter, &fairlanev1.JobFilter{}))
	set(f.filter)
	if empty {
		f.err = invalidArgument("filter."+field, "is empty, which would not restrict the selection; pass a value, or omit the condition")
	}
	return f
}

// Queue selects the jobs of a queue.
func (f JobFilter) Queue(name string) JobFilter {
	return f.with("queue", name == "", func(m *fairlanev1.JobFilter) { m.Queue = name })
}

// User selects the jobs of a user.
func (f JobFilter) User(name string) JobFilter {
	return f.with("user", name == "", func(m *fairlanev1.JobFilter) { m.User = name })
}

// Kind selects the jobs of a kind.
func (f JobFilter) Kind(kind string) JobFilter {
	return f.with("kind", kind == "", func(m *fairlanev1.JobFilter) { m.Kind = kind })
}

// States selects the jobs in any of these states.
func (f JobFilter) States(states ...State) JobFilter {
	return f.with("states", len(states) == 0, func(m *fairlanev1.JobFilter) { m.States = slices.Clone(states) })
}

// Labels selects the jobs with all of these labels.
func (f JobFilter) Labels(labels map[string]string) JobFilter {
	return f.with("labels", len(labels) == 0, func(m *fairlanev1.JobFilter) { m.Labels = maps.Clone(labels) })
}

// Schedule selects the jobs that a schedule enqueued.
func (f JobFilter) Schedule(name string) JobFilter {
	return f.with("schedule", name == "", func(m *fairlanev1.JobFilter) { m.Schedule = name })
}

// EnqueuedFrom selects the jobs that were enqueued at or after t.
func (f JobFilter) EnqueuedFrom(t time.Time) JobFilter {
	return f.with("enqueued_from_ms", t.IsZero(), func(m *fairlanev1.JobFilter) { m.EnqueuedFromMs = t.UnixMilli() })
}

// EnqueuedBefore selects the jobs that were enqueued before t.
func (f JobFilter) EnqueuedBefore(t time.Time) JobFilter {
	return f.with("enqueued_before_ms", t.UnixMilli() <= 0, func(m *fairlanev1.JobFilter) { m.EnqueuedBeforeMs = t.UnixMilli() })
}

// FinishedFrom selects the jobs that finished at or after t.
func (f JobFilter) FinishedFrom(t time.Time) JobFilter {
	return f.with("finished_from_ms", t.UnixMilli() <= 0, func(m *fairlanev1.JobFilter) { m.FinishedFromMs = t.UnixMilli() })
}

// FinishedBefore selects the jobs that finished before t.
func (f JobFilter) FinishedBefore(t time.Time) JobFilter {
	return f.with("finished_before_ms", t.UnixMilli() <= 0, func(m *fairlanev1.JobFilter) { m.FinishedBeforeMs = t.UnixMilli() })
}

// IDs selects up to 1,000 jobs by ID.
func (f JobFilter) IDs(ids ...JobID) JobFilter {
	return f.with("ids", len(ids) == 0, func(m *fairlanev1.JobFilter) {
		m.Ids = make([]uint64, len(ids))
		for i, id := range ids {
			m.Ids[i] = uint64(id)
		}
	})
}

// IdempotencyKey selects the jobs that currently hold this key. Each user has at most one.
func (f JobFilter) IdempotencyKey(key string) JobFilter {
	return f.with("idempotency_key", key == "", func(m *fairlanev1.JobFilter) { m.IdempotencyKey = key })
}

// Worker selects the jobs that a worker is running or ran last.
func (f JobFilter) Worker(name string) JobFilter {
	return f.with("worker", name == "", func(m *fairlanev1.JobFilter) { m.Worker = name })
}

// ErrorContains selects the jobs whose last error contains text, ignoring case.
func (f JobFilter) ErrorContains(text string) JobFilter {
	return f.with("error_contains", text == "", func(m *fairlanev1.JobFilter) { m.ErrorContains = text })
}

// Retrying selects the scheduled jobs that have a failed attempt.
func (f JobFilter) Retrying() JobFilter {
	return f.with("retrying", false, func(m *fairlanev1.JobFilter) { m.Retrying = true })
}

// Batch selects the members of a batch.
func (f JobFilter) Batch(id JobID) JobFilter {
	return f.with("batch", id == 0, func(m *fairlanev1.JobFilter) { m.Batch = uint64(id) })
}

// Parent selects the children of a job.
func (f JobFilter) Parent(id JobID) JobFilter {
	return f.with("parent", id == 0, func(m *fairlanev1.JobFilter) { m.Parent = uint64(id) })
}

// Suspended selects the jobs that wait for their children, a signal or a sleep.
func (f JobFilter) Suspended() JobFilter {
	return f.with("suspended", false, func(m *fairlanev1.JobFilter) { m.Suspended = true })
}

// Signal selects the suspended jobs that wait for the signal with this name.
func (f JobFilter) Signal(name string) JobFilter {
	return f.with("signal", name == "", func(m *fairlanev1.JobFilter) { m.Signal = name })
}

// NotRetried selects the jobs that have no manual retry. With States, it selects the open failures.
func (f JobFilter) NotRetried() JobFilter {
	return f.with("not_retried", false, func(m *fairlanev1.JobFilter) { m.NotRetried = true })
}

func (c *Client) checkFilter(ctx context.Context, f JobFilter) error {
	if err := cmp.Or(f.err, checkEncodes("filter", f.filter)); err != nil {
		return err
	}
	rejects, err := compat.RejectsFinishTime(ctx, f.filter, func() (*fairlanev1.StatusResponse, error) {
		return read(ctx, c, attemptLimit, (*node).Status, &fairlanev1.StatusRequest{})
	})
	if err != nil {
		return err
	}
	if rejects {
		return &Error{Reason: ErrClusterTooOld, Code: "FL1109", Message: compat.FinishTimeTooOld, Metadata: map[string]string{"code": "FL1109"}}
	}
	if name := compat.TimelineFilter(f.filter); name != "" {
		return c.requireTimeline(ctx, name)
	}
	if f.filter.GetParent() != 0 {
		return c.requireRepair(ctx, "the filter parent")
	}
	if name := compat.NewFilter(f.filter); name != "" {
		return c.requireCurrent(ctx, "the filter "+name)
	}
	return nil
}

// Jobs yields the matching jobs, newest first, without their payloads and results. It sends as many
// bounded requests as the whole search needs, to a node whose state can be slightly stale. If a
// request fails, the last element carries the error.
func (c *Client) Jobs(ctx context.Context, f JobFilter) iter.Seq2[*JobInfo, error] {
	return pages(func(before uint64) ([]*JobInfo, uint64, error) {
		if err := c.checkFilter(ctx, f); err != nil {
			return nil, 0, err
		}
		res, err := read(ctx, c, attemptLimit, (*node).List, &fairlanev1.ListRequest{Filter: f.filter, BeforeId: before, Limit: maxListed})
		return res.GetJobs(), res.GetNextBeforeId(), err
	}, func(next, before uint64) bool { return before == 0 || next < before })
}
