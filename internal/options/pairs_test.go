package options

import (
	"slices"
	"strings"
	"testing"
)

// interactions says, for every option, what else can change its value and how the user finds out.
// No default and no less specific level may override an explicit value silently.
var interactions = map[string]string{
	"backoff max_backoff":               "the more specific level wins, and max_backoff at the same level; job get reports it",
	"heartbeat lease":                   "the more specific level wins, and the lease at the same level; job get reports it; one request with both is rejected",
	"lease_ceiling":                     "lowers lease and heartbeat; job get reports it",
	"max_run max_run_ceiling":           "the ceiling wins; job get reports it",
	"max_attempts max_attempts_ceiling": "the ceiling wins; job get reports it",
	"priority priority_ceiling":         "the ceiling wins; job get reports it",
	"insert_front":                      "replaces priority, and is lowered by priority_ceiling; job get reports both",
	"cost":                              "rejected above max_cost; job get reports a max_cost that was lowered later",
	"memory":                            "rounded up when too many shapes are in use; job get reports it",
	"affinity affinity_wait":            "a preference, which an operator can turn off; job get reports one that the bound on shapes ignored",
	"limited_by":                        "a conflict with the queue's is rejected; queue set reports the jobs that it does not cover",
	"mode default_mode multi_user":      "single-user mode makes every queue fifo; queue set reports it",
	"debounce max_debounce":             "the default is ten times debounce; a lower explicit value is rejected",
	"delay run_at unique unique_until":  "combinations that contradict each other or debounce are rejected",
	"start_within":                      "counts from the end of a delay; a deadline before a retry expires the job, and its history says so",
	"on_timeout":                        "fail ends a job that has attempts left; job get shows the value that applies",
	"jitter spread":                     "the offset is less than one period, or runs would change places; schedule get shows it",
	"misfire_grace catch_up max_instances overlap min_interval": "each skipped or missed run is recorded with its reason",
	"retention retention_jobs":                                  "separate bounds; the first one that is reached applies",
	"max_running max_running_per_user":                          "separate bounds; job why names the one that blocks a job",
	"max_jobs max_bytes max_jobs_per_user max_bytes_per_user max_state_bytes max_queues max_users max_sessions max_schedules " +
		"max_idempotency_keys reserve_percent": "separate bounds; a refusal names the one that was reached",
	"auth certificates_need_key create_queues hold_after worker_backoff cold_start zone start end group coordinator description queue user idempotency_key idempotency_key_lifetime labels " +
		"backoff_factor_percent exclusion_window needs after when batch open max_output_bytes keep_step_values": "no other option changes these values",
}

func TestEveryOptionHasItsInteractions(t *testing.T) {
	var reviewed []string
	for names := range interactions {
		reviewed = append(reviewed, strings.Fields(names)...)
	}
	for _, o := range table {
		if !slices.Contains(reviewed, o.Name) {
			t.Errorf("add %s to interactions; if another option can change a job's value, report that in Machine.Effective", o.Name)
		}
	}
	for _, name := range reviewed {
		if !slices.ContainsFunc(table, func(o Option) bool { return o.Name == name }) {
			t.Errorf("interactions has %s, which is not an option", name)
		}
	}
}
