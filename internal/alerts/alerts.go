// Package alerts lists the conditions that raise an alert. A node evaluates them in rpc/explain,
// for the dashboard, top, check and the metrics alike. Tests compare this list with docs/alerts.md
// and the Prometheus rules.
package alerts

// Condition is one kind of alert.
type Condition struct {
	// Kind identifies it in the API and the metrics.
	Kind string
	// Check is the subcommand of check that reports it besides "alerts". It is empty if there is
	// none, or if that subcommand applies its own thresholds instead.
	Check string
}

// Conditions has those that affect the whole cluster first.
var Conditions = []Condition{
	{Kind: "no_leader"},
	{Kind: "node_away"},
	{Kind: "disk_low", Check: "cluster"},
	{Kind: "disk_slow", Check: "cluster"},
	{Kind: "state_full", Check: "cluster"},
	{Kind: "jobs_evicted", Check: "queue"},
	{Kind: "node_unhealthy"},
	{Kind: "certificate_ends"},
	{Kind: "certificate_bypass"},
	{Kind: "no_lane"},
	{Kind: "no_handler", Check: "workers"},
	{Kind: "lane_too_small", Check: "workers"},
	{Kind: "worker_backoff", Check: "workers"},
	{Kind: "attempts_failing", Check: "queue"},
	{Kind: "failing", Check: "queue"},
	{Kind: "schedule_failing", Check: "queue"},
	{Kind: "schedule_missed"},
	{Kind: "queue_paused"},
	{Kind: "limit_paused"},
	{Kind: "limit_debt"},
	{Kind: "limit_exhausted"},
	{Kind: "job_rate_limited"},
	{Kind: "at_limit"},
	{Kind: "job_passed"},
	{Kind: "key_ends"},
	{Kind: "quota_full", Check: "queue"},
}

// KindsOf returns the kinds that a subcommand of check reports.
func KindsOf(check string) (kinds []string) {
	for _, c := range Conditions {
		if check == "alerts" || c.Check == check {
			kinds = append(kinds, c.Kind)
		}
	}
	return kinds
}
