package rpc

import (
	"cmp"
	"context"
	"math"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/convert"
)

func checkSetUser(r *v1.SetUserRequest) error {
	var f fields
	f.text("name", r.GetName(), fsm.MaxTextBytes)
	f.check(r.GetClear() || proto.Size(r.GetSettings()) > 0, "settings", "missing", "specify weight, max_jobs or max_bytes, or set clear")
	if s := r.GetSettings(); s != nil {
		f.supported("settings", s)
		f.optional("settings.max_jobs", s.MaxJobs, math.MaxInt64, "jobs (0 means no limit)")
		f.optional("settings.max_bytes", s.MaxBytes, math.MaxInt64, "bytes (0 means no limit)")
		if s.Weight != nil {
			f.between("settings.weight", int64(s.GetWeight()), 1, fsm.MaxWeight, "(the default is 1)")
		}
	}
	return f.result()
}

func setUserCommand(r *v1.SetUserRequest) *logv1.Command {
	set := &logv1.SetUser{Name: r.GetName(), Settings: convert.CopyFields(&logv1.UserSettings{}, r.GetSettings()), Clear: r.GetClear()}
	return &logv1.Command{Op: &logv1.Command_SetUser{SetUser: set}}
}

func setUserResponse(r *v1.SetUserRequest, result *logv1.Result) (*v1.SetUserResponse, error) {
	user := &v1.User{Name: r.GetName(), Settings: convert.CopyFields(&v1.UserSettings{}, result.GetUser())}
	return &v1.SetUserResponse{User: user, Position: convert.PositionOf(result)}, nil
}

// withWeightWarnings adds the warnings of SetUser, which depend on the current state.
func withWeightWarnings(c *call[v1.SetUserRequest, v1.SetUserResponse]) *call[v1.SetUserRequest, v1.SetUserResponse] {
	set := c.run
	c.run = func(s *server, ctx context.Context, r *v1.SetUserRequest) (*v1.SetUserResponse, error) {
		out, err := set(s, ctx, r)
		if err == nil && r.GetSettings().GetWeight() > 1 { // 1 only restores the default
			s.node.View(func(m *fsm.Machine) { out.Warnings = weightWarnings(m.WeightUse(r.GetName())) })
		}
		return out, err
	}
	return c
}

// weightWarnings reports a weight that has no effect.
func weightWarnings(use fsm.WeightUse) []string {
	switch {
	case use.Applies:
		return nil
	case use.SingleUser:
		return []string{"the weight has no effect, because every queue of a single-user cluster is fifo: run fairlane cluster settings set multi_user=true default_mode=share"}
	case use.Queue == "":
		return []string{"the weight has no effect until a queue has the mode share: run fairlane queue set QUEUE --mode share"}
	}
	return []string{"the weight has no effect within the queues of the user's pending and running jobs, because none has the mode share: run fairlane queue set " + use.Queue + " --mode share"}
}

func checkListUsers(r *v1.ListUsersRequest) error {
	var f fields
	f.text("after_name", r.GetAfterName(), fsm.MaxTextBytes)
	f.page(r.GetLimit(), "users")
	return f.result()
}

func (s *server) listUsers(_ context.Context, r *v1.ListUsersRequest) (*v1.ListUsersResponse, error) {
	// A page with only the default user would end in the empty name, which marks the last page.
	limit := max(2, cmp.Or(int(r.GetLimit()), usualPage))
	out := &v1.ListUsersResponse{}
	var users []fsm.UserQuota
	s.node.View(func(m *fsm.Machine) { users, out.Index = m.UserQuotas(r.GetAfterName(), limit+1), m.AppliedIndex() })
	if len(users) > limit {
		users, out.NextAfterName = users[:limit], users[limit-1].Name
	}
	for _, u := range users {
		out.Users = append(out.Users, &v1.User{Name: u.Name, Settings: convert.CopyFields(&v1.UserSettings{}, u.Settings), Jobs: u.Jobs, Bytes: u.Bytes})
	}
	return out, nil
}
