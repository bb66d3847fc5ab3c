package rpc

import (
	"cmp"
	"context"

	"github.com/fairlane-scheduler/fairlane/fsm"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// everyQueue is the name of the line of all queues.
const everyQueue = "*"

func checkListShares(r *v1.ListSharesRequest) error {
	var f fields
	f.check(r.GetLine() != "", "line", "missing", `specify the name of a queue, or "*"`)
	if r.GetLine() != everyQueue {
		f.queue("line", r.GetLine())
	}
	f.page(r.GetLimit(), "users")
	return f.result()
}

func (s *server) listShares(ctx context.Context, r *v1.ListSharesRequest) (*v1.ListSharesResponse, error) {
	c, line := access.From(ctx), r.GetLine()
	known := line == everyQueue
	if !known {
		if err := withinPrefix(ctx, "line", line); err != nil {
			return nil, err
		}
	}
	out := &v1.ListSharesResponse{WindowMs: fsm.ShareWindowMs}
	limit := cmp.Or(int(r.GetLimit()), usualPage)
	var rank func() ([]fsm.UserShare, int64)
	var split bool
	s.node.Alone(func(m *fsm.Machine) {
		if !known {
			_, known = m.QueueStatus(line)
			split = m.SharesAreSplit(line)
		}
		rank = m.SharesLater(line, limit)
		out.Index = m.AppliedIndex()
	})
	if !known {
		return nil, rpcerr.New(rpcerr.UnknownQueue, "queue", line)
	}
	shares, users := rank()
	if split {
		s.node.Alone(func(m *fsm.Machine) { rank = m.SharesLater(everyQueue, limit) })
		switch common, commonUsers := rank(); {
		case !hasSlotTime(common):
		case hasSlotTime(shares):
			out.Note = "These shares count only lanes that name this queue. Lanes that serve * divide their time across queues; see: fairlane queue users '*'"
		default: // the queue's own line would show 0% for users whose jobs are running
			line, shares, users = everyQueue, common, commonUsers
			out.Note = "These are the shares of lanes that serve *. They cover all queues, not only this one."
		}
	}
	out.Users = users
	for _, u := range shares {
		out.Shares = append(out.Shares, &v1.UserShare{
			User: u.User, Weight: u.Weight, Entitled: float64(u.Weight) / float64(u.AllWeights), Actual: float64(u.RunMs) / float64(max(u.AllRunMs, 1)), RunMs: u.RunMs, Pending: u.Pending, Running: u.Running,
			Redacted: !c.NamesUser(line, u.User) && !c.NamesUserAnywhere(u.User), // package access removes the name
		})
	}
	return out, nil
}

func hasSlotTime(shares []fsm.UserShare) bool { return len(shares) > 0 && shares[0].AllRunMs > 0 }
