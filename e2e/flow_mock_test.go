package e2e

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const (
	rejectEvery = 25 // requests of kindPool
	// poolLatency is long enough for requests to overlap, so that a broken limit shows.
	poolLatency = 300 * time.Millisecond
)

// mockAPI is the service behind the limits. It counts what it receives.
type mockAPI struct {
	mu         sync.Mutex
	open, peak map[scope]int
	count      requestCounts
	received   map[uint64]int // requests by job
	rejected   map[uint64]int // with a 429
	lenient    bool           // it rejects no more
}

// scope is what a concurrency limit counts.
type scope struct {
	per, name string
	most      int
}

type requestCounts struct{ starts, tokens, pool, rejected int }

// exceeds reports whether there was a request under each rate and a 429 since an earlier count. A kind
// whose backlog is used up has no more.
func (c requestCounts) exceeds(before requestCounts, backlog int) bool {
	return (c.starts > before.starts || c.starts >= backlog) && (c.tokens > before.tokens || c.tokens >= backlog) &&
		(c.rejected > before.rejected || c.pool >= backlog)
}

func newMockAPI() *mockAPI {
	return &mockAPI{open: map[scope]int{}, peak: map[scope]int{}, received: map[uint64]int{}, rejected: map[uint64]int{}}
}

func actualCost(estimate int64) int64 { return estimate / 2 }

func (m *mockAPI) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	id, _ := strconv.ParseUint(r.FormValue("job"), 10, 64)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.received[id]++
	switch r.FormValue("kind") {
	case kindStarts:
		m.count.starts++
	case kindTokens:
		m.count.tokens++
		estimate, _ := strconv.ParseInt(r.FormValue("cost"), 10, 64)
		fmt.Fprintf(w, "cost=%d\n", actualCost(estimate))
	default:
		user, reject := r.FormValue("user"), false
		scopes := []scope{{"user", user, userMax}, {"key", user + " " + r.FormValue("key"), keyMax}}
		if r.FormValue("kind") == kindPool {
			m.count.pool++
			scopes, reject = append(scopes, scope{"cluster", "", poolMax}), m.count.pool%rejectEvery == 0 && !m.lenient
		}
		for _, s := range scopes {
			m.open[s]++
			m.peak[s] = max(m.peak[s], m.open[s])
		}
		if reject && m.rejected[id] < 2 { // a third 429 would delay only the job
			m.count.rejected++
			m.rejected[id]++
			w.WriteHeader(http.StatusTooManyRequests)
			fmt.Fprintf(w, "rate_limited=pool\nretry_after=%v\n", flowPause)
		} else {
			m.mu.Unlock()
			_ = sleep(r.Context(), poolLatency)
			m.mu.Lock()
		}
		for _, s := range scopes { // before the response is sent
			m.open[s]--
		}
	}
}

func (m *mockAPI) counts() requestCounts {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.count
}

// stopRejecting returns the jobs that got a 429.
func (m *mockAPI) stopRejecting() []uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.lenient = true
	return slices.Collect(maps.Keys(m.rejected))
}

// getJobs reads jobs concurrently, because each read waits for a commit, which they can then share.
func getJobs(ctx context.Context, cluster *harness.Cluster, ids []uint64) ([]*fairlanev1.Job, error) {
	jobs := make([]*fairlanev1.Job, len(ids))
	var group errgroup.Group
	group.SetLimit(32)
	for i, id := range ids {
		group.Go(func() (err error) {
			jobs[i], err = cluster.Get(ctx, id)
			return err
		})
	}
	return jobs, group.Wait()
}

