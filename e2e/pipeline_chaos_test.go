package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// TestPipelinesUnderChaos kills the leader while pipelines fail and are repaired. Leases are too long
// to expire, so a step runs again only because of a repair.
func TestPipelinesUnderChaos(t *testing.T) {
	testenv.Long(t)
	kills, perKill, limit := 10, 30, 20*time.Minute
	if !*full {
		t.Parallel()
		kills, perKill, limit = 3, 12, 3*time.Minute
	}
	seed := testenv.Seed(t)
	random := rand.New(rand.NewPCG(seed, 0))
	pipelines := make([]*pipeline, kills*perKill)
	for i := range pipelines {
		pipelines[i] = &pipeline{number: i, user: fmt.Sprint("u", i%5), random: rand.New(rand.NewPCG(seed, uint64(i+1))), built: make(chan struct{})}
	}

	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	cluster := harness.Start(t, harness.Options{Env: []string{harness.SnapshotEvery(200)}})
	startPipelineWorkers(ctx, t, cluster, pipelines)
	client := quietClient(t, cluster, harness.RoleClient)
	var owners sync.WaitGroup
	defer owners.Wait()
	defer cancel()
	var unfinished, repairs atomic.Int64
	var atKills []int64
	for round := range kills {
		before := repairs.Load()
		unfinished.Add(int64(perKill))
		for _, p := range pipelines[round*perKill:][:perKill] {
			owners.Go(func() {
				defer unfinished.Add(-1)
				if err := p.complete(ctx, client, &repairs); err != nil {
					t.Errorf("pipeline %d: %v", p.number, err)
					cancel()
				}
			})
		}
		progress := 1 + random.Int64N(int64(perKill))
		await(ctx, t, "repairs begin", func() bool { return repairs.Load() >= before+progress || unfinished.Load() == 0 })
		atKills = append(atKills, restartLeader(ctx, t, cluster, &unfinished))
	}
	if owners.Wait(); t.Failed() {
		return
	}
	t.Logf("%d repair requests; unfinished pipelines at each of the %d leader kills: %v", repairs.Load(), kills, atKills)
	checkPipelines(ctx, t, cluster, pipelines)
	cluster.CheckDigests(t)
}

func startPipelineWorkers(ctx context.Context, t *testing.T, cluster *harness.Cluster, pipelines []*pipeline) {
	for i := range 4 {
		w := fairlane.NewWorker(quietClient(t, cluster, harness.RoleWorker), fairlane.WorkerName(fmt.Sprint("w", i)), fairlane.Lanes("members:4 default:4"))
		pipelineStepTask.Handle(w, func(ctx context.Context, job *fairlane.Job[stepRef]) (int, error) {
			return 0, pipelines[job.Args.Pipeline].run(ctx, t, job)
		})
		pipelineCallbackTask.Handle(w, func(ctx context.Context, job *fairlane.Job[stepRef]) (int, error) {
			p := pipelines[job.Args.Pipeline]
			for outcome, err := range job.Results(ctx) {
				if err != nil {
					t.Errorf("callback %d: %v", job.ID, err)
				}
				p.mu.Lock()
				p.callbacks = append(p.callbacks, outcome)
				p.mu.Unlock()
			}
			return 0, nil
		})
		runUntilCleanup(ctx, t, w)
	}
}

// run is the handler of a step.
func (p *pipeline) run(ctx context.Context, t *testing.T, job *fairlane.Job[stepRef]) error {
	p.mu.Lock()
	step := p.steps[job.Args.Step]
	for _, need := range step.needs {
		if p.steps[need].successes == 0 {
			t.Errorf("pipeline %d: job %d started before job %d had succeeded", p.number, job.ID, p.steps[need].origin)
		}
	}
	step.runs++
	fails := step.fails && step.runs == 1
	p.mu.Unlock()
	<-p.built // a failure would close a batch that is still being filled
	_ = sleep(ctx, rand.N(20*time.Millisecond))

	p.mu.Lock()
	defer p.mu.Unlock()
	if job.Origin != step.origin {
		t.Errorf("pipeline %d: job %d has the origin %d, want %d", p.number, job.ID, job.Origin, step.origin)
	}
	if fails {
		p.failed = append(p.failed, job.ID)
		return fairlane.Discard(errors.New("as planned"))
	}
	step.successes++
	return nil
}

// complete builds the pipeline, and repairs it until its callback has seen a success.
func (p *pipeline) complete(ctx context.Context, client *fairlane.Client, repairs *atomic.Int64) error {
	if err := p.build(ctx, client); err != nil {
		return err
	}
	for current := p.steps[p.last].origin; ; {
		job, err := client.Wait(ctx, current)
		switch {
		case err != nil:
			return fmt.Errorf("job %d: %w", current, err)
		case job.GetState() == fairlane.StateSucceeded:
			return p.awaitCallback(ctx)
		case job.GetRetriedAs() != 0:
			current = fairlane.JobID(job.GetRetriedAs())
			continue
		}
		repairs.Add(1)
		if err := p.repair(ctx, client); err != nil {
			return err
		}
	}
}

// repair names the last step, names one failed step, or selects the failed steps by a filter.
func (p *pipeline) repair(ctx context.Context, client *fairlane.Client) (err error) {
	id, how := p.steps[p.last].origin, p.random.IntN(3)
	p.mu.Lock()
	if how == 0 && len(p.failed) > 0 {
		id, p.failed = p.failed[0], p.failed[1:]
	}
	p.mu.Unlock()
	if how == 1 {
		_, err = client.RepairMany(ctx, fairlane.JobFilter{}.Labels(p.labels()).States(fairlane.StateFailed))
	} else {
		_, err = client.Repair(ctx, id)
	}
	if how == 1 && errors.Is(err, fairlane.ErrUnknownOutcome) { // a bulk change has no request number
		return nil
	}
	return err
}

