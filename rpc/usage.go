package rpc

import (
	"cmp"
	"context"

	"github.com/fairlane-scheduler/fairlane/fsm"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// The number of holders that GetUsage lists for each limit.
const (
	defaultHolders = 3
	maxHolders     = 100
)

func checkGetUsage(r *v1.GetUsageRequest) error {
	var f fields
	f.between("top", int64(r.GetTop()), 0, maxHolders, "holders (0 means "+decimal(defaultHolders)+")")
	return f.result()
}

func (s *server) getUsage(ctx context.Context, r *v1.GetUsageRequest) (*v1.GetUsageResponse, error) {
	out := &v1.GetUsageResponse{}
	var usage []fsm.LimitUsage
	top := cmp.Or(int(r.GetTop()), defaultHolders)
	s.node.View(func(m *fsm.Machine) {
		if out.Index = m.AppliedIndex(); m.Totals().Users <= manyUsers {
			usage = m.Usage(top)
		}
	})
	if usage == nil { // a pass over a copy takes much longer, but does not delay writes
		insight := s.insight(ctx)
		usage, out.Index = insight.Usage(top), insight.Index()
	}
	for _, use := range usage {
		out.Limits = append(out.Limits, &v1.LimitUsage{
			Limit: use.Limit, Used: use.Used, Most: use.Most, Reserve: use.Reserve,
			Users: holdersAnswer(use.Users), Keys: holdersAnswer(use.Keys),
		})
	}
	return out, nil
}

func holdersAnswer(holders []fsm.Holder) (out []*v1.Holder) {
	for _, holder := range holders {
		out = append(out, &v1.Holder{Name: holder.Name, Held: holder.Held})
	}
	return out
}
