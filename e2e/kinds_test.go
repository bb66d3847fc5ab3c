package e2e

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// startProgram runs a worker of the SDK with a handler for each kind, until it is stopped or the test ends.
func startProgram(ctx context.Context, t *testing.T, cluster *harness.Cluster, name, lanes string, kinds ...string) (stop func()) {
	t.Helper()
	registered := make(chan struct{}, 1)
	worker := fairlane.NewWorker(connect(t, cluster, harness.RoleWorker), fairlane.Lanes(lanes), fairlane.WorkerName(name), fairlane.Observe(func(e fairlane.Event) {
		if e.Kind == fairlane.EventRegistered {
			select {
			case registered <- struct{}{}:
			default:
			}
		}
	}))
	for _, kind := range kinds {
		worker.HandleFunc(kind, func(context.Context, *fairlane.RawJob) ([]byte, error) { return []byte(name), nil })
	}
	life, end := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() { done <- worker.Run(life) }()
	stop = sync.OnceFunc(func() {
		end()
		if err := <-done; err != nil {
			t.Errorf("worker %s ended with %v", name, err)
		}
	})
	t.Cleanup(stop)
	select {
	case <-registered:
	case <-ctx.Done():
		t.Fatalf("worker %s is not registered", name)
	}
	return stop
}

// TestKindsOfWorkers: four workers of a program that knows no resize leave such a job to the first one that does, run what stands behind it, and job why names
// the kind meanwhile.
func TestKindsOfWorkers(t *testing.T) {
	t.Parallel()
	cluster := harness.Start(t, harness.Options{Nodes: 1})
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	t.Cleanup(cancel)
	client := connect(t, cluster, harness.RoleClient)
	for i := range 4 {
		startProgram(ctx, t, cluster, fmt.Sprint("old", i), "manual>*:2", "mail")
	}
	resize, err := client.Enqueue(ctx, "resize", nil)
	if err != nil {
		t.Fatal(err)
	}
	for range 20 {
		mail, err := client.Enqueue(ctx, "mail", nil)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := mail.Wait(ctx); err != nil {
			t.Fatalf("a job behind the one that nobody handles: %v", err)
		}
	}
	why, err := cluster.Nodes[0].Dial().Jobs.Why(ctx, &fairlanev1.WhyRequest{Id: uint64(resize.ID)})
	if err != nil || !strings.Contains(why.GetSummary(), `handles jobs of kind "resize"`) {
		t.Errorf("why: %q %v", why.GetSummary(), err)
	}
	startProgram(ctx, t, cluster, "new", "manual>*:2", "mail", "resize")
	job, err := resize.Wait(ctx)
	if err != nil || string(job.GetResult()) != "new" || job.GetAttempt() != 1 {
		t.Errorf("the job was run by %q in attempt %d: %v", job.GetResult(), job.GetAttempt(), err)
	}
}

// startKinds lets two programs of which one knows no resize work on a queue while nodes come and go. The function that it returns stops the load and checks
// that every job was run, and none charged.
func startKinds(ctx context.Context, t *testing.T, cluster *harness.Cluster) (check func(*testing.T)) {
	t.Helper()
	client := connect(t, cluster, harness.RoleClient)
	stopOld := startProgram(ctx, t, cluster, "old", "kinds:4", "mail")
	stopNew := startProgram(ctx, t, cluster, "new", "kinds:4", "mail", "resize")
	life, end := context.WithCancel(ctx)
	jobs := make(chan []*fairlane.Handle, 1)
	go func() {
		var list []*fairlane.Handle
		for i := 0; life.Err() == nil; i++ {
			job, err := client.Enqueue(ctx, []string{"mail", "resize"}[i%2], nil, fairlane.To("kinds"))
			if err != nil {
				t.Errorf("enqueue: %v", err)
				break
			}
			list = append(list, job)
			_ = sleep(life, 50*time.Millisecond)
		}
		jobs <- list
	}()
	return func(t *testing.T) {
		t.Helper()
		end()
		list, again := <-jobs, 0
		for _, handle := range list {
			job, err := handle.Wait(ctx)
			if err != nil || job.GetCharged() != 0 {
				t.Errorf("job %d of kind %s: %d attempts charged, %v", handle.ID, job.GetKind(), job.GetCharged(), err)
			}
			if job.GetAttempt() > 1 {
				again++
			}
		}
		stopOld()
		stopNew()
		t.Logf("%d jobs of two kinds, %d were given back by the program without a handler", len(list), again)
	}
}
