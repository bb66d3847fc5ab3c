package e2e

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// TestGoSDKResumesOnTheSamePath runs handlers whose path depends on errors, races and timing.
func TestGoSDKResumesOnTheSamePath(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := harness.Start(t, harness.Options{Nodes: 1, Plain: true})
	var all sync.WaitGroup // they mostly wait
	for name, test := range map[string]func(*goResume){
		"Refund":             func(g *goResume) { g.refund(0, 0, fairlane.StateSucceeded, "refund 20") },
		"RefundStepFails":    func(g *goResume) { g.refund(2, 0, fairlane.StateSucceeded, "refund 20") },
		"RefundFailsOnce":    func(g *goResume) { g.refund(0, 1, fairlane.StateSucceeded, "refund 20") },
		"RefundKeepsFailing": func(g *goResume) { g.refund(0, 2, fairlane.StateFailed, "FL1208") },
		"RetryLoop":          (*goResume).retryLoop,
		"Polling":            (*goResume).polling,
		"Collect":            (*goResume).collectErrors,
		"OwnTimeout":         (*goResume).ownTimeout,
		"SignalRace":         (*goResume).signalRace,
		"TimerRaces":         (*goResume).timerRaces,
		"SlowAfterRace":      (*goResume).slowWorkAfterARace,
		"LateWait":           (*goResume).lateWait,
		"LateStep":           (*goResume).lateStep,
		"CancelledBranch":    (*goResume).branchBesideAWait,
		"Listener":           (*goResume).unansweredListener,
		"Timeouts":           (*goResume).timeoutsRunTogether,
		"WaitingBranch":      (*goResume).waitingBranch,
		"Renewal":            (*goResume).renewal,
		"Release":            (*goResume).releaseBetweenSteps,
		"Output":             (*goResume).outputSurvives,
		"Waiting":            (*goResume).readerSeesTheWait,
	} {
		all.Go(func() { t.Run(name, func(t *testing.T) { test(newGoResume(t, c)) }) })
	}
	all.Wait()
}

var errOverloaded = errors.New("overloaded")

// flaky returns a step's function that fails n times.
func flaky(n int32, value string) func(context.Context) (string, error) {
	var calls atomic.Int32
	return func(context.Context) (string, error) {
		if calls.Add(1) <= n {
			return "", errOverloaded
		}
		return value, nil
	}
}

func waitForGo(ctx context.Context, job *resumingJob, name string) error {
	_, err := fairlane.WaitForSignal[any](ctx, job, name, time.Hour)
	return err
}

// approve sends each signal once the job is suspended for it.
func (g *goResume) approve(job *fairlane.Handle, names ...string) *fairlane.Handle {
	g.Helper()
	for _, name := range names {
		g.awaitSignalWait(job, name)
		g.signal(job, name, true)
	}
	return job
}

// firstOfTwo returns the branch that ends first, and a function that waits for the other.
func firstOfTwo(branch func(side int) error) (winner int, other func() error, err error) {
	ends := [2]chan error{make(chan error, 1), make(chan error, 1)}
	for side, end := range ends {
		go func() { end <- branch(side) }()
	}
	select {
	case err = <-ends[0]:
	case err = <-ends[1]:
		winner = 1
	}
	return winner, func() error { return <-ends[1-winner] }, err
}

func (g *goResume) refund(stepFailures, otherFailures int32, state fairlane.State, want string) {
	propose, execute, outside := flaky(1, "refund 900"), flaky(stepFailures, ""), flaky(otherFailures, "")
	g.work(func(ctx context.Context, job *resumingJob) (any, error) {
		proposal, err := fairlane.Step(ctx, job, "propose", propose)
		if errors.Is(err, errOverloaded) {
			proposal, _ = constantStep(ctx, job, "fall back", "refund 20")
		}
		if err := waitForGo(ctx, job, "go"); err != nil {
			return proposal, nil //nolint:nilerr // neither a suspension nor a changed path can be ignored
		}
		if _, err := outside(ctx); err != nil {
			return nil, errors.New("no disk")
		}
		_, err = fairlane.Step(ctx, job, "execute", execute)
		return proposal, err
	})
	g.wantEnd(g.approve(g.enqueue(), "go"), state, want)
}

