package e2e

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

var (
	greedyLoads = flag.String("noisy.loads", "", "the loads of the greedy team in TestNoisyNeighbours, separated by commas; empty: all")
	greedyRate  = flag.Int64("noisy.rate", 0, "the greedy team's requests per second; 0: the default")
)

const (
	greedyBacklog = 8000
	greedyStreams = 500
	greedyBytes   = 900_000 // of each result and each output
)

// greedy is a team that stays within its quotas, and takes all that they do not count.
type greedy struct {
	t      *testing.T
	as     *harness.Cluster
	prefix string

	firstResult, outputs atomic.Uint64
}

func newGreedy(ctx context.Context, t *testing.T, cluster *harness.Cluster, prefix string) *greedy {
	t.Helper()
	as, hangUp := cluster.As(secretOf(ctx, t, cluster, &fairlanev1.Key{
		Name: prefix + "all", Roles: roles(asClient, asWorker), Prefix: prefix, CallsPerSecond: *greedyRate,
		Quota: &fairlanev1.KeyQuota{MaxJobs: 10_000, MaxBytes: 8 << 20, MaxSessions: 300, MaxUsers: 100},
	}))
	t.Cleanup(hangUp)
	return &greedy{t: t, as: as, prefix: prefix}
}

// call sends a request until the key's rate limit lets it through.
func (g *greedy) call(ctx context.Context, call func(context.Context, harness.API) error) error {
	for {
		if err := g.as.Any(ctx, call); harness.Reason(err) != "TOO_MANY_CALLS" {
			return err
		} else if err := sleep(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
}

// hoard enqueues a backlog that has every shape that the key can get, and takes every worker scope.
func (g *greedy) hoard(ctx context.Context) {
	g.t.Helper()
	refused := 0
	for n := 0; n < greedyBacklog; {
		request := &fairlanev1.EnqueueManyRequest{}
		for ; len(request.Jobs) < 1000; n++ {
			job := &fairlanev1.NewJob{Kind: "hoard", Queue: g.prefix + "backlog", User: fmt.Sprint(g.prefix, n%20)}
			if n < 1100 {
				job.MemoryBytes, job.Options = uint64(1<<30+n), &fairlanev1.JobOptions{Needs: map[string]uint32{"gpu": uint32(1 + n)}}
			}
			request.Jobs = append(request.Jobs, job)
		}
		err := g.call(ctx, func(ctx context.Context, api harness.API) error {
			response, err := api.Jobs.EnqueueMany(ctx, request)
			for _, result := range response.GetResults() {
				if result.GetError().GetMetadata()["limit"] == "job_shapes" {
					refused++
				}
			}
			return err
		})
		if err != nil {
			g.t.Fatal(err)
		}
	}
	_, err := g.as.Register(ctx, g.prefix+"first", g.prefix+"none:1") // the workers of the loads share its scope
	for n := 0; err == nil; n++ {
		name := fmt.Sprint(g.prefix, "idle", n)
		err = g.call(ctx, func(ctx context.Context, api harness.API) error {
			_, err := api.Workers.Register(ctx, &fairlanev1.RegisterRequest{Name: name, Nonce: 1, Lanes: g.prefix + "none:1", Kinds: []string{name}})
			return err
		})
	}
	if refused == 0 || errorMetadata(err)["limit"] != "worker_scopes" {
		g.t.Fatalf("%d jobs were refused a shape, and the last worker got: %v", refused, err)
	}
}

// start runs each load without a pause until ctx ends. Their errors are the team's own problem.
func (g *greedy) start(ctx context.Context, running *sync.WaitGroup) {
	loads := map[string]func(context.Context){"results": g.returnResults, "output": g.writeOutput, "lists": g.list, "searches": g.search, "streams": g.watch}
	names := slices.Collect(maps.Keys(loads))
	if *greedyLoads != "" {
		names = strings.Split(*greedyLoads, ",")
	}
	for _, name := range names {
		copies := map[string]int{"results": 1, "output": 1, "lists": 8, "searches": 8, "streams": greedyStreams}[name]
		for range copies {
			running.Go(func() {
				for ; ctx.Err() == nil; _ = sleep(ctx, 10*time.Millisecond) {
					loads[name](ctx)
				}
			})
		}
	}
}

// awaitHarm waits until the team has written more output than the state holds, and its results have
// caused an eviction.
func (g *greedy) awaitHarm(ctx context.Context) {
	g.t.Helper()
	if *greedyLoads != "" {
		return
	}
	await(ctx, g.t, "the greedy team overflows the state", func() bool {
		id := g.firstResult.Load()
		if id == 0 || int64(g.outputs.Load())*greedyBytes < smallLimits.GetMaxStateBytes() {
			return false
		}
		_, err := g.as.Get(ctx, id)
		return harness.Reason(err) == "UNKNOWN_JOB"
	})
}

// work enqueues jobs in a queue, and ends each attempt in the same way until none is left.
func (g *greedy) work(ctx context.Context, queue string, outcome *fairlanev1.FinishRequest, done func(id uint64)) {
	worker, err := g.as.Register(ctx, g.prefix+queue, g.prefix+queue+":1")
	if err != nil {
		return
	}
	_ = g.call(ctx, func(ctx context.Context, api harness.API) error {
		job := &fairlanev1.NewJob{Kind: "hoard", Queue: g.prefix + queue}
		_, err := api.Jobs.EnqueueMany(ctx, &fairlanev1.EnqueueManyRequest{Jobs: slices.Repeat([]*fairlanev1.NewJob{job}, 8)})
		return err
	})
	for {
		got, _ := worker.Claim(ctx, 0, 0)
		if got.GetClaim() == nil {
			return
		}
		outcome.Fence = got.GetClaim().GetFence()
		if g.call(ctx, func(ctx context.Context, _ harness.API) error { _, err := worker.Finish(ctx, outcome); return err }) != nil {
			return
		}
		done(got.GetClaim().GetJob().GetId())
	}
}

func (g *greedy) returnResults(ctx context.Context) {
	outcome := &fairlanev1.FinishRequest{Outcome: harness.Succeeded(strings.Repeat("x", greedyBytes))}
	g.work(ctx, "results", outcome, func(id uint64) { g.firstResult.CompareAndSwap(0, id) })
}

func (g *greedy) writeOutput(ctx context.Context) {
	outcome := &fairlanev1.FinishRequest{Rest: &fairlanev1.OutputRest{Data: make([]byte, greedyBytes)},
		Outcome: &fairlanev1.FinishRequest_Failure{Failure: &fairlanev1.Failure{Error: "the encoder crashed", RetryAfterMs: proto.Int64(3_600_000)}}}
	g.work(ctx, "output", outcome, func(uint64) { g.outputs.Add(1) })
}

func (g *greedy) find(ctx context.Context, filter *fairlanev1.JobFilter) {
	_ = g.call(ctx, func(ctx context.Context, api harness.API) error {
		_, err := api.Jobs.List(ctx, &fairlanev1.ListRequest{Filter: filter, Limit: 10})
		return err
	})
}

func (g *greedy) list(ctx context.Context) {
	g.find(ctx, &fairlanev1.JobFilter{Queue: g.prefix + "results"})
}

func (g *greedy) search(ctx context.Context) {
	g.find(ctx, &fairlanev1.JobFilter{Labels: map[string]string{"found": "nowhere"}})
	g.find(ctx, &fairlanev1.JobFilter{ErrorContains: "found nowhere"})
}

func (g *greedy) watch(ctx context.Context) {
	node := g.as.Nodes[rand.IntN(len(g.as.Nodes))]
	if stream, err := g.as.At(node).Events.WatchEvents(ctx, &fairlanev1.WatchEventsRequest{}); err == nil {
		for stream.Receive() {
		}
		_ = stream.Close()
	}
	_ = sleep(ctx, time.Second)
}
