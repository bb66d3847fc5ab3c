package fairlane

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/fairlane-scheduler/fairlane/internal/notices"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// maxMany is how many jobs one call may enqueue.
const maxMany = 1000

// EnqueueOption configures where, when and how a job runs. Retry and timeout options that are not
// set are inherited from the queue, then from the cluster. docs/options.md lists the defaults. A
// nil option is ignored.
type EnqueueOption func(*fairlanev1.NewJob)

// To sets the queue. A queue name has up to 64 letters, digits and underscores, and hyphens
// or dots between them. The default queue is "default".
func To(queue string) EnqueueOption { return func(j *fairlanev1.NewJob) { j.Queue = queue } }

// AsUser sets the user that the job belongs to, for fair scheduling. The name is at most 128 bytes.
func AsUser(user string) EnqueueOption { return func(j *fairlanev1.NewJob) { j.User = user } }

// Priority sets the job's priority. Higher values run first: among the same user's jobs in a
// round-robin queue, and among all jobs in a FIFO queue. The default is 0.
func Priority(p int32) EnqueueOption { return func(j *fairlanev1.NewJob) { j.Priority = p } }

// InsertFront puts the job ahead of the user's other jobs in the queue (ahead of all jobs in a FIFO
// queue), and ahead of all jobs that are waiting for its coordinator.
func InsertFront() EnqueueOption { return func(j *fairlanev1.NewJob) { j.InsertFront = true } }

// Delay keeps the job from running until d has passed, with millisecond precision. It cannot be
// combined with [RunAt].
func Delay(d time.Duration) EnqueueOption {
	return func(j *fairlanev1.NewJob) { j.DelayMs = d.Milliseconds() }
}

// RunAt keeps the job from running until t, according to the cluster's clock and with millisecond
// precision. The zero time has no effect.
func RunAt(t time.Time) EnqueueOption {
	if t.IsZero() {
		return noOption
	}
	return func(j *fairlanev1.NewJob) { j.RunAtMs = t.UnixMilli() }
}

// IdempotencyKey deduplicates enqueues. For 24 hours by default, enqueueing the same job again with the same
// user and key returns the original job, and enqueueing a different job fails with [ErrKeyReused].
// The key is at most 256 bytes.
func IdempotencyKey(key string) EnqueueOption {
	return func(j *fairlanev1.NewJob) { j.IdempotencyKey = key }
}

// Memory sets the memory that the job needs, in bytes. Its lane and its worker reserve this amount
// while it runs.
func Memory(bytes uint64) EnqueueOption { return func(j *fairlanev1.NewJob) { j.MemoryBytes = bytes } }

// Labels adds labels to the job. A job has at most 16, and each key and value is at most 128 bytes.
// Multiple Labels options are merged.
func Labels(labels map[string]string) EnqueueOption {
	return func(j *fairlanev1.NewJob) {
		if j.Labels == nil {
			j.Labels = map[string]string{}
		}
		maps.Copy(j.Labels, labels)
	}
}

// TraceContext is a W3C Trace Context: the values of the headers traceparent and tracestate.
type TraceContext struct {
	Traceparent string
	Tracestate  string
}

// Trace attaches a trace context, which the handler finds in [JobMeta.Trace]. It does not affect
// [IdempotencyKey]. An invalid value is dropped, and so is any value in a schedule or on a cluster
// with nodes of an older release.
func Trace(t TraceContext) EnqueueOption {
	return func(j *fairlanev1.NewJob) {
		j.Trace = nil
		if t.Traceparent != "" {
			// Protobuf cannot encode invalid UTF-8. The cluster drops a value with the replacement.
			j.Trace = &fairlanev1.TraceContext{
				Traceparent: strings.ToValidUTF8(t.Traceparent, "\uFFFD"), Tracestate: strings.ToValidUTF8(t.Tracestate, "\uFFFD"),
			}
		}
	}
}

// MaxAttempts sets the maximum number of attempts, including the first. Zero has no effect.
func MaxAttempts(n int32) EnqueueOption {
	if n == 0 {
		return noOption
	}
	return limit(func(l *fairlanev1.JobLimits) { l.MaxAttempts = &n })
}

