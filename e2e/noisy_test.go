package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const (
	// The teams 0 to 6 behave well. In the calm run the other three do too.
	quietTeams                          = 7
	brokenTeam, sleepingTeam, floodTeam = 7, 8, 9

	enqueueEvery = 200 * time.Millisecond // for each team
	// failoverMargin after a new leader is known still counts as failover: workers are reconnecting.
	failoverMargin = time.Second
)

// neighbours is how the last three teams behave.
type neighbours int

const (
	calmNeighbours neighbours = iota
	// One team without quotas floods every limit, one has a broken worker beside a healthy one, and
	// one has workers that fell asleep.
	floodingNeighbours
	// One team stays within its quotas, and sends output, large results, shapes, lists, searches and
	// streams without a pause.
	greedyNeighbours
)

// TestNoisyNeighbours: ten teams share three nodes, each with keys for its own prefix, and the leader
// is killed. Whatever the last three do, the other seven get no refusal, failed job, rounded size or
// missed schedule run, and see nothing of another team. Beside a team with quotas they also lose no
// finished job. Their start latency is logged beside that of a calm run.
// It is not parallel, because its load would starve other tests. -chaos.full runs each for a minute,
// and then also allows no further election.
func TestNoisyNeighbours(t *testing.T) {
	testenv.Long(t)
	length := 4 * time.Second
	if *full {
		length = time.Minute
	}
	var calm startLatencies
	t.Run("calm", func(t *testing.T) { calm = shareCluster(t, calmNeighbours, length) })
	beside := func(others neighbours) func(*testing.T) {
		return func(t *testing.T) {
			noisy := shareCluster(t, others, length)
			report := func(what string, calm, noisy []time.Duration) {
				t.Logf("start latency %s: calm %s; noisy %s; ratio of the p99 %.1f", what, percentiles(calm), percentiles(noisy),
					float64(quantile(noisy, 99))/float64(max(quantile(calm, 99), time.Millisecond)))
			}
			report("of all jobs", calm.all, noisy.all)
			report("outside the failover", calm.steady, noisy.steady)
		}
	}
	t.Run("flooding", beside(floodingNeighbours))
	t.Run("greedy", beside(greedyNeighbours))
}

// startLatencies are the sorted times from an enqueue call to the first claim of its job.
type startLatencies struct{ all, steady []time.Duration }

// tenant is a team with a client key and a worker key for its prefix.
type tenant struct {
	t                    *testing.T
	prefix               string
	isQuiet              bool
	clientKey, workerKey string
	api                  *harness.Cluster
	cli                  example

	mu   sync.Mutex
	runs []jobRun
}

// jobRun is a finished job, and when it was sent.
type jobRun struct {
	*fairlanev1.Job
	sent time.Time
}

