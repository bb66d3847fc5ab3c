package access

import (
	"google.golang.org/protobuf/proto"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Which limits exist for a caller depends on the state, so the handlers select them.

func listLimitsResponse(s *sight, r *v1.ListLimitsResponse) *v1.ListLimitsResponse {
	return &v1.ListLimitsResponse{Limits: each(s, r.GetLimits(), limit), ClockMs: r.GetClockMs(), Index: r.GetIndex()}
}

func getLimitResponse(s *sight, r *v1.GetLimitResponse) *v1.GetLimitResponse {
	return &v1.GetLimitResponse{
		Limit: limit(s, r.GetLimit()), States: each(s, each(s, r.GetStates(), ownTarget), limitState), Overrides: each(s, r.GetOverrides(), ownTarget),
		ClockMs: r.GetClockMs(), Index: r.GetIndex(),
	}
}

// limit shows the settings and the total use, without the names of other users and of queues
// outside the caller's prefix.
func limit(s *sight, l *v1.Limit) *v1.Limit {
	settings := l.GetSettings()
	if s.Prefix() != "" && settings.GetQueues() != nil {
		settings = proto.CloneOf(settings)
		settings.Queues.Names = s.SeenQueues(settings.GetQueues().GetNames())
	}
	return &v1.Limit{
		Name: l.GetName(), Settings: settings, State: limitState(s, l.GetState()), Keys: l.GetKeys(), TotalStarts: l.GetTotalStarts(), TotalCost: l.GetTotalCost(),
		Users: each(s, l.GetUsers(), limitUser), UserCount: l.GetUserCount(),
	}
}

// limitState says who paused a limit only if that was the caller, or one of its jobs.
func limitState(s *sight, state *v1.LimitState) *v1.LimitState {
	by, job := state.GetPausedBy(), state.GetPausedByJob()
	if by == "" && job == 0 || s.SeesAll() || by == s.Name || s.coversJob(job) {
		return state
	}
	state = proto.CloneOf(state)
	state.PausedBy, state.PausedByJob = "", 0
	return state
}

func limitUser(s *sight, u *v1.LimitUser) *v1.LimitUser {
	if !u.GetRedacted() && s.NamesUserAnywhere(u.GetUser()) {
		return u
	}
	return &v1.LimitUser{Pending: u.GetPending(), Running: u.GetRunning(), Redacted: true}
}

// ownTarget omits the states and overrides of other users.
func ownTarget[M interface{ GetTarget() *v1.LimitTarget }](s *sight, m M) (hidden M) {
	if s.NamesUserAnywhere(m.GetTarget().GetUser()) {
		return m
	}
	return hidden
}

func listSharesResponse(s *sight, r *v1.ListSharesResponse) *v1.ListSharesResponse {
	return &v1.ListSharesResponse{Shares: each(s, r.GetShares(), userShare), Users: r.GetUsers(), WindowMs: r.GetWindowMs(), Index: r.GetIndex(), Note: r.GetNote()}
}

// userShare omits the names of other users. As with queueUser, the handler marks those who are
// hidden in the line.
func userShare(s *sight, u *v1.UserShare) *v1.UserShare {
	if !u.GetRedacted() && s.Owns(u.GetUser()) {
		return u
	}
	return &v1.UserShare{
		Weight: u.GetWeight(), Entitled: u.GetEntitled(), Actual: u.GetActual(), RunMs: u.GetRunMs(), Pending: u.GetPending(), Running: u.GetRunning(),
		Redacted: true,
	}
}
