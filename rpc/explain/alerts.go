package explain

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/alerts"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/failures"
)

const (
	// A job that just came, or whose worker starts anew, is no alert.
	leastStuckMs = 5_000
	// A limit is ordinary until a job has waited for it so long.
	leastLimitMs = 60_000
	// leastFailed jobs of one kind show that it is no accident.
	leastFailed = 3
	// Certificates and API keys are renewed before they end.
	renewSoonMs, renewNowMs = 14 * 24 * 3_600_000, 2 * 24 * 3_600_000
	// MissedForMs is how long it is told that a schedule missed a time, although it goes on.
	MissedForMs = 24 * 3_600_000
)

// Situation is all that alerts are made of.
type Situation struct {
	ClockMs int64
	// NodeID of the node that judges.
	NodeID string
	// LeaderID; empty: this node knows of none.
	LeaderID string
	Nodes    []*v1.NodeReport
	Queues   []WaitingQueue
	// Failures of the last hours.
	Failures failures.Report
	// Missed since MissedForMs ago.
	Missed []fsm.MissedTimes
	// Bypassing names the certificates that are used without an API key beside restricted keys.
	Bypassing []string
	// Keys that the caller may manage.
	Keys []*logv1.ApiKey
	// BackedOff workers, Passed jobs, and the use of the cluster-wide Capacities.
	BackedOff  []fsm.WorkerView
	Passed     []fsm.PassedJob
	Capacities []fsm.Capacity
	// Attempts of the queues, the FailingSchedules, and the Quotas that are nearly full.
	Attempts         []QueueAttempts
	FailingSchedules []fsm.FailingSchedule
	Quotas           []fsm.QuotaUse
	// Evicted are the queues that lost finished jobs within EvictedForMs.
	Evicted []fsm.QueueLoad
	// Refused jobs keep being rate limited while others succeed.
	Refused []fsm.RefusedJob
	// StepWaits are the running jobs that wait for a limit.
	StepWaits []fsm.StepWait
}

// WaitingQueue is a queue in which jobs wait, and what binds the oldest of them.
type WaitingQueue struct {
	fsm.QueueStatus
	Why *fsm.WhyAnswer
	// WithinColdStart is true while a missing worker is expected.
	WithinColdStart bool
	// Later is true if Why and OldestWaitMs describe not the oldest job, but a later one that no
	// worker can run.
	Later bool
}

// CanHideUnserved reports whether a job that lacks a worker, and deserves an alert for that, could
// be waiting behind the oldest one.
func (q WaitingQueue) CanHideUnserved() bool {
	return q.Why.Lane != nil && q.OldestWaitMs >= leastStuckMs && q.Queue.GetCounts().GetPending() > 1 && !q.Queue.GetPaused() && !q.WithinColdStart
}

// Alerts of a situation, worst first.
func Alerts(s *Situation) (list []*v1.Alert) {
	if s.LeaderID == "" {
		list = append(list, leaderAlert(s))
	}
	for _, node := range s.Nodes {
		list = append(list, nodeAlerts(s, node)...)
	}
	for _, queue := range s.Queues {
		if alert := queueAlert(queue, s.ClockMs); alert != nil {
			list = append(list, alert)
		}
	}
	failedJobs := failureAlerts(s)
	list = slices.Concat(list, failedJobs, attemptAlerts(s, failedJobs), failingScheduleAlerts(s), missedAlerts(s), backoffAlerts(s), passedAlerts(s),
		stepAlerts(s, list), refusedAlerts(s), fullAlerts(s), evictionAlerts(s), quotaAlerts(s), bypassAlerts(s.Bypassing))
	for _, key := range s.Keys {
		if level := endLevel(key.GetExpiresMs(), s.ClockMs); level != 0 && key.GetExpiresMs() > s.ClockMs {
			list = append(list, &v1.Alert{
				Level: level, Kind: "key_ends", Key: key.GetName(), SinceMs: key.GetExpiresMs(),
				Title: fmt.Sprintf("API key %s expires in %s.", key.GetName(), roughSpan(key.GetExpiresMs()-s.ClockMs)), Detail: "Change its expiry with fairlane key set.",
			})
		}
	}
	sortAlerts(list)
	return list
}