// Lease sets how long a claim stays valid without a heartbeat (at least 3s) and the interval
// between heartbeats (at least 1s and at most a third of the lease). A zero value has no effect.
func Lease(lease, heartbeat time.Duration) EnqueueOption {
	return limit(func(l *fairlanev1.JobLimits) {
		if lease != 0 {
			l.LeaseMs = millis(lease)
		}
		if heartbeat != 0 {
			l.HeartbeatMs = millis(heartbeat)
		}
	})
}

// MaxRun sets the timeout for each attempt. Heartbeats do not extend it. Zero means no timeout.
// A handler's context reports it as its deadline, and is cancelled with [ErrAttemptTimedOut].
func MaxRun(d time.Duration) EnqueueOption {
	return limit(func(l *fairlanev1.JobLimits) { l.MaxRunMs = millis(d) })
}

// Backoff configures exponential backoff between failed attempts: the delay before the first retry,
// each further delay as a percentage of the previous one (200 doubles it), and the maximum delay.
// If all three are zero, it has no effect.
func Backoff(first time.Duration, factorPercent int32, most time.Duration) EnqueueOption {
	if first == 0 && factorPercent == 0 && most == 0 {
		return noOption
	}
	return limit(func(l *fairlanev1.JobLimits) {
		l.BackoffFirstMs, l.BackoffFactorPercent, l.BackoffMostMs = millis(first), &factorPercent, millis(most)
	})
}

// MaxBackoff sets the maximum delay between attempts, and leaves the rest of the backoff unchanged.
// [Backoff] sets the same value; as with all options, the last one wins.
func MaxBackoff(d time.Duration) EnqueueOption {
	return limit(func(l *fairlanev1.JobLimits) { l.BackoffMostMs = millis(d) })
}

// FailOnTimeout makes the job finish as timed out when its lease expires or it exceeds [MaxRun]. By
// default such an attempt is retried.
func FailOnTimeout() EnqueueOption {
	return limit(func(l *fairlanev1.JobLimits) { l.OnTimeout = fairlanev1.OnTimeout_ON_TIMEOUT_FAIL.Enum() })
}

// ExclusionWindow sets how long a retry avoids the worker that failed or lost the job, if another
// worker can run it. Zero disables the exclusion.
func ExclusionWindow(d time.Duration) EnqueueOption {
	return limit(func(l *fairlanev1.JobLimits) { l.ExclusionWindowMs = millis(d) })
}

func noOption(*fairlanev1.NewJob) {}

func applyOptions(m *fairlanev1.NewJob, options []EnqueueOption) {
	for _, option := range options {
		if option != nil {
			option(m)
		}
	}
}

func limit(set func(*fairlanev1.JobLimits)) EnqueueOption {
	return func(j *fairlanev1.NewJob) {
		if j.Limits == nil {
			j.Limits = &fairlanev1.JobLimits{}
		}
		set(j.Limits)
	}
}

func millis(d time.Duration) *int64 {
	ms := d.Milliseconds()
	return &ms
}

// Raw is a payload or result that is sent as bytes instead of being encoded as JSON.
type Raw []byte

// NewJob describes a job to enqueue. [Task.New] builds one with type checking. Args is encoded as
// JSON unless it is a [Raw].
type NewJob struct {
	Kind    string
	Args    any
	Options []EnqueueOption
}

func (j NewJob) message() (*fairlanev1.NewJob, error) {
	m := &fairlanev1.NewJob{Kind: j.Kind}
	switch args := j.Args.(type) {
	case nil:
	case Raw:
		m.Payload = &fairlanev1.NewJob_Data{Data: args}
	default:
		text, err := marshal(args)
		if err != nil {
			return nil, &Error{Reason: ErrInvalidArgument, Code: "FL1501", Message: fmt.Sprintf("arguments of %q: %v", j.Kind, err),
				Metadata: map[string]string{"field": "job.json", "code": "FL1501"}, cause: err}
		}
		m.Payload = &fairlanev1.NewJob_Json{Json: string(text)}
	}
	applyOptions(m, j.Options)
	return m, checkText(m)
}