func (g *goResume) retryLoop() {
	call := flaky(2, "")
	g.work(func(ctx context.Context, job *resumingJob) (any, error) {
		for try := range 5 {
			if _, err := fairlane.Step(ctx, job, "call", call); err == nil {
				return try, errors.Join(waitForGo(ctx, job, "go"), waitForGo(ctx, job, "go"))
			}
		}
		return nil, errOverloaded
	})
	g.wantEnd(g.approve(g.enqueue(fairlane.MaxAttempts(1)), "go"), fairlane.StateSucceeded, "2")
	if !strings.Contains(g.logs.String(), "second wait of the same name") {
		g.Error("the worker did not warn about the second wait")
	}
}

func (g *goResume) polling() {
	for _, style := range []string{"snooze", "numbered", "cursor"} {
		check := flaky(3, style)
		stop := g.work(func(ctx context.Context, job *resumingJob) (any, error) {
			round, _, err := fairlane.Load[int](ctx, job, "round")
			for ; err == nil; round++ {
				value, notReady := fairlane.Step(ctx, job, "check", check)
				switch {
				case notReady == nil:
					return value, nil
				case style == "snooze":
					return nil, fairlane.Snooze(0)
				case style == "cursor":
					err = fairlane.Save(ctx, job, "round", round+1)
				}
				err = errors.Join(err, fairlane.Sleep(ctx, job, fmt.Sprint(round), 100*time.Millisecond))
			}
			return nil, err
		})
		g.wantEnd(g.enqueue(fairlane.MaxAttempts(1)), fairlane.StateSucceeded, style)
		stop()
	}
}

func (g *goResume) collectErrors() {
	calls := []func(context.Context) (string, error){flaky(1, "a"), flaky(0, "b"), flaky(2, "c")}
	g.work(func(ctx context.Context, job *resumingJob) (_ any, failures error) {
		var all string
		for i, call := range calls {
			value, err := fairlane.Step(ctx, job, fmt.Sprint(i), call)
			all, failures = all+value, errors.Join(failures, err)
		}
		return all, errors.Join(failures, waitForGo(ctx, job, "go"))
	})
	g.wantEnd(g.approve(g.enqueue(fairlane.MaxAttempts(3)), "go"), fairlane.StateSucceeded, "abc")
}

// The handler's deadline ends one step and keeps the next from starting, but not in the replay.
func (g *goResume) ownTimeout() {
	g.work(func(ctx context.Context, job *resumingJob) (any, error) {
		limited, cancel := context.WithTimeout(ctx, 50*time.Millisecond+time.Duration(job.Attempt-1)*time.Hour)
		defer cancel()
		_, slow := fairlane.Step(limited, job, "slow", func(ctx context.Context) (any, error) {
			if job.Attempt == 1 {
				<-ctx.Done()
			}
			return nil, ctx.Err()
		})
		_, late := constantStep(limited, job, "late", 1)
		return errors.Is(slow, context.DeadlineExceeded) && errors.Is(late, context.DeadlineExceeded), waitForGo(ctx, job, "go")
	})
	g.wantEnd(g.approve(g.enqueue(), "go"), fairlane.StateSucceeded, "true")
}

// Both signals arrive while no worker runs.
func (g *goResume) signalRace() {
	names := []string{"approve", "reject"}
	handler := func(ctx context.Context, job *resumingJob) (any, error) {
		winner, _, err := firstOfTwo(func(side int) error {
			_, err := fairlane.WaitForSignal[any](ctx, job, names[side], time.Duration(side+1)*time.Hour)
			return err
		})
		return names[winner], errors.Join(err, waitForGo(ctx, job, "go"))
	}
	stop := g.work(handler)
	for first := range names {
		job := g.enqueue()
		g.awaitSignalWait(job, "approve")
		stop()
		g.signal(job, names[first], nil)
		g.signal(job, names[1-first], nil)
		stop = g.work(handler)
		g.wantEnd(g.approve(job, "go"), fairlane.StateSucceeded, names[first])
	}
}

