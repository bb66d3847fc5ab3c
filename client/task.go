package fairlane

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/fairlane-scheduler/fairlane/client/internal/testhook"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Task binds a job kind to the types of its arguments and result. Share one value between producers
// and workers so that they agree on the types. Both types are encoded as JSON, except [Raw].
// Strings must be valid UTF-8. In a value of type any, an integer beyond 2^53 arrives as a
// json.Number, and every other number as a float64.
type Task[A, R any] struct {
	kind     string
	defaults *[]EnqueueOption // a pointer keeps tasks comparable; nil: none
}

// Define returns the task for a job kind. The kind is 1 to 128 bytes of UTF-8.
// [Task.WithDefaults] adds default options.
func Define[A, R any](kind string) Task[A, R] { return Task[A, R]{kind: kind} }

// WithDefaults returns a copy of the task whose jobs have these options, whether they are enqueued,
// built with New or scheduled. The options of a call override them, except that labels are merged
// and an empty queue or user counts as not given.
//
//	var Resize = fairlane.Define[Args, Thumb]("resize").WithDefaults(fairlane.To("images"))
func (t Task[A, R]) WithDefaults(options ...EnqueueOption) Task[A, R] {
	t.defaults = new(slices.Clone(t.options(options)))
	return t
}

// options combines the task's defaults with the options of one call.
func (t Task[A, R]) options(given []EnqueueOption) []EnqueueOption {
	if t.defaults == nil {
		return given
	}
	defaults, given := *t.defaults, slices.Clone(given)
	return []EnqueueOption{func(j *fairlanev1.NewJob) {
		applyOptions(j, defaults)
		queue, user, delay, runAt := j.GetQueue(), j.GetUser(), j.GetDelayMs(), j.GetRunAtMs()
		applyOptions(j, given)
		j.Queue, j.User = cmp.Or(j.GetQueue(), queue), cmp.Or(j.GetUser(), user)
		// Delay and RunAt exclude each other, so each overrides the other's default.
		if runAt == 0 && j.GetRunAtMs() != 0 && j.GetDelayMs() == delay {
			j.DelayMs = 0
		} else if delay == 0 && j.GetDelayMs() != 0 && j.GetRunAtMs() == runAt {
			j.RunAtMs = 0
		}
	}}
}

// Kind returns the task's job kind.
func (t Task[A, R]) Kind() string { return t.kind }

// New builds a job for [Client.EnqueueMany] or [Producer.Send].
func (t Task[A, R]) New(args A, options ...EnqueueOption) NewJob {
	return NewJob{Kind: t.kind, Args: args, Options: t.options(options)}
}

// Enqueue adds one job of this task through a [Client] or a [Producer].
func (t Task[A, R]) Enqueue(ctx context.Context, c Enqueuer, args A, options ...EnqueueOption) (*TaskHandle[R], error) {
	h, err := c.Enqueue(ctx, t.kind, args, t.options(options)...)
	if err != nil {
		return nil, err
	}
	return &TaskHandle[R]{h}, nil
}

// TaskHandle is a [Handle] with a typed result.
type TaskHandle[R any] struct{ *Handle }

// Wait blocks until the job finishes and returns its result. If the job did not succeed, the error
// is a [*JobError] that matches [ErrFailed], [ErrTimedOut] or [ErrCancelled].
func (h *TaskHandle[R]) Wait(ctx context.Context) (R, error) {
	job, err := h.client.waitResult(ctx, h.ID)
	if err == nil {
		err = h.client.openResult(ctx, job) // the arguments can be large, and are not needed
	}
	if err != nil {
		var none R
		return none, err
	}
	return ResultOf[R](job)
}