// sortAlerts orders by level. Within a level the kinds take turns, so that many alerts of one kind
// do not push the others out of a response.
func sortAlerts(list []*v1.Alert) {
	ranks := make(map[string]int)
	for i, c := range alerts.Conditions {
		ranks[c.Kind] = i
	}
	slices.SortStableFunc(list, func(a, b *v1.Alert) int {
		return cmp.Or(cmp.Compare(b.GetLevel(), a.GetLevel()), cmp.Compare(ranks[a.GetKind()], ranks[b.GetKind()]), cmp.Compare(b.GetCount(), a.GetCount()))
	})
	turns := make(map[*v1.Alert]int, len(list))
	for i := 1; i < len(list); i++ {
		if a, before := list[i], list[i-1]; a.GetKind() == before.GetKind() && a.GetLevel() == before.GetLevel() {
			turns[a] = turns[before] + 1
		}
	}
	slices.SortStableFunc(list, func(a, b *v1.Alert) int {
		return cmp.Or(cmp.Compare(b.GetLevel(), a.GetLevel()), cmp.Compare(turns[a], turns[b]))
	})
}

// endLevel of something that ends at an instant; 0: it is far off, or there is none.
func endLevel(endMs, clockMs int64) v1.AlertLevel {
	switch left := endMs - clockMs; {
	case endMs == 0 || left > renewSoonMs:
		return 0
	case left > renewNowMs:
		return v1.AlertLevel_ALERT_LEVEL_LOOK
	}
	return v1.AlertLevel_ALERT_LEVEL_BAD
}

// voters there are, and those of them that answer this node.
func (s *Situation) voters() (all, answer int) {
	for _, node := range s.Nodes {
		if node.GetMember().GetVoter() {
			all++
			if node.GetStatus() != nil {
				answer++
			}
		}
	}
	return all, answer
}

// reportsLeader reports whether a node was the leader and ready when the nodes were asked.
func (s *Situation) reportsLeader() bool {
	return slices.ContainsFunc(s.Nodes, func(n *v1.NodeReport) bool {
		return n.GetStatus().GetRole() == "leader" && n.GetStatus().GetNotReady() == ""
	})
}

// leaderAlert says why this node knows of no leader. Where it reaches no majority, the others may well have one.
func leaderAlert(s *Situation) *v1.Alert {
	out := &v1.Alert{Level: v1.AlertLevel_ALERT_LEVEL_BAD, Kind: "no_leader"}
	all, answer := s.voters()
	for _, node := range s.Nodes {
		if id := node.GetMember().GetNodeId(); id != s.NodeID && node.GetStatus().GetRole() == "leader" {
			out.Title = "This node is not receiving Raft messages from the leader, node " + id + "."
			out.Detail = "API requests between the nodes succeed, but Raft messages do not arrive. Check this node's log."
			return out
		}
	}
	if answer <= all/2 {
		out.Title = fmt.Sprintf("This node cannot reach a majority: %d of %d voters are reachable, and a quorum needs %d.", answer, all, all/2+1)
		out.Detail = "If the other nodes can reach each other, they continue without this one, so connect to one of them. Otherwise no writes are committed until a majority is back."
		return out
	}
	out.Title = "There is no leader, although a majority is reachable."
	out.Detail = "An election takes a second or two. No writes are committed until it completes."
	return out
}

