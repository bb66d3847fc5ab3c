package rpc

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/explain"
	"github.com/fairlane-scheduler/fairlane/rpc/failures"
)

const (
	// maxAlerts is the number of alerts in one response.
	maxAlerts = 20
	// maxSubjects is the number of queues, schedules or quotas that one condition reports.
	maxSubjects = 200
	// maxAlertKinds in a request leaves space for kinds that only a newer client knows.
	maxAlertKinds, maxAlertKindBytes = 100, 64
)

func checkListAlerts(r *v1.ListAlertsRequest) error {
	var f fields
	f.queue("queue", r.GetQueue())
	f.prefix("prefix", r.GetPrefix())
	f.between("kinds", int64(len(r.GetKinds())), 0, maxAlertKinds, "kinds")
	for _, kind := range r.GetKinds() {
		f.text("kinds", kind, maxAlertKindBytes)
	}
	return f.result()
}

func (s *server) listAlerts(ctx context.Context, r *v1.ListAlertsRequest) (*v1.ListAlertsResponse, error) {
	out := s.alerts(ctx, s.queueLoads(), r.GetQueue())
	if kinds := r.GetKinds(); len(kinds) > 0 {
		out.Alerts = slices.DeleteFunc(out.Alerts, func(a *v1.Alert) bool { return !slices.Contains(kinds, a.GetKind()) })
	}
	if prefix := r.GetPrefix(); prefix != "" {
		out.Alerts = slices.DeleteFunc(out.Alerts, func(a *v1.Alert) bool { return !alertWithin(a, prefix, s.lookKey) })
	}
	if more := len(out.Alerts) - maxAlerts; more > 0 {
		out.Alerts, out.More = out.Alerts[:maxAlerts], int32(more)
	}
	return out, nil
}

// alerts evaluates every condition for the caller, on this node's state and on what the other nodes
// reported last. If queue is set, it returns only the alerts of that queue.
func (s *server) alerts(ctx context.Context, loads []fsm.QueueLoad, queue string) *v1.ListAlertsResponse {
	c := access.From(ctx)
	selected := func(name string) bool { return queue == "" || name == queue }
	loads = filtered(loads, len(loads), func(q fsm.QueueLoad) bool { return selected(q.Name) && c.SeesName(q.Name) })
	slices.SortFunc(loads, longestWaitFirst)

	now := explain.Situation{NodeID: s.node.ID(), Nodes: s.lastNodes(ctx), ClockMs: s.node.Now()}
	now.LeaderID, _, _ = s.node.Leader()
	var insight *fsm.Insight
	s.node.Alone(func(m *fsm.Machine) {
		now.Queues = waitingQueues(ctx, m, loads, now.ClockMs)
		if c.SeesAll() {
			now.Bypassing = bypassingCertificates(m, now.Nodes)
		}
		if isAdmin(c) {
			m.Keys("", func(key *logv1.ApiKey) bool {
				now.Keys = append(now.Keys, key)
				return true
			})
		}
		now.BackedOff, now.Passed, now.Capacities = m.BackedOff(), m.Passed(maxPage), m.Capacities()
		insight = m.Insight()
	})
	now.Passed = slices.DeleteFunc(now.Passed, func(p fsm.PassedJob) bool { return !ownJob(ctx, p.Job) })
	for i, worker := range now.BackedOff {
		if !c.SeesWorker(worker.By, worker.Prefix) { // only its back-offs from the caller's own jobs
			now.BackedOff[i].Backoffs = slices.DeleteFunc(slices.Clone(worker.Backoffs), func(b fsm.BackoffView) bool {
				return b.AllUsers || !c.Covers(b.Queue, b.User, b.Kind)
			})
		}
	}
	reasons, within := insight.Reasons(), s.withinColdStart()
	for i := range now.Queues {
		now.Queues[i].WithinColdStart = within[now.Queues[i].Queue.GetName()]
		now.Queues[i].Why = hideQueues(ctx, reasons.Of(fsm.JobID(now.Queues[i].Oldest.GetId())))
	}
	now.Queues = append(now.Queues, s.unservedJobs(ctx, insight, reasons, &now)...)
	now.Failures = s.failures.Select(now.ClockMs-time.Hour.Milliseconds(), func(k failures.Kind) bool { return selected(k.Queue) && c.SeesName(k.Queue) })
	now.Attempts = s.failingAttempts(ctx, insight, loads, now.ClockMs)
	now.Missed = slices.DeleteFunc(insight.Missed(now.ClockMs-explain.MissedForMs, c.Owns), func(m fsm.MissedTimes) bool { return !c.CoversSchedule(m.Schedule) })
	now.Refused = slices.DeleteFunc(insight.Refused(), func(r fsm.RefusedJob) bool { return !ownJob(ctx, r.Job) })
	now.StepWaits = slices.DeleteFunc(insight.StepWaits(), func(w fsm.StepWait) bool { return !ownJob(ctx, w.Job) })
	failing := insight.FailingSchedules(explain.MinFailedRuns)
	slices.SortFunc(failing, func(a, b fsm.FailingSchedule) int { return cmp.Compare(b.InARow, a.InARow) })
	now.FailingSchedules = filtered(failing, maxSubjects, func(f fsm.FailingSchedule) bool {
		return selected(f.Schedule.GetTemplate().GetQueue()) && c.CoversSchedule(f.Schedule)
	})
	now.Evicted = filtered(loads, maxSubjects, func(q fsm.QueueLoad) bool {
		return explain.LostWork(q.Evictions, now.ClockMs) != "" && seesQuota(c, fsm.QuotaUse{Of: "queue", Name: q.Name})
	})
	now.Quotas = filtered(s.fullQuotas(), maxSubjects, func(q fsm.QuotaUse) bool { return selected(q.Name) && seesQuota(c, q) })

	list := slices.DeleteFunc(explain.Alerts(&now), func(a *v1.Alert) bool { return !selected(a.GetQueue()) })
	return show(ctx, s, &v1.ListAlertsResponse{Alerts: list, Index: insight.Index()})
}

