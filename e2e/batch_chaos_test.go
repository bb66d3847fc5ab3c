package e2e

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// memberPlan is the payload of a member, which has two attempts.
type memberPlan struct {
	Batch    int
	Failures int // 1: it is retried and succeeds; 2: it fails
}

var (
	memberTask     = fairlane.Define[memberPlan, fairlane.JobID]("member")
	completionTask = fairlane.Define[int, int]("completion")
)

// batchRecord is the plan of one batch, and what its producer and the handlers saw.
type batchRecord struct {
	user     string
	when     fairlanev1.When
	failures []int // of each member, ascending

	id      fairlane.JobID
	members []fairlane.JobID

	ended      atomic.Int64 // members whose handler has returned for the last time
	mu         sync.Mutex
	completion []completionRun
}

// completionRun is what one call of a completion handler saw.
type completionRun struct {
	ended   int64
	counts  *fairlane.Prerequisites
	results []*fairlane.JobInfo
}

func planBatch(random *rand.Rand, number int) *batchRecord {
	sizes := []int{0, 1, 2, 3, 5, 8, 13, 30}
	size := sizes[number/2%len(sizes)]
	if number%100 == 99 {
		size = 1200 // more than one request, and more than one page of results
	}
	b := &batchRecord{user: fmt.Sprint("u", random.IntN(5)), when: []fairlanev1.When{fairlane.WhenSucceeded, fairlane.WhenEnded}[number%2]}
	for range size {
		b.failures = append(b.failures, max(0, random.IntN(20)-17))
	}
	slices.Sort(b.failures)
	return b
}

func (b *batchRecord) failed() int {
	first, _ := slices.BinarySearch(b.failures, 2)
	return len(b.failures) - first
}

// doomed reports whether a member's failure cancels the completion job.
func (b *batchRecord) doomed() bool { return b.when == fairlane.WhenSucceeded && b.failed() > 0 }

// TestBatchesUnderChaos kills the leader while batches are created, filled, sealed and completed.
// Leases are too long to expire, so every job's outcome follows from its plan.
func TestBatchesUnderChaos(t *testing.T) {
	testenv.Long(t)
	kills, perKill, limit := 20, 50, 20*time.Minute
	if !*full {
		t.Parallel()
		kills, perKill, limit = 3, 16, 3*time.Minute
	}
	seed := testenv.Seed(t)
	random := rand.New(rand.NewPCG(seed, 0))
	batches := make([]*batchRecord, kills*perKill)
	for i := range batches {
		batches[i] = planBatch(random, i)
	}

	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	cluster := harness.Start(t, harness.Options{Env: []string{harness.SnapshotEvery(200)}})
	attempts := startBatchWorkers(ctx, t, cluster, batches)
	producer := quietClient(t, cluster, harness.RoleClient)
	var producers sync.WaitGroup
	defer producers.Wait()
	defer cancel()
	var unfinished atomic.Int64
	var atKills []int64
	for round := range kills {
		before := attempts.Load()
		unfinished.Add(int64(perKill))
		for i := range perKill {
			producers.Go(func() {
				defer unfinished.Add(-1)
				if err := produceBatch(ctx, producer, batches, round*perKill+i); err != nil {
					t.Errorf("batch %d: %v", round*perKill+i, err)
					cancel()
				}
			})
		}
		progress := 1 + random.Int64N(int64(4*perKill)) // a round has over 7 members per batch
		await(ctx, t, "members run", func() bool { return attempts.Load() >= before+progress })
		atKills = append(atKills, restartLeader(ctx, t, cluster, &unfinished))
	}
	if producers.Wait(); t.Failed() {
		return
	}
	t.Logf("unfinished batches at each of the %d leader kills: %v", kills, atKills)
	checkBatches(ctx, t, cluster, batches)
	t.Logf("%d attempts of members", attempts.Load())
	cluster.CheckDigests(t)
}

// restartLeader kills and restarts the leader. It returns what was unfinished at the kill.
func restartLeader(ctx context.Context, t *testing.T, cluster *harness.Cluster, unfinished *atomic.Int64) int64 {
	leader, _, err := cluster.Leader(ctx)
	if err != nil {
		t.Fatal(err)
	}
	leader.Kill()
	atKill := unfinished.Load()
	if err := cluster.Restart(ctx, leader); err != nil {
		t.Fatal(err)
	}
	return atKill
}

func runUntilCleanup(ctx context.Context, t *testing.T, w *fairlane.Worker) {
	ctx, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		if err := w.Run(ctx); err != nil {
			t.Errorf("a worker stopped: %v", err)
		}
	})
	t.Cleanup(func() { stop(); running.Wait() })
}