func shareCluster(t *testing.T, others neighbours, length time.Duration) (latencies startLatencies) {
	noisy := others == floodingNeighbours
	cluster := harness.Start(t, harness.Options{Plain: true})
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
	defer cancel()
	err := cluster.Any(ctx, func(ctx context.Context, api harness.API) error {
		_, err := api.Cluster.SetSettings(ctx, &fairlanev1.SetSettingsRequest{Settings: smallLimits})
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	var teams []*tenant
	for i := range floodTeam + 1 {
		teams = append(teams, newTenant(ctx, t, cluster, fmt.Sprintf("team%d_", i)))
		teams[i].isQuiet = i < quietTeams
	}

	var background sync.WaitGroup
	flooding, stopFlood := context.WithCancel(ctx)
	defer func() { stopFlood(); background.Wait() }()
	active, flooder := teams, &flood{as: teams[floodTeam].api, prefix: teams[floodTeam].prefix}
	if noisy { // The flood comes first, so the others get even their first session and queue from the reserve.
		active = teams[:floodTeam]
		grabs := flooder.grabs()
		flooder.fill(ctx, t, grabs)
		for range 8 {
			background.Go(func() { flooder.persist(flooding, grabs) })
		}
	}
	var hoarder *greedy
	if others == greedyNeighbours {
		active, hoarder = teams[:floodTeam], newGreedy(ctx, t, cluster, teams[floodTeam].prefix)
		hoarder.hoard(ctx)
		hoarder.start(flooding, &background)
	}
	for _, team := range active {
		team.work(ctx, "worker", "true")
	}
	if noisy {
		teams[brokenTeam].work(ctx, "broken", "false")
		for _, name := range []string{"laptop1", "laptop2"} {
			if err := teams[sleepingTeam].work(ctx, name, "true").Signal(syscall.SIGSTOP); err != nil {
				t.Fatal(err)
			}
		}
	}

	var load sync.WaitGroup
	loading, stopLoad := context.WithCancel(ctx)
	defer func() { stopLoad(); load.Wait() }()
	for i, team := range active {
		team.putSchedule(ctx)
		waiting := ctx
		if noisy && i == sleepingTeam { // A job on a sleeping worker waits for its lease.
			waiting = loading
		}
		load.Go(func() { team.produce(ctx, loading, waiting, enqueueEvery*time.Duration(i)/time.Duration(len(teams))) })
	}
	withoutElection(ctx, t, cluster, func() { _ = sleep(ctx, length/2) })
	killed, recovered := killLeaderOnce(ctx, t, cluster)
	withoutElection(ctx, t, cluster, func() {
		_ = sleep(ctx, failoverMargin+length/2)
		if hoarder != nil {
			hoarder.awaitHarm(ctx)
			teams[0].keepsJobsFor(ctx, 11*time.Second)
		}
	})
	stopLoad()
	load.Wait()
	stopFlood()

	for _, team := range teams[:quietTeams] {
		for _, job := range team.runs {
			id, sent := job.GetId(), job.sent
			if job.GetState() != fairlanev1.JobState_JOB_STATE_SUCCEEDED || job.GetCharged() > 0 {
				t.Errorf("job %d of %s: %v with %d failed attempts", id, team.prefix, job.GetState(), job.GetCharged())
			}
			if job.GetReservedBytes() != 0 || job.GetAffinityIgnored() {
				t.Errorf("job %d of %s was rounded up to %d, or lost its affinity", id, team.prefix, job.GetReservedBytes())
			}
			started := time.UnixMilli(job.GetStartedMs())
			waited := max(0, started.Sub(sent.Truncate(time.Millisecond)))
			latencies.all = append(latencies.all, waited)
			if started.Before(killed) || sent.After(recovered.Add(failoverMargin)) {
				latencies.steady = append(latencies.steady, waited)
			}
		}
	}
	for _, team := range teams[:quietTeams] {
		team.checkSchedule(ctx)
		team.checkView(ctx)
		if !noisy {
			team.checkHistory(ctx)
		}
	}
	if noisy {
		t.Logf("the flood sent %d more requests, and %d of them were refused", flooder.sent.Load(), flooder.refused.Load())
		if flooder.refused.Load() == 0 || !slices.ContainsFunc(teams[brokenTeam].runs, func(run jobRun) bool { return run.GetCharged() > 0 }) {
			t.Error("the flood was not refused, or the broken worker failed no job")
		}
	}
	slices.Sort(latencies.all)
	slices.Sort(latencies.steady)
	return latencies
}

// withoutElection checks that the leader stays while wait runs. On a shared machine a stall can cause
// an election, so it is an error only with -chaos.full.
func withoutElection(ctx context.Context, t *testing.T, cluster *harness.Cluster, wait func()) {
	t.Helper()
	_, before, err := cluster.Leader(ctx)
	if err != nil {
		t.Fatal(err)
	}
	wait()
	_, after, err := cluster.Leader(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if before.GetTerm() != after.GetTerm() {
		if t.Logf("the term rose from %d to %d", before.GetTerm(), after.GetTerm()); *full {
			t.Fail()
		}
	}
}

// killLeaderOnce kills the leader, and returns when another node leads. The node stays down.
func killLeaderOnce(ctx context.Context, t *testing.T, cluster *harness.Cluster) (killed, recovered time.Time) {
	t.Helper()
	leader, _, err := cluster.Leader(ctx)
	if err != nil {
		t.Fatal(err)
	}
	killed = time.Now()
	leader.Kill()
	if _, _, err := cluster.Leader(ctx); err != nil {
		t.Fatal(err)
	}
	t.Logf("the failover took %v", time.Since(killed).Round(time.Millisecond))
	return killed, time.Now()
}

func newTenant(ctx context.Context, t *testing.T, cluster *harness.Cluster, prefix string) *tenant {
	t.Helper()
	binary, err := harness.PlainBinary()
	if err != nil {
		t.Fatal(err)
	}
	team := &tenant{
		t: t, prefix: prefix, cli: example{t, cluster, binary},
		clientKey: secretOf(ctx, t, cluster, &fairlanev1.Key{Name: prefix + "app", Roles: roles(asClient), Prefix: prefix}),
		workerKey: secretOf(ctx, t, cluster, &fairlanev1.Key{Name: prefix + "workers", Roles: roles(asWorker), Prefix: prefix}),
	}
	var hangUp func()
	team.api, hangUp = cluster.As(team.clientKey)
	t.Cleanup(hangUp)
	return team
}

// call makes a request with the team's client key. It must succeed.
func (n *tenant) call(ctx context.Context, call func(context.Context, harness.API) error) {
	n.t.Helper()
	if err := n.api.Any(ctx, call); err != nil {
		n.t.Fatalf("%s: %v", n.prefix, err)
	}
}

// work starts a worker process that runs a command for each job, and waits until it has registered.
func (n *tenant) work(ctx context.Context, name, command string) *os.Process {
	n.t.Helper()
	name = n.prefix + name
	out, process, done := n.cli.start(ctx, n.workerKey, "work", "--worker-name", name, "--lanes", "*:4", "--", command)
	await(ctx, n.t, name+" registers", func() (listed bool) {
		select {
		case <-done:
			n.t.Fatalf("%s exited: %s", name, out)
		default:
		}
		n.call(ctx, func(ctx context.Context, api harness.API) error {
			workers, err := api.Workers.ListWorkers(ctx, &fairlanev1.ListWorkersRequest{})
			listed = slices.ContainsFunc(workers.GetWorkers(), func(w *fairlanev1.Worker) bool { return w.GetName() == name })
			return err
		})
		return listed
	})
	return process
}

func (n *tenant) putSchedule(ctx context.Context) {
	n.t.Helper()
	n.call(ctx, func(ctx context.Context, api harness.API) error {
		_, err := api.Schedules.PutSchedule(ctx, &fairlanev1.PutScheduleRequest{Schedule: &fairlanev1.Schedule{
			Name: n.prefix + "tick", Spec: "@every 1s", CatchUp: fairlanev1.CatchUp_CATCH_UP_ALL, MaxInstances: 1000,
			Job: &fairlanev1.NewJob{Kind: n.prefix + "tick", Queue: n.prefix + "ticks", Coordinator: n.prefix + "clock"},
		}})
		return err
	})
}

// produce enqueues through the SDK at a steady rate until loading ends, whether or not earlier calls
// have returned. It waits for each job until waiting ends: a full cluster soon deletes finished jobs.
func (n *tenant) produce(ctx, loading, waiting context.Context, offset time.Duration) {
	client, err := fairlane.Open(fairlane.Config{Endpoints: n.api.Addresses(), APIKey: n.clientKey})
	if err != nil {
		n.t.Error(err)
		return
	}
	defer client.Close()
	var calls sync.WaitGroup
	defer calls.Wait()
	_ = sleep(loading, offset)
	for i := 0; sleep(loading, enqueueEvery) == nil; i++ {
		options := []fairlane.EnqueueOption{fairlane.To(n.prefix + "jobs"), fairlane.AsUser(fmt.Sprint(n.prefix, "user", i%3))}
		if n.isQuiet { // An affinity would keep jobs from the broken worker.
			options = append(options, fairlane.Memory(1<<30+1), fairlane.Affinity(n.prefix+"model"))
		}
		if i < 10 { // The cluster keeps these for a day, and the reserve is for those who hold little.
			options = append(options, fairlane.IdempotencyKey(fmt.Sprint(n.prefix, i)))
		}
		calls.Go(func() {
			sent := time.Now()
			job, err := client.Enqueue(ctx, n.prefix+"kind", n.prefix+"payload", options...)
			if err != nil {
				n.t.Errorf("%s was refused: %v", n.prefix, err)
				return
			}
			info, err := client.Wait(waiting, job.ID)
			if info == nil {
				// On a stalled machine, the 10 s for which a finished job is kept can pass before the wait starts.
				evicted := errors.Is(err, fairlane.ErrUnknownJob) && time.Since(sent) > 10*time.Second
				if waiting == ctx && !evicted {
					n.t.Errorf("job %d of %s: %v", job.ID, n.prefix, err)
				}
				return
			}
			n.mu.Lock()
			defer n.mu.Unlock()
			n.runs = append(n.runs, jobRun{info, sent})
		})
	}
}

// keepsJobsFor waits until one of the team's jobs has been finished for this long.
func (n *tenant) keepsJobsFor(ctx context.Context, age time.Duration) {
	n.t.Helper()
	await(ctx, n.t, "a job of "+n.prefix+" is old enough to be evicted", func() bool {
		n.mu.Lock()
		defer n.mu.Unlock()
		return len(n.runs) > 0 && time.Since(time.UnixMilli(n.runs[0].GetFinishedMs())) > age
	})
}

// checkHistory checks that none of the team's finished jobs was evicted.
func (n *tenant) checkHistory(ctx context.Context) {
	n.t.Helper()
	for _, run := range n.runs {
		if _, err := n.api.Get(ctx, run.GetId()); err != nil {
			n.t.Errorf("job %d of %s: %v", run.GetId(), n.prefix, err)
			return
		}
	}
}

func (n *tenant) checkSchedule(ctx context.Context) {
	n.t.Helper()
	n.call(ctx, func(ctx context.Context, api harness.API) error {
		schedule, err := api.Schedules.GetSchedule(ctx, &fairlanev1.GetScheduleRequest{Name: n.prefix + "tick"})
		if totals := schedule.GetStatus().GetTotals(); err == nil && (totals.GetFired() == 0 || totals.GetMissed()+totals.GetSkipped()+totals.GetCoalesced() > 0) {
			history, _ := api.Schedules.ListTicks(ctx, &fairlanev1.ListTicksRequest{Name: n.prefix + "tick"})
			n.t.Errorf("the schedule of %s: %v\n%v", n.prefix, totals, history)
		}
		return err
	})
}

// view returns, as text, what the team's key gets when it asks for everything.
func (n *tenant) view(ctx context.Context) string {
	n.t.Helper()
	var text strings.Builder
	n.call(ctx, func(ctx context.Context, api harness.API) (failed error) {
		add := func(m proto.Message, err error) {
			fmt.Fprintln(&text, m)
			if err != nil {
				failed = err
			}
		}
		add(api.Jobs.List(ctx, &fairlanev1.ListRequest{Limit: 1000, Reasons: true}))
		add(api.Jobs.ListFailures(ctx, &fairlanev1.ListFailuresRequest{}))
		add(api.Queues.ListQueues(ctx, &fairlanev1.ListQueuesRequest{Reasons: true}))
		add(api.Workers.ListWorkers(ctx, &fairlanev1.ListWorkersRequest{Jobs: true, Next: true}))
		add(api.Schedules.ListSchedules(ctx, &fairlanev1.ListSchedulesRequest{Ticks: 5}))
		add(api.Schedules.ListCoordinators(ctx, &fairlanev1.ListCoordinatorsRequest{}))
		add(api.Cluster.ListAlerts(ctx, &fairlanev1.ListAlertsRequest{}))
		add(api.Cluster.ListLeaderChanges(ctx, &fairlanev1.ListLeaderChangesRequest{}))
		for _, run := range n.runs[max(0, len(n.runs)-10):] {
			id := run.GetId() // The next ID is usually a job of another team.
			if job, err := api.Jobs.Get(ctx, &fairlanev1.GetRequest{Id: id + 1}); harness.Reason(err) != "UNKNOWN_JOB" {
				add(job, err)
			}
			if why, err := api.Jobs.Why(ctx, &fairlanev1.WhyRequest{Id: id}); harness.Reason(err) != "UNKNOWN_JOB" {
				add(why, err)
			}
		}
		return failed
	})
	return text.String()
}

var anyTeam = regexp.MustCompile(`team\d_`)

func (n *tenant) checkView(ctx context.Context) {
	n.t.Helper()
	view := n.view(ctx)
	others := strings.ReplaceAll(view, n.prefix, "")
	if at := anyTeam.FindStringIndex(others); at != nil {
		n.t.Errorf("%s sees %s", n.prefix, others[max(0, at[0]-100):min(len(others), at[1]+100)])
	}
	if !strings.Contains(view, n.prefix+"worker") || !strings.Contains(view, n.prefix+"clock") {
		n.t.Errorf("%s does not see its own worker and coordinator", n.prefix)
	}
}
