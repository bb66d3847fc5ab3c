package e2e

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// TestSchedulesAtOnce: many schedules that are due in the same second all fire, each once, while another queue is worked on. It says how late
// they were, and what a job of the other queue waited for its claim before and meanwhile (E5).
func TestSchedulesAtOnce(t *testing.T) {
	testenv.Long(t)
	count, probeEvery := 1500, 20*time.Millisecond
	if *full {
		count, probeEvery = 10_000, 2*time.Millisecond
	} else {
		t.Parallel()
	}
	clock := sharedClock{newClocks(t.TempDir())}
	cluster := harness.Start(t, harness.Options{Plain: true, Env: []string{clock.env()}})
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	t.Cleanup(cancel)
	names := make([]string, count)
	for i := range names {
		names[i] = fmt.Sprintf("burst-%05d", i)
	}
	begin := time.Now()
	at := begin.Add(time.Hour).Truncate(time.Second)
	err := each(ctx, 64, names, func(ctx context.Context, name string) error {
		return cluster.Any(ctx, func(ctx context.Context, api harness.API) error {
			_, err := api.Schedules.PutSchedule(ctx, &fairlanev1.PutScheduleRequest{Schedule: &fairlanev1.Schedule{
				Name: name, Spec: "@at " + at.UTC().Format(time.RFC3339), Job: &fairlanev1.NewJob{Kind: "burst", Queue: "burst"}}})
			return err
		})
	})
	if err != nil {
		t.Fatal(err)
	}
	putting := time.Since(begin)

	probe := newProbe(ctx, t, cluster, probeEvery)
	at = at.Add(-clock.jumpTo(t, at.Add(-2*time.Second)))
	_ = sleep(ctx, time.Until(at))
	before := probe.cut(ctx, t)
	fired, worst := firedAll(ctx, t, cluster, names)
	during := probe.cut(ctx, t)
	probe.stop()

	t.Logf("%d schedules put in %v (%.0f/s); due at once: all fired %v after the instant, by the totals the last was %v late", count, putting.Round(time.Millisecond),
		float64(count)/putting.Seconds(), fired.Sub(at).Round(time.Millisecond), time.Duration(worst)*time.Millisecond)
	t.Logf("enqueue to claim of another queue, %d jobs/s: before p50 %v, p99 %v; meanwhile p50 %v, p99 %v, worst %v (%d jobs)",
		time.Second/probeEvery, quantile(before, 50), quantile(before, 99), quantile(during, 50), quantile(during, 99), quantile(during, 100), len(during))
	queue, err := cluster.Nodes[0].Dial().Queues.GetQueue(ctx, &fairlanev1.GetQueueRequest{Name: "burst"})
	if err != nil || queue.GetQueue().GetCounts().GetPending() != int64(count) {
		t.Errorf("%d jobs wait, want %d (%v)", queue.GetQueue().GetCounts().GetPending(), count, err)
	}
}

// firedAll waits until every schedule fired, and checks that each did once.
func firedAll(ctx context.Context, t *testing.T, cluster *harness.Cluster, names []string) (at time.Time, worstMs int64) {
	t.Helper()
	for {
		queue, err := cluster.Nodes[0].Dial().Queues.GetQueue(ctx, &fairlanev1.GetQueueRequest{Name: "burst"})
		if err == nil && queue.GetQueue().GetCounts().GetPending() >= int64(len(names)) {
			at = time.Now()
			break
		}
		if err := sleep(ctx, 10*time.Millisecond); err != nil {
			t.Fatalf("%d of %d fired: %v", queue.GetQueue().GetCounts().GetPending(), len(names), err)
		}
	}
	run := &ticking{cluster: cluster}
	statuses, err := run.list(ctx)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		totals := statuses[name].GetTotals()
		if totals.GetFired() != 1 || statuses[name].GetNextMs() != 0 {
			t.Errorf("schedule %s: %v", name, totals)
		}
		worstMs = max(worstMs, totals.GetMostLateMs())
	}
	return at, worstMs
}

// probe enqueues jobs at a fixed rate into a queue of its own and measures how long after that a parked worker has each.
type probe struct {
	mu    sync.Mutex
	waits []time.Duration
	stop  func()
}

func newProbe(ctx context.Context, t *testing.T, cluster *harness.Cluster, every time.Duration) *probe {
	t.Helper()
	worker, err := cluster.Register(ctx, "probe", "probe:64")
	if err != nil {
		t.Fatal(err)
	}
	life, end := context.WithCancel(ctx)
	p := &probe{}
	var parties sync.WaitGroup
	for range 32 {
		parties.Go(func() {
			for life.Err() == nil {
				answer, err := worker.Claim(life, 0, 5*time.Second)
				if job := answer.GetClaim().GetJob(); err == nil && job != nil {
					var sent time.Time
					_ = sent.UnmarshalText([]byte(job.GetJson()[1 : len(job.GetJson())-1]))
					p.mu.Lock()
					p.waits = append(p.waits, time.Since(sent))
					p.mu.Unlock()
					_, _ = worker.Succeed(ctx, answer.GetClaim().GetFence(), "")
				}
			}
		})
	}
	leader, _, err := cluster.Leader(ctx)
	if err != nil {
		t.Fatal(err)
	}
	api := leader.Dial()
	parties.Go(func() {
		beat := time.NewTicker(every)
		defer beat.Stop()
		for {
			select {
			case <-beat.C:
			case <-life.Done():
				return
			}
			parties.Go(func() {
				text, _ := time.Now().MarshalText()
				_, _ = api.Jobs.Enqueue(life, &fairlanev1.EnqueueRequest{Job: &fairlanev1.NewJob{
					Kind: "probe", Queue: "probe", Payload: &fairlanev1.NewJob_Json{Json: `"` + string(text) + `"`}}})
			})
		}
	})
	p.stop = func() { end(); parties.Wait() }
	t.Cleanup(p.stop)
	return p
}

// cut returns the waits since the last cut, as soon as there is one.
func (p *probe) cut(ctx context.Context, t *testing.T) (out []time.Duration) {
	t.Helper()
	await(ctx, t, "a job of the other queue is claimed", func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		out, p.waits = p.waits, nil
		return len(out) > 0
	})
	slices.Sort(out)
	return out
}

func quantile(sorted []time.Duration, percent int) time.Duration {
	if len(sorted) == 0 {
		return 0
	}
	return sorted[min(len(sorted)-1, len(sorted)*percent/100)].Round(10 * time.Microsecond)
}
