package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func describeLimit(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("fairlane_limit_"+name, help, append([]string{"limit"}, labels...), nil)
}

// The metrics of limits. There are at most fsm.MaxLimits, and users and keys have no series.
var (
	limitInfo       = describeLimit("info", "Always 1. The label per is cluster, user or key.", "per")
	limitRunning    = describeLimit("running", "Running jobs that count toward the limit.")
	limitPending    = describeLimit("pending", "Pending jobs that name the limit.")
	limitOpen       = describeLimit("open", "1 if the limit as a whole admits a job, otherwise 0.")
	limitPaused     = describeLimit("paused", "1 if the limit as a whole is paused, otherwise 0.")
	limitKeys       = describeLimit("keys", "Users or keys that the limit tracks. Only for a limit per user or key.")
	limitMaxRunning = describeLimit("max_running", "The limit's max_running. Absent if it has none.")
	limitRate       = describeLimit("rate_per_second", "The allowed rate of starts or cost. Absent if there is none.", "bucket")
	limitBurst      = describeLimit("burst", "The size of the bucket. Only for a limit per cluster.", "bucket")
	limitBalance    = describeLimit("balance", "What the bucket holds; negative for a debt. Only for a limit per cluster.", "bucket")
	limitStarts     = describeLimit("starts_total", "Attempts that started under the limit.")
	// A refund lowers the total, which Prometheus would take for the reset of a counter.
	limitCost = describeLimit("cost_charged", "Cost charged to the limit since it was created, less refunds.")

	limitDescs = []*prometheus.Desc{
		limitInfo, limitRunning, limitPending, limitOpen, limitPaused, limitKeys, limitMaxRunning, limitRate, limitBurst, limitBalance, limitStarts, limitCost,
	}
)

func collectLimit(out chan<- prometheus.Metric, l fsm.LimitStatus) {
	gauge := func(d *prometheus.Desc, value float64, labels ...string) {
		out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, append([]string{l.Name}, labels...)...)
	}
	flag := map[bool]float64{true: 1}
	per := "cluster"
	switch l.Settings.GetPer() {
	case logv1.LimitPer_LIMIT_PER_USER:
		per = "user"
	case logv1.LimitPer_LIMIT_PER_KEY:
		per = "key"
	}
	gauge(limitInfo, 1, per)
	gauge(limitRunning, float64(l.State.Running))
	gauge(limitPending, float64(l.State.Pending))
	gauge(limitOpen, flag[l.State.Open])
	gauge(limitPaused, flag[l.State.Paused])
	gauge(limitCost, float64(l.TotalCost))
	out <- prometheus.MustNewConstMetric(limitStarts, prometheus.CounterValue, float64(l.TotalStarts), l.Name)
	if per != "cluster" {
		gauge(limitKeys, float64(l.Keys))
	}
	numbers := l.Settings.GetNumbers()
	if most := numbers.GetMaxRunning(); most > 0 {
		gauge(limitMaxRunning, float64(most))
	}
	bucket := func(name string, rate *logv1.Rate, burst, balance int64) {
		if rate.GetAmount() == 0 {
			return
		}
		gauge(limitRate, float64(rate.GetAmount())*1000/float64(rate.GetPeriodMs()), name)
		if per == "cluster" {
			gauge(limitBurst, float64(burst), name)
			gauge(limitBalance, float64(balance), name)
		}
	}
	bucket("starts", numbers.GetRate(), l.State.Numbers.GetBurst(), l.State.Starts)
	bucket("cost", numbers.GetCostRate(), l.State.Numbers.GetCostBurst(), l.State.Cost)
}
