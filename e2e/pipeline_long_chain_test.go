package e2e

import (
	"context"
	"slices"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// TestLongChainRepairSurvivesLeaderKill checks that the next leader continues a repair from the
// replicated state, without a second request.
func TestLongChainRepairSurvivesLeaderKill(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	const length, part = 100_000, 1000
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	cluster := harness.Start(t, harness.Options{Plain: true})
	checked(quietClient(t, cluster, harness.RoleOperator).SetQueue(ctx, "default", fairlane.QueueRetentionJobs(2*length)))(t)
	client := quietClient(t, cluster, harness.RoleClient)
	var chain []*fairlane.Handle
	for len(chain) < length {
		jobs := slices.Repeat([]fairlane.NewJob{{Kind: "step"}}, part)
		if len(chain) > 0 {
			jobs[0].Options = []fairlane.EnqueueOption{fairlane.AfterJobs(chain[len(chain)-1])}
		}
		chain = append(chain, checked(client.Chain(ctx, jobs...))(t)...)
	}
	first, last := chain[0], chain[length-1]
	checked(first.Cancel(ctx))(t)
	checked(last.Wait(ctx))(t)
	leader, _, err := cluster.Leader(ctx)
	if err != nil {
		t.Fatal(err)
	}

	began, repaired := time.Now(), make(chan error, 1)
	go func() {
		_, err := first.Repair(ctx)
		repaired <- err
	}()
	retry := func(job *fairlane.Handle) fairlane.JobID {
		return fairlane.JobID(checked(job.Get(ctx))(t).GetRetriedAs())
	}
	await(ctx, t, "the repair is under way", func() bool { return retry(chain[part]) != 0 })
	leader.Kill()
	t.Logf("the repair was unfinished after the kill: %t", retry(last) == 0)
	if err := leader.Start(); err != nil { // It may not catch up before the repair ends.
		t.Fatal(err)
	}
	if err := <-repaired; err != nil {
		t.Fatal(err)
	}
	await(ctx, t, "the repair reaches the last job", func() bool { return retry(last) != 0 })
	t.Logf("the repair took %v", time.Since(began).Round(10*time.Millisecond))
	if err := leader.WaitReady(ctx); err != nil {
		t.Fatal(err)
	}
	cluster.CheckDigests(t) // every node has caught up, so any can serve the list

	retries, jobs := map[fairlane.JobID]*fairlane.JobInfo{}, 0
	for job, err := range client.Jobs(ctx, fairlane.JobFilter{}) {
		if jobs++; err != nil {
			t.Fatal(err)
		}
		if job.GetRetryOf() != 0 {
			retries[fairlane.OriginOf(job)] = job
		}
	}
	if jobs != 2*length {
		t.Errorf("the cluster has %d jobs, want %d", jobs, 2*length)
	}
	for i, original := range chain[1:] {
		job := retries[original.ID]
		if job.GetRetryOf() != uint64(original.ID) || job.GetState() != fairlane.StateScheduled || job.GetPrerequisites().GetUnfinished() != 1 ||
			!slices.Equal(job.GetOptions().GetAfter(), []uint64{uint64(chain[i].ID)}) {
			t.Fatalf("want a retry of job %d that waits for job %d, got %v", original.ID, chain[i].ID, job)
		}
	}
	startProgram(ctx, t, cluster, "w", "default:2", "step")
	if job := checked(client.Wait(ctx, retry(chain[100])))(t); !succeeded(job) {
		t.Errorf("the repaired chain does not run: %v", job)
	}
}