// JobMeta describes the job and the attempt that a handler is running.
type JobMeta struct {
	ID    JobID
	Kind  string
	Queue string
	User  string
	// Origin is the ID of the first job in this job's place in a chain or batch; see [OriginOf].
	Origin JobID
	// Fence is this attempt's fencing token. Pass it to external systems so that they can reject
	// writes with a lower token.
	Fence Fence
	// Attempt is the number of times that the job has been claimed, starting at 1. It includes
	// claims that do not count toward MaxAttempts, so it can exceed it.
	Attempt     int
	MaxAttempts int
	// Charged is the number of earlier attempts that count toward MaxAttempts. Snoozed and released
	// ones do not.
	Charged int
	// LastAttempt reports whether a failure of this attempt uses up MaxAttempts. Like Charged, it
	// describes the start of the attempt. Saving a step can renew the attempts, which
	// [JobMeta.WillRetry] takes into account.
	LastAttempt bool
	Priority    int32
	// MemoryBytes and Needs are the memory and the counted resources that are reserved for the job.
	// It is up to the handler to stay within them.
	MemoryBytes uint64
	Needs       map[string]uint32
	// Devices has this attempt's indexes of each resource that it needs, such as {"gpu": [0, 3]}.
	// No other attempt on this worker gets them until the handler has returned. See [MaxDevices].
	Devices map[string][]int
	// LimitedBy lists the job's limits as "name" or "name:key", including those of its queue. Cost
	// is the estimate that they were charged for this attempt; see [JobMeta.SetCost].
	LimitedBy []string
	Cost      int64
	// Affinity names what the job needs loaded, such as a model.
	Affinity string
	Labels   map[string]string
	// Lane is the lane's index among the worker's lanes, and LaneText its definition, such as
	// "manual>*:4".
	Lane     int
	LaneText string
	// Coordinator is the job's coordinator, if any.
	Coordinator string
	// Schedule is the schedule that enqueued the job. It is empty for other jobs, including manual
	// retries.
	Schedule string
	// FireTime is the planned time of a scheduled run, in UTC. It is the same for every attempt,
	// however late it runs, and zero if no schedule enqueued the job.
	FireTime time.Time
	// FireCause is the reason that a schedule enqueued the job, if one did.
	FireCause FireCause
	// Trace is the trace context that the job was enqueued with, or zero. See [Trace].
	Trace TraceContext
	// Batch is the batch that the job is a member of, or 0.
	Batch JobID
	// Prerequisites counts the jobs that this job waited for, or is nil. See [JobMeta.Results].
	Prerequisites *Prerequisites

	client  *Client     // nil: made by hand
	results []*JobInfo  // set by WithResults
	output  *output     // nil: made by hand
	actual  *actualCost // nil: made by hand
	resume  *resumeSlot // nil: made by hand

	recorder testhook.Recorder // set only by fairlanetest.Run
}

// WillRetry reports whether the job runs again if the handler returns err, unless it is cancelled or
// expires first.
func (m JobMeta) WillRetry(err error) bool {
	if errors.Is(err, ErrSnoozed) || errors.Is(err, ErrGivenBack) || errors.Is(err, ErrDraining) {
		return true
	}
	_, permanent := errors.AsType[*DiscardError](err)
	return err != nil && !permanent && !errors.Is(err, ErrChildFailed) && !m.isLast()
}

// isLast is LastAttempt, updated for the steps that this attempt has saved.
func (m JobMeta) isLast() bool {
	renewed := m.resume != nil && m.resume.renewed.Load()
	return m.LastAttempt && (!renewed || m.MaxAttempts <= 1)
}

// Job is the argument of a typed handler.
type Job[A any] struct {
	JobMeta
	Args A
}

// RawJob is the argument of an untyped handler.
type RawJob struct {
	JobMeta
	// Payload is the payload as it was enqueued.
	Payload []byte
	// JSON reports whether the payload was enqueued as JSON.
	JSON bool
}

// RawHandler is an untyped handler. It returns the job's result, which is limited to 1 MiB without
// a [Store].
type RawHandler func(ctx context.Context, job *RawJob) ([]byte, error)

// Handle registers f as w's handler for this task. See [Worker] for the meaning of the context and
// the error. A job whose arguments cannot be decoded fails permanently. Handle panics if the kind
// already has a handler or Run was already called.
func (t Task[A, R]) Handle(w *Worker, f func(ctx context.Context, job *Job[A]) (R, error)) {
	w.HandleFunc(t.kind, func(ctx context.Context, raw *RawJob) ([]byte, error) {
		job := &Job[A]{JobMeta: raw.JobMeta}
		if data, ok := any(&job.Args).(*Raw); ok {
			*data = raw.Payload
		} else if len(raw.Payload) > 0 {
			if err := unmarshal(raw.Payload, &job.Args); err != nil {
				// Another attempt would read the same bytes.
				return nil, Discard(fmt.Errorf("arguments of %q: %w", t.kind, err))
			}
		}
		result, err := f(ctx, job)
		if err != nil {
			return nil, err
		}
		if data, ok := any(result).(Raw); ok {
			return data, nil
		}
		out, err := marshal(result)
		if errors.Is(err, errNotUTF8) { // the work is done, so this must not fail the job
			w.warnOnce(&raw.JobMeta, "the result is stored with U+FFFD in place of its invalid bytes", "err", err)
			return bytes.ToValidUTF8(out, []byte("\uFFFD")), nil
		}
		if err != nil {
			return nil, Discard(fmt.Errorf("result of %q: %w", t.kind, err))
		}
		return out, nil
	})
}

