package e2e

import (
	"context"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"path"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// The worker has one slot, so each turn suspends the job. Failed children are not cached.
func TestGoSDKRequestsAreLinearInTurns(t *testing.T) {
	t.Parallel()
	const turns = 30
	c := harness.Start(t, harness.Options{Nodes: 1, Plain: true})
	for name, child := range map[string]struct {
		args  string
		reads int
	}{"Succeeded": {"ok", 0}, "Failed": {"fail once", 2}} {
		t.Run(name, func(t *testing.T) {
			g := newGoResume(t, c)
			g.work(func(ctx context.Context, job *resumingJob) (any, error) {
				for i := range turns {
					one, err := g.echo().Child(ctx, job, strconv.Itoa(i), child.args)
					if err == nil {
						_, err = fairlane.WaitForEnded(ctx, job, one)
					}
					if err != nil {
						return nil, err
					}
				}
				return job.Attempt, nil
			})
			g.wantEnd(g.enqueue(), fairlane.StateSucceeded, strconv.Itoa(turns+1))
			for method, perTurn := range map[string]int{"EnqueueChildren": 1, "SaveCheckpoints": 2, "ListCheckpoints": 1, "ListPrerequisites": child.reads} {
				if got := g.wire.count(method); got > perTurn*(turns+3) {
					t.Errorf("%d turns took %d requests of %s, want %d for each", turns, got, method, perTurn)
				}
			}
		})
	}
}

// A delayed child suspends its parent, which then resumes on a worker that has cached only some of the children.
func TestGoSDKRequestsStayLinearAcrossWorkers(t *testing.T) {
	t.Parallel()
	const turns = 30
	g := newGoResume(t, harness.Start(t, harness.Options{Nodes: 1, Plain: true}))
	var last, moves atomic.Int32
	for worker := range int32(3) {
		g.work(func(ctx context.Context, job *resumingJob) (any, error) {
			if last.Swap(worker) != worker {
				moves.Add(1)
			}
			for i := range turns {
				name := strconv.Itoa(i)
				one, err := g.echo().Child(ctx, job, name, name, fairlane.Delay(50*time.Millisecond))
				if err != nil {
					return nil, err
				}
				if got, err := fairlane.WaitFor(ctx, job, one); err != nil || got[0] != name {
					return got, err
				}
			}
			return "all correct", nil
		})
	}
	g.wantEnd(g.enqueue(), fairlane.StateSucceeded, "all correct")
	if reads := g.wire.count("ListPrerequisites"); moves.Load() < 2 || reads > turns+3 {
		t.Errorf("%d turns moved %d times and read children %d times, want several moves and at most one read for each turn", turns, moves.Load(), reads)
	}
}

func TestGoSDKSharesRequestsAcrossAFailover(t *testing.T) {
	t.Parallel()
	before, after := runStepsAcrossAFailover(t, "")
	if before["SaveCheckpoints"] > sharingJobs/2 || after["WaitResults"] == 0 || after["WatchJob"] > 0 {
		t.Errorf("the requests were %v before the failover, and %v in total", before, after)
	}
}

func TestGoSDKFallsBackOnAReleasedCluster(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	before, after := runStepsAcrossAFailover(t, buildFormer(t, "825fa3e3"))
	if before["SaveCheckpoints"] < sharingJobs || after["WatchJob"] < sharingJobs {
		t.Errorf("the requests were %v before the failover, and %v in total", before, after)
	}
}

// sharingJobs is more than one WaitResults request can name.
const sharingJobs = 300

// runStepsAcrossAFailover waits for jobs whose steps end as the leader is killed. It counts the HTTP requests.
func runStepsAcrossAFailover(t *testing.T, binary string) (before, after map[string]int) {
	c := harness.Start(t, harness.Options{Binary: binary})
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	var mu sync.Mutex
	requests := map[string]int{}
	counts := func() map[string]int {
		mu.Lock()
		defer mu.Unlock()
		return maps.Clone(requests)
	}
	open := func(role harness.Role) *fairlane.Client {
		transport := &http.Transport{Protocols: new(http.Protocols), Proxy: func(r *http.Request) (direct *url.URL, _ error) {
			mu.Lock()
			defer mu.Unlock()
			requests[path.Base(r.URL.Path)]++
			return direct, nil
		}}
		transport.Protocols.SetUnencryptedHTTP2(true)
		client := checked(fairlane.Open(fairlane.Config{Endpoints: c.Addresses(), APIKey: harness.Secret(role),
			HTTPClient: &http.Client{Transport: transport}, Logger: slog.New(slog.DiscardHandler)}))(t)
		t.Cleanup(func() { _ = client.Close(); transport.CloseIdleConnections() })
		return client
	}
	app, double := open(harness.RoleClient), fairlane.Define[int, int]("double")
	worker := fairlane.NewWorker(open(harness.RoleWorker), fairlane.Lanes("default:"+strconv.Itoa(sharingJobs)), fairlane.Grace(0))
	started, finish := make(chan bool, 2*sharingJobs), make(chan bool)
	double.Handle(worker, func(ctx context.Context, job *fairlane.Job[int]) (int, error) {
		return fairlane.Step(ctx, job, "double", func(context.Context) (int, error) {
			started <- true
			<-finish
			return 2 * job.Args, nil
		})
	})
	var working, callers sync.WaitGroup
	working.Go(func() { _ = worker.Run(ctx) })
	for i := range sharingJobs {
		job := checked(double.Enqueue(ctx, app, i))(t)
		callers.Go(func() {
			if got, err := job.Wait(ctx); got != 2*i || err != nil {
				t.Errorf("job %d returned %d, %v", i, got, err)
			}
		})
	}
	await(ctx, t, "all steps run", func() bool { return len(started) == sharingJobs })
	leader, _, err := c.Leader(ctx)
	if err != nil {
		t.Fatal(err)
	}
	before = counts()
	close(finish)
	leader.Kill()
	callers.Wait()
	cancel()
	working.Wait()
	if len(started) != sharingJobs {
		t.Errorf("%d steps ran %d times", sharingJobs, len(started))
	}
	return before, counts()
}
