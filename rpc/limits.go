package rpc

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/convert"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

const (
	// defaultLimitItems is the length of GetLimit's lists if the request sets none.
	defaultLimitItems = 20
	// maxListedLimitUsers is how many users ListLimits can list for each limit.
	maxListedLimitUsers = 10
)

// recoded converts between a limit message of the API and its twin in the log, which has the same
// fields. It returns nil for nil.
func recoded[M any, To interface {
	*M
	proto.Message
}](from proto.Message) To {
	if !from.ProtoReflect().IsValid() {
		return nil
	}
	to := To(new(M))
	wire, err := proto.Marshal(from)
	if err == nil {
		err = proto.Unmarshal(wire, to)
	}
	if err != nil { // only invalid UTF-8 fails, and decoding has rejected that
		panic("converting a limit message: " + err.Error())
	}
	return to
}

func aboutLimit[R interface{ GetName() string }](r R) []string { return []string{"limit", r.GetName()} }

func setLimitCommand(r *v1.SetLimitRequest) *logv1.Command {
	set := &logv1.SetLimit{Name: r.GetName(), Settings: recoded[logv1.LimitSettings](r.GetSettings()), Target: recoded[logv1.LimitTarget](r.GetTarget())}
	if queues := set.GetSettings().GetQueues(); queues != nil {
		slices.Sort(queues.Names)
		queues.Names = slices.Compact(queues.Names)
	}
	return &logv1.Command{Op: &logv1.Command_SetLimit{SetLimit: set}}
}

func setLimitResponse(_ *v1.SetLimitRequest, result *logv1.Result) (*v1.SetLimitResponse, error) {
	return &v1.SetLimitResponse{Settings: recoded[v1.LimitSettings](result.GetLimit()), Position: convert.PositionOf(result)}, nil
}

func pauseLimitCommand(r *v1.PauseLimitRequest) *logv1.Command {
	pause := &logv1.PauseLimit{Name: r.GetName(), Target: recoded[logv1.LimitTarget](r.GetTarget()), ForMs: r.GetForMs()}
	return &logv1.Command{Op: &logv1.Command_PauseLimit{PauseLimit: pause}}
}

func pauseLimitResponse(_ *v1.PauseLimitRequest, result *logv1.Result) (*v1.PauseLimitResponse, error) {
	return &v1.PauseLimitResponse{Position: convert.PositionOf(result)}, nil
}

func resumeLimitCommand(r *v1.ResumeLimitRequest) *logv1.Command {
	resume := &logv1.ResumeLimit{Name: r.GetName(), Target: recoded[logv1.LimitTarget](r.GetTarget()), ForgiveDebt: r.GetForgiveDebt()}
	return &logv1.Command{Op: &logv1.Command_ResumeLimit{ResumeLimit: resume}}
}

func resumeLimitResponse(_ *v1.ResumeLimitRequest, result *logv1.Result) (*v1.ResumeLimitResponse, error) {
	return &v1.ResumeLimitResponse{Position: convert.PositionOf(result)}, nil
}

func deleteLimitCommand(r *v1.DeleteLimitRequest) *logv1.Command {
	del := &logv1.DeleteLimit{Name: r.GetName(), Target: recoded[logv1.LimitTarget](r.GetTarget())}
	return &logv1.Command{Op: &logv1.Command_DeleteLimit{DeleteLimit: del}}
}

func deleteLimitResponse(_ *v1.DeleteLimitRequest, result *logv1.Result) (*v1.DeleteLimitResponse, error) {
	return &v1.DeleteLimitResponse{Position: convert.PositionOf(result)}, nil
}

// seenLimits returns the filter for the names of the limits that exist for the caller.
func seenLimits(c *access.Caller, m *fsm.Machine) func(name string) bool {
	if c.SeesAll() {
		return func(string) bool { return true }
	}
	names := m.LimitsOfKey(c.Key)
	return func(name string) bool { return names[name] }
}

func (s *server) listLimits(ctx context.Context, r *v1.ListLimitsRequest) (*v1.ListLimitsResponse, error) {
	out := &v1.ListLimitsResponse{ClockMs: s.node.Now()}
	s.node.View(func(m *fsm.Machine) {
		out.Index = m.AppliedIndex()
		seen := seenLimits(access.From(ctx), m)
		for _, status := range m.LimitStatuses(out.ClockMs) {
			if seen(status.Name) {
				out.Limits = append(out.Limits, limitAnswer(m, status, int(r.GetUsers())))
			}
		}
	})
	return out, nil
}

func (s *server) getLimit(ctx context.Context, r *v1.GetLimitRequest) (*v1.GetLimitResponse, error) {
	c, target := access.From(ctx), recoded[logv1.LimitTarget](r.GetTarget())
	if target != nil {
		target.User = cmp.Or(target.User, impliedUser(ctx))
		if !c.NamesUserAnywhere(target.User) {
			return nil, notYours(ctx, "user")
		}
	}
	name, n := r.GetName(), cmp.Or(int(r.GetLimit()), defaultLimitItems)
	out := &v1.GetLimitResponse{ClockMs: s.node.Now()}
	s.node.View(func(m *fsm.Machine) {
		status, known := m.LimitStatus(name, out.ClockMs)
		if !known || !seenLimits(c, m)(name) {
			return
		}
		out.Limit, out.Index = limitAnswer(m, status, n), m.AppliedIndex()
		for _, state := range m.LimitStates(name, target, c.NamesUserAnywhere, n, out.ClockMs) {
			out.States = append(out.States, limitStateAnswer(state))
		}
		for _, o := range m.LimitOverrides(name, target, c.NamesUserAnywhere, n) {
			out.Overrides = append(out.Overrides, &v1.LimitOverride{
				Target: recoded[v1.LimitTarget](o.GetTarget()), Numbers: recoded[v1.LimitNumbers](o.GetNumbers()),
			})
		}
	})
	if out.Limit == nil {
		return nil, rpcerr.New(rpcerr.UnknownLimit, "limit", name)
	}
	if target.GetKey() == "" && !c.ListsLimitKeys() {
		out.States = slices.DeleteFunc(out.States, func(s *v1.LimitState) bool { return s.GetTarget().GetKey() != "" })
		out.Overrides = slices.DeleteFunc(out.Overrides, func(o *v1.LimitOverride) bool { return o.GetTarget().GetKey() != "" })
	}
	return out, nil
}

// limitAnswer lists at most maxUsers users. Package access removes the names of other users.
func limitAnswer(m *fsm.Machine, status fsm.LimitStatus, maxUsers int) *v1.Limit {
	out := &v1.Limit{
		Name: status.Name, Settings: recoded[v1.LimitSettings](status.Settings), State: limitStateAnswer(status.State),
		Keys: status.Keys, TotalStarts: status.TotalStarts, TotalCost: status.TotalCost, UserCount: status.Users,
	}
	if maxUsers > 0 {
		for _, u := range m.LimitUsers(status.Name, maxUsers) {
			out.Users = append(out.Users, &v1.LimitUser{User: u.User, Pending: u.Pending, Running: u.Running})
		}
	}
	return out
}

func limitStateAnswer(state fsm.LimitState) *v1.LimitState {
	return &v1.LimitState{
		Target: recoded[v1.LimitTarget](state.Target), Numbers: recoded[v1.LimitNumbers](state.Numbers),
		Running: state.Running, Pending: state.Pending, Starts: state.Starts, Cost: state.Cost,
		Open: state.Open, Paused: state.Paused, PausedUntilMs: state.PausedUntilMs, OpensMs: state.OpensMs,
		PausedBy: state.PausedBy, PausedByJob: state.PausedByJob,
	}
}
