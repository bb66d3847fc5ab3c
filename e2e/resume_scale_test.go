package e2e

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// resumeRig is a cluster with one worker that can enqueue children.
type resumeRig struct {
	cluster *harness.Cluster
	client  *fairlane.Client
}

func startResumeRig(ctx context.Context, t *testing.T, handler func(context.Context, *resumingJob) (any, error)) *resumeRig {
	testenv.Long(t)
	r := &resumeRig{cluster: harness.Start(t, harness.Options{Plain: true})}
	r.client = quietClient(t, r.cluster, harness.RoleOperator)
	w := fairlane.NewWorker(r.client, fairlane.Lanes("default:64"))
	resumingTask.Handle(w, handler)
	doubleTask.Handle(w, func(_ context.Context, job *fairlane.Job[int]) (int, error) { return 2 * job.Args, nil })
	runUntilCleanup(ctx, t, w)
	return r
}

func (r *resumeRig) logIndex(ctx context.Context) (uint64, error) {
	_, status, err := r.cluster.Leader(ctx)
	return status.GetLastIndex(), err
}

func TestStepCostsOneCommit(t *testing.T) {
	const steps = 1000
	median := func(each func(i int) error) (time.Duration, error) {
		times := make([]time.Duration, steps)
		for i := range times {
			began := time.Now()
			if err := each(i); err != nil {
				return 0, err
			}
			times[i] = time.Since(began)
		}
		slices.Sort(times)
		return times[steps/2], nil
	}
	value := string(slices.Repeat([]byte("x"), 256))
	r := startResumeRig(t.Context(), t, func(ctx context.Context, job *resumingJob) (any, error) {
		step, err := median(func(i int) error {
			_, err := fairlane.Step(ctx, job, fmt.Sprint(i), func(context.Context) (string, error) { return value, nil })
			return err
		})
		return step.String(), err
	})
	enqueue := checked(median(func(int) error {
		_, err := r.client.Enqueue(t.Context(), "idle", value, fairlane.To("idle"))
		return err
	}))(t)
	before := checked(r.logIndex(t.Context()))(t)
	step := checked(checked(resumingTask.Enqueue(t.Context(), r.client, nil))(t).Wait(t.Context()))(t)
	entries := checked(r.logIndex(t.Context()))(t) - before
	t.Logf("median of a step: %v, of an enqueue: %v; %d log entries for %d steps", step, enqueue, entries, steps)
	if entries < steps || entries > steps*3/2 {
		t.Errorf("%d steps took %d log entries", steps, entries)
	}
}

// TestLargeJobResumes logs how long an attempt takes to get past its checkpoints.
func TestLargeJobResumes(t *testing.T) {
	var ran atomic.Int64
	r := startResumeRig(t.Context(), t, func(ctx context.Context, job *resumingJob) (any, error) {
		var of string
		var size int
		if _, err := fmt.Sscan(job.Args.(string), &size, &of); err != nil {
			return nil, err
		}
		began, sum := time.Now(), 0
		if of == "children" {
			list := make([]fairlane.NewChild[int], size)
			for i := range list {
				list[i] = fairlane.NewChild[int]{Name: fmt.Sprint(i), Args: 1}
			}
			children, err := doubleTask.Children(ctx, job, list)
			if err != nil {
				return nil, err
			}
			results, err := fairlane.WaitFor(ctx, job, children...)
			if sum = len(results); err != nil {
				return nil, err
			}
		}
		for i := 0; of == "steps" && i < size; i++ {
			one, err := fairlane.Step(ctx, job, fmt.Sprint(i), func(context.Context) (int, error) { ran.Add(1); return 1, nil })
			if sum += one; err != nil {
				return nil, err
			}
		}
		if job.Attempt == 1 {
			return nil, fairlane.Snooze(0)
		}
		t.Logf("%s resume in %v", job.Args, time.Since(began).Round(100*time.Microsecond))
		return sum, nil
	})
	for _, size := range []int{1000, 10_000} {
		for _, of := range []string{"steps", "children"} {
			job := checked(resumingTask.Enqueue(t.Context(), r.client, fmt.Sprint(size, " ", of)))(t)
			if sum := checked(job.Wait(t.Context()))(t); sum != float64(size) {
				t.Errorf("%d %s returned %v", size, of, sum)
			}
		}
	}
	if ran.Load() != 11_000 {
		t.Errorf("%d steps ran, want 11000", ran.Load())
	}
}

func TestSuspendedJobsCauseNoPolling(t *testing.T) {
	jobs := 5000
	if *full {
		jobs = 100_000
	}
	ctx := t.Context()
	var attempts atomic.Int64
	r := startResumeRig(ctx, t, func(ctx context.Context, job *resumingJob) (any, error) {
		attempts.Add(1)
		return fairlane.WaitForSignal[any](ctx, job, "approved", 24*time.Hour)
	})
	idle := func() (entries uint64) {
		before := checked(r.logIndex(ctx))(t)
		_ = sleep(ctx, 3*time.Second)
		return checked(r.logIndex(ctx))(t) - before
	}
	empty := idle()
	var last *fairlane.Handle
	for range jobs / 1000 {
		last = checked(r.client.EnqueueMany(ctx, slices.Repeat([]fairlane.NewJob{resumingTask.New(nil)}, 1000)))(t)[999].Handle
	}
	await(ctx, t, "every job is suspended", func() bool {
		var queue *fairlanev1.GetQueueResponse
		err := r.cluster.Any(ctx, func(ctx context.Context, api harness.API) (err error) {
			queue, err = api.Queues.GetQueue(ctx, &fairlanev1.GetQueueRequest{Name: "default"})
			return err
		})
		return err == nil && queue.GetQueue().GetCounts().GetScheduled() == int64(jobs)
	})
	suspended := idle()
	t.Logf("log entries in 3 s: %d without jobs, %d with %d suspended jobs", empty, suspended, jobs)
	if suspended > empty+10 || attempts.Load() != int64(jobs) {
		t.Errorf("%d suspended jobs made %d attempts and %d log entries", jobs, attempts.Load(), suspended)
	}
	checked(last.Signal(ctx, "approved", true))(t)
	if info := checked(last.Wait(ctx))(t); string(info.GetResult()) != "true" {
		t.Errorf("the signaled job: %v", info)
	}
}