// check compares what the mock received with the limits, once no job runs.
func (m *mockAPI) check(ctx context.Context, t *testing.T, cluster *harness.Cluster) {
	m.mu.Lock()
	defer m.mu.Unlock()
	t.Logf("the mock received %d jobs: %d under the start rate, %d under the cost rate, the rest under concurrency limits", len(m.received), m.count.starts, m.count.tokens)
	m.checkConcurrency(t)
	starts, tokens := charges{}, charges{}
	var poolClaims, pauses []int64
	for _, job := range checked(getJobs(ctx, cluster, slices.Collect(maps.Keys(m.received))))(t) {
		id, requests := job.GetId(), m.received[job.GetId()]
		// With max_attempts 1, a job would fail if a 429 counted.
		if job.GetState() != fairlanev1.JobState_JOB_STATE_SUCCEEDED || job.GetCharged() != 0 || requests != 1+m.rejected[id] {
			t.Errorf("after %d requests, of which %d got a 429: %v", requests, m.rejected[id], job)
		}
		switch cost := job.GetOptions().GetCost(); job.GetKind() {
		case kindStarts:
			starts[job.GetStartedMs()]++
		case kindTokens:
			tokens[job.GetStartedMs()] += cost
			tokens[job.GetFinishedMs()] -= cost - actualCost(cost)
		case kindPool:
			poolClaims = append(poolClaims, job.GetStartedMs())
		}
	}
	for id := range m.rejected {
		for _, step := range stepsOf(ctx, t, cluster, id) {
			switch step.GetRule() {
			case "claimed":
				poolClaims = append(poolClaims, step.GetAtMs())
			case "rate_limited":
				pauses = append(pauses, step.GetAtMs())
			}
		}
	}
	starts.check(t, "start rate", flowStarts, 0)
	tokens.check(t, "cost rate", flowTokens, flowMaxCost)

	early := 0
	for _, from := range pauses {
		for _, at := range poolClaims {
			if at > from && at < from+flowPause.Milliseconds() { // a claim in the same millisecond may have come first
				early++
			}
		}
	}
	t.Logf("%d responses with 429, %d pauses of %v, %d claims during a pause", m.count.rejected, len(pauses), flowPause, early)
	if early > 0 || len(pauses) != m.count.rejected {
		t.Error("a 429 did not pause the limit for all workers")
	}
}

func (m *mockAPI) checkConcurrency(t *testing.T) {
	highest := map[scope]int{}
	for s, peak := range m.peak {
		s.name = ""
		highest[s] = max(highest[s], peak)
	}
	for s, peak := range highest {
		t.Logf("concurrency per %s: at most %d requests, the limit is %d", s.per, peak, s.most)
		if peak > s.most || *full && peak < s.most {
			t.Errorf("the limit per %s was exceeded, or never reached", s.per)
		}
	}
}

func stepsOf(ctx context.Context, t *testing.T, cluster *harness.Cluster, id uint64) (steps []*fairlanev1.Step) {
	err := cluster.Any(ctx, func(ctx context.Context, api harness.API) error {
		res, err := api.Jobs.Why(ctx, &fairlanev1.WhyRequest{Id: id})
		steps = res.GetSteps()
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return steps
}

// charges holds the sum of charges, less refunds, for each millisecond of the cluster's clock.
type charges map[int64]int64

// check requires that no window holds more than burst + rate × t + oneJob.
func (c charges) check(t *testing.T, what string, amount, oneJob int64) {
	times, burst := slices.Sorted(maps.Keys(c)), amount/6
	var excess, total int64 // excess is the most that a window holds above rate × t, times the period
	for i, from := range times {
		total += c[from]
		sum := int64(0)
		for _, to := range times[i:] {
			sum += c[to]
			excess = max(excess, sum*flowPeriodMs-amount*(to-from))
		}
	}
	span := times[len(times)-1] - times[0]
	used := float64(total) / (float64(burst) + float64(amount*span)/flowPeriodMs)
	t.Logf("%s: the fullest window holds rate × t + %.2f, the bound is + %d; %.1f%% of burst + rate × t was used in %.1f s",
		what, float64(excess)/flowPeriodMs, burst+oneJob, 100*used, float64(span)/1000)
	if excess > (burst+oneJob)*flowPeriodMs {
		t.Errorf("the %s was exceeded", what)
	}
	if *full && used < 0.95 {
		t.Errorf("less than 95%% of the %s was used", what)
	}
}