func nodeAlerts(s *Situation, node *v1.NodeReport) (list []*v1.Alert) {
	id, status := node.GetMember().GetNodeId(), node.GetStatus()
	name := "Node " + cmp.Or(node.GetMember().GetApiAddress(), id)
	if status == nil {
		votes, left := s.voters()
		detail := fmt.Sprintf("%d of %d voters are reachable, and a quorum needs %d.", left, votes, votes/2+1)
		return []*v1.Alert{{
			Level: v1.AlertLevel_ALERT_LEVEL_BAD, Kind: "node_away", NodeId: id, Title: name + " is unreachable.", Detail: detail + " " + upperFirst(strings.TrimSuffix(node.GetUnreachable(), ".")) + ".",
		}}
	}
	if disk := status.GetDisk(); disk.GetShortage() != "" {
		list = append(list, &v1.Alert{
			Level: v1.AlertLevel_ALERT_LEVEL_BAD, Kind: "disk_low", NodeId: id, Title: name + " has too little disk space for new jobs.",
			Detail: disk.GetShortage() + ". Enqueues are refused unless the leader and a majority of the voters have space. Free space on that disk, or shorten retention.",
		})
	} else if level := diskLevel(status); level != 0 {
		list = append(list, &v1.Alert{
			Level: level, Kind: "disk_low", NodeId: id,
			Title:  fmt.Sprintf("%s has %d%% of its disk left, %d MiB.", name, disk.GetFreeBytes()*100/disk.GetTotalBytes(), disk.GetFreeBytes()>>20),
			Detail: "Free space on that disk, or shorten retention.",
		})
	} else if why := status.GetNotLeading(); why != "" {
		list = append(list, &v1.Alert{Level: warning, Kind: "node_unhealthy", NodeId: id, Title: name + " is not eligible to lead.", Detail: upperFirst(why) + "."})
	}
	if slow := status.GetDisk().GetSlow(); slow != "" {
		list = append(list, &v1.Alert{
			Level: warning, Kind: "disk_slow", NodeId: id, Title: name + " has a slow disk.",
			Detail: upperFirst(slow) + ". Check whether the volume is throttled or shared, or replace the node.",
		})
	}
	// A report from before the latest election is outdated.
	if why := status.GetNotReady(); why != "" && s.LeaderID != "" && s.reportsLeader() {
		list = append(list, &v1.Alert{Level: warning, Kind: "node_unhealthy", NodeId: id, Title: name + " is not ready.", Detail: upperFirst(why) + "."})
	}
	if c := status.GetCertificate(); endLevel(c.GetNotAfterMs(), s.ClockMs) != 0 {
		list = append(list, certificateAlert(c, id, lowerFirst(name), s.ClockMs))
	}
	return list
}

// certificateAlert names the certificate in a node's chain that expires first.
func certificateAlert(c *v1.Certificate, id, node string, clockMs int64) *v1.Alert {
	ends := c.GetNotAfterMs()
	when := "has expired"
	if ends > clockMs {
		when = "expires in " + roughSpan(ends-clockMs)
	}
	alert := &v1.Alert{
		Level: endLevel(ends, clockMs), Kind: "certificate_ends", NodeId: id, SinceMs: ends,
		Title: fmt.Sprintf("The certificate of %s %s.", node, when), Detail: "Renew it with fairlane tls add. The other nodes reject an expired certificate.",
	}
	if ca := c.GetExpiringCa(); ca != "" {
		alert.Title = fmt.Sprintf("The certificate authority (CA) %q of %s %s.", ca, node, when)
		alert.Detail = "Renew or replace the CA: see docs/howto/own-ca.md. Nodes and clients reject every certificate from an expired CA, so renewing only the node's certificate does not help."
	}
	return alert
}

