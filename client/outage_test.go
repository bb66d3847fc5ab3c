package fairlane

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/internal/scripted"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Times since the start of a handler. The outage begins with it, and the lease is one minute.
const (
	beforeStop   = 10 * time.Second
	afterStop    = time.Minute
	outageLength = 2 * time.Minute
	afterOutage  = outageLength + 90*time.Second
)

// firstAttempt starts a job whose first attempt runs f. Later attempts succeed immediately.
func (w *world) firstAttempt(f func(context.Context, *RawJob) error, options ...WorkerOption) JobID {
	w.start("a:1", func(ctx context.Context, job *RawJob) ([]byte, error) {
		if job.Attempt > 1 {
			return nil, nil
		}
		return nil, f(ctx, job)
	}, options...)
	return w.enqueue("a")
}

// partition makes the cluster unreachable for outageLength.
func (w *world) partition() {
	w.faults(func(seen) fault { return fault{dial: true} })
	w.breakStreams()
	advance(outageLength)
	w.faults(func(seen) fault { return fault{} })
}

// outage is a partition during which the leases pause.
func (w *world) outage() {
	w.mu.Lock()
	for _, j := range w.jobs {
		j.ends = j.ends.Add(outageLength)
	}
	w.mu.Unlock()
	w.partition()
}

func (w *world) wantReleases(id JobID, want int) {
	w.t.Helper()
	if j := w.job(id); j.State != StateSucceeded || j.released != want || int(j.Attempt) != want+1 {
		w.t.Errorf("%v in attempt %d after %d releases; want a success after %d", j.State, j.Attempt, j.released, want)
	}
}

func TestObservingTheStop(t *testing.T) {
	readErr := func(ctx context.Context) { _ = ctx.Err() }
	readDone := func(ctx context.Context) { ctx.Done() }
	for name, c := range map[string]struct {
		look           func(context.Context)
		looks, returns time.Duration
		err            error
		releases       int
	}{
		"returned before":      {readDone, 0, beforeStop, nil, 0},
		"Err before":           {readErr, beforeStop, afterStop, nil, 0},
		"outlasts the outage":  {readErr, beforeStop, afterOutage, nil, 0},
		"Err after the outage": {readErr, afterOutage, afterOutage, nil, 0},
		"Deadline and Value":   {func(ctx context.Context) { ctx.Deadline(); ctx.Value(0) }, afterStop, afterStop, nil, 0},
		"Err":                  {readErr, afterStop, afterStop, nil, 1},
		"Cause":                {func(ctx context.Context) { _ = context.Cause(ctx) }, afterStop, afterStop, nil, 1},
		"Done before":          {readDone, 0, afterStop, nil, 1},
		"Done":                 {readDone, afterStop, afterStop, nil, 1},
		"derived context":      {func(ctx context.Context) { context.AfterFunc(ctx, func() {}) }, 0, afterStop, nil, 1},
		"slow to stop":         {readDone, 0, afterOutage, nil, 1},
		"failure":              {readErr, 0, afterStop, errors.New("no network"), 1},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				id := w.firstAttempt(func(ctx context.Context, job *RawJob) error {
					_ = job.Token("done") // buffered until the outage has begun
					time.Sleep(c.looks)
					c.look(ctx)
					time.Sleep(c.returns - c.looks)
					return c.err
				})
				w.outage()
				advance(outageLength)
				w.wantReleases(id, c.releases)
				if got := string(w.job(id).outputs[1]); c.releases == 0 && got != "done" {
					t.Errorf("output %q", got)
				}
				if got := w.count(EventLost); got != c.releases {
					t.Errorf("%d EventLost, want %d", got, c.releases)
				}
			})
		})
	}
}

func TestCallsAfterTheStop(t *testing.T) {
	write := func(_ context.Context, job *RawJob) error { return job.Token("text") }
	for name, c := range map[string]struct {
		call     func(context.Context, *RawJob) error
		options  []WorkerOption
		err      error
		releases int
	}{
		"handler":             {call: write, err: ErrClaimLost, releases: 1},
		"run through outages": {call: write, options: []WorkerOption{RunThroughOutages()}},
		"command that has exited": {call: func(ctx context.Context, job *RawJob) error {
			scripted.Complete(ctx)
			return write(ctx, job)
		}},
		"new step": {err: ErrClaimLost, releases: 1, call: func(ctx context.Context, job *RawJob) error {
			_, err := Step(ctx, job, "next", func(context.Context) (int, error) { return 1, nil })
			return err
		}},
		"replayed output": {call: func(_ context.Context, job *RawJob) error {
			job.resumption().replayOutput(&record{}, nil, []byte("text"))
			return nil
		}},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				id := w.firstAttempt(func(ctx context.Context, job *RawJob) error {
					time.Sleep(afterStop)
					if err := c.call(ctx, job); !errors.Is(err, c.err) {
						t.Errorf("the call returned %v, want %v", err, c.err)
					}
					return nil
				}, c.options...)
				w.outage()
				advance(outageLength)
				w.wantReleases(id, c.releases)
				if got := string(w.job(id).outputs[1]); (got == "text") != (c.err == nil) {
					t.Errorf("output %q", got)
				}
				if got := w.count(EventLost); got != c.releases {
					t.Errorf("%d EventLost, want %d", got, c.releases)
				}
			})
		})
	}
}