func quietClient(t *testing.T, cluster *harness.Cluster, role harness.Role) *fairlane.Client {
	client, err := fairlane.Open(fairlane.Config{Endpoints: cluster.Addresses(), APIKey: harness.Secret(role), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// startBatchWorkers returns the number of members' attempts so far.
func startBatchWorkers(ctx context.Context, t *testing.T, cluster *harness.Cluster, batches []*batchRecord) *atomic.Int64 {
	var attempts atomic.Int64
	for i := range 4 {
		w := fairlane.NewWorker(quietClient(t, cluster, harness.RoleWorker), fairlane.WorkerName(fmt.Sprint("w", i)), fairlane.Lanes("members:4 default:2"))
		memberTask.Handle(w, func(ctx context.Context, job *fairlane.Job[memberPlan]) (fairlane.JobID, error) {
			attempts.Add(1)
			_ = sleep(ctx, rand.N(20*time.Millisecond))
			fails := job.Charged < job.Args.Failures
			if !fails || job.LastAttempt {
				batches[job.Args.Batch].ended.Add(1)
			}
			if fails {
				return 0, fairlane.RetryAfter(rand.N(100*time.Millisecond), errors.New("as planned"))
			}
			return job.ID, nil
		})
		completionTask.Handle(w, func(ctx context.Context, job *fairlane.Job[int]) (int, error) {
			b := batches[job.Args]
			run := completionRun{ended: b.ended.Load(), counts: job.Prerequisites}
			for member, err := range job.Results(ctx) {
				if err != nil {
					return 0, fairlane.Discard(err)
				}
				run.results = append(run.results, member)
			}
			b.mu.Lock()
			defer b.mu.Unlock()
			b.completion = append(b.completion, run)
			return 0, nil
		})
		runUntilCleanup(ctx, t, w)
	}
	return &attempts
}

// produceBatch returns when the batch and all of its members have finished.
func produceBatch(ctx context.Context, client *fairlane.Client, batches []*batchRecord, number int) error {
	b := batches[number]
	var members []fairlane.NewJob
	for _, failures := range b.failures {
		members = append(members, memberTask.New(memberPlan{number, failures}, fairlane.To("members"), fairlane.MaxAttempts(2),
			fairlane.Lease(time.Hour, time.Second), fairlane.ExclusionWindow(0)))
	}
	// The failing members join in one request, because the first failure can close the batch.
	first := min(len(members)/2, len(members)-b.failed())
	completion := completionTask.New(number, fairlane.AsUser(b.user), fairlane.When(b.when), fairlane.Lease(time.Hour, time.Second))
	job, err := client.Batch(ctx, completion, func(batch *fairlane.Batch) error {
		for _, part := range [][]fairlane.NewJob{members[:first], members[first:]} {
			if number%3 == 0 { // all members so far finish while the batch is open
				if err := waitForAll(ctx, client, b.members); err != nil {
					return err
				}
			}
			outcomes, err := batch.EnqueueMany(ctx, part)
			if err != nil {
				return err
			}
			for _, one := range outcomes {
				b.members = append(b.members, one.Handle.ID)
			}
		}
		if number%5 == 0 { // the seal is the last thing that it waits for
			return waitForAll(ctx, client, b.members)
		}
		return nil
	})
	if err != nil {
		return err
	}
	b.id = job.ID
	if _, err := job.Wait(ctx); err != nil || !b.doomed() {
		return err
	}
	return waitForAll(ctx, client, b.members)
}

func waitForAll(ctx context.Context, client *fairlane.Client, ids []fairlane.JobID) error {
	for _, id := range ids {
		if _, err := client.Wait(ctx, id); err != nil {
			return err
		}
	}
	return nil
}

func checkBatches(ctx context.Context, t *testing.T, cluster *harness.Cluster, batches []*batchRecord) {
	var group errgroup.Group
	group.SetLimit(8)
	var members, failed, empty, doomed int
	for number, b := range batches {
		members, failed = members+len(b.members), failed+b.failed()
		if len(b.members) == 0 {
			empty++
		} else if b.doomed() {
			doomed++
		}
		group.Go(func() error {
			if err := errors.Join(b.checkHandler(), b.checkHistory(ctx, cluster)); err != nil {
				t.Errorf("batch %d (job %d, %v, %d members): %v", number, b.id, b.when, len(b.members), err)
			}
			return nil
		})
	}
	_ = group.Wait()
	jobs := 0
	for _, err := range quietClient(t, cluster, harness.RoleClient).Jobs(ctx, fairlane.JobFilter{}) {
		if jobs++; err != nil {
			t.Fatal(err)
		}
	}
	if jobs != len(batches)+members {
		t.Errorf("the cluster has %d jobs, and %d were acknowledged", jobs, len(batches)+members)
	}
	t.Logf("%d batches: %d completed (%d of them empty), %d cancelled by a failed member; %d members, of which %d failed",
		len(batches), len(batches)-doomed, empty, doomed, members, failed)
}

func (b *batchRecord) wantCounts() *fairlane.Prerequisites {
	total, failed := uint64(len(b.members)), uint64(b.failed())
	return &fairlane.Prerequisites{Total: total, Succeeded: total - failed, Failed: failed, IsBatch: true}
}

// checkHandler checks what the completion handler saw.
func (b *batchRecord) checkHandler() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.doomed() && len(b.completion) == 0 {
		return nil
	}
	if b.doomed() || len(b.completion) != 1 {
		return fmt.Errorf("the completion handler ran %d times", len(b.completion))
	}
	run := b.completion[0]
	if run.ended != int64(len(b.members)) || len(run.results) != len(b.members) || !proto.Equal(run.counts, b.wantCounts()) {
		return fmt.Errorf("the handler ran after %d members, with %d results and the counts %v; want %v", run.ended, len(run.results), run.counts, b.wantCounts())
	}
	for i, member := range run.results {
		result, err := fairlane.ResultOf[fairlane.JobID](member)
		fails := b.failures[i] == 2
		if member.GetId() != uint64(b.members[i]) || fails != errors.Is(err, fairlane.ErrFailed) || !fails && result != b.members[i] {
			return fmt.Errorf("result %d is %v, want that of job %d", i, member, b.members[i])
		}
	}
	return nil
}

// checkHistory checks the steps that the cluster recorded for the completion job and its members.
func (b *batchRecord) checkHistory(ctx context.Context, cluster *harness.Cluster) error {
	job, err := cluster.Get(ctx, uint64(b.id))
	if err != nil {
		return err
	}
	steps, _, err := stepIndexes(ctx, cluster, b.id)
	if err != nil {
		return err
	}
	if b.doomed() {
		culprits := b.members[len(b.members)-b.failed():]
		if job.GetState() != fairlane.StateCancelled || !slices.Contains(culprits, fairlane.JobID(job.GetPrerequisites().GetCause())) ||
			len(steps["prerequisite_failed"]) != 1 || len(steps["unblocked"])+len(steps["claimed"]) > 0 {
			return fmt.Errorf("want it cancelled once by one of %v, but it is %v with the steps %v", culprits, job, steps)
		}
		return nil
	}
	if job.GetState() != fairlane.StateSucceeded || !proto.Equal(job.GetPrerequisites(), b.wantCounts()) ||
		len(steps["sealed"]) != 1 || len(steps["unblocked"]) != 1 || len(steps["claimed"]) != 1 {
		return fmt.Errorf("want it sealed, unblocked and claimed once, but it is %v with the steps %v", job, steps)
	}
	ready := steps["unblocked"][0]
	if ready < steps["sealed"][0] || steps["claimed"][0] < ready {
		return fmt.Errorf("the steps are out of order: %v", steps)
	}
	for _, id := range b.members {
		_, finished, err := stepIndexes(ctx, cluster, id)
		if err != nil {
			return err
		}
		if finished > ready {
			return fmt.Errorf("it became ready at log index %d, but member %d finished at %d", ready, id, finished)
		}
	}
	return nil
}

// stepIndexes returns the log indexes of a finished job's steps by rule, and that of its last step.
func stepIndexes(ctx context.Context, cluster *harness.Cluster, id fairlane.JobID) (byRule map[string][]uint64, last uint64, err error) {
	var why *fairlanev1.WhyResponse
	err = cluster.Any(ctx, func(ctx context.Context, api harness.API) (err error) {
		why, err = api.Jobs.Why(ctx, &fairlanev1.WhyRequest{Id: uint64(id)})
		return err
	})
	if err != nil {
		return nil, 0, err
	}
	if !fairlane.Final(why.GetState()) || why.GetStepsDropped() > 0 || len(why.GetSteps()) == 0 {
		return nil, 0, fmt.Errorf("job %d is unfinished or has an incomplete history: %v", id, why)
	}
	byRule = map[string][]uint64{}
	for _, step := range why.GetSteps() {
		last = step.GetIndex()
		byRule[step.GetRule()] = append(byRule[step.GetRule()], last)
	}
	return byRule, last, nil
}
