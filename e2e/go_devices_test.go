package e2e

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
)

// TestGoSDKDevices: the cluster frees a GPU at the timeout, but the worker keeps its index until the
// handler returns. Meanwhile, other jobs run, and those that need the GPU lose no attempt.
func TestGoSDKDevices(t *testing.T) {
	t.Parallel()
	g := newGoResume(t, harness.Start(t, harness.Options{Nodes: 1}))
	gpus := func(n uint32) fairlane.EnqueueOption {
		return fairlane.Needs(map[string]uint32{"gpu": n, "millicores": 500})
	}
	hanging, unblock := make(chan []int, 1), make(chan struct{})
	released := make(chan fairlane.JobID, 1000)
	g.work(func(_ context.Context, job *resumingJob) (any, error) {
		if job.Priority == 1 {
			hanging <- slices.Clone(job.Devices["gpu"])
			job.Devices["gpu"][0] = 2 // which must not confuse the worker
			<-unblock
		}
		return job.Devices, nil
	}, fairlane.Lanes(g.queue+":4"), fairlane.WorkerResources(map[string]uint32{"gpu": 3, "millicores": 64000}),
		fairlane.Observe(func(e fairlane.Event) {
			if e.Kind == fairlane.EventReleased {
				released <- e.Job
			}
		}))

	hung := g.enqueue(gpus(1), fairlane.Priority(1), fairlane.MaxRun(2*time.Second), fairlane.MaxAttempts(1))
	if got := <-hanging; !slices.Equal(got, []int{0}) {
		t.Fatalf("the first job has the GPUs %v", got)
	}
	g.wantEnd(hung, fairlane.StateTimedOut, "")
	g.wantEnd(g.enqueue(gpus(2)), fairlane.StateSucceeded, `{"gpu":[1,2]}`)

	all := g.enqueue(gpus(3), fairlane.MaxRun(20*time.Second), fairlane.MaxAttempts(1))
	if job := <-released; job != all.ID {
		t.Fatalf("job %d was released", job)
	}
	g.wantEnd(g.enqueue(fairlane.Memory(1<<20)), fairlane.StateSucceeded, "null")
	g.wantEnd(g.enqueue(fairlane.Memory(2<<20)), fairlane.StateSucceeded, "null")
	close(unblock)
	g.wantEnd(all, fairlane.StateSucceeded, `{"gpu":[0,1,2]}`)

	if logs := g.logs.String(); !strings.Contains(logs, "still uses the devices") || strings.Count(logs, "no memory budget") != 1 {
		t.Errorf("the worker logged:\n%s", logs)
	}
}