// fillRaw writes the claim as an untyped handler sees it.
func fillRaw(out *RawJob, c *fairlanev1.Claim, laneText string) {
	j := c.GetJob()
	out.JobMeta = JobMeta{
		ID: JobID(j.GetId()), Origin: OriginOf(j), Kind: j.GetKind(), Queue: j.GetQueue(), User: j.GetUser(),
		Fence: Fence(c.GetFence()), Attempt: int(j.GetAttempt()), MaxAttempts: int(j.GetMaxAttempts()),
		Charged: int(j.GetCharged()), LastAttempt: j.GetCharged()+1 >= j.GetMaxAttempts(),
		Priority: j.GetPriority(), MemoryBytes: j.GetMemoryBytes(), Needs: j.GetOptions().GetNeeds(), Labels: j.GetLabels(),
		LimitedBy: j.GetOptions().GetLimitedBy(), Cost: 1, Affinity: j.GetOptions().GetAffinity(),
		Lane: int(c.GetLane()), LaneText: laneText,
		Coordinator: j.GetCoordinator(), Schedule: j.GetSchedule(), FireCause: FireCause(j.GetFireCause()),
		Trace: TraceContext{Traceparent: j.GetTrace().GetTraceparent(), Tracestate: j.GetTrace().GetTracestate()},
		Batch: JobID(j.GetOptions().GetBatch()), Prerequisites: j.GetPrerequisites(),
	}
	if o := j.GetOptions(); o != nil && o.Cost != nil {
		out.Cost = o.GetCost()
	}
	if j.GetFireMs() != 0 {
		out.FireTime = time.UnixMilli(j.GetFireMs()).UTC()
	}
	switch p := j.GetPayload().(type) {
	case *fairlanev1.Job_Json:
		out.Payload, out.JSON = []byte(p.Json), true
	case *fairlanev1.Job_Data:
		out.Payload = p.Data
	}
}

// maxErrorBytes of a reported error; the cluster takes no more.
const maxErrorBytes = 16 << 10

// PanicError is the failure of a handler or middleware that panicked.
type PanicError struct {
	Value any
	Stack []byte
}

func (e *PanicError) Error() string { return fmt.Sprintf("panic: %v\n\n%s", e.Value, e.Stack) }

// setOutcome writes what a handler returned into the request.
func setOutcome(req *fairlanev1.FinishRequest, result []byte, err error) {
	if err == nil {
		req.Outcome = &fairlanev1.FinishRequest_Success{Success: &fairlanev1.Success{Result: result}}
		return
	}
	if s, ok := errors.AsType[*suspension](err); ok {
		req.Outcome = &fairlanev1.FinishRequest_Suspend{Suspend: s.request}
		return
	}
	if s, ok := errors.AsType[*SnoozeError](err); ok {
		req.Outcome = &fairlanev1.FinishRequest_Snooze{Snooze: &fairlanev1.Snooze{DelayMs: max(s.Delay, 0).Milliseconds(), Limit: cut(s.Limit, maxErrorBytes)}}
		return
	}
	failure := &fairlanev1.Failure{Error: cut(err.Error(), maxErrorBytes)}
	if child, ok := errors.AsType[*ChildError](err); ok {
		failure.Discard, failure.Cause = true, uint64(child.ID)
	} else if _, ok := errors.AsType[*DiscardError](err); ok {
		failure.Discard = true
	} else if r, ok := errors.AsType[*RetryAfterError](err); ok {
		ms := max(r.Delay, 0).Milliseconds()
		failure.RetryAfterMs = &ms
	}
	req.Outcome = &fairlanev1.FinishRequest_Failure{Failure: failure}
}

// cut shortens text to at most limit bytes of valid UTF-8.
func cut(text string, limit int) string {
	if len(text) > limit {
		for limit > 0 && !utf8.RuneStart(text[limit]) {
			limit--
		}
		text = text[:limit]
	}
	if !utf8.ValidString(text) {
		return cut(string([]rune(text)), limit) // invalid bytes become U+FFFD
	}
	return text
}
