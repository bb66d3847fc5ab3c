package metrics

import (
	"context"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/history"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
)

var (
	stateBytes      = describe("state_bytes", "Size of the cluster state in bytes, as counted toward max_state_bytes.")
	scheduleCount   = describe("schedules", "Number of schedules, by state.", "state")
	scheduleOverdue = describe("schedule_overdue_seconds", "Seconds by which the most overdue schedule is late. 0 if none is due.")
	workerCount     = describe("workers", "Live workers, by state.", "state")
	workerSlots     = describe("worker_slots", "Slots of live workers, by state.", "state")
	capacityUsed    = describe("capacity_used", "How much of a cluster-wide limit is in use.", "resource")
	capacityLimit   = describe("capacity_limit", "The value of a cluster-wide limit.", "resource")
	capacityReserve = describe("capacity_reserve", "The last part of a cluster-wide limit, which only small holders can use.", "resource")
	jobsEvicted     = describe("jobs_evicted_total", "Finished jobs that a nearly full state deleted before their retention ended.", "outcome")
	activeAlerts    = describe("alerts", "Active alerts, as in the dashboard and fairlane check alerts.", "kind", "severity", "queue")

	stateDescs = []*prometheus.Desc{
		stateBytes, scheduleCount, scheduleOverdue, workerCount, workerSlots, capacityUsed, capacityLimit, capacityReserve, jobsEvicted,
		activeAlerts,
	}
)

// collectState reports this node's copy of the cluster state. A key with a prefix gets only its
// own queues and alerts, and the limits that it sees.
func (s *Scraper) collectState(ctx context.Context, out samples) {
	if access.From(ctx).Prefix() == "" {
		ctx = access.With(ctx, nil) // no label names a user or a job
		s.collectCluster(out)
	}
	c, loads, now := access.From(ctx), s.QueueLoads(), s.Node.Now()
	s.collectQueues(out, c, loads)
	var limits []fsm.LimitStatus
	s.Node.View(func(m *fsm.Machine) {
		seen := s.SeenLimits(c, m)
		limits = slices.DeleteFunc(m.LimitStatuses(now), func(l fsm.LimitStatus) bool { return !seen(l.Name) })
	})
	for _, limit := range limits {
		collectLimit(out, limit)
	}
	collectAlerts(out, s.Alerts(ctx, loads, "").GetAlerts())
}

func (s *Scraper) collectCluster(out samples) {
	var capacities []fsm.Capacity
	var workers fsm.WorkerTotals
	var evicted fsm.Evictions
	var bytes, overdueMs int64
	var schedules, paused int
	now := s.Node.Now()
	s.Node.View(func(m *fsm.Machine) {
		capacities, workers, bytes = m.Capacities(), m.WorkerTotals(), m.Totals().Bytes
		evicted = m.Evictions()
		schedules, paused = m.ScheduleCount()
		if at, ok := m.NextFire(); ok {
			overdueMs = max(0, now-at)
		}
	})
	out.gauge(stateBytes, float64(bytes))
	out.counter(jobsEvicted, uint64(evicted.Failures), "failure")
	out.counter(jobsEvicted, uint64(evicted.Jobs-evicted.Failures), "other")
	out.gauge(scheduleCount, float64(schedules-paused), "running")
	out.gauge(scheduleCount, float64(paused), "paused")
	out.gauge(scheduleOverdue, float64(overdueMs)/1000)
	out.gauge(workerCount, float64(workers.Active), "active")
	out.gauge(workerCount, float64(workers.Draining), "draining")
	out.gauge(workerSlots, float64(workers.UsedSlots), "used")
	out.gauge(workerSlots, float64(workers.FreeSlots), "free")
	for _, c := range capacities {
		out.gauge(capacityUsed, float64(c.Used), c.Limit)
		out.gauge(capacityLimit, float64(c.Most), c.Limit)
		out.gauge(capacityReserve, float64(c.Reserve), c.Limit)
	}
}

// collectAlerts takes the alerts with the worst first. Those keep the label of their queue.
func collectAlerts(out samples, alerts []*v1.Alert) {
	if len(alerts) > 0 && alerts[0].GetKind() == "no_leader" {
		alerts = alerts[:1] // the state may be stale, and the other nodes may be fine
	}
	counts, labelled := make(map[[3]string]int), map[string]bool{"": true}
	for _, alert := range alerts {
		queue, severity := alert.GetQueue(), "warning"
		if !labelled[queue] && len(labelled) > history.MaxLabels {
			queue = otherQueues
		}
		if alert.GetLevel() == v1.AlertLevel_ALERT_LEVEL_BAD {
			severity = "critical"
		}
		labelled[queue] = true
		counts[[3]string{alert.GetKind(), severity, queue}]++
	}
	for labels, n := range counts {
		out.gauge(activeAlerts, float64(n), labels[:]...)
	}
}
