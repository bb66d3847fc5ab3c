package e2e

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
)

// TestGoSDKStepLimits runs the Go SDK's steps under a named limit against a real node.
func TestGoSDKStepLimits(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{Nodes: 1, Plain: true})
	for name, test := range map[string]func(*goStepLimit){
		"Open":     (*goStepLimit).openLimitAddsNoRequest,
		"Wait":     (*goStepLimit).waitCausesNoTimeout,
		"Release":  (*goStepLimit).longWaitReleases,
		"Shutdown": (*goStepLimit).shutdownEndsTheWait,
		"Cancel":   (*goStepLimit).cancellationEndsTheWait,
		"Race":     (*goStepLimit).signalWinsARace,
		"Replay":   (*goStepLimit).replayDoesNotWait,
	} {
		t.Run(name, func(t *testing.T) {
			g := &goStepLimit{goResume: newGoResume(t, c)}
			g.admin = g.connect(g.config, harness.Secret(harness.RoleAdmin))
			_, err := g.admin.SetLimit(g.ctx, g.queue, fairlane.LimitSteps(true))
			g.must(err)
			test(g)
		})
	}
}

type goStepLimit struct {
	*goResume
	admin *fairlane.Client
	calls atomic.Int32
}

// pay runs a step that costs 5. The step named "pause" also pauses the limit.
func (g *goStepLimit) pay(ctx context.Context, job *resumingJob, name string) error {
	_, err := fairlane.Step(ctx, job, name, func(ctx context.Context) (_ any, err error) {
		g.calls.Add(1)
		if name == "pause" {
			err = g.admin.PauseLimit(ctx, g.queue, fairlane.WholeLimit(), time.Hour)
		}
		if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) <= 0 {
			err = context.DeadlineExceeded
		}
		return nil, errors.Join(err, job.AddCost(5))
	})
	return err
}

func (g *goStepLimit) fan(ctx context.Context, job *resumingJob) (any, error) {
	return fairlane.Step(ctx, job, "outer", func(ctx context.Context) (any, error) {
		errs := []error{3: g.pay(ctx, job, "pause")}
		var steps sync.WaitGroup
		for i, name := range []string{"a", "b", "c"} {
			steps.Go(func() { errs[i] = g.pay(ctx, job, name) })
		}
		steps.Wait()
		return nil, errors.Join(errs...)
	})
}

func (g *goStepLimit) waitingJob(options ...fairlane.EnqueueOption) *fairlane.Handle {
	job := g.enqueue(append(options, fairlane.LimitedBy(g.queue), fairlane.MaxAttempts(1))...)
	await(g.ctx, g.T, "a step waits", func() bool { return g.wire.count("AwaitSteps") > 0 })
	return job
}

func (g *goStepLimit) want(job *fairlane.Handle, state fairlane.State, attempt, calls int32) {
	g.Helper()
	info, err := job.Get(g.ctx)
	g.must(err)
	limit, err := g.admin.Limit(g.ctx, g.queue, fairlane.WholeLimit())
	g.must(err)
	if info.GetState() != state || info.GetAttempt() != attempt || g.calls.Load() != calls || int32(limit.GetLimit().GetTotalCost()) != 5*calls {
		g.Fatalf("after %d calls, the job is %v and the limit is %v", g.calls.Load(), info, limit)
	}
}

func (g *goStepLimit) finish(job *fairlane.Handle, attempt int32) {
	g.Helper()
	g.must(g.admin.ResumeLimit(g.ctx, g.queue, fairlane.WholeLimit()))
	g.wantEnd(job, fairlane.StateSucceeded, "")
	g.want(job, fairlane.StateSucceeded, attempt, 4)
}

func (g *goStepLimit) openLimitAddsNoRequest() {
	g.work(func(ctx context.Context, job *resumingJob) (any, error) {
		return fairlane.Step(ctx, job, "outer", func(ctx context.Context) (any, error) {
			return nil, errors.Join(g.pay(ctx, job, "a"), g.pay(ctx, job, "b"), g.pay(ctx, job, "c"), g.pay(ctx, job, "d"))
		})
	})
	g.finish(g.enqueue(fairlane.LimitedBy(g.queue)), 1)
	if polls, saves := g.wire.count("AwaitSteps"), g.wire.count("SaveCheckpoints"); polls != 0 || saves != 6 {
		g.Errorf("5 steps took %d polls and %d saves", polls, saves)
	}
}

func (g *goStepLimit) waitCausesNoTimeout() {
	g.work(g.fan, fairlane.ReleaseAfter(time.Millisecond, "another kind"))
	job := g.waitingJob(fairlane.MaxRun(3 * time.Second))
	time.Sleep(3500 * time.Millisecond)
	g.want(job, fairlane.StateRunning, 1, 1)
	g.finish(job, 1)
}

func (g *goStepLimit) longWaitReleases() {
	g.work(g.fan, fairlane.ReleaseAfter(50*time.Millisecond, resumingTask.Kind()))
	job := g.waitingJob()
	await(g.ctx, g.T, "the job is released", func() bool { return g.wire.count("Release") > 0 })
	g.finish(job, 2)
}

func (g *goStepLimit) shutdownEndsTheWait() {
	stop := g.work(g.fan, fairlane.Grace(time.Hour))
	job := g.waitingJob()
	stop()
	g.want(job, fairlane.StatePending, 1, 1)
}

func (g *goStepLimit) cancellationEndsTheWait() {
	g.work(g.fan)
	job := g.waitingJob()
	_, err := job.Cancel(g.ctx)
	g.must(err)
	await(g.ctx, g.T, "the handler ends", func() bool { return g.wire.count("Finish") > 0 })
	g.wantEnd(job, fairlane.StateCancelled, "")
	g.want(job, fairlane.StateCancelled, 1, 1)
}

func (g *goStepLimit) signalWinsARace() {
	g.work(func(ctx context.Context, job *resumingJob) (any, error) {
		racing, cancel := context.WithCancel(ctx)
		go func() {
			defer cancel()
			_, _ = fairlane.WaitForSignal[any](ctx, job, "stop", time.Hour)
		}()
		_, err := g.fan(racing, job)
		return errors.Is(err, context.Canceled), nil
	})
	job := g.waitingJob()
	g.signal(job, "stop", nil)
	g.wantEnd(job, fairlane.StateSucceeded, "true")
	g.want(job, fairlane.StateSucceeded, 1, 1)
}

// If the outer step waited, the replay could deliver other outcomes before those inside it.
func (g *goStepLimit) replayDoesNotWait() {
	g.work(func(ctx context.Context, job *resumingJob) (any, error) {
		if job.Attempt > 1 {
			_ = g.pay(ctx, job, "pause")
		}
		return fairlane.Step(ctx, job, "outer", func(ctx context.Context) (any, error) {
			return fairlane.WaitForSignal[any](ctx, job, "go", time.Hour)
		})
	})
	job := g.enqueue(fairlane.LimitedBy(g.queue))
	g.awaitSignalWait(job, "go")
	g.signal(job, "go", 7)
	g.wantEnd(job, fairlane.StateSucceeded, "7")
}