// queueAlert says what keeps the oldest job of a queue from starting, if that does not end by itself, or takes long.
func queueAlert(q WaitingQueue, nowMs int64) *v1.Alert {
	name, counts := q.Queue.GetName(), q.Queue.GetCounts()
	job, subject := "the oldest job", "the oldest"
	if q.Later {
		job = fmt.Sprintf("job %d", q.Why.Job.GetId())
		subject = job
	}
	stuck := q.Why.Lane == nil && q.Why.Job.GetState() == logv1.State_STATE_PENDING // no lane can take it
	alert := &v1.Alert{
		Level: v1.AlertLevel_ALERT_LEVEL_BAD, Queue: name, Job: q.Why.Job.GetId(), User: q.Why.Job.GetUser(), Count: counts.GetPending(), SinceMs: nowMs - q.OldestWaitMs,
		Detail: fmt.Sprintf("The queue has %s, and %s has waited %s.", countText(counts.GetPending(), "pending job", "pending jobs"), subject, roughSpan(q.OldestWaitMs)),
	}
	bound := make(map[fsm.ConstraintKind]*fsm.Constraint)
	for i := range q.Why.Constraints {
		if c := &q.Why.Constraints[i]; bound[c.Kind] == nil {
			bound[c.Kind] = c
		}
	}
	switch {
	case bound[fsm.BoundQueuePaused] != nil:
		alert.Level, alert.Kind, alert.Title = v1.AlertLevel_ALERT_LEVEL_LOOK, "queue_paused", "Queue "+name+" is paused and has pending jobs."
	case q.OldestWaitMs < leastStuckMs:
		return nil
	case stuck && q.WithinColdStart:
		if !limitAlert(q.Why, alert) { // no worker would end these waits
			return nil
		}
	case bound[fsm.BoundNoHandler] != nil:
		alert.Kind, alert.Title = "no_handler", fmt.Sprintf("No worker handles jobs of kind %s in queue %s.", strconv.Quote(q.Why.Job.GetKind()), name)
	case bound[fsm.BoundNoLane] != nil:
		alert.Kind, alert.Title = "no_lane", "No worker serves queue "+name+"."
	case stuck && slices.ContainsFunc(q.Why.Constraints, func(c fsm.Constraint) bool { return c.Kind == fsm.BoundWorkerResource && tooSmall(c) }):
		alert.Kind, alert.Title = "lane_too_small", "No worker has the memory and resources that "+job+" in queue "+name+" needs."
		alert.Detail += " " + upperFirst(waitText(q.Why)) + "."
	case stuck && bound[fsm.BoundLaneMemory] != nil:
		alert.Kind, alert.Title = "lane_too_small", fmt.Sprintf("%s in queue %s is too large for every lane: it needs %s, and the largest lane that serves it has %s.", upperFirst(job), name,
			spacedMemory(bound[fsm.BoundLaneMemory].Value), spacedMemory(largestLane(q.Why)))
	case stuck:
		alert.Kind, alert.Title = "no_lane", "No worker can run "+job+" in queue "+name+"."
		alert.Detail += " " + upperFirst(waitText(q.Why)) + "."
	case limitAlert(q.Why, alert), exhaustedAlert(q, alert):
	case q.OldestWaitMs < leastLimitMs:
		return nil
	default:
		for _, kind := range []fsm.ConstraintKind{fsm.BoundQueueLimit, fsm.BoundUserQueueLimit, fsm.BoundUserLimit} {
			if c := bound[kind]; c != nil {
				title, setting := limitText(c)
				alert.Level, alert.Kind, alert.Title = v1.AlertLevel_ALERT_LEVEL_LOOK, "at_limit", title
				alert.Detail += " The limit is set by " + setting + "."
				return alert
			}
		}
		return nil
	}
	return alert
}

// largestLane is the memory of the largest lane that may take the job.
func largestLane(a *fsm.WhyAnswer) (most int64) {
	for _, c := range a.Constraints {
		if c.Kind == fsm.BoundLaneMemory && c.Lane != nil {
			most = max(most, int64(c.Lane.Spec.GetMemoryBytes()))
		}
	}
	return most
}

// limitText says who is at which limit, and what sets it.
func limitText(c *fsm.Constraint) (title, setting string) {
	user, most := upperFirst(userText(c.User)), countText(c.Most, "running job", "running jobs")
	switch c.Kind {
	case fsm.BoundQueueLimit:
		return fmt.Sprintf("Queue %s is at its limit of %s.", c.Queue, most), "the queue's max_running"
	case fsm.BoundUserQueueLimit:
		return fmt.Sprintf("%s is at the limit of %s in queue %s.", user, most, c.Queue), "the queue's max_running_per_user"
	}
	return fmt.Sprintf("%s is at the limit of %s across all queues.", user, most), "the cluster's max_running_per_user"
}

// roughSpan in its largest unit: alerts are read at a glance.
func roughSpan(ms int64) string {
	text := strings.Fields(spanText(max(ms/1000, 1) * 1000))
	return strings.Join(text[:2], " ")
}

func lowerFirst(text string) string { return strings.ToLower(text[:1]) + text[1:] }

func upperFirst(text string) string {
	if text == "" {
		return ""
	}
	return strings.ToUpper(text[:1]) + text[1:]
}

