package metrics

import (
	"cmp"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/history"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
)

const (
	// otherQueues labels the queues without a label of their own. It cannot be the name of a queue.
	otherQueues = "(others)"
	// maxBacklogLabels is higher than history.MaxLabels, because an autoscaler must see a small queue.
	maxBacklogLabels = 1000
	// activityMs is the period whose activity counts toward how busy a queue is.
	activityMs = 15 * 60_000
)

var (
	queueJobs     = describe("jobs", "Number of jobs, by queue and state.", "queue", "state")
	queueRetrying = describe("jobs_retrying", "Scheduled jobs that are waiting to retry after a failed attempt.", "queue")
	queueOldest   = describe("queue_oldest_pending_seconds", "How long the oldest pending job has waited. 0 if there is none.", "queue")
	queueBacklog  = describe("queue_backlog", "Slots that the queue could use: running and pending jobs, within its pause and max_running.", "queue")
	queueDemand   = describe("queue_demand", "Slots that the queue can use: running jobs, plus those that would start on added workers.", "queue")
	queueEnqueued = describe("jobs_enqueued_total", "Jobs created.", "queue")
	queueFinished = describe("jobs_finished_total", "Jobs finished, by outcome.", "queue", "outcome")
	queueFailures = describe("attempts_failed_total", "Attempts that failed, timed out or lost their lease.", "queue")
	queueWait     = describe("job_wait_seconds", "Time from becoming pending to the claim, for each attempt.", "queue")
	queueRun      = describe("job_run_seconds", "Duration of each attempt.", "queue")

	queueDescs = []*prometheus.Desc{
		queueJobs, queueRetrying, queueOldest, queueBacklog, queueDemand, queueEnqueued, queueFinished, queueFailures, queueWait, queueRun,
	}
)

// collectQueues reports the queues that the caller sees. loads has all queues.
func (s *Scraper) collectQueues(out samples, c *access.Caller, loads []fsm.QueueLoad) {
	activity := s.Node.History().Activity(s.Node.Now() - activityMs)
	ranked := make([]history.Load, len(loads))
	for i, q := range loads {
		ranked[i] = history.Load{Queue: q.Name, Load: activity[q.Name] + q.Pending + q.Retrying + q.Running}
	}
	totals, others := s.Node.History().Relabel(ranked)
	labelled := make(map[string]bool)
	for queue, t := range totals {
		if labelled[queue] = c.SeesName(queue); labelled[queue] {
			collectTotals(out, queue, &t)
		}
	}
	if c.Prefix() != "" { // other tenants' queues must not displace its gauges
		loads = slices.DeleteFunc(slices.Clone(loads), func(q fsm.QueueLoad) bool { return !c.SeesName(q.Name) })
		for _, q := range history.Busiest(slices.DeleteFunc(ranked, func(q history.Load) bool { return !c.SeesName(q.Queue) })) {
			labelled[q.Queue] = true
		}
	} else if len(loads) > len(totals) || others != (history.Totals{}) {
		collectTotals(out, otherQueues, &others)
	}
	for _, q := range mergeOthers(loads, labelled) {
		for state := logv1.State_STATE_UNSPECIFIED + 1; int(state) < len(q.Jobs); state++ {
			out.gauge(queueJobs, float64(q.Jobs[state]), q.Name, strings.ToLower(strings.TrimPrefix(state.String(), "STATE_")))
		}
		out.gauge(queueRetrying, float64(q.Retrying), q.Name)
		out.gauge(queueOldest, float64(max(0, q.OldestWaitMs))/1000, q.Name)
	}

	demands := s.Demands()
	collectSlots(out, queueBacklog, loads, labelled, func(q *fsm.QueueLoad) int64 { return q.Demand })
	collectSlots(out, queueDemand, loads, labelled, func(q *fsm.QueueLoad) int64 { return demands[q.Name] })
}

// collectSlots reports a gauge for autoscalers. It names the labelled queues, and those with the
// highest values.
func collectSlots(out samples, gauge *prometheus.Desc, loads []fsm.QueueLoad, labelled map[string]bool, slots func(*fsm.QueueLoad) int64) {
	ranked := make([]history.Load, len(loads))
	for i := range loads {
		ranked[i] = history.Load{Queue: loads[i].Name, Load: slots(&loads[i])}
	}
	slices.SortStableFunc(ranked, func(a, b history.Load) int { return cmp.Compare(b.Load, a.Load) })
	others, merged := int64(0), false
	for i, q := range ranked {
		if labelled[q.Queue] || q.Load > 0 && i < maxBacklogLabels {
			out.gauge(gauge, float64(q.Load), q.Queue)
		} else {
			others, merged = others+q.Load, true
		}
	}
	if merged {
		out.gauge(gauge, float64(others), otherQueues)
	}
}

// mergeOthers returns the labelled queues, and one entry for all others if there are any.
func mergeOthers(loads []fsm.QueueLoad, labelled map[string]bool) (list []fsm.QueueLoad) {
	others := fsm.QueueLoad{Name: otherQueues}
	for _, q := range loads {
		if labelled[q.Name] {
			list = append(list, q)
			continue
		}
		others.Add(q.Backlog, 1)
		others.OldestWaitMs = max(others.OldestWaitMs, q.OldestWaitMs)
		for state, n := range q.Jobs {
			others.Jobs[state] += n
		}
	}
	if len(list) < len(loads) {
		list = append(list, others)
	}
	return list
}

func collectTotals(out samples, queue string, t *history.Totals) {
	out.counter(queueEnqueued, t.Enqueued, queue)
	out.counter(queueFailures, t.FailedAttempts, queue)
	for outcome, n := range map[string]uint64{"succeeded": t.Succeeded, "failed": t.Failed, "timed_out": t.TimedOut, "cancelled": t.Cancelled} {
		out.counter(queueFinished, n, queue, outcome)
	}
	out.histogram(queueWait, history.BoundsMs[:], t.Wait.Buckets[:], t.Wait.SumMs, queue)
	out.histogram(queueRun, history.BoundsMs[:], t.Run.Buckets[:], t.Run.SumMs, queue)
}
