package rpc

import (
	"testing"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func TestEvictionsAreCountedAndAlerted(t *testing.T) {
	m := startMonitored(t)
	m.must(t, m.admin, "ClusterService/SetSettings", `{"settings":{"max_jobs":"100"}}`)
	shop := m.viewer(&logv1.ApiKey{Name: "shop", AllUsers: true, Prefix: "shop_"})
	wiki := m.viewer(&logv1.ApiKey{Name: "wiki", AllUsers: true, Prefix: "wiki_"})
	m.enqueue(shop, 90, "shop_orders", "shop_ana")
	m.must(t, shop, "JobService/CancelMany", `{"filter":{"queue":"shop_orders"}}`)
	m.expect(m.admin, metricsMethod, "", `fairlane_jobs_evicted_total{outcome="other"} 0`, "!jobs_evicted\"")

	m.clock.Add(10_000)
	m.enqueue(wiki, 1, "wiki_pages", "wiki_zoe") // any write runs the timers
	m.expect(m.admin, metricsMethod, "", `fairlane_jobs_evicted_total{outcome="failure"} 0`, `!fairlane_jobs_evicted_total{outcome="other"} 0`,
		`fairlane_alerts{kind="jobs_evicted",queue="shop_orders",severity="warning"} 1`)
	m.expect(shop, alertsMethod, `{}`, "Finished jobs of queue shop_orders were deleted")
	m.expect(wiki, alertsMethod, `{}`, "!jobs_evicted")

	m.clock.Add(3_600_000)
	m.expect(m.admin, alertsMethod, `{}`, "!jobs_evicted")
}
