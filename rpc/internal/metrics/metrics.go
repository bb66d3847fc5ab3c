// Package metrics serves a node's Prometheus metrics, which docs/metrics.md lists.
package metrics

import (
	"context"
	"net/http"
	"slices"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/cluster/certs"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/explain"
)

func describe(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("fairlane_"+name, help, labels, nil)
}

// samples receives the metrics of one scrape.
type samples chan<- prometheus.Metric

func (out samples) gauge(d *prometheus.Desc, value float64, labels ...string) {
	out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
}

func (out samples) counter(d *prometheus.Desc, value uint64, labels ...string) {
	out <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(value), labels...)
}

// histogram reports seconds. counts has one more bucket than boundsMs, without an upper bound.
func (out samples) histogram(d *prometheus.Desc, boundsMs []int64, counts []uint64, sumMs int64, labels ...string) {
	buckets := make(map[float64]uint64, len(boundsMs))
	var total uint64
	for i, n := range counts {
		if total += n; i < len(boundsMs) {
			buckets[float64(boundsMs[i])/1000] = total
		}
	}
	out <- prometheus.MustNewConstHistogram(d, total, float64(sumMs)/1000, buckets, labels...)
}

// metrics of a node, read from it when they are asked for (docs/metrics.md). They name no user, job, schedule, worker or payload.
type metrics struct {
	node  *cluster.Node
	certs *certs.Bundle // nil: no TLS
	// workStreams that are open here.
	workStreams *atomic.Int64

	streams                                   *prometheus.Desc
	isLeader, appliedIndex, commitIndex, term *prometheus.Desc
	parked, queued                            *prometheus.Desc
	ticks, lateness                           *prometheus.Desc
	writes, diskFree, clockOffset, mayLead    *prometheus.Desc
	diskShortage, diskRefusals, corruptions   *prometheus.Desc
	backupSuccess, backupFailures             *prometheus.Desc
	backupProblem                             *prometheus.Desc
	backupInterval, certExpiry                *prometheus.Desc
}

// NewGatherer gathers the metrics of the node and those of the process.
func NewGatherer(node *cluster.Node, bundle *certs.Bundle, workStreams *atomic.Int64) prometheus.Gatherer {
	registry := prometheus.NewRegistry()
	registry.MustRegister(describeMetrics(node, bundle, workStreams), collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return registry
}

func describeMetrics(node *cluster.Node, bundle *certs.Bundle, workStreams *atomic.Int64) *metrics {
	return &metrics{
		node:         node,
		certs:        bundle,
		workStreams:  workStreams,
		streams:      describe("work_streams", "Worker streams open on this node, including those forwarded to the leader."),
		certExpiry:   describe("certificate_expiry_seconds", "Earliest expiry time of this node's certificate and the CAs in its chain, in Unix seconds. Only with TLS."),
		isLeader:     describe("raft_is_leader", "1 if this node is the leader and accepts writes, otherwise 0."),
		appliedIndex: describe("fsm_applied_index", "Index of the last log entry that this node has applied."),
		commitIndex:  describe("raft_commit_index", "Index of the last log entry that this node knows to be committed."),
		term:         describe("raft_term", "Current Raft term on this node."),
		parked:       describe("claims_parked", "Claim requests waiting for a job. 0 unless this node is the leader."),
		queued:       describe("commands_queued", "Commands waiting to be written to the log. 0 unless this node is the leader."),
		ticks:        describe("schedule_ticks_total", "Schedule ticks by outcome, counted while this node was the leader.", "result", "reason"),
		writes:       describe("log_write_seconds", "Duration of writes to this node's log, including fsync."),
		diskFree:     describe("disk_free_bytes", "Free space on the disk that holds the data directory."),
		diskShortage: describe("disk_shortage", "1 if this node has too little disk space for new jobs, otherwise 0."),
		diskRefusals: describe("disk_refusals_total", "Commands that this node refused, as the leader, for lack of disk space."),
		corruptions:  describe("corruptions_total", "Corrupt log entries and snapshots that this node found while it was running."),
		clockOffset:  describe("clock_offset_seconds", "Offset of this node's clock from the median of the reachable voters; positive means ahead. Absent if unknown."),
		mayLead:      describe("may_lead", "0 if a disk or clock problem makes this node ineligible to be the leader, otherwise 1."),
		backupSuccess: describe("backup_last_success_timestamp_seconds",
			"Time of this node's last successful automatic backup in Unix seconds, or 0 if there is none. Only with --backup-dir."),
		backupInterval: describe("backup_interval_seconds", "Time between automatic backups. Only with --backup-dir."),
		backupProblem: describe("backup_problem",
			"1 if the last automatic backup failed, or the disk has space for fewer than --backup-keep, otherwise 0. Only with --backup-dir."),
		backupFailures: describe("backup_failures_total", "Automatic backups that failed on this node. Only with --backup-dir."),
		lateness:       describe("schedule_lateness_seconds", "Delay between a tick's due time and its firing, counted while this node was the leader."),
	}
}

// collector collects the metrics that depend on the request. prometheus.CollectorFunc would collect
// twice, in order to describe them.
type collector func(samples)

func (collector) Describe(out chan<- *prometheus.Desc) {
	for _, d := range slices.Concat(stateDescs, queueDescs, limitDescs) {
		out <- d
	}
	out <- refusalCount
}

func (c collector) Collect(out chan<- prometheus.Metric) { c(out) }

// Scraper serves the metrics of one node. It is safe for concurrent use.
type Scraper struct {
	Node     *cluster.Node
	Refusals Refusals
	Gatherer prometheus.Gatherer // from NewGatherer

	// These read the state as the API does, so that both show a caller the same.
	QueueLoads func() []fsm.QueueLoad
	Demands    func() map[string]int64
	Alerts     func(ctx context.Context, loads []fsm.QueueLoad, queue string) *v1.ListAlertsResponse
	SeenLimits func(*access.Caller, *fsm.Machine) func(name string) bool
}

// ServeHTTP serves the metrics. A key with a prefix gets none about the node.
func (s *Scraper) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	registry, whole := prometheus.NewRegistry(), access.From(r.Context()).Prefix() == ""
	registry.MustRegister(collector(func(out samples) {
		if whole {
			s.Refusals.collect(out)
		}
		if s.Node.CaughtUp() { // else an alert would see queues that seem to be empty
			s.collectState(r.Context(), out)
		}
	}))
	all := prometheus.Gatherers{registry}
	if whole {
		all = append(all, s.Gatherer)
	}
	promhttp.HandlerFor(all, promhttp.HandlerOpts{DisableCompression: true}).ServeHTTP(w, r)
}