// A step loses to a timer, although it takes no time in the replay.
func (g *goResume) timerRaces() {
	for _, durable := range []bool{true, false} {
		stop := g.work(func(ctx context.Context, job *resumingJob) (any, error) {
			decided := make(chan struct{})
			winner, other, err := firstOfTwo(func(side int) (err error) {
				switch {
				case side == 0:
					_, err = fairlane.Step(ctx, job, "slow", func(context.Context) (any, error) { return <-decided, nil })
				case durable:
					err = fairlane.Sleep(ctx, job, "patience", 300*time.Millisecond)
				default:
					time.Sleep(300 * time.Millisecond)
				}
				return err
			})
			_, next := constantStep(ctx, job, fmt.Sprint("after ", winner), 1)
			close(decided)
			return winner, errors.Join(err, next, other(), waitForGo(ctx, job, "go"))
		})
		g.wantEnd(g.approve(g.enqueue(), "go"), fairlane.StateSucceeded, "1")
		stop()
	}
}

// The wait that lost is still blocked while the handler works outside a step.
func (g *goResume) slowWorkAfterARace() {
	g.work(func(ctx context.Context, job *resumingJob) (any, error) {
		_, _, err := firstOfTwo(func(side int) error {
			return fairlane.Sleep(ctx, job, fmt.Sprint(side), 100*time.Millisecond+time.Duration(side)*time.Hour)
		})
		if err != nil {
			return nil, err
		}
		time.Sleep(1200 * time.Millisecond)
		return constantStep(ctx, job, "last", "done")
	})
	g.wantEnd(g.enqueue(fairlane.MaxAttempts(1)), fairlane.StateSucceeded, "done")
}

func (g *goResume) timeoutsRunTogether() {
	g.work(func(ctx context.Context, job *resumingJob) (any, error) {
		_, _, err := firstOfTwo(func(side int) error {
			_, err := fairlane.WaitForSignal[any](ctx, job, fmt.Sprint(side), 200*time.Millisecond+time.Duration(side)*time.Hour)
			return err
		})
		return nil, err
	})
	g.wantEnd(g.enqueue(), fairlane.StateFailed, `"0" did not arrive`)
}

func (g *goResume) waitingBranch() {
	var calls atomic.Int32
	g.work(func(ctx context.Context, job *resumingJob) (any, error) {
		group, ctx := errgroup.WithContext(ctx)
		group.Go(func() error { // the wait does not use the step's context
			_, err := fairlane.Step(ctx, job, "ask", func(context.Context) (any, error) { return nil, waitForGo(ctx, job, "go") })
			return err
		})
		group.Go(func() (err error) {
			for i := 0; i < 8 && err == nil; i++ {
				_, err = fairlane.Step(ctx, job, fmt.Sprint(i), func(ctx context.Context) (int32, error) {
					time.Sleep(30 * time.Millisecond)
					return calls.Add(1), ctx.Err()
				})
			}
			return err
		})
		return nil, group.Wait()
	})
	job := g.enqueue()
	g.awaitSignalWait(job, "go")
	before := calls.Load()
	g.wantEnd(g.approve(job, "go"), fairlane.StateSucceeded, "")
	if before != 8 || calls.Load() != 8 {
		g.Errorf("8 steps made %d calls before the signal, and %d in total", before, calls.Load())
	}
}

// The fourth attempt starts as the last, and saves a step before it fails.
func (g *goResume) renewal() {
	first, second := flaky(3, ""), flaky(1, "done")
	g.work(func(ctx context.Context, job *resumingJob) (any, error) {
		value, err := fairlane.Step(ctx, job, "first", first)
		if err == nil {
			value, err = fairlane.Step(ctx, job, "second", second)
		}
		if err != nil && !job.WillRetry(err) {
			g.Errorf("attempt %d expects no retry", job.Attempt)
		}
		return value, err
	})
	g.wantEnd(g.enqueue(), fairlane.StateSucceeded, "done")
	if strings.Contains(g.logs.String(), "level=ERROR") {
		g.Error("the worker logged a failure as final")
	}
}

