package e2e

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// TestScalePage: how long the calls of the web page take while very many jobs of many users wait.
func TestScalePage(t *testing.T) {
	testenv.Long(t)
	jobs, users, rounds := 5000, 500, 2
	if *scaleFull {
		jobs, users, rounds = 1_000_000, 10_000, 10
	}
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Minute)
	defer cancel()
	b := startBacklog(ctx, t, harness.Options{Nodes: 1}, jobs, users)
	api := b.leader.Dial()
	for range 20 { // some run, and some have ended
		if _, _, _, err := b.cycle(ctx); err != nil {
			t.Fatal(err)
		}
		if _, err := api.Workers.Claim(ctx, &fairlanev1.ClaimRequest{Session: b.worker.ID}); err != nil {
			t.Fatal(err)
		}
	}
	newest, err := api.Jobs.List(ctx, &fairlanev1.ListRequest{Limit: 1})
	if err != nil || len(newest.GetJobs()) != 1 {
		t.Fatalf("%v %v", newest, err)
	}
	list := func(filter *fairlanev1.JobFilter) func() (int, error) {
		return func() (int, error) {
			found, err := api.Jobs.List(ctx, &fairlanev1.ListRequest{Filter: filter, Limit: 50, Reasons: true, MaxLooked: 50_000})
			return len(found.GetJobs()), err
		}
	}
	state := func(s fairlanev1.JobState) []fairlanev1.JobState { return []fairlanev1.JobState{s} }
	for _, call := range []struct {
		what string
		min  int // things in the answer
		do   func() (int, error)
	}{
		{"status", 1, func() (int, error) {
			got, err := api.Cluster.Status(ctx, &fairlanev1.StatusRequest{})
			return int(got.GetTotals().GetJobs().GetPending()), err
		}},
		{"alerts", 0, func() (int, error) {
			got, err := api.Cluster.ListAlerts(ctx, &fairlanev1.ListAlertsRequest{})
			return len(got.GetAlerts()), err
		}},
		{"changes of the leader", 0, func() (int, error) {
			got, err := api.Cluster.ListLeaderChanges(ctx, &fairlanev1.ListLeaderChangesRequest{})
			return len(got.GetChanges()), err
		}},
		{"queues with reasons", 1, func() (int, error) {
			got, err := api.Queues.ListQueues(ctx, &fairlanev1.ListQueuesRequest{Reasons: true})
			return len(got.GetQueues()), err
		}},
		{"workers with their next jobs", 1, func() (int, error) {
			got, err := api.Workers.ListWorkers(ctx, &fairlanev1.ListWorkersRequest{Next: true})
			return len(got.GetWorkers()), err
		}},
		{"12 users by turn", 12, func() (int, error) {
			got, err := api.Queues.ListQueueUsers(ctx, &fairlanev1.ListQueueUsersRequest{Name: "scale", ByTurn: true, Limit: 12})
			return len(got.GetUsers()), err
		}},
		{"the next 100 turns and the last 12", 100, func() (int, error) {
			got, err := api.Queues.PreviewOrder(ctx, &fairlanev1.PreviewOrderRequest{Queue: "scale", Limit: 100, Past: 12})
			return len(got.GetJobs()), err
		}},
		{"failures", 0, func() (int, error) {
			got, err := api.Jobs.ListFailures(ctx, &fairlanev1.ListFailuresRequest{})
			return len(got.GetFailures()), err
		}},
		{"why the newest job waits", 1, func() (int, error) {
			got, err := api.Jobs.Why(ctx, &fairlanev1.WhyRequest{Id: newest.GetJobs()[0].GetId()})
			return len(got.GetStart()), err
		}},
		{"jobs", 50, list(nil)},
		{"running jobs", 20, list(&fairlanev1.JobFilter{States: state(fairlanev1.JobState_JOB_STATE_RUNNING)})},
		{"running jobs of a worker", 20, list(&fairlanev1.JobFilter{States: state(fairlanev1.JobState_JOB_STATE_RUNNING), Worker: "scale"})},
		{"jobs that succeeded", 20, list(&fairlanev1.JobFilter{States: state(fairlanev1.JobState_JOB_STATE_SUCCEEDED)})},
		{"jobs of a user", 1, list(&fairlanev1.JobFilter{User: "user-000007"})},
		{"jobs of a kind that there is not", 0, list(&fairlanev1.JobFilter{Kind: "none"})},
	} {
		var took []time.Duration
		for range rounds {
			begin := time.Now()
			got, err := call.do()
			took = append(took, time.Since(begin))
			if err != nil || got < call.min {
				t.Fatalf("%s: %d, want at least %d (%v)", call.what, got, call.min, err)
			}
		}
		slices.Sort(took)
		t.Logf("%-36s %s", call.what, percentiles(took))
	}
}
