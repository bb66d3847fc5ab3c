package fairlane

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

func (w *world) enqueueWith(options ...EnqueueOption) JobID {
	w.t.Helper()
	h, err := w.client.Enqueue(w.t.Context(), "k", nil, options...)
	if err != nil {
		w.t.Fatal(err)
	}
	synctest.Wait()
	return h.ID
}

// change edits a job on the side of the cluster.
func (w *world) change(id JobID, edit func(*fakeJob)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	edit(w.jobs[uint64(id)])
}

func TestTimeoutHasItsOwnCause(t *testing.T) {
	for name, test := range map[string]struct {
		option EnqueueOption
		level  string
	}{"retried": {MaxAttempts(2), "WARN"}, "last": {MaxAttempts(1), "ERROR"}, "not retried": {FailOnTimeout(), "ERROR"}} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				out := defaultLog(t)
				w.start("*:1", func(ctx context.Context, job *RawJob) ([]byte, error) {
					if deadline, ok := ctx.Deadline(); !ok || time.Until(deadline) != 30*time.Second {
						t.Errorf("the deadline is %v, %v", deadline, ok)
					}
					if _, ok := context.WithoutCancel(ctx).Deadline(); ok {
						t.Error("WithoutCancel keeps the deadline")
					}
					longer, cancel := context.WithTimeout(ctx, time.Hour) // has no timer of its own
					defer cancel()
					<-longer.Done()
					_, refused := job.Output().Write([]byte("late"))
					for _, cause := range []error{context.Cause(ctx), context.Cause(longer), refused} {
						wantErr(t, cause, ErrAttemptTimedOut)
						wantErr(t, cause, ErrClaimLost)
						if errors.Is(cause, ErrTimedOut) || ReasonOf(cause) != ErrClaimLost {
							t.Errorf("%v has the reason %q, or matches ErrTimedOut", cause, ReasonOf(cause))
						}
					}
					wantErr(t, ctx.Err(), context.Canceled)
					return nil, ctx.Err()
				})
				w.enqueueWith(MaxRun(30*time.Second), test.option)
				advance(time.Minute)
				want := test.level + ` attempt timed out worker=w job=1 kind=k attempt=1 err="fairlane: the attempt exceeded max_run (30s)"`
				if text := out.String(); !strings.Contains(text, want) || strings.Count(text, "\n") != 1 {
					t.Errorf("want only %s, got:\n%s", want, text)
				}
				if w.count(EventLost) != 1 || w.count(EventReturned) != 1 {
					t.Errorf("%d lost and %d returned", w.count(EventLost), w.count(EventReturned))
				}
			})
		})
	}
}

func TestOtherEndsAreNotTimeouts(t *testing.T) {
	for name, test := range map[string]struct {
		options []EnqueueOption
		edit    func(*fakeJob)
		want    error
	}{
		"lost without max_run": {nil, func(j *fakeJob) { j.fence, j.State = 0, StateTimedOut }, ErrClaimLost},
		"lost before max_run":  {[]EnqueueOption{MaxRun(time.Hour)}, func(j *fakeJob) { j.fence, j.State = 0, StateTimedOut }, ErrClaimLost},
		"cancelled":            {[]EnqueueOption{MaxRun(30 * time.Second)}, func(j *fakeJob) { j.State = StateCancelled }, ErrCancelled},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				out := defaultLog(t)
				w.start("*:1", func(ctx context.Context, _ *RawJob) ([]byte, error) {
					if _, ok := ctx.Deadline(); ok != (test.options != nil) {
						t.Errorf("has a deadline: %v", ok)
					}
					time.Sleep(50 * time.Second)
					if cause := context.Cause(ctx); !errors.Is(cause, test.want) || errors.Is(cause, ErrAttemptTimedOut) {
						t.Errorf("the cause is %v", cause)
					}
					return nil, ctx.Err()
				})
				w.change(w.enqueueWith(test.options...), test.edit)
				advance(time.Minute)
				if strings.Contains(out.String(), "timed out") || w.count(EventReturned) != 1 {
					t.Errorf("%d handlers returned:\n%s", w.count(EventReturned), out)
				}
			})
		})
	}
}

