package rpc

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/explain"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/convert"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/pace"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// listedLine: so many waiting jobs, and so many members, are shown of one coordinator.
const listedLine = 100

func checkListCoordinators(r *v1.ListCoordinatorsRequest) error {
	var f fields
	f.longName("after_name", r.GetAfterName())
	f.page(r.GetLimit(), "coordinators")
	return f.result()
}

func (s *server) listCoordinators(ctx context.Context, r *v1.ListCoordinatorsRequest) (*v1.ListCoordinatorsResponse, error) {
	out := &v1.ListCoordinatorsResponse{}
	var views []fsm.CoordinatorView
	views, out.NextAfterName, out.Index = s.coordinators(ctx, r.GetAfterName(), cmp.Or(int(r.GetLimit()), usualPage))
	for _, view := range views {
		out.Coordinators = append(out.Coordinators, coordinatorAnswer(view))
	}
	if n := fitting(out.Coordinators, sizeInJSON); n < len(out.Coordinators) {
		out.Coordinators, out.NextAfterName = out.Coordinators[:n], out.Coordinators[n-1].GetName()
	}
	return out, nil
}

// coordinators after a name, at most limit. For a limited caller the page is as long, and says whether another one
// follows, as if there were no coordinators but his.
func (s *server) coordinators(ctx context.Context, after string, limit int) (list []fsm.CoordinatorView, next string, index uint64) {
	c := access.From(ctx)
	if c.SeesAll() {
		s.node.View(func(m *fsm.Machine) {
			index = m.AppliedIndex()
			list, next = m.Coordinators(after, limit)
		})
		return list, next, index
	}
	for more := true; more && pace.From(ctx).Yield(ctx) == nil; more = after != "" {
		var page []fsm.CoordinatorView
		s.node.View(func(m *fsm.Machine) {
			index = m.AppliedIndex()
			page, after = m.Coordinators(after, usualPage)
			page = slices.DeleteFunc(page, func(view fsm.CoordinatorView) bool { return !c.SeesName(view.Name) })
			for i := range page {
				page[i].Members = len(ownMembersOf(ctx, m, page[i]))
			}
		})
		insight := sync.OnceValue(func() *fsm.Insight { return s.insight(ctx) })
		for _, view := range page {
			switch {
			case view.Members == 0 && !insight().CoordinatorHas(view.Name, c.Covers):
			case len(list) == limit:
				return list, list[limit-1].Name, index
			default:
				list = append(list, view)
			}
		}
	}
	return list, "", index
}

// ownMembersOf lists the caller's schedules in a coordinator. One that holds neither a schedule nor
// a job of the caller does not exist for the caller.
func ownMembersOf(ctx context.Context, m *fsm.Machine, view fsm.CoordinatorView) []string {
	_, _, members, _ := m.Coordinator(view.Name, view.Members)
	return ownMembers(ctx, m, members)
}

// ownMembers are the schedules of the caller among these.
func ownMembers(ctx context.Context, m *fsm.Machine, names []string) []string {
	return slices.DeleteFunc(names, func(name string) bool {
		schedule, known := m.Schedule(name)
		return !known || !ownSchedule(ctx, schedule.Record.GetSchedule())
	})
}

func coordinatorAnswer(view fsm.CoordinatorView) *v1.Coordinator {
	return &v1.Coordinator{
		Name: view.Name, BusyJob: uint64(view.Busy), HeadJob: uint64(view.Head), Waiting: int64(view.Waiting), MemberCount: int64(view.Members),
	}
}

func checkGetCoordinator(r *v1.GetCoordinatorRequest) error {
	var f fields
	f.requiredLongName("name", r.GetName(), "coordinator")
	return f.result()
}

// getCoordinator shows one with its members and its line. What it holds is gathered under the lock and put into words outside of it.
func (s *server) getCoordinator(ctx context.Context, r *v1.GetCoordinatorRequest) (*v1.GetCoordinatorResponse, error) {
	out := &v1.GetCoordinatorResponse{}
	var running *logv1.Job
	var line []*logv1.Job
	var members []fsm.ScheduleView
	c := access.From(ctx)
	known, all := false, c.SeesAll()
	s.node.View(func(m *fsm.Machine) {
		view, waiting, schedules, ok := m.Coordinator(r.GetName(), listedLine)
		if known = ok && c.SeesName(view.Name); !known {
			return
		}
		if !all {
			schedules = ownMembersOf(ctx, m, view)
			view.Members = len(schedules)
			schedules = schedules[:min(len(schedules), listedLine)]
		}
		out.Coordinator, out.Index = coordinatorAnswer(view), m.AppliedIndex()
		if view.Busy != 0 {
			running = m.JobWithoutPayload(view.Busy)
		}
		for _, id := range waiting {
			if job := m.JobWithoutPayload(id); job != nil {
				line = append(line, job)
			}
		}
		for _, member := range schedules {
			if view, there := m.Schedule(member); there {
				members = append(members, view)
			}
		}
	})
	if !known || !all && len(members) == 0 && !s.insight(ctx).CoordinatorHas(r.GetName(), c.Covers) {
		return nil, rpcerr.New(rpcerr.UnknownCoordinator, "coordinator", r.GetName())
	}
	if running != nil {
		out.Coordinator.Running = convert.JobSummary(running)
	}
	for _, job := range line {
		out.Coordinator.Line = append(out.Coordinator.Line, convert.JobSummary(job))
	}
	out = show(ctx, s, out)
	out.Coordinator.Line = out.Coordinator.Line[:fitting(out.Coordinator.Line, sizeInJSON)]
	in := make(explain.Zones)
	for _, view := range members {
		out.Coordinator.Members = append(out.Coordinator.Members, convert.ListedStatus(view, in))
	}
	return out, nil
}
