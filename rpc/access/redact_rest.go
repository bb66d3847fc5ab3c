package access

import (
	"cmp"
	"slices"

	"github.com/fairlane-scheduler/fairlane/fsm"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

func getScheduleResponse(s *sight, r *v1.GetScheduleResponse) *v1.GetScheduleResponse {
	return &v1.GetScheduleResponse{Status: schedule(s, r.GetStatus()), Index: r.GetIndex(), Instances: each(s, r.GetInstances(), job)}
}

func listSchedulesResponse(s *sight, r *v1.ListSchedulesResponse) *v1.ListSchedulesResponse {
	return &v1.ListSchedulesResponse{Schedules: each(s, r.GetSchedules(), schedule), NextAfterName: r.GetNextAfterName(), Index: r.GetIndex()}
}

// schedule as the caller sees it: nothing of somebody else's.
func schedule(s *sight, status *v1.ScheduleStatus) *v1.ScheduleStatus {
	job := status.GetSchedule().GetJob()
	if s.SeesName(status.GetSchedule().GetName()) && s.Covers(job.GetQueue(), job.GetUser(), job.GetKind()) {
		return status
	}
	return nil
}

func getCoordinatorResponse(s *sight, r *v1.GetCoordinatorResponse) *v1.GetCoordinatorResponse {
	c := r.GetCoordinator()
	return &v1.GetCoordinatorResponse{Index: r.GetIndex(), Coordinator: &v1.Coordinator{
		Name: c.GetName(), BusyJob: c.GetBusyJob(), HeadJob: c.GetHeadJob(), Waiting: c.GetWaiting(), Members: each(s, c.GetMembers(), schedule), MemberCount: c.GetMemberCount(),
		Line: each(s, c.GetLine(), job), Running: job(s, c.GetRunning()),
	}}
}

func watchEventsResponse(s *sight, r *v1.WatchEventsResponse) *v1.WatchEventsResponse {
	return &v1.WatchEventsResponse{Events: each(s, r.GetEvents(), event), EventId: r.GetEventId(), Reset_: r.GetReset_(), Reason: r.GetReason()}
}

// event about somebody else's job: id, queue, state and times. About somebody else's schedule or worker it says that there was one.
func event(s *sight, e *v1.Event) *v1.Event {
	own := s.SeesAll() || e.GetJob() != 0 && s.seesIn(e.GetQueue(), e.GetUser(), e.GetJob()) ||
		e.GetJob() == 0 && e.GetSchedule() != "" && s.seesSchedule(e.GetUser(), e.GetSchedule()) || s.caused(e)
	if own || e.GetRedacted() {
		return e
	}
	return &v1.Event{Id: e.GetId(), Kind: e.GetKind(), AtMs: e.GetAtMs(), Job: e.GetJob(), Queue: s.queue(e.GetQueue()), State: e.GetState(), Redacted: true}
}

// caused reports whether the caller's own request brought about an event within its key. A request
// can also move other jobs, and the key may have been narrowed since.
func (s *sight) caused(e *v1.Event) bool {
	if s.Name == "" || e.GetBy() != s.Name {
		return false
	}
	if e.GetJob() == 0 {
		return s.SeesName(cmp.Or(e.GetQueue(), e.GetSchedule(), e.GetWorker()))
	}
	return s.Roles&Worker != 0 && e.GetFence() != 0 && fsm.KeyCovers(s.Key, e.GetQueue(), e.GetUser(), s.someKind())
}

// statusResponse holds what a program needs to find the nodes, and what everybody may know of the cluster.
func statusResponse(s *sight, r *v1.StatusResponse) *v1.StatusResponse {
	if s.SeesNodes() {
		return r
	}
	return &v1.StatusResponse{
		NodeId: r.GetNodeId(), Role: r.GetRole(), LeaderId: r.GetLeaderId(), Members: each(s, r.GetMembers(), member), Version: r.GetVersion(),
		AppliedIndex: r.GetAppliedIndex(), Totals: r.GetTotals(), NotReady: r.GetNotReady(), Rules: r.GetRules(), ClusterRules: r.GetClusterRules(),
		ClusterId: r.GetClusterId(), ClusterName: r.GetClusterName(), ApiAddress: r.GetApiAddress(), ClockMs: r.GetClockMs(), Voter: r.GetVoter(),
		StateMs: r.GetStateMs(), AwaitingRestore: r.GetAwaitingRestore(), Revision: r.GetRevision(),
	}
}

func member(_ *sight, m *v1.Member) *v1.Member {
	return &v1.Member{NodeId: m.GetNodeId(), ApiAddress: m.GetApiAddress(), Voter: m.GetVoter(), Leader: m.GetLeader(), Rules: m.GetRules()}
}

func listNodesResponse(s *sight, r *v1.ListNodesResponse) *v1.ListNodesResponse {
	if s.SeesNodes() {
		return r
	}
	return &v1.ListNodesResponse{Nodes: each(s, r.GetNodes(), func(s *sight, n *v1.NodeReport) *v1.NodeReport {
		out := &v1.NodeReport{Member: member(s, n.GetMember())}
		if n.GetStatus() != nil {
			out.Status = statusResponse(s, n.GetStatus())
		}
		if n.GetUnreachable() != "" {
			out.Unreachable = "it is unreachable"
		}
		return out
	})}
}

// listFailuresResponse: errors may hold anything, and they are those of all users together.
func listFailuresResponse(s *sight, r *v1.ListFailuresResponse) *v1.ListFailuresResponse {
	if s.SeesAll() {
		return r
	}
	return &v1.ListFailuresResponse{Ended: r.GetEnded(), Failed: r.GetFailed(), Failures: each(s, r.GetFailures(), failureGroup), Hours: r.GetHours(), Index: r.GetIndex()}
}

// failureGroup is shown to a key for all users that covers its queue and kind. Under a prefix, the
// job that the error is taken from must be the caller's too: an operator can enqueue to any queue.
func failureGroup(s *sight, g *v1.FailureGroup) *v1.FailureGroup {
	if s.Key.GetAllUsers() && s.Covers(g.GetQueue(), s.Prefix(), g.GetKind()) && (s.Prefix() == "" || s.coversJob(g.GetJob())) {
		return g
	}
	return nil
}

func listAlertsResponse(s *sight, r *v1.ListAlertsResponse) *v1.ListAlertsResponse {
	if s.SeesAll() && s.SeesNodes() {
		return r
	}
	return &v1.ListAlertsResponse{Alerts: each(s, r.GetAlerts(), alert), Index: r.GetIndex(), More: r.GetMore()}
}

// selectedAlerts do not contain all that decides who sees them, so the handler selects them.
var selectedAlerts = []string{"worker_backoff", "attempts_failing", "schedule_failing", "quota_full", "jobs_evicted"}

// alert as the caller sees it: those about own jobs and schedules, and that the cluster has no leader or is full, or a node is away.
func alert(s *sight, a *v1.Alert) *v1.Alert {
	switch {
	case a.GetKind() == "no_leader" || a.GetUser() != "" && ownAlert(s, a):
		return a
	case slices.Contains(selectedAlerts, a.GetKind()):
		return a
	case a.GetKind() == "state_full" && a.GetLevel() == v1.AlertLevel_ALERT_LEVEL_BAD && !s.SeesAll(): // its requests may be refused
		return &v1.Alert{Level: a.GetLevel(), Kind: a.GetKind(), Title: a.GetTitle()}
	case a.GetKind() == "node_away":
		return &v1.Alert{Level: a.GetLevel(), Kind: a.GetKind(), NodeId: a.GetNodeId(), Title: a.GetTitle()}
	case a.GetNodeId() != "": // its disk or certificate
		return nil
	case s.SeesAll() || ownAlert(s, a):
		return a
	}
	return nil
}

// ownAlert reports whether an alert is only about the caller's jobs or schedules. One without a user
// may be about several.
func ownAlert(s *sight, a *v1.Alert) bool {
	if !s.Owns(cmp.Or(a.GetUser(), s.Prefix())) || a.GetUser() == "" && !s.Key.GetAllUsers() {
		return false
	}
	// The handler looks for missed fire times only in the caller's schedules.
	return !s.scoped() || a.GetKind() == "schedule_missed" || s.coversJob(a.GetJob())
}