// A failover pauses the cluster's clock, so its verdict comes after the context's deadline.
func TestOutcomesAroundTheDeadline(t *testing.T) {
	for name, test := range map[string]struct {
		early time.Duration
		err   error
		want  State
	}{
		"a library's timer":   {0, os.ErrDeadlineExceeded, StateTimedOut},
		"a rounded timer":     {time.Millisecond, errors.New("rpc error: code = DeadlineExceeded"), StateTimedOut},
		"a discarded timeout": {0, Discard(os.ErrDeadlineExceeded), StateTimedOut},
		"an earlier failure":  {time.Second, context.DeadlineExceeded, StateFailed},
		"a late result":       {-time.Second, nil, StateSucceeded},
		"a late snooze":       {-time.Second, Snooze(time.Hour), StateScheduled},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				defaultLog(t)
				w.start("*:1", func(ctx context.Context, _ *RawJob) ([]byte, error) {
					deadline, _ := ctx.Deadline()
					time.Sleep(time.Until(deadline) - test.early)
					if ctx.Err() != nil {
						t.Error("the context was cancelled without the cluster")
					}
					return nil, test.err
				})
				id := w.enqueueWith(MaxRun(30 * time.Second))
				w.change(id, func(j *fakeJob) { j.runEnds = j.runEnds.Add(5 * time.Second) })
				advance(time.Minute)
				w.wantState(id, test.want)
			})
		})
	}
}

func TestRejectedOutcomeIsLoggedAsATimeout(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		out := defaultLog(t)
		w.start("*:1", func(context.Context, *RawJob) ([]byte, error) {
			time.Sleep(2 * time.Second) // and no heartbeat meanwhile
			return nil, nil
		})
		w.enqueueWith(MaxRun(time.Second))
		advance(3 * time.Second)
		if text := out.String(); !strings.Contains(text, "WARN attempt timed out") || strings.Contains(text, "rejected") || w.count(EventRefused) != 1 {
			t.Errorf("%d refused:\n%s", w.count(EventRefused), text)
		}
	})
}

func TestAttemptsContextEndsBeforeTheSlotIsReused(t *testing.T) {
	type key struct{}
	inWorld(t, func(t *testing.T, w *world) {
		defaultLog(t)
		outcomes := []error{nil, errors.New("no"), Snooze(time.Hour), GiveBack(0, nil), nil, nil}
		var contexts []context.Context
		for range len(outcomes) - 1 {
			w.enqueueWith(MaxRun(time.Hour))
		}
		w.start("*:1", func(ctx context.Context, _ *RawJob) ([]byte, error) {
			for i, earlier := range contexts {
				if earlier.Err() == nil {
					t.Errorf("the context after %v is live", outcomes[i])
				}
			}
			if ctx.Value(key{}) != nil {
				t.Error("a value of an earlier job is visible")
			}
			contexts = append(contexts, context.WithValue(ctx, key{}, "mine"))
			return nil, outcomes[len(contexts)-1]
		})
		advance(time.Second)
		if len(contexts) != len(outcomes) {
			t.Errorf("%d attempts ran", len(contexts))
		}
	})
}

// TestTimeoutWhileTheHandlerStarts is for the race detector: another goroutine logs a timeout, and
// reads the job to do so.
func TestTimeoutWhileTheHandlerStarts(t *testing.T) {
	var log strings.Builder
	client := &Client{clock: newMachineClock(), logger: slog.New(slog.NewTextHandler(&log, nil))}
	l := &workerSession{worker: NewWorker(client), client: client, logger: client.logger, claims: newClaims(client.clock), values: t.Context()}
	s := newSlotRunner(newLane(l, 0, "*:1", 1), t.Context())
	c := l.claims.add(s.lane, &fairlanev1.Claim{Fence: 1, MaxRunMs: 1, Job: &fairlanev1.Job{Id: 7}}, client.clock.now())
	var logging sync.WaitGroup
	logging.Go(func() { l.logTimeout(c) })
	_, err := s.callHandler(func(context.Context, *RawJob) ([]byte, error) { return nil, nil }, c)
	logging.Wait()
	if err != nil || !strings.Contains(log.String(), `"attempt timed out" job=7`) {
		t.Errorf("the handler returned %v, and the log has %q", err, log.String())
	}
}