// Describe implements prometheus.Collector.
func (m *metrics) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		m.isLeader, m.appliedIndex, m.commitIndex, m.term, m.parked, m.queued, m.ticks, m.lateness,
		m.writes, m.diskFree, m.clockOffset, m.mayLead, m.certExpiry,
		m.backupSuccess, m.backupFailures, m.backupProblem, m.backupInterval, m.streams, m.diskShortage, m.diskRefusals, m.corruptions,
	} {
		out <- d
	}
}

// Collect implements prometheus.Collector. It may be called by several goroutines.
func (m *metrics) Collect(out chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, value float64, labels ...string) {
		out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
	}
	status := m.node.Status()
	leads := 0.0
	if m.node.IsLeader() {
		leads = 1
	}
	gauge(m.isLeader, leads)
	gauge(m.appliedIndex, float64(status.AppliedIndex))
	gauge(m.commitIndex, float64(status.CommitIndex))
	gauge(m.term, float64(status.Term))
	gauge(m.parked, float64(status.Parked))
	gauge(m.queued, float64(status.Queued))
	gauge(m.streams, float64(m.workStreams.Load()))
	if m.certs != nil {
		gauge(m.certExpiry, float64(m.certs.Info().NotAfter.Unix()))
	}

	m.collectTicks(out)
	m.collectHealth(out, status)
}

// collectHealth: the disk and the clock.
func (m *metrics) collectHealth(out chan<- prometheus.Metric, status cluster.Status) {
	gauge := func(d *prometheus.Desc, value float64) {
		out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value)
	}
	gauge(m.diskFree, float64(status.Disk.FreeBytes))
	short := 0.0
	if status.Disk.Shortage != "" {
		short = 1
	}
	gauge(m.diskShortage, short)
	out <- prometheus.MustNewConstMetric(m.diskRefusals, prometheus.CounterValue, float64(status.DiskRefusals))
	out <- prometheus.MustNewConstMetric(m.corruptions, prometheus.CounterValue, float64(status.Corruptions))
	if status.ClockKnown {
		gauge(m.clockOffset, status.ClockOffset.Seconds())
	}
	may := 1.0
	if status.NotLeading != "" {
		may = 0
	}
	gauge(m.mayLead, may)
	stats := m.node.WriteStats()
	buckets := make(map[float64]uint64, len(stats.Bounds))
	var count uint64
	for i, writes := range stats.Counts {
		if count += writes; i < len(stats.Bounds) {
			buckets[stats.Bounds[i].Seconds()] = count
		}
	}
	out <- prometheus.MustNewConstHistogram(m.writes, count, stats.Sum.Seconds(), buckets)
	if backups, ok := m.node.Backups(); ok {
		last := 0.0
		if !backups.LastSuccess.IsZero() {
			last = float64(backups.LastSuccess.UnixMilli()) / 1000
		}
		gauge(m.backupSuccess, last)
		problem := 0.0
		if backups.Problem != "" {
			problem = 1
		}
		gauge(m.backupProblem, problem)
		gauge(m.backupInterval, m.node.BackupInterval().Seconds())
		out <- prometheus.MustNewConstMetric(m.backupFailures, prometheus.CounterValue, float64(backups.Failures))
	}
}

// collectTicks: what became of ticks, and how late the fires were. What has not happened yet is there as 0: of a series that begins with its first
// value rate() sees no rise, and what a new leader finds missed comes all at once.
func (m *metrics) collectTicks(out chan<- prometheus.Metric) {
	stats := m.node.TickStats()
	counts := make(map[logv1.TickReason]uint64)
	for _, c := range stats.Counts {
		counts[c.Reason] += c.Count
	}
	for number := range logv1.TickReason_name {
		why := logv1.TickReason(number)
		result := fsm.TickResult(why)
		if result == logv1.TickResult_TICK_RESULT_UNSPECIFIED {
			continue
		}
		out <- prometheus.MustNewConstMetric(m.ticks, prometheus.CounterValue, float64(counts[why]), explain.TickResult(result),
			explain.TickReason(why))
	}
	samples(out).histogram(m.lateness, stats.LateBounds, stats.Late, stats.LateSumMs)
}