func succeeded(job *fairlane.JobInfo) bool { return job.GetState() == fairlane.StateSucceeded }

func (p *pipeline) awaitCallback(ctx context.Context) error {
	for {
		p.mu.Lock()
		done := slices.ContainsFunc(p.callbacks, succeeded)
		p.mu.Unlock()
		if done {
			return nil
		}
		if err := sleep(ctx, 20*time.Millisecond); err != nil {
			return fmt.Errorf("no callback has seen the success of job %d: %w", p.steps[p.last].origin, err)
		}
	}
}

func checkPipelines(ctx context.Context, t *testing.T, cluster *harness.Cluster, pipelines []*pipeline) {
	client := quietClient(t, cluster, harness.RoleClient)
	var steps, callbacks map[fairlane.JobID][]*fairlane.JobInfo // by the step's origin, newest first
	var jobs int
	await(ctx, t, "every job finishes", func() bool {
		steps, callbacks, jobs = map[fairlane.JobID][]*fairlane.JobInfo{}, map[fairlane.JobID][]*fairlane.JobInfo{}, 0
		for job, err := range client.Jobs(ctx, fairlane.JobFilter{}) {
			if jobs++; err != nil || !fairlane.Final(job.GetState()) {
				return false
			}
			if job.GetKind() == pipelineCallbackTask.Kind() {
				of := fairlane.JobID(job.GetOptions().GetAfter()[0])
				callbacks[of] = append(callbacks[of], job)
			} else {
				steps[fairlane.OriginOf(job)] = append(steps[fairlane.OriginOf(job)], job)
			}
		}
		return true
	})
	var group errgroup.Group
	group.SetLimit(8)
	var planned, failures, callbackRuns int
	for _, p := range pipelines {
		p.mu.Lock()
		planned, callbackRuns = planned+len(p.steps), callbackRuns+len(p.callbacks)
		for _, step := range p.steps {
			failures += step.runs - step.successes
		}
		p.mu.Unlock()
		group.Go(func() error {
			if err := p.check(ctx, cluster, steps, callbacks[p.steps[p.last].origin]); err != nil {
				t.Errorf("pipeline %d: %v", p.number, err)
			}
			return nil
		})
	}
	_ = group.Wait()
	if len(steps) != planned || len(callbacks) != len(pipelines) || failures == 0 {
		t.Errorf("the cluster has %d steps and %d callbacks, want %d and %d; %d steps failed", len(steps), len(callbacks), planned, len(pipelines), failures)
	}
	t.Logf("%d pipelines with %d steps, of which %d failed at first; %d jobs in all; %d runs of callbacks", len(pipelines), planned, failures, jobs, callbackRuns)
}

// check compares the plan with the records of the workers and of the cluster.
func (p *pipeline) check(ctx context.Context, cluster *harness.Cluster, steps map[fairlane.JobID][]*fairlane.JobInfo, callbacks []*fairlane.JobInfo) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	started, finished := make([]uint64, len(p.steps)), make([]uint64, len(p.steps)) // log indexes
	for i, step := range p.steps {
		jobs, claims := steps[step.origin], 0
		if step.successes != 1 || step.fails != (step.runs == 2) || len(jobs) == 0 || !succeeded(jobs[0]) || slices.ContainsFunc(jobs[1:], succeeded) {
			return fmt.Errorf("want one success, in the last job, of the step %+v: %v", *step, jobs)
		}
		for _, job := range jobs {
			if job.GetAttempt() == 0 {
				continue
			}
			history, last, err := stepIndexes(ctx, cluster, fairlane.JobID(job.GetId()))
			if err != nil {
				return err
			}
			claims, started[i], finished[i] = claims+len(history["claimed"]), history["claimed"][0], max(finished[i], last)
		}
		if claims != step.runs {
			return fmt.Errorf("the cluster recorded %d claims of the step %+v", claims, *step)
		}
	}
	for i, step := range p.steps {
		for _, need := range step.needs {
			if started[i] < finished[need] {
				return fmt.Errorf("step %d started at log index %d, but step %d succeeded at %d", step.origin, started[i], p.steps[need].origin, finished[need])
			}
		}
	}
	return p.checkCallbacks(ctx, cluster, steps[p.steps[p.last].origin][0], finished[p.last], callbacks)
}

// checkCallbacks checks that the newest callback, and no other, ran after the final outcome and read it.
func (p *pipeline) checkCallbacks(ctx context.Context, cluster *harness.Cluster, final *fairlane.JobInfo, finished uint64, callbacks []*fairlane.JobInfo) error {
	seen := map[uint64]bool{}
	for _, outcome := range p.callbacks {
		if seen[outcome.GetId()] || !fairlane.Final(outcome.GetState()) || fairlane.OriginOf(outcome) != fairlane.OriginOf(final) {
			return fmt.Errorf("each callback must read another outcome of job %d: %v", fairlane.OriginOf(final), p.callbacks)
		}
		seen[outcome.GetId()] = true
	}
	if !seen[final.GetId()] || len(callbacks) != len(p.callbacks) || !succeeded(callbacks[0]) {
		return fmt.Errorf("the callbacks %v read the outcomes %v, and the final one is that of job %d", callbacks, seen, final.GetId())
	}
	history, _, err := stepIndexes(ctx, cluster, fairlane.JobID(callbacks[0].GetId()))
	if err == nil && history["claimed"][0] < finished {
		return fmt.Errorf("the last callback started at log index %d, before the final outcome at %d", history["claimed"][0], finished)
	}
	return err
}