// message is the job as it is sent.
func (c *Client) message(ctx context.Context, j NewJob) (*fairlanev1.NewJob, error) {
	m, err := j.message()
	if err != nil {
		return nil, err
	}
	return m, c.seal(ctx, m)
}

// seal checks that the cluster can take a job, and passes its payload through the codec and the store.
func (c *Client) seal(ctx context.Context, m *newJobMessage) error {
	if len(m.GetOptions().GetAfterPositions()) > 0 {
		if err := c.requireRepair(ctx, "a chain"); err != nil {
			return err
		}
	}
	if m.GetOptions() != nil {
		if err := c.checkSupported(ctx, m.GetOptions()); err != nil {
			return err
		}
	}
	if err := c.sealJob(ctx, m, c.store); err != nil {
		return err
	}
	if m.GetJson() != "" {
		return checkSize("job.json", len(m.GetJson()))
	}
	return checkSize("job.data", len(m.GetData()))
}

// checkText refuses what cannot be sent at all: the encoder takes no text that is not UTF-8, and its error would look like a
// broken connection.
func checkText(m *fairlanev1.NewJob) error {
	check := func(field, text string, err error) error {
		if err != nil || utf8.ValidString(text) {
			return err
		}
		return invalidArgument(field, "is not valid UTF-8; use Raw to send a binary payload")
	}
	err := check("job.kind", m.GetKind(), nil)
	err = check("job.queue", m.GetQueue(), err)
	err = check("job.user", m.GetUser(), err)
	err = check("job.idempotency_key", m.GetIdempotencyKey(), err)
	err = check("job.coordinator", m.GetCoordinator(), err)
	for key, value := range m.GetLabels() {
		err = check("job.labels", value, check("job.labels", key, err))
	}
	if err == nil && m.GetOptions() != nil {
		return checkEncodes("job.options", m.GetOptions())
	}
	return err
}

// Enqueue adds one job. If it returns nil, the job is stored on disk on a majority of nodes.
// Concurrent calls are batched automatically. If ctx is done first, [ErrUnknownOutcome] means that
// the job may have been added anyway.
func (c *Client) Enqueue(ctx context.Context, kind string, args any, options ...EnqueueOption) (*Handle, error) {
	job := NewJob{Kind: kind, Args: args, Options: options}
	if len(c.enqueueLayers) > 0 {
		return c.aroundOne(ctx, job, c.enqueueOne)
	}
	return c.enqueueOne(ctx, job)
}

func (c *Client) enqueueOne(ctx context.Context, j NewJob) (*Handle, error) {
	job, err := c.prepare(ctx, j, nil)
	switch {
	case err != nil:
		return nil, err
	case job.settled != nil:
		return job.settled.Handle, job.settled.Err
	case job.callback != nil || job.refill != nil:
		outcomes, err := c.sendList(ctx, []prepared{job}, false)
		if _, bad := badJob(err, 1); bad {
			err = aboutOneJob(err, 0)
		}
		if err != nil {
			return nil, err
		}
		return outcomes[0].Handle, outcomes[0].Err
	case c.shared == nil || payloadBytes(job.message) > mostSharedBytes || notices.Wanted(ctx): // a shared request has another context
		return c.enqueueAlone(ctx, job.message, false)
	}
	return c.enqueueShared(ctx, job.message)
}

// enqueueAlone makes a call for one job. unknown: a former call may have added it, which its key then tells.
func (c *Client) enqueueAlone(ctx context.Context, job *newJobMessage, unknown bool) (*Handle, error) {
	how := change{keyed: job.GetIdempotencyKey() != "", unknown: unknown}
	res, err := sendChange(ctx, c, how, (*node).Enqueue, func(r *fairlanev1.Repeat) *fairlanev1.EnqueueRequest {
		return &fairlanev1.EnqueueRequest{Job: job, Repeat: r}
	})
	if err != nil {
		return nil, err
	}
	c.warnOfEnqueue(ctx, res.GetId(), res.GetWarning())
	return &Handle{ID: JobID(res.GetId()), Deduplicated: res.GetDeduplicated(), client: c}, nil
}
