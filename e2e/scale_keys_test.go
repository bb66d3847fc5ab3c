package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// keyCost is what `fairlane bench` prints, as far as it is compared.
type keyCost struct {
	PerSecond float64 `json:"jobs_per_s"`
	Start     struct {
		P50 float64 `json:"p50"`
	} `json:"start_ms"`
	// cpu time of all nodes for a job, in µs. It moves less than the others when the machine has more to do.
	cpu float64
}

const (
	// cpuFigure is the figure that TestScaleKeyCost judges, because other load moves it least.
	cpuFigure   = "µs of the nodes' processors for a job"
	mostKeyCost = 1.03
)

// TestScaleKeyCost: jobs/s, and the time from enqueue to start, with API keys and without, in turns at one cluster. The aim is a difference of 3 % at most.
func TestScaleKeyCost(t *testing.T) {
	if !*scaleFull {
		testenv.Manual(t, "make scale")
	}
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Minute)
	defer cancel()
	c := harness.Start(t, harness.Options{Plain: true})
	keepFew(ctx, t, c)
	if err := c.SetQueue(ctx, "cost", &fairlanev1.QueueSettings{}); err != nil {
		t.Fatal(err)
	}
	secret := secretOf(ctx, t, c, &fairlanev1.Key{Name: "load", Roles: roles(asClient, asWorker), Users: []string{"*"}, CallsPerSecond: -1})
	for name, load := range map[string][]string{
		"calls":   {"cycle", "--producers", "64", "--workers", "64"},
		"sdk":     {"cycle", "--sdk", "--producers", "128", "--workers", "128"},
		"latency": {"latency", "--rate", "200"},
	} {
		t.Run(name, func(t *testing.T) { compareKeyCost(ctx, t, c, secret, load) })
	}
}

// compareKeyCost of one load, ten times with keys and ten times without.
func compareKeyCost(ctx context.Context, t *testing.T, c *harness.Cluster, secret string, load []string) {
	var without, with []keyCost
	for turn := range 10 {
		for i := range 2 { // who begins changes
			if keyed := (turn+i)%2 == 1; keyed {
				with = append(with, runKeyCost(ctx, t, c, fairlanev1.Auth_AUTH_ON, secret, load))
			} else {
				without = append(without, runKeyCost(ctx, t, c, fairlanev1.Auth_AUTH_OFF, "", load))
			}
		}
	}
	for what, of := range map[string]func(keyCost) float64{
		"jobs/s": func(k keyCost) float64 { return k.PerSecond }, "p50 to start, ms": func(k keyCost) float64 { return k.Start.P50 },
		cpuFigure: func(k keyCost) float64 { return k.cpu },
	} {
		var ratios, a, b []float64
		for i := range with {
			a, b, ratios = append(a, of(without[i])), append(b, of(with[i])), append(ratios, of(with[i])/of(without[i]))
		}
		t.Logf("%s: without keys %.2f, with keys %.2f; with/without in pairs %.3f (%.3f to %.3f)", what, median(a), median(b), median(ratios), slices.Min(ratios), slices.Max(ratios))
		if cost := median(ratios); what == cpuFigure && load[0] == "cycle" && cost > mostKeyCost {
			t.Errorf("keys cost %.3f times the CPU time, want at most %.2f", cost, mostKeyCost)
		}
	}
}

func median(all []float64) float64 {
	all = slices.Sorted(slices.Values(all))
	return (all[(len(all)-1)/2] + all[len(all)/2]) / 2
}

func runKeyCost(ctx context.Context, t *testing.T, c *harness.Cluster, auth fairlanev1.Auth, secret string, load []string) (k keyCost) {
	t.Helper()
	if err := c.SetAuth(ctx, auth); err != nil {
		t.Fatal(err)
	}
	binary, err := harness.PlainBinary()
	if err != nil {
		t.Fatal(err)
	}
	command := exec.CommandContext(ctx, binary, slices.Concat([]string{"bench"}, load, []string{"--queue", "cost", "--keep", "--json", "--warmup", "500ms", "--duration", "2s"})...)
	command.Env = append(os.Environ(), "FAIRLANE_ENDPOINTS="+c.Nodes[0].API)
	if secret != "" {
		command.Env = append(command.Env, "FAIRLANE_API_KEY="+secret)
	}
	cpu, done := cpuOf(t, c), finishedJobs(ctx, t, c)
	out, err := command.Output()
	if err == nil {
		err = json.Unmarshal(out, &k)
	}
	if err != nil || k.PerSecond == 0 {
		t.Fatalf("%v: %v\n%s", load, err, out)
	}
	k.cpu = float64((cpuOf(t, c) - cpu).Microseconds()) / float64(finishedJobs(ctx, t, c)-done)
	return k
}