// The handler even ignores the error that announces the release.
func (g *goResume) releaseBetweenSteps() {
	started, draining := make(chan struct{}), make(chan struct{})
	handler := func(ctx context.Context, job *resumingJob) (any, error) {
		first, _ := fairlane.Step(ctx, job, "first", func(ctx context.Context) (int, error) {
			close(started)
			<-draining
			return constantStep(ctx, job, "nested", job.Attempt)
		})
		second, _ := constantStep(ctx, job, "second", job.Attempt)
		return []int{first, second}, nil
	}
	stop := g.work(handler, fairlane.Grace(time.Hour), closeWhenDraining(draining))
	job := g.enqueue(fairlane.MaxAttempts(1))
	<-started
	stop()
	g.work(handler)
	g.wantEnd(job, fairlane.StateSucceeded, "[1,2]")
}

func closeWhenDraining(draining chan struct{}) fairlane.WorkerOption {
	return fairlane.Observe(func(e fairlane.Event) {
		if e.Kind == fairlane.EventDraining {
			close(draining)
		}
	})
}

// TestGoSDKReplaysTheLargestJob saves and replays as many concurrent steps as a job can have.
func TestGoSDKReplaysTheLargestJob(t *testing.T) {
	testenv.Long(t)
	testenv.WithoutRace(t) // decoding 120 MB of JSON would take many minutes
	// It is not parallel, because its 10,000 goroutines stall other handlers in this process for seconds.
	g := newGoResume(t, harness.Start(t, harness.Options{Nodes: 1, Plain: true}))
	g.ctx = t.Context() // a slow disk needs minutes
	g.config.Store = fairlane.DirectoryStore(t.TempDir())
	for size, concurrency := range map[int]int{300: 10_000, 12_000: 16} {
		var calls atomic.Int32
		stop := g.work(func(ctx context.Context, job *resumingJob) (any, error) {
			var group errgroup.Group
			group.SetLimit(concurrency)
			began := time.Now()
			for i := range 10_000 {
				group.Go(func() error {
					_, err := fairlane.Step(ctx, job, fmt.Sprint("page:", i), func(context.Context) (string, error) {
						calls.Add(1)
						return strings.Repeat("x", size), nil
					})
					return err
				})
			}
			err := group.Wait()
			t.Logf("attempt %d took %v for values of %d bytes", job.Attempt, time.Since(began), size)
			if err == nil && job.Attempt == 1 {
				err = fairlane.Snooze(0)
			}
			return calls.Load(), err
		})
		g.wantEnd(g.enqueue(fairlane.MaxAttempts(1)), fairlane.StateSucceeded, "10000")
		stop()
	}
}

// TestGoSDKOnAClusterWithoutReplays: steps and waits work at format version 9, and a sleep says why not.
func TestGoSDKOnAClusterWithoutReplays(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := harness.Start(t, harness.Options{Nodes: 1, Binary: buildFormer(t, "825fa3e3")})
	t.Run("WaitingBranch", func(t *testing.T) { newGoResume(t, c).waitingBranch() })
	t.Run("Collect", func(t *testing.T) { newGoResume(t, c).collectErrors() })
	t.Run("Quota", func(t *testing.T) { newGoResume(t, c).childrenAtAQuota() })
	t.Run("Sleep", func(t *testing.T) {
		g := newGoResume(t, c)
		g.work(func(ctx context.Context, job *resumingJob) (any, error) {
			return fairlane.ReasonOf(fairlane.Sleep(ctx, job, "nap", time.Hour)), nil
		})
		g.wantEnd(g.enqueue(), fairlane.StateSucceeded, "CLUSTER_TOO_OLD")
	})
}
