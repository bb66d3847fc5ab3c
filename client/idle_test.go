package fairlane

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// untilIdle starts a worker with ExitWhenIdle and no grace period. The channel gets Run's result.
func (w *world) untilIdle(lanes string, d time.Duration, handle RawHandler, options ...WorkerOption) <-chan error {
	worker := NewWorker(w.client, append([]WorkerOption{Lanes(lanes), Observe(w.observe), Grace(0), ExitWhenIdle(d)}, options...)...)
	worker.HandleRest(handle)
	ctx, cancel := context.WithTimeout(w.t.Context(), time.Hour)
	exited := make(chan error, 1)
	go func() {
		defer cancel()
		exited <- worker.Run(ctx)
	}()
	synctest.Wait()
	return exited
}

func takesAMinute(ctx context.Context, _ *RawJob) ([]byte, error) {
	sleep(ctx, time.Minute)
	return nil, ctx.Err()
}

// wantExit checks that the worker exits without an error, shortly after the given time from now.
func wantExit(t *testing.T, exited <-chan error, after time.Duration) {
	t.Helper()
	began := time.Now()
	wantErr(t, <-exited, nil)
	if took := time.Since(began); took < after || took > after+200*time.Millisecond {
		t.Errorf("exited after %v, want %v", took, after)
	}
}

// isIdleCheck reports whether a request is a claim of the lane that does not wait.
func isIdleCheck(s seen, lane uint32) bool {
	claim, ok := s.req.(*fairlanev1.ClaimRequest)
	return ok && s.method == "Claim" && claim.GetLane() == lane && claim.GetWaitMs() == 0
}

func TestExitWhenIdleCountsFromTheLastJob(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		var log bytes.Buffer
		exited := w.untilIdle("a:3 b:1", 10*time.Second, takesAMinute, WorkerLogger(slog.New(slog.NewTextHandler(&log, nil))))
		advance(9 * time.Second)
		id := w.enqueue("a")
		wantExit(t, exited, time.Minute+10*time.Second)
		w.wantState(id, StateSucceeded)
		if len(w.requests("Deregister")) != 1 || strings.Count(log.String(), "exiting because the worker is idle") != 1 {
			t.Errorf("%d Deregister requests, log: %s", len(w.requests("Deregister")), &log)
		}
	})
}

func TestExitWhenIdleRunsWhatHandlersEnqueue(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.enqueue("a")
		wantExit(t, w.untilIdle("a:1 b:2", 0, func(ctx context.Context, job *RawJob) ([]byte, error) {
			if job.ID == 6 {
				return nil, nil
			}
			_, err := w.client.Enqueue(ctx, "k", nil, To(map[string]string{"a": "b", "b": "a"}[job.Queue]))
			return nil, err
		}), 0)
		if got := w.count(EventFinished); got != 6 {
			t.Errorf("%d jobs finished, want 6", got)
		}
	})
}

// The job arrives after the waiting claim was settled, so the last claim of the worker gets it.
func TestExitWhenIdleRunsAJobGrantedAtTheDecision(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.faults(func(s seen) fault {
			if isIdleCheck(s, 0) {
				return fault{wait: 40 * time.Millisecond}
			}
			return fault{}
		})
		exited := w.untilIdle("a:1 b:1", 10*time.Second, takesAMinute)
		advance(10*time.Second + 30*time.Millisecond)
		first := w.enqueue("a")
		advance(100 * time.Millisecond)
		second := w.enqueue("b") // for a lane that the check had found empty
		wantExit(t, exited, time.Minute+10*time.Second)
		w.wantState(first, StateSucceeded)
		w.wantState(second, StateSucceeded)
	})
}

// While one lane gets no valid response, the worker stays and its other lane keeps claiming. The
// errors are those that affect one request: NO_LEADER ends the stream, with the other lane's requests.
func TestExitWhenIdleNeedsEveryLane(t *testing.T) {
	for _, reason := range []Reason{ErrTooManyCalls, ErrBusy, ErrInvalidArgument} {
		t.Run(string(reason), func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				var healed atomic.Bool
				w.faults(func(s seen) fault {
					if claim, ok := s.req.(*fairlanev1.ClaimRequest); ok && claim.GetLane() == 0 && !healed.Load() {
						return fault{refuse: reason}
					}
					return fault{}
				})
				first := w.enqueue("a")
				exited := w.untilIdle("a:1 b:1", 0, quick, WorkerLogger(slog.New(slog.DiscardHandler)))
				advance(5 * time.Second)
				second := w.enqueue("b")
				advance(10 * time.Second)
				w.wantState(second, StateSucceeded)
				healed.Store(true)
				wantErr(t, <-exited, nil)
				w.wantState(first, StateSucceeded)
			})
		})
	}
}

func TestExitWhenIdleBacksOffInAnOutage(t *testing.T) {
	for name, outage := range map[string]fault{"unreachable": {dial: true}, "no leader": {refuse: ErrNoLeader}} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				exited := w.untilIdle("a:1", time.Second, quick, WorkerLogger(slog.New(slog.DiscardHandler)))
				w.faults(func(seen) fault { return outage })
				advance(30 * time.Second)
				if claims := len(w.requests("Claim")); len(exited) > 0 || claims > 300 {
					t.Errorf("exited: %v, after %d claims", len(exited) > 0, claims)
				}
				w.faults(func(seen) fault { return fault{} })
				wantErr(t, <-exited, nil)
			})
		})
	}
}

func TestExitWhenIdleWithSlowResponses(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.faults(func(s seen) fault {
			if s.method == "Claim" {
				return fault{wait: 3 * time.Second}
			}
			return fault{}
		})
		began := time.Now()
		wantErr(t, <-w.untilIdle("a:1 b:1", 0, quick), nil)
		if took := time.Since(began); took > time.Minute {
			t.Errorf("exited after %v", took)
		}
	})
}

func TestExitWhenIdleRejectsANegativeTime(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		wantErr(t, <-w.untilIdle("a:1", -time.Second, quick), ErrInvalidArgument)
	})
}