// finishedJobs since the cluster began.
func finishedJobs(ctx context.Context, t *testing.T, c *harness.Cluster) uint64 {
	t.Helper()
	_, status, err := c.Leader(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return status.GetTotals().GetFinished()
}

// TestScaleFlood: callers with one key send as much as they can, whatever they are told, and the claims of others take at most three times as long as usual
// at their p99. The short form has a smaller limit and doesn't judge the times.
func TestScaleFlood(t *testing.T) {
	testenv.Long(t)
	callers, spell, turns, limit := 16, time.Second, 1, int64(1)
	if *scaleFull {
		callers, spell, turns, limit = 64, 10*time.Second, 5, 0
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	b := startBacklog(ctx, t, harness.Options{}, 2000, 100)
	secret := secretOf(ctx, t, b.Cluster, &fairlanev1.Key{Name: "flood", Roles: roles(asClient), Users: []string{"*"}, CallsPerSecond: limit})
	flood, hangUp := b.As(secret)
	defer hangUp()
	var sent, slowed atomic.Int64
	pour := func(ctx context.Context) {
		end := time.Now().Add(spell)
		var all sync.WaitGroup
		for caller := range callers {
			all.Go(func() {
				api := flood.Nodes[caller%len(flood.Nodes)]
				for ctx.Err() == nil && (time.Now().Before(end) || slowed.Load() == 0) {
					_, err := flood.At(api).Jobs.Enqueue(ctx, &fairlanev1.EnqueueRequest{Job: &fairlanev1.NewJob{Kind: "k", Queue: "flood"}})
					sent.Add(1)
					if harness.Reason(err) == "TOO_MANY_CALLS" {
						slowed.Add(1)
					} else if err != nil && ctx.Err() == nil && !harness.Passing(err) {
						t.Errorf("a call of the flood: %v", err)
						return
					}
				}
			})
		}
		all.Wait()
	}
	if *scaleFull { // other machines in earnest: processes that leave the nodes what they need
		pour = func(ctx context.Context) { sent.Add(pourFrom(ctx, t, b.Cluster, secret, callers, spell)) }
	}
	var usual, flooded phase
	for range turns {
		usual.measure(ctx, t, b, func(ctx context.Context) { _ = sleep(ctx, spell) })
		flooded.measure(ctx, t, b, pour)
	}
	ratio := float64(quantile(flooded.claims, 99)) / float64(quantile(usual.claims, 99))
	t.Logf("without a flood: %s\nwith it: %s\np99 %.2f times the usual; the flood sent %d calls, %d were slowed down",
		usual.text(), flooded.text(), ratio, sent.Load(), slowed.Load())
	if !*scaleFull && slowed.Load() == 0 {
		t.Error("nobody told the flood to slow down")
	}
	if *scaleFull && ratio > 3 {
		t.Errorf("claims of others take %.2f times as long", ratio)
	}
}

// pourFrom processes of low priority, one for each node, as many enqueues as the nodes take; it gives their number.
func pourFrom(ctx context.Context, t *testing.T, c *harness.Cluster, secret string, callers int, spell time.Duration) int64 {
	binary, err := harness.PlainBinary()
	if err != nil {
		t.Error(err)
		return 0
	}
	var sent atomic.Int64
	var all sync.WaitGroup
	for _, node := range c.Nodes {
		queue := fmt.Sprintf("flood_%d_%d", node.Number, time.Now().UnixNano()) // bench wants an empty one
		if err := c.SetQueue(ctx, queue, &fairlanev1.QueueSettings{}); err != nil {
			t.Error(err)
		}
		all.Go(func() {
			command := exec.CommandContext(ctx, "nice", "-n", "19", binary, "bench", "enqueue", "--queue", queue, "--keep", "--json", "--warmup", "0s",
				"--duration", spell.String(), "--producers", strconv.Itoa(callers/len(c.Nodes)))
			command.Env = append(os.Environ(), "FAIRLANE_ENDPOINTS="+node.API, "FAIRLANE_API_KEY="+secret)
			var figures struct {
				Jobs int64 `json:"jobs"`
			}
			out, err := command.Output()
			if err == nil {
				err = json.Unmarshal(out, &figures)
			}
			if err != nil {
				var exit *exec.ExitError
				_ = errors.As(err, &exit)
				t.Errorf("a process of the flood: %v\n%s", err, exit.Stderr)
			}
			sent.Add(figures.Jobs)
		})
	}
	all.Wait()
	return sent.Load()
}