// failureAlerts names the kinds of jobs that fail, with the error that most of them have.
func failureAlerts(s *Situation) (list []*v1.Alert) {
	told := make(map[failures.Kind]bool)
	for _, group := range s.Failures.Groups { // the most frequent first
		ends := s.Failures.Kinds[group.Kind]
		if told[group.Kind] || ends.Failed < leastFailed || ends.Failed*2 < ends.Ended {
			continue
		}
		told[group.Kind] = true
		last := roughSpan(s.ClockMs - group.FirstMs)
		alert := &v1.Alert{
			Level: v1.AlertLevel_ALERT_LEVEL_LOOK, Kind: "failing", Queue: group.Queue, Job: group.Job, Count: ends.Failed, Worker: group.Worker, SinceMs: group.FirstMs,
			Title:  fmt.Sprintf("%d of %d jobs of kind %s in queue %s failed in the last %s.", ends.Failed, ends.Ended, strconv.Quote(group.Kind.Kind), group.Queue, last),
			Detail: fmt.Sprintf("%s failed with: %s", howMany(group.Count, ends.Failed), cmp.Or(group.Last, group.Error)),
		}
		if ends.LastGoodMs < group.FirstMs {
			alert.Level = v1.AlertLevel_ALERT_LEVEL_BAD
			alert.Title = fmt.Sprintf("Every job of kind %s in queue %s is failing: %d in the last %s.", strconv.Quote(group.Kind.Kind), group.Queue, ends.Failed, last)
		}
		if group.Worker != "" {
			alert.Detail += " (all on worker " + group.Worker + ")"
		}
		list = append(list, alert)
	}
	return list
}

func howMany(n, all int64) string {
	if n == all {
		return "All of them"
	}
	return fmt.Sprintf("%d of them", n)
}

// missedAlerts: one for each schedule that has not run since, and one for all that go on, for an outage may touch them all.
func missedAlerts(s *Situation) (list []*v1.Alert) {
	var goOn []fsm.MissedTimes
	for _, m := range s.Missed {
		if m.GoesOn {
			goOn = append(goOn, m)
		} else {
			list = append(list, missedAlert(s, m))
		}
	}
	if len(goOn) == 0 {
		return list
	}
	newest := slices.MaxFunc(goOn, func(a, b fsm.MissedTimes) int { return cmp.Compare(a.Tick.GetLastMs(), b.Tick.GetLastMs()) })
	out := &v1.Alert{Level: v1.AlertLevel_ALERT_LEVEL_LOOK, Kind: "schedule_missed", User: newest.Schedule.GetTemplate().GetUser(), SinceMs: newest.Tick.GetLastMs()}
	for _, m := range goOn {
		out.Count += m.Count
		if m.Schedule.GetTemplate().GetUser() != out.User {
			out.User = "" // it is about several
		}
	}
	who, now := countText(len(goOn), "schedule", "schedules"), "Their later fire times were not missed. The latest miss was in schedule "+newest.Schedule.GetName()+"."
	if len(goOn) == 1 {
		out.Schedule, out.Queue = newest.Schedule.GetName(), newest.Schedule.GetTemplate().GetQueue()
		who, now = "Schedule "+out.Schedule, "Its later fire times were not missed."
	}
	ago := roughSpan(s.ClockMs - newest.Tick.GetLastMs())
	out.Title = fmt.Sprintf("%s missed %s in the last day, most recently %s ago.", who, countText(out.Count, "fire time", "fire times"), ago)
	out.Detail = now
	return append(list, out)
}

func missedAlert(s *Situation, m fsm.MissedTimes) *v1.Alert {
	ago := roughSpan(s.ClockMs - m.Tick.GetLastMs())
	title := fmt.Sprintf("Schedule %s did not run when it was due %s ago.", m.Schedule.GetName(), ago)
	if m.Tick.GetCount() > 1 {
		title = fmt.Sprintf("Schedule %s missed %d fire times, most recently %s ago.", m.Schedule.GetName(), m.Tick.GetCount(), ago)
	}
	detail := "The cluster could not fire it on time, and a run that is later than the schedule's misfire_grace_ms is dropped."
	if m.Tick.GetReason() == logv1.TickReason_TICK_REASON_BACKLOG_FULL {
		detail = "Too many of its fire times are waiting to catch up."
	}
	return &v1.Alert{
		Level: v1.AlertLevel_ALERT_LEVEL_BAD, Kind: "schedule_missed", Schedule: m.Schedule.GetName(), User: m.Schedule.GetTemplate().GetUser(),
		Queue: m.Schedule.GetTemplate().GetQueue(), Count: m.Tick.GetCount(), SinceMs: m.Tick.GetFirstMs(), Title: title, Detail: detail,
	}
}
