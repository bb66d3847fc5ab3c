package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// The jobs of TestLimitsUnderChaos are of five kinds, so that each limit is the bottleneck of one.
const (
	kindStarts = "starts" // limited by a rate of starts
	kindTokens = "tokens" // limited by a cost rate; it reports less than its estimate
	kindPool   = "pool"   // limited by concurrency per cluster, user and key; some get a 429
	kindUser   = "user"   // of one user with many keys
	kindKey    = "key"    // of one user with one key
)

// The limits. Each burst is the default, a sixth of the amount.
const (
	flowPeriodMs           = 12_000
	flowStarts, flowTokens = 120, 24_000
	flowMaxCost            = 1000
	poolMax, userMax       = 7, 3
	keyMax                 = 2
	flowPause              = 500 * time.Millisecond
)

// flowCommand calls the mock API, whose response is the report.
const flowCommand = `exec curl -qsS --noproxy '*' --max-time 120 "$0" -d "job=$FAIRLANE_JOB_ID" -d "kind=$FAIRLANE_KIND" -d "user=$FAIRLANE_USER" \
	-d "cost=$FAIRLANE_COST" -d "key=${FAIRLANE_LIMITED_BY##*site:}" >>"$FAIRLANE_REPORT"`

// TestLimitsUnderChaos runs worker processes against a mock API while the leader is killed again
// and again. No check depends on the machine's speed: a request lies within its claim, so the mock
// can only undercount concurrency, and rates and pauses are checked by the times of the claims of
// the requests that it received. Only the long form also requires that the limits are used up.
func TestLimitsUnderChaos(t *testing.T) {
	testenv.Long(t)
	testenv.Program(t, "curl", "install curl")
	workers, slots, kills, backlog := 20, 2, 20, 6000
	if !*full {
		t.Parallel()
		workers, slots, kills, backlog = 5, 4, 3, 600
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	cluster := harness.Start(t, harness.Options{Env: []string{harness.SnapshotEvery(200)}})
	binary, err := harness.Binary()
	if err != nil {
		t.Fatal(err)
	}
	cli := example{t, cluster, binary}
	operate := func(format string, args ...any) string {
		return cli.run(ctx, harness.Secret(harness.RoleOperator), strings.Fields(fmt.Sprintf(format+" --timeout 2m", args...))...)
	}
	operate("limit set starts --rate %d/%dms", flowStarts, flowPeriodMs)
	operate("limit set tokens --cost-rate %d/%dms", flowTokens, flowPeriodMs)
	operate("limit set pool --max-running %d", poolMax)
	operate("limit set tenant --per user --max-running %d", userMax)
	operate("limit set site --per key --max-running %d", keyMax)
	operate("queue set flow --max-attempts 1 --lease 10m") // no claim ends while its request is open
	operate("queue pause flow")
	enqueueFlowJobs(ctx, t, cluster, backlog)

	mock := newMockAPI()
	server := httptest.NewServer(mock)
	t.Cleanup(server.Close)
	for i := range workers {
		cli.start(ctx, harness.Secret(harness.RoleWorker), "work", "--worker-name", fmt.Sprint("w", i), "--lanes", fmt.Sprint("flow:", slots), "--timeout", "2m",
			"--", "sh", "-c", flowCommand, server.URL)
	}
	await(ctx, t, "the workers register", func() bool { return strings.Count(operate("worker list"), "flow 0/") == workers })
	operate("queue resume flow")

	progress := func() {
		before := mock.counts()
		await(ctx, t, "jobs run under each rate, and one gets a 429", func() bool { return mock.counts().exceeds(before, backlog) })
	}
	for range kills {
		progress()
		if err := sleep(ctx, rand.N(2*flowPause)); err != nil { // about half of the kills are during a pause
			t.Fatal(err)
		}
		leader, _, err := cluster.Leader(ctx)
		if err != nil {
			t.Fatal(err)
		}
		leader.Kill()
		if err := cluster.Restart(ctx, leader); err != nil {
			t.Fatal(err)
		}
	}
	progress()
	for _, id := range mock.stopRejecting() {
		ended(ctx, t, cluster, id)
	}
	operate("queue pause flow")
	await(ctx, t, "the running jobs finish", func() bool { return strings.Contains(operate("queue get flow -o json"), `"liveClaims": "0"`) })

	t.Logf("%d workers, %d leader kills", workers, kills)
	mock.check(ctx, t, cluster)
	cluster.CheckDigests(t)
}

// enqueueFlowJobs adds n jobs of each kind. The first three kinds have three users.
func enqueueFlowJobs(ctx context.Context, t *testing.T, cluster *harness.Cluster, n int) {
	for first := 0; first < n; first += 200 {
		request := &fairlanev1.EnqueueManyRequest{AllOrNothing: true}
		for i := first; i < first+200; i++ {
			for kind, options := range map[string]*fairlanev1.JobOptions{
				kindStarts: {LimitedBy: []string{"starts"}},
				kindTokens: {LimitedBy: []string{"tokens"}, Cost: proto.Int64(100 + rand.Int64N(flowMaxCost-100))},
				kindPool:   {LimitedBy: []string{"pool", "tenant", fmt.Sprint("site:k", i%2)}},
				kindUser:   {LimitedBy: []string{"tenant", fmt.Sprint("site:k", i%5)}},
				kindKey:    {LimitedBy: []string{"tenant", "site:k"}},
			} {
				user := fmt.Sprint("u", i%3)
				if kind == kindUser || kind == kindKey {
					user = kind
				}
				request.Jobs = append(request.Jobs, &fairlanev1.NewJob{Kind: kind, Queue: "flow", User: user, Options: options, IdempotencyKey: fmt.Sprint(kind, i)})
			}
		}
		err := cluster.Any(ctx, func(ctx context.Context, api harness.API) error {
			_, err := api.Jobs.EnqueueMany(ctx, request)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

// TestFlowControlDuringAnUpgrade: while a node runs the last release, whichever release leads,
// nothing that it would ignore is accepted, and a new worker still runs jobs.
func TestFlowControlDuringAnUpgrade(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	cluster := harness.Start(t, harness.Options{Binary: buildFormer(t, format7Release), BinaryNodes: 1})
	binary, err := harness.Binary()
	if err != nil {
		t.Fatal(err)
	}
	cli, operator := example{t, cluster, binary}, harness.Secret(harness.RoleOperator)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	for i, node := range cluster.Nodes[:2] { // the old node, then a new one
		makeLeader(ctx, t, cluster, node)
		queue := fmt.Sprint("q", i)
		commands := []string{"limit set llm --rate 1/s", "limit pause llm", "limit resume llm", "limit delete llm --yes", "user set ana --weight 2"}
		if i == 0 { // at a new node, each of these first waits 5 s for the format version to rise
			commands = append(commands, "queue set q --mode share", "queue set q --limit llm", "cluster settings set affinity_wait=1s",
				"enqueue k --limit llm", "enqueue k --cost 5", "enqueue k --affinity sdxl", "schedule put s --spec @daily --kind k --limit llm",
				"enqueue k --unique a --debounce 1s", "enqueue k --after 1", "enqueue k --batch 1", "enqueue k --open", "job seal 1", "job results 1",
				"job cancel --all-matching --batch 1 --yes")
		}
		for _, line := range commands {
			out, err := cli.command(ctx, harness.Secret(harness.RoleAdmin), strings.Fields(line+" -e "+node.API)...).CombinedOutput()
			if err == nil || !strings.Contains(string(out), "CLUSTER_TOO_OLD") {
				t.Errorf("node %d: %s: %v: %s", i, line, err, out)
			}
		}
		if i == 1 {
			refusesDependencies(ctx, t, node)
		}
		cli.start(ctx, harness.Secret(harness.RoleWorker), "work", "-e", node.API, "--lanes", queue+":1", "--warm", "2", "--", "sh", "-c",
			`echo cost=7 >>"$FAIRLANE_REPORT"; [ "$FAIRLANE_ATTEMPT" = 2 ] || printf 'rate_limited=llm\nretry_after=1ms\n' >>"$FAIRLANE_REPORT"; printf done`)
		out := cli.run(ctx, harness.Secret(harness.RoleClient), "enqueue", "k", "--user", "ana", "--queue", queue, "--max-attempts", "1", "--wait")
		if out = strings.Join(strings.Fields(out), " "); !strings.Contains(out, "attempt 2 ") || !strings.Contains(out, "result done") {
			t.Errorf("node %d: %s", i, out)
		}
		cli.run(ctx, operator, "top", "-e", node.API)
		cli.run(ctx, operator, "queue", "users", queue, "-e", node.API)
	}
	cluster.CheckDigests(t)
}

// refusesDependencies checks a new leader's own guard, for callers without an SDK.
func refusesDependencies(ctx context.Context, t *testing.T, node *harness.Node) {
	t.Helper()
	check := func(procedure string, request proto.Message) {
		if _, body, err := node.Raw(ctx, procedure, request); !strings.Contains(string(body), "CLUSTER_TOO_OLD") {
			t.Errorf("%s %v: %v: %s", procedure, request, err, body)
		}
	}
	check("DependencyService/SealBatch", &fairlanev1.SealBatchRequest{Id: 1})
	for _, o := range []*fairlanev1.JobOptions{{Unique: proto.String("a")}, {After: []uint64{1}}, {Batch: proto.Uint64(1)}, {Open: proto.Bool(true)}} {
		check("JobService/Enqueue", &fairlanev1.EnqueueRequest{Job: &fairlanev1.NewJob{Kind: "k", User: "ana", Options: o}})
	}
}
