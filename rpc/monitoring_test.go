package rpc

import (
	"fmt"
	"io"
	"net/http"
	neturl "net/url"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/fairlane-scheduler/fairlane/cluster"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

// manualClock moves only when a test adds to it.
type manualClock struct{ atomic.Int64 }

func (c *manualClock) WallMillis() int64      { return 1_800_000_000_000 + c.Load() }
func (c *manualClock) MonotonicMillis() int64 { return 0 }

// monitored is a node with authentication and a manual clock.
type monitored struct {
	*world
	t     *testing.T
	clock *manualClock
}

func startMonitored(t *testing.T) monitored {
	t.Parallel()
	clock := new(manualClock)
	return monitored{newWorld(t, func(c *cluster.Config, _ *Config) { c.Clock = clock }), t, clock}
}

func (m monitored) viewer(key *logv1.ApiKey) *http.Client {
	key.Roles = []logv1.Role{logv1.Role_ROLE_VIEWER, logv1.Role_ROLE_CLIENT}
	return withKey(m.makeKey(m.t, key))
}

func (m monitored) enqueue(as *http.Client, n int, queue, user string) {
	job := fmt.Sprintf(`,{"kind":"k","queue":%q,"user":%q,"limits":{"max_attempts":5,"backoff_first_ms":"600000"}}`, queue, user)
	m.must(m.t, as, "JobService/EnqueueMany", `{"jobs":[`+strings.Repeat(job, n)[1:]+`]}`)
}

// fail registers a worker, and fails n attempts that take a second each.
func (m monitored) fail(n uint64, queue, text string) {
	workers, ctx := fairlanev1connect.NewWorkerServiceClient(m.admin, m.url), m.t.Context()
	worker, err := workers.Register(ctx, &v1.RegisterRequest{Name: "w", Nonce: 1, Lanes: queue + ":3"})
	for i := uint64(1); i <= n && err == nil; i++ {
		var got *v1.ClaimResponse
		if got, err = workers.Claim(ctx, &v1.ClaimRequest{Session: worker.GetSession()}); err == nil {
			m.clock.Add(1000)
			m.must(m.t, m.admin, "WorkerService/Finish", fmt.Sprintf(`{"session":"%d","fence":"%d","failure":{"error":"%s"}}`, worker.GetSession(), got.GetClaim().GetFence(), text))
		}
	}
	if err != nil {
		m.t.Fatal(err)
	}
}

// expect checks that a response contains each text, or lacks one that starts with "!".
func (m monitored) expect(as *http.Client, method, request string, texts ...string) string {
	m.t.Helper()
	url := m.url + "/fairlane.v1." + method + "?encoding=json&message=" + neturl.QueryEscape(request)
	if method == metricsMethod {
		url = m.url + method
	}
	got, err := as.Get(url)
	if err != nil {
		m.t.Fatal(err)
	}
	defer got.Body.Close()
	response, _ := io.ReadAll(got.Body)
	for _, text := range texts {
		if text, absent := strings.CutPrefix(text, "!"); got.StatusCode != http.StatusOK || strings.Contains(string(response), text) == absent {
			m.t.Errorf("%s: want %q absent=%v, got %d %.3000s", method, text, absent, got.StatusCode, response)
		}
	}
	return string(response)
}

const alertsMethod, metricsMethod = "ClusterService/ListAlerts", "/metrics"

func TestRetryStormReachesThoseAffected(t *testing.T) {
	m := startMonitored(t)
	ana, ben := m.viewer(&logv1.ApiKey{Name: "ana", Users: []string{"ana"}}), m.viewer(&logv1.ApiKey{Name: "ben", Users: []string{"ben"}})
	m.enqueue(ana, 1, "work", "ana")
	m.enqueue(ben, 19, "work", "ben")
	m.fail(20, "work", `\u001b[31mcard 4242\u001b[0m declined\n  at pay.js`)

	const title = "20 of the last 20 attempts in queue work failed."
	m.expect(ben, alertsMethod, `{}`, title, "20 jobs are waiting to retry. Latest error: card 4242 declined", "!pay.js")
	m.expect(ana, alertsMethod, `{}`, title, "!card")
	m.expect(m.viewer(&logv1.ApiKey{Name: "cho", Users: []string{"cho"}}), alertsMethod, `{}`, "!attempts")
	byKind := m.viewer(&logv1.ApiKey{Name: "kind", Users: []string{"ben"}, Kinds: []string{"k"}})
	m.expect(byKind, "QueueService/GetQueue", `{"name":"work"}`, `"retrying":"19"`, `"retrying":"20"`)
	shop := m.viewer(&logv1.ApiKey{Name: "shop", AllUsers: true, Prefix: "shop_"})
	m.expect(shop, alertsMethod, `{"queue":"work"}`, "!attempts")
	m.expect(shop, metricsMethod, "", "!work", "!others")
	m.expect(shop, "HistoryService/GetHistory", `{}`, "points", "!enqueued", "!retrying")
	m.expect(ben, "HistoryService/GetHistory", `{}`, `"enqueued":20`, `"retrying":20`)
	m.expect(ben, alertsMethod, `{"queue":"work","kinds":["attempts_failing"]}`, title)
	m.expect(ben, alertsMethod, `{"queue":"spare"}`, "!attempts")
	m.expect(ben, alertsMethod, `{"kinds":["no_lane"]}`, "!attempts")
	m.expect(ana, metricsMethod, "", "!card", `!"ben"`,
		`fairlane_alerts{kind="attempts_failing",queue="work",severity="critical"} 1`,
		`fairlane_jobs_retrying{queue="work"} 20`, `fairlane_jobs_enqueued_total{queue="work"} 20`, `fairlane_attempts_failed_total{queue="work"} 20`,
		`fairlane_job_run_seconds_sum{queue="work"} 20`, `fairlane_job_wait_seconds_sum{queue="work"} 190`,
		`fairlane_job_wait_seconds_bucket{queue="work",le="5"} 6`, `fairlane_queue_backlog{queue="work"} 0`,
		`fairlane_workers{state="active"} 1`, `fairlane_worker_slots{state="free"} 3`, `fairlane_capacity_used{resource="max_jobs"} 20`)

	m.must(t, m.admin, "JobService/CancelMany", `{"filter":{"queue":"work"}}`)
	m.clock.Add(6 * 60_000)
	m.expect(ana, metricsMethod, "", "!attempts_failing", `fairlane_jobs_finished_total{outcome="cancelled",queue="work"} 20`)
}

func TestWaitsGrowWithoutLogEntries(t *testing.T) {
	m := startMonitored(t)
	m.enqueue(m.admin, 1, "work", "ana")
	index := m.Status().LastIndex
	m.expect(m.admin, alertsMethod, `{}`, "!no_lane")
	m.clock.Add(90_000)
	m.expect(m.admin, alertsMethod, `{}`, "No worker serves queue work.")
	m.expect(m.admin, metricsMethod, "", `fairlane_queue_oldest_pending_seconds{queue="work"} 90`)
	m.expect(m.admin, "QueueService/ListQueues", `{}`, `"90000"`)
	m.expect(m.admin, "HistoryService/GetHistory", `{}`, `"pending":1`)
	if now := m.Status().LastIndex; now != index {
		t.Errorf("monitoring wrote %d log entries", now-index)
	}
	m.expect(m.admin, "QueueService/GetQueue", `{"name":"work"}`, `"90000"`)
}

func TestAlertsPrecedeRefusals(t *testing.T) {
	for name, setup := range map[string][2]string{
		"The cluster has used 80% of max_jobs": {"ClusterService/SetSettings", `{"settings":{"max_jobs":"100"}}`},
		"User ana has used 80%":                {"ClusterService/SetSettings", `{"settings":{"max_jobs_per_user":"100"}}`},
		"User ana has used 80% of its quota":   {"UserService/SetUser", `{"name":"ana","settings":{"max_jobs":"100"}}`},
		"Queue work has used 80%":              {"QueueService/SetQueue", `{"name":"work","settings":{"max_jobs":"100"}}`},
		"API key ana has used 80%":             {},
	} {
		t.Run(name, func(t *testing.T) {
			m, key := startMonitored(t), &logv1.ApiKey{Name: "ana", Users: []string{"ana"}}
			if setup[0] == "" {
				key.Quota = &logv1.KeyQuota{MaxJobs: 100}
			} else {
				m.must(t, m.admin, setup[0], setup[1])
			}
			ana := m.viewer(key)
			m.enqueue(ana, 70, "work", "ana")
			m.expect(m.admin, alertsMethod, `{}`, "!has used")
			m.enqueue(ana, 10, "work", "ana")
			m.expect(m.admin, alertsMethod, `{}`, name)
			m.expect(m.viewer(&logv1.ApiKey{Name: "shop", AllUsers: true, Prefix: "shop_"}), alertsMethod, `{}`, "!has used")
			m.expect(ana, metricsMethod, "", `{reason="STATE_FULL"} 0`, `{reason="QUOTA_EXCEEDED"} 0`)
			m.enqueue(ana, 30, "work", "ana")
			m.expect(ana, alertsMethod, `{}`, "has used")
			if strings.HasPrefix(name, "The cluster") {
				m.expect(ana, metricsMethod, "", `!{reason="STATE_FULL"} 0`, `fairlane_alerts{kind="state_full",queue="",severity="critical"} 1`)
			} else {
				m.expect(ana, metricsMethod, "", `{reason="QUOTA_EXCEEDED"} 10`)
			}
		})
	}
}

func TestBusiestQueuesKeepTheirLabel(t *testing.T) {
	m := startMonitored(t)
	for i := range 120 {
		m.enqueue(m.admin, 2, fmt.Sprintf("a%03d", i), "ana")
	}
	m.enqueue(m.admin, 50, "zebra", "ana")
	m.enqueue(m.admin, 1, "shop_small", "shop_ana")
	m.must(t, m.admin, "QueueService/SetQueue", `{"name":"zebra","settings":{"max_running":"7"}}`)
	m.must(t, m.admin, "QueueService/PauseQueue", `{"name":"a000"}`)
	text := m.expect(m.admin, metricsMethod, "", `fairlane_jobs{queue="zebra",state="pending"} 50`, `fairlane_jobs{queue="(others)",state="pending"} 43`,
		`fairlane_queue_backlog{queue="shop_small"} 1`, `fairlane_queue_backlog{queue="zebra"} 7`, `fairlane_queue_backlog{queue="a000"} 0`)
	if n := strings.Count(text, `state="pending"`); n != 101 {
		t.Errorf("%d labels, want 101", n)
	}
	m.expect(m.viewer(&logv1.ApiKey{Name: "shop", AllUsers: true, Prefix: "shop_"}), metricsMethod, "",
		`fairlane_jobs{queue="shop_small",state="pending"} 1`, "!zebra", "!a000", "!others")
}

func TestRefusalsAreCountedOnce(t *testing.T) {
	t.Parallel()
	nodes := startThree(t)
	for _, n := range nodes {
		n.post(t, "JobService/Cancel", `{"id":"77"}`)
		n.post(t, "JobService/Cancel", `{`)
		n.post(t, "JobService/Nothing", `{}`)
	}
	for i, n := range nodes {
		got := scrape(t, n)
		for _, reason := range []string{"UNKNOWN_JOB", "MALFORMED", "UNKNOWN_METHOD"} {
			if count := got[`fairlane_refusals_total{reason="`+reason+`"}`]; count != "1" {
				t.Errorf("node %d counted %s %q times", i, reason, count)
			}
		}
	}
}
