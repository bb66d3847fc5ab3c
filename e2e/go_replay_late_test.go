package e2e

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
)

// These handlers have a branch that works outside a step while another one waits.

// slowWork takes longer than an attempt stays idle.
const slowWork = 1300 * time.Millisecond

// The handler has returned by the time that the other side of the race is called.
func (g *goResume) lateWait() {
	names := []string{"approve", "reject"}
	g.work(func(ctx context.Context, job *resumingJob) (any, error) {
		winner, _, err := firstOfTwo(func(side int) error {
			time.Sleep(time.Duration(side) * slowWork)
			return waitForGo(ctx, job, names[side])
		})
		return names[winner], err
	})
	job := g.enqueue(fairlane.MaxAttempts(1))
	g.signal(job, "reject", nil)
	g.wantEnd(job, fairlane.StateSucceeded, "reject")
}

// ask waits for a signal that only its other branch causes.
func (g *goResume) ask(ctx context.Context, job *resumingJob, group *errgroup.Group, prepare func() error) (any, error) {
	group.Go(func() error { return waitForGo(ctx, job, "go") })
	group.Go(func() error {
		if err := prepare(); err != nil {
			return err
		}
		_, err := fairlane.Step(ctx, job, "ask", func(ctx context.Context) (any, error) {
			_, err := g.app.Signal(ctx, job.ID, "go", nil)
			return nil, err
		})
		return err
	})
	return "asked", group.Wait()
}

func (g *goResume) lateStep() {
	g.work(func(ctx context.Context, job *resumingJob) (any, error) {
		return g.ask(ctx, job, new(errgroup.Group), func() error {
			time.Sleep(slowWork)
			return nil
		})
	})
	g.wantEnd(g.enqueue(fairlane.MaxAttempts(1)), fairlane.StateSucceeded, "asked")
}

// The suspension would cancel this branch, which would then never call its step.
func (g *goResume) branchBesideAWait() {
	g.work(func(ctx context.Context, job *resumingJob) (any, error) {
		group, ctx := errgroup.WithContext(ctx)
		return g.ask(ctx, job, group, func() error {
			ready := time.Now().Add(200 * time.Millisecond)
			select {
			case <-time.After(time.Until(ready)):
			case <-ctx.Done():
			}
			if time.Now().Before(ready) {
				return errors.New("cancelled")
			}
			return nil
		})
	})
	g.wantEnd(g.enqueue(fairlane.MaxAttempts(1)), fairlane.StateSucceeded, "asked")
}

func (g *goResume) unansweredListener() {
	g.work(func(ctx context.Context, job *resumingJob) (any, error) {
		go func() { _ = waitForGo(ctx, job, "stop") }()
		time.Sleep(slowWork)
		return "done", nil
	})
	g.wantEnd(g.enqueue(fairlane.MaxAttempts(1)), fairlane.StateSucceeded, "done")
}
