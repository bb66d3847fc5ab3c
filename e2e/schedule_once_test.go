package e2e

import (
	"context"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// TestScheduleFiresOnce checks that a fire time creates one job, although the leader that fired it
// is killed and the next leader passes the same time.
func TestScheduleFiresOnce(t *testing.T) {
	t.Parallel()
	clock := sharedClock{newClocks(t.TempDir())}
	c := harness.Start(t, harness.Options{Env: []string{clock.env()}})
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	first := time.Now().Add(time.Hour).Truncate(time.Second)
	hourly := &fairlanev1.Schedule{
		Name: "hourly", Spec: "@every 1h", StartMs: first.UnixMilli(), MisfireGraceMs: new(int64(-1)), MaxInstances: 10,
		Job: &fairlanev1.NewJob{Kind: "k"},
	}
	err := c.Any(ctx, func(ctx context.Context, api harness.API) error {
		_, err := api.Schedules.PutSchedule(ctx, &fairlanev1.PutScheduleRequest{Schedule: hourly})
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	worker, err := c.Register(ctx, "w", "*:10")
	if err != nil {
		t.Fatal(err)
	}
	// Jobs are claimed in order, so a duplicate would come before the next fire time's job.
	for hour := range 3 {
		due := first.Add(time.Duration(hour) * time.Hour)
		clock.jumpTo(t, due)
		claim, err := worker.Claim(ctx, 0, 30*time.Second)
		if job := claim.GetClaim().GetJob(); err != nil || job.GetFireMs() != due.UnixMilli() {
			t.Fatalf("hour %d: claimed %v (%v), want the job for %d", hour, job, err, due.UnixMilli())
		}
		leader, _, err := c.Leader(ctx)
		if err != nil {
			t.Fatal(err)
		}
		leader.Kill()
		if err := c.Restart(ctx, leader); err != nil {
			t.Fatal(err)
		}
	}
	if claim, err := worker.Claim(ctx, 0, 0); err != nil || claim.GetClaim() != nil {
		t.Errorf("after the last fire time: %v, %v", claim, err)
	}
	c.CheckDigests(t)
}
