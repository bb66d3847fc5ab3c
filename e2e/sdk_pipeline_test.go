package e2e

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
)

var (
	// flakyTask fails if its argument is true, unless the job is a retry.
	flakyTask = fairlane.Define[bool, int]("flaky")
	// reportTask returns its argument, and the ID and state of its prerequisite.
	reportTask = fairlane.Define[string, string]("report").WithDefaults(fairlane.To("reports"))
	// idleTask has no handler.
	idleTask = fairlane.Define[int, int]("idle").WithDefaults(fairlane.To("idle"))
)

// sdkWorld is one node with a worker. Its clients use a codec and a store.
type sdkWorld struct {
	cluster  *harness.Cluster
	store    fairlane.Store
	client   *fairlane.Client
	operator *fairlane.Client
}

func (s *sdkWorld) open(t *testing.T, role harness.Role, middleware ...fairlane.Middleware) *fairlane.Client {
	client := checked(fairlane.Open(fairlane.Config{Endpoints: s.cluster.Addresses(), APIKey: harness.Secret(role), Codec: xorCodec{},
		Store: s.store, StoreThreshold: 64, Middleware: middleware, Logger: slog.New(slog.DiscardHandler)}))(t)
	t.Cleanup(func() { _ = client.Close() })
	return client
}

func startSDKWorld(t *testing.T, register func(*sdkWorld, *fairlane.Worker)) (context.Context, *sdkWorld) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	s := &sdkWorld{cluster: harness.Start(t, harness.Options{Nodes: 1}), store: fairlane.DirectoryStore(t.TempDir())}
	s.client, s.operator = s.open(t, harness.RoleClient), s.open(t, harness.RoleOperator)
	w := fairlane.NewWorker(s.open(t, harness.RoleWorker), fairlane.Lanes("default:4 reports:2"))
	register(s, w)
	var worker sync.WaitGroup
	worker.Go(func() { _ = w.Run(ctx) })
	t.Cleanup(func() { cancel(); worker.Wait() })
	return ctx, s
}

// list returns the matching jobs, oldest first.
func (s *sdkWorld) list(ctx context.Context, t *testing.T, f fairlane.JobFilter) (jobs []*fairlane.JobInfo) {
	t.Helper()
	for job, err := range s.client.Jobs(ctx, f) {
		jobs = append(jobs, checked(job, err)(t))
	}
	slices.Reverse(jobs)
	return jobs
}

func TestGoSDKPipelines(t *testing.T) {
	t.Parallel()
	ctx, s := startSDKWorld(t, func(_ *sdkWorld, w *fairlane.Worker) {
		flakyTask.Handle(w, func(_ context.Context, job *fairlane.Job[bool]) (int, error) {
			if job.Args && job.Origin == job.ID {
				return 0, fairlane.Discard(errors.New("as planned"))
			}
			return 0, nil
		})
		reportTask.Handle(w, func(ctx context.Context, job *fairlane.Job[string]) (text string, _ error) {
			for of, err := range job.Results(ctx) {
				if err != nil {
					return "", err
				}
				text += fmt.Sprint(job.Args, " ", of.GetId(), " ", of.GetState())
			}
			return text, nil
		})
	})
	for name, test := range map[string]func(context.Context, *testing.T){
		"repair": s.testRepair, "refused repair": s.testRefusedRepair, "chain": s.testChain,
		"callback": s.testCallback, "invalid callbacks": s.testInvalidCallbacks, "many callbacks": s.testManyCallbacks,
	} {
		t.Run(name, func(t *testing.T) { test(ctx, t) })
	}
}

// brokenChain returns a chain whose second job has failed and cancelled the third.
func (s *sdkWorld) brokenChain(ctx context.Context, t *testing.T, user string) []*fairlane.Handle {
	chain := checked(s.client.Chain(ctx, flakyTask.New(false, fairlane.AsUser(user)), flakyTask.New(true), flakyTask.New(false)))(t)
	if last := checked(chain[2].Wait(ctx))(t); last.GetState() != fairlane.StateCancelled || last.GetUser() != user {
		t.Fatalf("the last job is %v", last)
	}
	return chain
}

func (s *sdkWorld) testRepair(ctx context.Context, t *testing.T) {
	chain := s.brokenChain(ctx, t, "repair")
	if plan := checked(chain[2].PlanRepair(ctx))(t); plan.GetRetried() != 2 || len(plan.GetJobs()) != 2 {
		t.Errorf("the plan is %v", plan)
	}
	repaired := checked(chain[2].Repair(ctx))(t)
	if job := checked(repaired.Wait(ctx))(t); repaired.Deduplicated || repaired.Repaired.GetRetried() != 2 || !succeeded(job) || fairlane.OriginOf(job) != chain[2].ID {
		t.Errorf("the repair returned %+v, which ended as %v", repaired, job)
	}
	if again := checked(chain[2].Retry(ctx))(t); again.ID != repaired.ID || !again.Deduplicated {
		t.Errorf("a retry after the repair returned %+v", again)
	}

	s.brokenChain(ctx, t, "bulk")
	s.brokenChain(ctx, t, "bulk")
	failed := fairlane.JobFilter{}.User("bulk").States(fairlane.StateFailed)
	plan := checked(s.client.PlanRepairMany(ctx, failed))(t)
	if first, second := checked(s.client.RepairMany(ctx, failed))(t), checked(s.client.RepairMany(ctx, failed))(t); plan.GetRetried() != 4 || first != 4 || second != 0 {
		t.Errorf("the plan is %v, and the repairs retried %d and %d jobs", plan, first, second)
	}
}