func TestSecondOutageStopsAgain(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		id := w.firstAttempt(func(ctx context.Context, _ *RawJob) error {
			time.Sleep(afterOutage)
			<-ctx.Done()
			return nil
		})
		w.outage()
		advance(outageLength)
		w.wantState(id, StateRunning)
		w.outage()
		advance(time.Minute)
		w.wantReleases(id, 1)
	})
}

func TestStoppedClaimIsLost(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.firstAttempt(func(ctx context.Context, _ *RawJob) error {
			<-ctx.Done()
			time.Sleep(afterOutage)
			return nil
		})
		w.partition()
		advance(afterOutage)
		if releases, losses := len(w.requests("Release")), w.count(EventLost); releases != 0 || losses != 1 {
			t.Errorf("%d releases and %d EventLost, want 0 and 1", releases, losses)
		}
	})
}

func TestRunThroughOutages(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		var ended endings
		w.start("a:1", ended.untilEnd, RunThroughOutages())
		w.enqueue("a")
		w.outage()
		advance(outageLength)
		w.partition()
		if causes := ended.causes(); len(causes) != 0 {
			t.Fatalf("stopped before the cluster reported a loss: %v", causes)
		}
		advance(time.Minute)
		wantErr(t, errors.Join(ended.causes()...), ErrClaimLost)
	})
}

// lateSaves stores checkpoints after the outage, if the job is still in its first attempt.
type lateSaves struct {
	noCluster
	world *world
	job   JobID
	saved *atomic.Int32
}

func (s lateSaves) SaveCheckpoints(ctx context.Context, req *fairlanev1.SaveCheckpointsRequest) (*fairlanev1.SaveCheckpointsResponse, error) {
	if len(req.GetCheckpoints()) > 0 && sleep(ctx, afterOutage) && s.world.job(s.job).Attempt == 1 {
		s.saved.Add(1)
	}
	return &fairlanev1.SaveCheckpointsResponse{}, ctx.Err()
}

func TestStepsInAnOutage(t *testing.T) {
	for name, c := range map[string]struct {
		takes           time.Duration
		listens         bool
		saves, releases int
	}{
		"completed before the stop": {beforeStop, true, 1, 1},
		"stop not observed":         {afterStop, false, 1, 0},
		"stop observed":             {afterStop, true, 0, 1},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				var saved atomic.Int32
				id := w.firstAttempt(func(ctx context.Context, job *RawJob) error {
					job.resumption().cluster = lateSaves{world: w, job: job.ID, saved: &saved}
					done := make(chan error, 1)
					go func() {
						_, err := Step(ctx, job, "paid", func(context.Context) (int, error) {
							time.Sleep(c.takes)
							return 1, nil
						})
						done <- err
					}()
					if !c.listens {
						return <-done
					}
					<-ctx.Done()
					wantErr(t, Save(ctx, job, "cursor", 1), ErrClaimLost)
					if c.takes == afterStop {
						wantErr(t, <-done, ErrClaimLost)
					}
					return nil
				})
				w.outage()
				advance(afterOutage)
				w.wantReleases(id, c.releases)
				if got := int(saved.Load()); got != c.saves {
					t.Errorf("%d saves, want %d", got, c.saves)
				}
			})
		})
	}
}

// The stop also interrupts the report of a slow step. That is no word from the cluster that the claim is lost.
func TestAnInterruptedRequestKeepsTheClaimStopped(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		id := w.firstAttempt(func(ctx context.Context, job *RawJob) error {
			r := job.resumption()
			<-ctx.Done()
			wantErr(t, r.send(r.attempt, &fairlanev1.SaveCheckpointsRequest{}, nil), ErrClaimLost)
			wantErr(t, r.claim.cutError(), ErrClaimLost) // which keeps a partial step from being saved
			return nil
		})
		w.outage()
		advance(afterOutage)
		w.wantReleases(id, 1)
	})
}