func isAdmin(c *access.Caller) bool { return c == nil || c.Roles&access.Admins != 0 }

// filtered returns a new list of the first items that keep accepts.
func filtered[T any](list []T, limit int, keep func(T) bool) []T {
	out := make([]T, 0, min(len(list), limit))
	for _, item := range list {
		if len(out) < limit && keep(item) {
			out = append(out, item)
		}
	}
	return out
}

// waitingQueues selects the queues whose oldest job is explained, from loads that are sorted by
// their wait. Queues that run nothing have their own allowance, so that long but healthy backlogs
// cannot hide them.
func waitingQueues(ctx context.Context, m *fsm.Machine, loads []fsm.QueueLoad, nowMs int64) (list []explain.WaitingQueue) {
	taken := make(map[bool]int)
	for _, load := range loads {
		idle := load.Running == 0
		if load.OldestWaitMs < 0 || taken[idle] == maxSubjects {
			continue
		}
		if status, _ := queueStatusAt(m, load.Name, nowMs); status.Oldest != nil && ownJob(ctx, status.Oldest) {
			list = append(list, explain.WaitingQueue{QueueStatus: status})
			taken[idle]++
		}
	}
	return list
}

// failingAttempts returns the queues whose attempts are failing, if the caller's jobs are affected.
func (s *server) failingAttempts(ctx context.Context, insight *fsm.Insight, loads []fsm.QueueLoad, nowMs int64) (list []explain.QueueAttempts) {
	c, samples := access.From(ctx), s.node.History().Samples(nowMs)
	var failing []explain.QueueAttempts
	for _, load := range loads {
		if q := (explain.QueueAttempts{Sample: samples[load.Name], Queue: load.Name, Retrying: load.Retrying, Restricted: !c.SeesAll()}); q.Level(nowMs) != 0 {
			failing = append(failing, q)
		}
	}
	slices.SortFunc(failing, func(a, b explain.QueueAttempts) int {
		return cmp.Or(cmp.Compare(b.Level(nowMs), a.Level(nowMs)), cmp.Compare(b.Retrying, a.Retrying))
	})
	for _, q := range failing {
		affected := c.SeesAll()
		if job := insight.JobWithoutPayload(q.LastFailed); job != nil && ownJob(ctx, job) {
			q.LastError, affected = job.GetError(), true
		} else {
			q.LastFailed = 0
		}
		if !affected {
			s.node.View(func(m *fsm.Machine) { affected = m.RetryingWhere(q.Queue, c.NamesUser) > 0 })
		}
		if affected {
			if list = append(list, q); len(list) == maxSubjects {
				break
			}
		}
	}
	return list
}

// With more than manyUsers, a pass over the quotas delays writes noticeably, so all callers share
// its result for quotasFresh.
const (
	manyUsers   = 20_000
	quotasFresh = 10 * time.Second
)

type knownQuotas struct {
	sync.Mutex
	until time.Time
	list  []fsm.QuotaUse
}

// fullQuotas returns the quotas that are nearly used up. The list must not be changed.
func (s *server) fullQuotas() []fsm.QuotaUse {
	k := &s.quotas
	k.Lock()
	defer k.Unlock()
	if time.Now().After(k.until) {
		s.node.View(func(m *fsm.Machine) {
			if k.list = m.FullQuotas(explain.NearlyFullPercent); m.Totals().Users > manyUsers {
				k.until = time.Now().Add(quotasFresh)
			}
		})
	}
	return k.list
}

func seesQuota(c *access.Caller, q fsm.QuotaUse) bool {
	switch {
	case c.SeesAll(): // jobs name their keys
		return true
	case q.Of == "key":
		return c.Name == q.Name
	case q.Of == "user":
		return c.NamesUserAnywhere(q.Name)
	}
	return c.SeesName(q.Name) && (len(c.Key.GetQueues()) == 0 || slices.Contains(c.Key.GetQueues(), q.Name))
}