func (s *sdkWorld) testRefusedRepair(ctx context.Context, t *testing.T) {
	checked(s.operator.SetQueue(ctx, "quota", fairlane.QueueMaxJobs(2)))(t)
	step := idleTask.New(0, fairlane.To("quota"))
	chain := checked(s.client.Chain(ctx, step, step))(t)
	checked(chain[0].Cancel(ctx))(t)
	checked(chain[1].Wait(ctx))(t)
	other := checked(s.client.Enqueue(ctx, step.Kind, nil, step.Options...))(t)
	job, err := chain[0].Repair(ctx)
	if job == nil || !errors.Is(err, fairlane.ErrQuotaExceeded) || !strings.Contains(err.Error(), "jobs retried: 1") {
		t.Fatalf("a repair beyond the quota returned %+v, %v", job, err)
	}
	checked(other.Cancel(ctx))(t)
	if again := checked(chain[0].Repair(ctx))(t); again.ID != job.ID || again.Repaired.GetRetried() != 1 {
		t.Errorf("the second repair returned %+v", again)
	}
}

func (s *sdkWorld) testChain(ctx context.Context, t *testing.T) {
	first, callback := idleTask.New(1, fairlane.AsUser("chain"), fairlane.IdempotencyKey("chain")), fairlane.OnFinish(idleTask.New(2))
	_, err := s.client.Chain(ctx, first, idleTask.New(3, fairlane.LimitedBy("missing")))
	if !errors.Is(err, fairlane.ErrUnknownLimit) || !strings.HasPrefix(err.Error(), "jobs[1]: ") {
		t.Errorf("a chain with a rejected job: %v", err)
	}
	for _, jobs := range [][]fairlane.NewJob{slices.Repeat([]fairlane.NewJob{idleTask.New(0)}, 1001), slices.Repeat([]fairlane.NewJob{idleTask.New(0, callback)}, 501)} {
		_, err = s.client.Chain(ctx, jobs...)
		wantReason(t, err, fairlane.ErrInvalidArgument)
	}
	first.Options = append(first.Options, callback)
	for repeat := range 2 {
		for _, job := range checked(s.client.Chain(ctx, first, idleTask.New(2), idleTask.New(2, callback)))(t) {
			if job.Deduplicated != (repeat == 1) {
				t.Errorf("call %d returned %+v", repeat, job)
			}
		}
	}
	// The job gets no second callback in another kind of request.
	checked(s.client.EnqueueMany(ctx, []fairlane.NewJob{idleTask.New(0, callback), first, idleTask.New(0)}))(t)
	jobs := s.list(ctx, t, fairlane.JobFilter{}.User("chain"))
	if len(jobs) != 5 {
		t.Fatalf("want three jobs and two callbacks, got %v", jobs)
	}
	for i, prerequisite := range []int{0, 0, 2, 3} {
		if job := jobs[i+1]; !slices.Equal(job.GetOptions().GetAfter(), []uint64{jobs[prerequisite].GetId()}) {
			t.Errorf("want %v to wait for job %d", job, jobs[prerequisite].GetId())
		}
	}
}

func (s *sdkWorld) testCallback(ctx context.Context, t *testing.T) {
	var seen []*fairlane.OutgoingJob
	client := s.open(t, harness.RoleClient, fairlane.Middleware{Enqueue: func(ctx context.Context, jobs []*fairlane.OutgoingJob, next func(context.Context) error) error {
		for _, job := range jobs {
			job.Options = append(job.Options, fairlane.Labels(map[string]string{"for": job.User()}))
		}
		seen = jobs
		return next(ctx)
	}})
	stored := strings.Repeat("x", 100)
	batch := checked(client.OpenBatch(ctx, idleTask.New(0, fairlane.AsUser("callback"))))(t)
	job := checked(flakyTask.Enqueue(ctx, batch, true, fairlane.OnFinish(reportTask.New(stored))))(t)
	if len(seen) != 2 || seen[0].ID != job.ID || seen[1].Args != stored {
		t.Fatalf("the middleware saw %v", seen)
	}
	callback := checked(client.Wait(ctx, seen[1].ID))(t)
	if got, _ := fairlane.ResultOf[string](callback); got != fmt.Sprint(stored, " ", job.ID, " ", fairlane.StateFailed) ||
		callback.GetLabels()["for"] != "callback" || callback.GetQueue() != "reports" || callback.GetOptions().GetBatch() != 0 {
		t.Errorf("the callback is %v", callback)
	}
}

