package rpc

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

const (
	coldStartMs = 300_000
	gpuQueue    = `{"name":"gpu"}`
)

func (m monitored) do(method, request string) { m.must(m.t, m.admin, method, request) }

func (m monitored) register(r *v1.RegisterRequest) (session uint64) {
	r.Name, r.Nonce = "w", 1
	worker, err := fairlanev1connect.NewWorkerServiceClient(m.admin, m.url).Register(m.t.Context(), r)
	if err != nil {
		m.t.Fatal(err)
	}
	return worker.GetSession()
}

func ofSession(id uint64) string { return fmt.Sprintf(`{"session":"%d"}`, id) }

// quietFor checks that no missing worker is reported now, or after some time.
func (m monitored) quietFor(ms int64) {
	m.t.Helper()
	for _, step := range []int64{0, ms} {
		m.clock.Add(step)
		m.do("QueueService/SetQueue", gpuQueue) // an entry moves the state's clock
		m.expect(m.admin, alertsMethod, `{}`, "!no_lane", "!no_handler", "!lane_too_small")
		m.expect(m.admin, "QueueService/GetQueue", gpuQueue, `"withinColdStart":true`)
	}
}

// Each case ends at the moment at which the queue needs a worker.
func TestColdStartDelaysAlerts(t *testing.T) {
	for name, c := range map[string]struct {
		alert string
		setUp func(monitored)
	}{
		"an empty pool":             {"no_lane", func(monitored) {}},
		"a worker for another kind": {"no_handler", func(m monitored) { m.register(&v1.RegisterRequest{Lanes: "gpu:1", Kinds: []string{"other"}}) }},
		"a smaller worker":          {"lane_too_small", func(m monitored) { m.register(&v1.RegisterRequest{Lanes: "gpu:1", MemoryBytes: 1 << 20}) }},
		"a paused queue": {"no_lane", func(m monitored) {
			m.do("QueueService/PauseQueue", gpuQueue)
			m.quietFor(10 * coldStartMs)
			m.do("QueueService/ResumeQueue", gpuQueue)
		}},
		"a paused limit": {"no_lane", func(m monitored) {
			m.do("LimitService/PauseLimit", `{"name":"api"}`)
			m.quietFor(10 * coldStartMs)
			m.expect(m.admin, alertsMethod, `{}`, "limit_paused")
			m.do("LimitService/ResumeLimit", `{"name":"api"}`)
		}},
		"the last worker drains": {"no_lane", func(m monitored) {
			session := m.register(&v1.RegisterRequest{Lanes: "gpu:1"})
			m.quietFor(10 * coldStartMs)
			m.do("WorkerService/Drain", ofSession(session))
		}},
		"the last worker has drained and left": {"no_lane", func(m monitored) {
			session := m.register(&v1.RegisterRequest{Lanes: "gpu:1"})
			m.do("WorkerService/Drain", ofSession(session))
			m.quietFor(coldStartMs - 1)
			m.do("WorkerService/Deregister", ofSession(session))
		}},
		"a worker came and went between two looks": {"no_lane", func(m monitored) {
			m.quietFor(coldStartMs - 1)
			session := m.register(&v1.RegisterRequest{Lanes: "gpu:1"})
			got, err := fairlanev1connect.NewWorkerServiceClient(m.admin, m.url).Claim(m.t.Context(), &v1.ClaimRequest{Session: session})
			if err != nil {
				m.t.Fatal(err)
			}
			m.do("WorkerService/Finish", fmt.Sprintf(`{"session":"%d","fence":"%d","success":{}}`, session, got.GetClaim().GetFence()))
			m.do("WorkerService/Deregister", ofSession(session))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			m := startMonitored(t)
			m.do("LimitService/SetLimit", `{"name":"api"}`)
			m.do("QueueService/SetQueue", fmt.Sprintf(`{"name":"gpu","settings":{"cold_start_ms":"%d","options":{"limited_by":["api"]}}}`, coldStartMs))
			for range 2 {
				m.do("JobService/Enqueue", `{"job":{"kind":"k","queue":"gpu","memory_bytes":"2000000"}}`)
			}
			c.setUp(m)
			m.quietFor(coldStartMs - 1)
			m.expect(m.admin, "QueueService/ListQueues", `{"reasons":true}`, "!stuck")
			m.clock.Add(1)
			m.expect(m.admin, metricsMethod, "", `fairlane_alerts{kind="`+c.alert+`",queue="gpu",severity="critical"} 1`)
			m.expect(m.admin, "QueueService/ListQueues", `{"reasons":true}`, "stuck", "!withinColdStart")
		})
	}
}

func TestColdStartEndsTheScheduleWarning(t *testing.T) {
	m := startMonitored(t)
	const put, warning = `{"dry_run":true,"schedule":{"name":"s","spec":"@daily","job":{"kind":"k","queue":"gpu"}}}`, "no live worker"
	for _, ms := range []int{0, coldStartMs} {
		m.do("QueueService/SetQueue", fmt.Sprintf(`{"name":"gpu","settings":{"cold_start_ms":"%d"}}`, ms))
		status, got := m.send(t, m.admin, "ScheduleService/PutSchedule", put)
		if status != http.StatusOK || strings.Contains(string(got), warning) != (ms == 0) {
			t.Errorf("with a cold start of %d ms: %s", ms, got)
		}
	}
}

func TestDemandIsShownLikeOtherCounts(t *testing.T) {
	m := startMonitored(t)
	m.do("QueueService/SetQueue", `{"name":"gpu","settings":{"max_running_per_user":"2"}}`)
	m.do("QueueService/SetQueue", `{"name":"shop_idle"}`)
	m.enqueue(m.admin, 9, "gpu", "ana")
	m.enqueue(m.admin, 1, "gpu", "ben")
	ben := m.viewer(&logv1.ApiKey{Name: "ben", Users: []string{"ben"}})
	m.expect(ben, metricsMethod, "", `fairlane_queue_demand{queue="gpu"} 3`, `fairlane_queue_backlog{queue="gpu"} 10`)
	m.expect(ben, "QueueService/GetQueue", gpuQueue, `"demand":"3"`, "!withinColdStart")
	shop := m.viewer(&logv1.ApiKey{Name: "shop", AllUsers: true, Prefix: "shop_"})
	m.expect(shop, metricsMethod, "", `fairlane_queue_demand{queue="shop_idle"} 0`, "!gpu", "!others")
	m.expect(shop, "QueueService/ListQueues", `{}`, `"demand":"0"`, "!gpu")
}
