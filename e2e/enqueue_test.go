package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// enqueueLedger of what goroutines were told of their jobs, by kind.
type enqueueLedger struct {
	mu       sync.Mutex
	acked    map[string]uint64
	unknown  map[string]bool
	notAdded map[string]error
}

func (l *enqueueLedger) note(kind string, h *fairlane.Handle, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case err == nil:
		l.acked[kind] = uint64(h.ID)
	case errors.Is(err, fairlane.ErrUnknownOutcome):
		l.unknown[kind] = true
	default:
		l.notAdded[kind] = err
	}
}

// TestEnqueueTogether: many goroutines enqueue with one client, so that they share calls, while the leader is killed twice. An
// acknowledged job exists once. One whose caller gave up exists at most once, and not at all unless the error says that nobody
// knows.
func TestEnqueueTogether(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	const callers, kills = 64, 2
	cluster := harness.Start(t, harness.Options{})
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	client := connect(t, cluster, harness.RoleClient)

	told := &enqueueLedger{acked: map[string]uint64{}, unknown: map[string]bool{}, notAdded: map[string]error{}}
	over := make(chan struct{})
	var all sync.WaitGroup
	for g := range callers {
		all.Go(func() {
			for i := 0; ; i++ {
				select {
				case <-over:
					return
				default:
				}
				patience := time.Minute
				if g%4 == 0 { // gives up soon, often while there is no leader
					patience = time.Duration(rand.Int64N(int64(20 * time.Millisecond)))
				}
				kind := fmt.Sprintf("%d_%d", g, i)
				short, stop := context.WithTimeout(ctx, patience)
				h, err := client.Enqueue(short, kind, i, fairlane.To("together"))
				stop()
				told.note(kind, h, err)
			}
		})
	}
	for range kills {
		if err := sleep(ctx, time.Second); err != nil {
			t.Fatal(err)
		}
		leader, _, err := cluster.Leader(ctx)
		if err != nil {
			t.Fatal(err)
		}
		leader.Kill()
		if _, err := client.Enqueue(ctx, "after", nil); err != nil { // another one leads
			t.Fatal(err)
		}
		if err := cluster.Restart(ctx, leader); err != nil {
			t.Fatal(err)
		}
	}
	close(over)
	all.Wait()
	checkLedger(ctx, t, cluster, told)
	cluster.CheckDigests(t)
}

// checkLedger compares what the callers were told with the jobs that exist.
func checkLedger(ctx context.Context, t *testing.T, cluster *harness.Cluster, told *enqueueLedger) {
	t.Helper()
	leader, _, err := cluster.Leader(ctx)
	if err != nil {
		t.Fatal(err)
	}
	there := map[string]uint64{}
	for before := uint64(0); ; {
		page, err := leader.Dial().Jobs.List(ctx, &fairlanev1.ListRequest{Filter: &fairlanev1.JobFilter{Queue: "together"}, Limit: 1000, BeforeId: before})
		if err != nil {
			t.Fatal(err)
		}
		for _, job := range page.GetJobs() {
			if other, twice := there[job.GetKind()]; twice {
				t.Errorf("job %s was added twice, as %d and %d", job.GetKind(), other, job.GetId())
			}
			there[job.GetKind()] = job.GetId()
		}
		if before = page.GetNextBeforeId(); before == 0 {
			break
		}
	}
	for kind, id := range told.acked {
		if there[kind] != id {
			t.Errorf("job %s was acknowledged as %d, and is %d", kind, id, there[kind])
		}
	}
	for kind, err := range told.notAdded {
		if id, added := there[kind]; added {
			t.Errorf("job %s exists as %d, although its caller was told %q", kind, id, err)
		}
	}
	t.Logf("%d acknowledged, %d unknown, %d not added", len(told.acked), len(told.unknown), len(told.notAdded))
	if len(told.acked) == 0 || len(told.notAdded)+len(told.unknown) == 0 {
		t.Error("the load was not what this test is about")
	}
}
