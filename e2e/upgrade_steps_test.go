package e2e

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
)

var (
	upgradeParent = fairlane.Define[int, int]("parent").WithDefaults(fairlane.To("resumes"), fairlane.Lease(time.Hour, time.Second))
	upgradeChild  = fairlane.Define[int, int]("child").WithDefaults(fairlane.To("resumes"), fairlane.Lease(time.Hour, time.Second))
)

// upgradeResumes are resumable jobs that are suspended in one stage of a rolling upgrade, and resumed
// in the next. The first stays suspended through all stages.
type upgradeResumes struct {
	client    *fairlane.Client
	stop      func()
	suspended []*fairlane.Handle
	jobs      int64        // enqueued
	steps     atomic.Int64 // executed
}

func startUpgradeResumes(ctx context.Context, t *testing.T, cluster *harness.Cluster) *upgradeResumes {
	r := &upgradeResumes{client: quietClient(t, cluster, harness.RoleClient)}
	w := fairlane.NewWorker(quietClient(t, cluster, harness.RoleWorker), fairlane.WorkerName("resumes"), fairlane.Lanes("resumes:2"))
	upgradeChild.Handle(w, func(context.Context, *fairlane.Job[int]) (int, error) { return 20, nil })
	upgradeParent.Handle(w, r.handle)
	life, end := context.WithCancel(ctx)
	var worker sync.WaitGroup
	worker.Go(func() { _ = w.Run(life) })
	r.stop = func() { end(); worker.Wait() }
	t.Cleanup(r.stop)
	r.suspendOne(ctx, t)
	r.suspendOne(ctx, t)
	return r
}

// handle adds up the values of a step, a child and a signal.
func (r *upgradeResumes) handle(ctx context.Context, job *fairlane.Job[int]) (int, error) {
	step, err := fairlane.Step(ctx, job, "paid", func(context.Context) (int, error) { r.steps.Add(1); return 100, nil })
	if err != nil {
		return 0, err
	}
	child, err := upgradeChild.Child(ctx, job, "child", 0)
	if err != nil {
		return 0, err
	}
	results, err := fairlane.WaitFor(ctx, job, child)
	if err != nil {
		return 0, err
	}
	signal, err := fairlane.WaitForSignal[int](ctx, job, "approved", time.Hour)
	return step + results[0] + signal, err
}

func (r *upgradeResumes) suspendOne(ctx context.Context, t *testing.T) {
	t.Helper()
	job := checked(upgradeParent.Enqueue(ctx, r.client, 0))(t).Handle
	await(ctx, t, "the job waits for its signal", func() bool {
		return checked(job.Get(ctx))(t).GetSuspension().GetSignal() == "approved"
	})
	r.suspended = append(r.suspended, job)
	r.jobs++
}

func (r *upgradeResumes) resumeNewest(ctx context.Context, t *testing.T) {
	t.Helper()
	job := r.suspended[len(r.suspended)-1]
	r.suspended = r.suspended[:len(r.suspended)-1]
	checked(job.Signal(ctx, "approved", 3))(t)
	if got := checked(job.Wait(ctx))(t); string(got.GetResult()) != "123" || got.GetCharged() != 0 {
		t.Errorf("a job that resumed in a later stage: %v", got)
	}
}

// advance runs after each restart of a node.
func (r *upgradeResumes) advance(ctx context.Context, t *testing.T) {
	t.Helper()
	r.resumeNewest(ctx, t)
	r.suspendOne(ctx, t)
}

// checkEndings runs once every node is upgraded.
func (r *upgradeResumes) checkEndings(ctx context.Context, t *testing.T) {
	t.Helper()
	defer r.stop()
	for len(r.suspended) > 0 {
		r.resumeNewest(ctx, t)
	}
	if steps := r.steps.Load(); steps != r.jobs {
		t.Errorf("the steps of %d jobs ran %d times", r.jobs, steps)
	}
}
