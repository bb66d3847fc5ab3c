package agents

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

var (
	heavyAgents  = flag.Int("budget.agents", 24, "agents of the heavy user in TestAgentsShareABudget")
	lightArrival = flag.Int("budget.arrival", 3, "the light users arrive after this many tenths of the calls, from 0 to 7")
	baseline     = flag.String("budget.baseline", "", "`commit` of an earlier server to measure, without limits on steps")
)

const (
	budgetUsers   = 6 // the first is the heavy one
	budgetWorkers = 6
	stepEstimate  = 1400
)

// TestAgentsShareABudget checks the accounting, and logs the figures of docs/features/step-limits.md.
func TestAgentsShareABudget(t *testing.T) {
	testenv.Long(t)
	for name, command := range examples(t) {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Minute)
			defer cancel()
			b := startBudget(ctx, t, command)
			b.enqueue(ctx, 0, *heavyAgents)
			var arrival time.Time
			for tenth, victim := range []string{"", "worker", "leader", "", "worker", "", "leader", "worker"} {
				b.awaitCalls(ctx, tenth**heavyAgents*turnsPerAgent/10)
				if tenth == *lightArrival {
					arrival = time.Now()
					for user := 1; user < budgetUsers; user++ {
						b.enqueue(ctx, user, 2)
					}
				}
				b.kill(ctx, victim, tenth)
			}
			b.checkTotal(ctx)
			b.logFigures(arrival)
			b.cluster.CheckDigests(t)
		})
	}
}

type budget struct {
	*service
	api      *meteredProvider
	operator *fairlane.Client
	jobs     []*fairlane.Handle
}

func startBudget(ctx context.Context, t *testing.T, command []string) *budget {
	nodes := harness.Options{Plain: true}
	limit := []fairlane.LimitOption{fairlane.LimitRate(requestsPerMinute, time.Minute), fairlane.LimitCostRate(tokensPerMinute, time.Minute)}
	var err error
	if *baseline == "" {
		limit = append(limit, fairlane.LimitSteps(true))
	} else {
		nodes.Binary, err = harness.FormerBinary(*baseline)
		must(t, err)
	}
	b := &budget{service: &service{t: t, cluster: harness.Start(t, nodes), command: command}, api: newMeteredProvider()}
	b.start(ctx, b.api, budgetUsers, budgetWorkers)
	b.operator = b.connect(b.key(ctx, "budget", fairlanev1.Role_ROLE_OPERATOR))
	_, err = b.operator.SetLimit(ctx, "llm", limit...)
	must(t, err)
	return b
}

func (b *budget) enqueue(ctx context.Context, user, agents int) {
	name := fmt.Sprint("u", user)
	for range agents {
		job, err := support.Enqueue(ctx, b.users[user], name, fairlane.AsUser(name), fairlane.LimitedBy("llm"), fairlane.Cost(stepEstimate))
		must(b.t, err)
		b.jobs = append(b.jobs, job.Handle)
	}
}

func (b *budget) awaitCalls(ctx context.Context, n int) {
	for served, _ := b.api.calls(); len(served) < n; served, _ = b.api.calls() {
		must(b.t, ctx.Err())
		time.Sleep(20 * time.Millisecond)
	}
}

func (b *budget) kill(ctx context.Context, victim string, n int) {
	switch victim {
	case "worker":
		name := fmt.Sprint("w", n%budgetWorkers)
		worker, _ := b.workers.Load(name)
		must(b.t, worker.(*exec.Cmd).Process.Kill())
		_ = worker.(*exec.Cmd).Wait()
		b.startWorker(name)
	case "leader":
		leader, _, err := b.cluster.Leader(ctx)
		must(b.t, err)
		leader.Kill()
		must(b.t, b.cluster.Restart(ctx, leader))
	}
}

// checkTotal waits for all jobs to succeed.
func (b *budget) checkTotal(ctx context.Context) {
	var reported, estimated int64
	for _, job := range b.jobs {
		info, err := job.Wait(ctx)
		must(b.t, err)
		reported += info.GetTotalCost()
		for attempt := int32(1); attempt <= info.GetAttempt() && info.GetAttemptCosts()[attempt] == 0; attempt++ {
			estimated += stepEstimate // later attempts are resumptions
		}
	}
	limit, err := b.operator.Limit(ctx, "llm", fairlane.WholeLimit())
	must(b.t, err)
	total := limit.GetLimit().GetTotalCost()
	if b.t.Logf("the limit counts %d tokens: %d were reported and %d estimated", total, reported, estimated); *baseline == "" && (total != reported+estimated || reported == 0) {
		b.t.Error("the limit's total is not the sum")
	}
}

// logFigures compares the users from the arrival of the light ones until the first of them has finished.
func (b *budget) logFigures(arrival time.Time) {
	served, refused := b.api.calls()
	total, last := 0, map[string]time.Duration{}
	for _, c := range served {
		total, last[c.user] = total+c.tokens, c.at.Sub(arrival)
	}
	shares, together := map[string]int{}, slices.Min(slices.Collect(maps.Values(last)))
	for _, c := range served {
		if at := c.at.Sub(arrival); at >= 0 && at <= together {
			shares[c.user] += c.tokens
		}
	}
	available := tokensPerMinute/4 + tokensPerMinute*served[len(served)-1].at.Sub(served[0].at).Minutes()
	b.t.Logf("%d of %d calls got a 429; %.1f%% of the provider's budget was used", refused, refused+len(served), 100*float64(total)/available)
	b.t.Logf("tokens while all had work: %v", shares)
	b.t.Logf("last calls: %v", last)
}
