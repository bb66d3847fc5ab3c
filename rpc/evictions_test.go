package rpc

import (
	"fmt"
	"strings"
	"testing"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

func TestOnlyLostFailuresRaiseAnAlert(t *testing.T) {
	m := startMonitored(t)
	m.must(t, m.admin, "ClusterService/SetSettings", `{"settings":{"max_jobs":"100"}}`)
	shop := m.viewer(&logv1.ApiKey{Name: "shop", AllUsers: true, Prefix: "shop_"})
	wiki := m.viewer(&logv1.ApiKey{Name: "wiki", AllUsers: true, Prefix: "wiki_"})
	m.enqueue(shop, 90, "shop_orders", "shop_ana")
	m.must(t, shop, "JobService/CancelMany", `{"filter":{"queue":"shop_orders"}}`)
	m.expect(m.admin, metricsMethod, "", `fairlane_jobs_evicted_total{outcome="other"} 0`)

	m.clock.Add(10_000)
	m.enqueue(wiki, 1, "wiki_pages", "wiki_zoe") // any write runs the timers
	m.expect(m.admin, metricsMethod, "", `fairlane_jobs_evicted_total{outcome="failure"} 0`, `!fairlane_jobs_evicted_total{outcome="other"} 0`,
		"!jobs_evicted\"", "!state_full\"")

	for range 90 {
		m.must(t, shop, "JobService/Enqueue", `{"job":{"kind":"k","queue":"shop_orders","options":{"start_within_ms":"1"}}}`)
		m.clock.Add(1000)
	}
	m.expect(m.admin, metricsMethod, "", `fairlane_alerts{kind="jobs_evicted",queue="shop_orders",severity="warning"} 1`)
	m.expect(shop, alertsMethod, `{}`, "Failed jobs were deleted from queue shop_orders")
	m.expect(wiki, alertsMethod, `{}`, "!jobs_evicted")
	const since = `{"filter":{"finished_from_ms":"1800000000000"}}`
	m.expect(shop, "ExportService/ExportJobs", since, `"gapQueue"`, "shop_orders")
	m.expect(wiki, "ExportService/ExportJobs", since, "!gap")
	m.expect(shop, "QueueService/GetQueue", `{"name":"shop_orders"}`, "jobsSinceMs", "failuresSinceMs")

	m.clock.Add(3_700_000)
	m.expect(m.admin, alertsMethod, `{}`, "!jobs_evicted")
}

// No request that a released client can send returns a job whose values were dropped as if they were empty.
func TestDroppedValuesAreNeverEmpty(t *testing.T) {
	m := startMonitored(t)
	shop := m.viewer(&logv1.ApiKey{Name: "shop", AllUsers: true})
	m.must(t, shop, "JobService/Enqueue", fmt.Sprintf(`{"job":{"kind":"chat","json":"\"%s\""}}`, strings.Repeat("x", 1_000_000)))
	m.must(t, m.admin, "WorkerService/Register", `{"name":"w","nonce":"1","lanes":"default:1"}`)
	claim, err := fairlanev1connect.NewWorkerServiceClient(m.admin, m.url).Claim(t.Context(), &v1.ClaimRequest{Session: 1})
	if err != nil {
		t.Fatal(err)
	}
	m.must(t, m.admin, "WorkerService/Finish", fmt.Sprintf(`{"session":"1","fence":"%d","success":{"result":"cGFpZA=="},"cost":"7"}`, claim.GetClaim().GetFence()))
	m.must(t, m.admin, "ClusterService/SetSettings", `{"settings":{"max_state_bytes":"1048576"}}`)
	m.clock.Add(10_000)
	m.enqueue(shop, 1, "default", "")
	m.must(t, shop, "JobService/Enqueue", `{"job":{"kind":"next","options":{"after":["1"]}}}`)

	jobs, ctx := fairlanev1connect.NewJobServiceClient(shop, m.url), t.Context()
	_, get := jobs.Get(ctx, &v1.GetRequest{Id: 1})
	_, wait := jobs.Wait(ctx, &v1.WaitRequest{Id: 1, WaitMs: 1000})
	watch, _ := jobs.WatchJob(ctx, &v1.WatchJobRequest{Id: 1})
	output, _ := jobs.StreamOutput(ctx, &v1.StreamOutputRequest{Id: 1})
	if watch.Receive() || output.Receive() {
		t.Error("a stream has a message")
	}
	for _, err := range []error{get, wait, watch.Err(), output.Err()} {
		if reason, _, _ := rpcerr.ReasonOf(err); reason != rpcerr.UnknownJob || !strings.Contains(err.Error(), "(succeeded), but its payload, result and output were dropped") {
			t.Errorf("got %v", err)
		}
	}
	m.expect(shop, "DependencyService/ListPrerequisites", `{"id":"3","results":true}`, `"missing"`, "!chat")
	m.expect(shop, "ExportService/ExportJobs", `{}`, "next", "!chat")
	m.expect(shop, "ExportService/ExportJobs", `{"allow_dropped":true}`, "chat", "valuesDropped", "totalCost")
	m.expect(shop, "JobService/Get", `{"id":"1","allow_dropped":true}`, "valuesDropped", `!"json"`)
	m.expect(shop, "JobService/List", `{}`, "valuesDropped")
}

func TestKeysWarnAtHalfIfTheirRateWillFillTheRest(t *testing.T) {
	m := startMonitored(t)
	m.must(t, m.admin, "ClusterService/SetSettings", `{"settings":{"max_idempotency_keys":"100"}}`)
	for n := range 50 {
		m.must(t, m.admin, "JobService/Enqueue", fmt.Sprintf(`{"job":{"kind":"k","idempotency_key":"%d"}}`, n))
	}
	m.expect(m.admin, alertsMethod, `{}`, "50% of max_idempotency_keys", "it needs 1200")
	m.must(t, m.admin, "ClusterService/SetSettings", `{"settings":{"idempotency_key_lifetime_ms":"3600000"}}`)
	m.expect(m.admin, alertsMethod, `{}`, "!state_full")
}
