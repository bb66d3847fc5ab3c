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

func (s *server) getUsage(_ context.Context, r *v1.GetUsageRequest) (*v1.GetUsageResponse, error) {
	out := &v1.GetUsageResponse{}
	var insight *fsm.Insight
	var usage []fsm.LimitUsage
	top := cmp.Or(int(r.GetTop()), defaultHolders)
	s.node.Alone(func(m *fsm.Machine) {
		if out.Index = m.AppliedIndex(); m.Totals().Users > manyUsers {
			insight = m.Insight()
		} else {
			usage = m.Usage(top)
		}
	})
	if insight != nil { // a pass over a copy takes much longer, but does not delay writes
		usage = insight.Usage(top)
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
