package fairlanetest

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"math"
	"strings"
	"sync"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/client/internal/testhook"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Outcome says how a handler ended its attempt.
type Outcome string

// The outcomes of an attempt.
const (
	Succeeded  Outcome = "succeeded"
	Failed     Outcome = "failed"      // any other error
	Panicked   Outcome = "panicked"    // a cluster treats it as Failed; the error is a *fairlane.PanicError
	RetryAfter Outcome = "retry_after" // fairlane.RetryAfter
	Discarded  Outcome = "discarded"   // fairlane.Discard, or arguments or a result that cannot be sent
	Snoozed    Outcome = "snoozed"     // fairlane.Snooze or fairlane.RateLimited
	GivenBack  Outcome = "given_back"  // fairlane.GiveBack
	Suspended  Outcome = "suspended"   // the job waits for its children, a signal or a sleep
)

// Progress is one progress report.
type Progress struct {
	Fraction float64
	Message  string
}

// Recording is what a handler did in one attempt.
type Recording[R any] struct {
	Outcome Outcome
	// Result is what [fairlane.TaskHandle.Wait] would return after a success.
	Result R
	// Err is the handler's error. After a success, it is set only if Result cannot be decoded.
	Err error
	// WillRetry reports whether a cluster would run the job again.
	WillRetry bool
	// Delay is the argument of RetryAfter, Snooze or RateLimited, and Limit that of RateLimited.
	Delay time.Duration
	Limit string
	// Signal is the signal that a suspended job waits for, with Delay as its timeout. It is empty if
	// the job waits only for its children, or for a sleep of length Delay.
	Signal string
	// Output is everything that the handler wrote.
	Output string
	// Progress has every report, although a worker sends at most four per second.
	Progress []Progress
	// Cost is the total of SetCost and AddCost, or else the job's estimate.
	Cost int64
}

const defaultMaxAttempts = 4 // of a new cluster

// Run calls a handler once, in the calling goroutine and without a cluster. The arguments and the
// result are encoded and decoded as in a real job. No middleware, codec or store applies; use
// [Start] to test those.
//
// Zero fields of the job get the values of a first attempt with default options. To test a retry,
// set Attempt: the earlier attempts count as failed unless Charged is set, and LastAttempt follows
// from MaxAttempts. To test a cancellation, a timeout or a lost lease, cancel ctx with the cause
// [fairlane.ErrCancelled], [fairlane.ErrAttemptTimedOut] or [fairlane.ErrClaimLost].
//
// The job starts without checkpoints; see [Resume].
func Run[A, R any](ctx context.Context, handler func(context.Context, *fairlane.Job[A]) (R, error), job fairlane.Job[A]) Recording[R] {
	return Resume(ctx, &Checkpoints{}, handler, job)
}

// Resume is like [Run], but the job reads and writes saved. Call it again to run the job's next
// attempt. Unless the job says which attempt it is, the attempts are counted as in a cluster, except
// that no step renews them. If the job is suspended and none of its waits is over, its first sleep ends.
func Resume[A, R any](ctx context.Context, saved *Checkpoints, handler func(context.Context, *fairlane.Job[A]) (R, error), job fairlane.Job[A]) Recording[R] {
	meta := saved.nextAttempt(job.JobMeta)
	r := &recorder{ctx: ctx, job: meta}
	register := func(w *fairlane.Worker) { fairlane.Define[A, R](meta.Kind).Handle(w, handler) }
	report, err := testhook.Run(ctx, testhook.Attempt{Register: register, Meta: meta, Args: job.Args, Recorder: r, Checkpoints: cluster{saved, meta}})

	got := Recording[R]{Outcome: outcomeOf(report, err), Err: err, WillRetry: meta.WillRetry(err), Cost: meta.Cost}
	got.Output, got.Progress = r.close()
	got.Signal, got.Delay = saved.suspend(report.GetSuspend().GetWaits())
	got.Delay += time.Duration(report.GetSnooze().GetDelayMs()+report.GetFailure().GetRetryAfterMs()) * time.Millisecond
	got.Limit = report.GetSnooze().GetLimit()
	saved.endAttempt(report.GetFailure() != nil && got.Outcome != GivenBack)
	if report.Cost != nil {
		got.Cost = report.GetCost()
	}
	if err == nil {
		got.Result, got.Err = fairlane.ResultOf[R](&fairlane.JobInfo{
			Id: uint64(meta.ID), State: fairlane.StateSucceeded, Result: report.GetSuccess().GetResult(),
		})
	}
	return got
}

func withDefaults(m fairlane.JobMeta) fairlane.JobMeta {
	m.ID, m.Kind, m.Queue, m.Cost = cmp.Or(m.ID, 1), cmp.Or(m.Kind, "test"), cmp.Or(m.Queue, "default"), cmp.Or(m.Cost, 1)
	m.Origin = cmp.Or(m.Origin, m.ID)
	if m.LastAttempt && m.Attempt == 0 {
		m.Attempt = m.MaxAttempts
	}
	m.Attempt = max(m.Attempt, m.Charged+1)
	m.Charged, m.Fence = cmp.Or(m.Charged, m.Attempt-1), cmp.Or(m.Fence, fairlane.Fence(m.Attempt))
	if m.LastAttempt {
		m.MaxAttempts = cmp.Or(m.MaxAttempts, m.Charged+1)
	}
	m.MaxAttempts = cmp.Or(m.MaxAttempts, max(defaultMaxAttempts, m.Charged+1))
	m.LastAttempt = m.LastAttempt || m.Charged+1 >= m.MaxAttempts
	return m
}

func outcomeOf(report *fairlanev1.FinishRequest, err error) Outcome {
	_, panicked := errors.AsType[*fairlane.PanicError](err)
	failure := report.GetFailure()
	switch {
	case err == nil:
		return Succeeded
	case errors.Is(err, fairlane.ErrGivenBack):
		return GivenBack
	case report.GetSuspend() != nil:
		return Suspended
	case failure == nil:
		return Snoozed
	case failure.GetDiscard():
		return Discarded
	case failure.RetryAfterMs != nil:
		return RetryAfter
	case panicked:
		return Panicked
	}
	return Failed
}

var errReturned = errors.New("fairlanetest: the job's output is closed because the handler has returned")

// recorder is safe for concurrent use, as a job's output is.
type recorder struct {
	ctx context.Context
	job fairlane.JobMeta

	mu       sync.Mutex
	output   strings.Builder
	progress []Progress
	warned   bool
	closed   bool
}

// refusal is the error with which a worker would reject output, or nil.
func (r *recorder) refusal() error {
	if r.closed {
		return errReturned
	}
	if cause := context.Cause(r.ctx); errors.Is(cause, fairlane.ErrCancelled) || errors.Is(cause, fairlane.ErrClaimLost) {
		return cause
	}
	return nil
}

func (r *recorder) Write(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.refusal(); err != nil {
		return 0, err
	}
	return r.output.Write(p)
}

func (r *recorder) Progress(fraction float64, message string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.refusal() != nil {
		return
	}
	if (fraction < -0.01 || fraction > 1.01) && !r.warned {
		r.warned = true
		slog.Warn("progress must be a fraction from 0 to 1, so this value was clamped; pass done/total, such as 0.42 for 42%",
			"job", r.job.ID, "kind", r.job.Kind, "value", fraction)
	}
	if math.IsNaN(fraction) {
		fraction = 0
	}
	r.progress = append(r.progress, Progress{min(max(fraction, 0), 1), message})
}

func (r *recorder) close() (output string, progress []Progress) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
	return r.output.String(), r.progress
}
