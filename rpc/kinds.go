package rpc

import (
	"context"
	"maps"
	"math"
	"slices"

	"github.com/fairlane-scheduler/fairlane/fsm"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

const (
	// listKindsVersion is the format version of the first release with ListKinds.
	listKindsVersion = 10
	kindsPerPage     = 1000
)

func checkListKinds(r *v1.ListKindsRequest) error {
	var f fields
	f.requiredQueue("queue", r.GetQueue())
	f.text("after", r.GetAfter(), fsm.MaxTextBytes)
	return f.result()
}

func (s *server) listKinds(ctx context.Context, r *v1.ListKindsRequest) (*v1.ListKindsResponse, error) {
	out, caller := &v1.ListKindsResponse{}, access.From(ctx)
	var workers []fsm.WorkerView
	s.node.View(func(m *fsm.Machine) { workers, out.Index = m.Workers(0, math.MaxInt), m.AppliedIndex() })
	named := map[string]bool{}
	for i := range workers {
		w := &workers[i]
		namesQueue := hasLaneFor(w, r.GetQueue())
		if (namesQueue || hasLaneFor(w, scheduler.Any)) && caller.IsServedBy(w, r.GetQueue()) {
			for _, kind := range w.Kinds {
				named[kind] = named[kind] || namesQueue
			}
		}
	}
	for _, kind := range slices.Sorted(maps.Keys(named)) {
		if kind <= r.GetAfter() || !caller.CoversQueueAndKind(r.GetQueue(), kind) {
			continue
		}
		if len(out.Kinds) == kindsPerPage {
			out.NextAfter = out.Kinds[kindsPerPage-1].GetName()
			break
		}
		out.Kinds = append(out.Kinds, &v1.ServedKind{Name: kind, Wildcard: !named[kind]})
	}
	return out, nil
}

func hasLaneFor(w *fsm.WorkerView, queue string) bool {
	return slices.ContainsFunc(w.Lanes, func(l fsm.LaneView) bool { return slices.Contains(l.Lane.GetChain(), queue) })
}