func (s *sdkWorld) testInvalidCallbacks(ctx context.Context, t *testing.T) {
	ok := idleTask.New(0)
	for name, options := range map[string][]fairlane.EnqueueOption{
		"debounce":   {fairlane.OnFinish(ok), fairlane.Unique("k"), fairlane.Debounce(time.Second)},
		"nested":     {fairlane.OnFinish(idleTask.New(0, fairlane.OnFinish(ok)))},
		"unique":     {fairlane.OnFinish(idleTask.New(0, fairlane.Unique("k")))},
		"other user": {fairlane.OnFinish(idleTask.New(0, fairlane.AsUser("other")))},
		"queue":      {fairlane.OnFinish(idleTask.New(0, fairlane.To("no such name")))},
	} {
		_, err := idleTask.Enqueue(ctx, s.client, 0, append(options, fairlane.AsUser("invalid"))...)
		if !errors.Is(err, fairlane.ErrInvalidArgument) || !strings.Contains(err.Error(), "OnFinish") && !strings.Contains(err.Error(), "job.on_finish.queue") {
			t.Errorf("%s: %v", name, err)
		}
	}
	_, err := idleTask.Schedule(ctx, s.operator, fairlane.Schedule{Name: "s", Spec: "@daily"}, 0, fairlane.OnFinish(ok))
	wantReason(t, err, fairlane.ErrInvalidArgument)
	_, err = idleTask.Enqueue(ctx, s.client, 0, fairlane.AsUser("invalid"), fairlane.OnFinish(idleTask.New(0, fairlane.LimitedBy("missing"))))
	wantReason(t, err, fairlane.ErrUnknownLimit)
	if jobs := s.list(ctx, t, fairlane.JobFilter{}.User("invalid")); len(jobs) > 0 {
		t.Errorf("rejected requests created %v", jobs)
	}
}

// testManyCallbacks sends more than fits into one request. A rejected job or callback must affect only its pair.
func (s *sdkWorld) testManyCallbacks(ctx context.Context, t *testing.T) {
	const count = 900
	rejected := map[int]fairlane.Reason{0: fairlane.ErrUnknownLimit, 1: fairlane.ErrUnknownLimit, 301: fairlane.ErrUnknownLimit, 700: fairlane.ErrInvalidArgument}
	produce := func(ctx context.Context, jobs []fairlane.NewJob) ([]fairlane.Enqueued, error) {
		producer := fairlane.NewProducer(s.client)
		var pending []*fairlane.Pending
		for _, job := range jobs {
			pending = append(pending, producer.Send(ctx, job))
		}
		outcomes := make([]fairlane.Enqueued, len(jobs))
		for i, job := range pending {
			outcomes[i].Handle, outcomes[i].Err = job.Wait(ctx)
		}
		return outcomes, producer.Close(ctx)
	}
	for user, send := range map[string]func(context.Context, []fairlane.NewJob) ([]fairlane.Enqueued, error){"many": s.client.EnqueueMany, "producer": produce} {
		jobs := make([]fairlane.NewJob, count)
		for i := range jobs {
			bad := map[fairlane.Reason]fairlane.EnqueueOption{fairlane.ErrUnknownLimit: fairlane.LimitedBy("missing"), fairlane.ErrInvalidArgument: fairlane.To("no such name")}[rejected[i]]
			if jobs[i] = idleTask.New(i, fairlane.AsUser(user), fairlane.OnFinish(idleTask.New(i, bad))); i%3 == 0 {
				jobs[i] = idleTask.New(i, fairlane.AsUser(user), bad)
			}
		}
		outcomes, callbacks, previous := checked(send(ctx, jobs))(t), map[fairlane.JobID]int{}, fairlane.JobID(0)
		stored := s.list(ctx, t, fairlane.JobFilter{}.User(user))
		for _, job := range stored {
			if job.GetOptions().GetCallback() {
				callbacks[fairlane.JobID(job.GetOptions().GetAfter()[0])]++
			}
		}
		for i, outcome := range outcomes {
			if fairlane.ReasonOf(outcome.Err) != rejected[i] || outcome.Err == nil && (callbacks[outcome.Handle.ID] != min(i%3, 1) || outcome.Handle.ID <= previous) {
				t.Fatalf("%s: job %d has the outcome %+v, %v", user, i, outcome.Handle, outcome.Err)
			}
			if outcome.Err == nil {
				previous = outcome.Handle.ID
			}
		}
		if want := count - len(rejected) + len(callbacks); len(stored) != want {
			t.Errorf("%s: the cluster has %d jobs, want %d", user, len(stored), want)
		}
	}
}
