package fsm

import (
	"cmp"
	"slices"

	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// LaneState is what the choice between lanes depends on.
type LaneState struct {
	// Offer has no exclusions and no filter. Its Resources belong to the caller, and are sorted by
	// the count that the worker declares, smallest first.
	scheduler.Offer
	// Running and Slots count all lanes of the worker.
	Running, Slots uint64
	// FreeSlots counts only this lane.
	FreeSlots uint32
	// SharesMemory is true if the worker has a memory budget for all its lanes.
	SharesMemory bool
	// Warm lists the worker's affinities, latest first, up to KeepsWarm. It must not be changed.
	Warm      []string
	KeepsWarm int
}

func (m *machine) LaneState(ref LaneRef) (state LaneState) {
	live := m.live[uint64(ref.Session)]
	if live == nil || int64(ref.Lane) >= int64(len(live.session.lanes)) {
		return state
	}
	s := live.session
	state.Chain, state.User, state.OnlyUser, state.Scope = s.lanes[ref.Lane].GetChain(), s.user, s.user != "", s.scope
	s.measure(&state.Offer, &live.workerUse, ref.Lane)
	if len(s.resources) > 1 {
		slices.SortStableFunc(state.Resources, func(a, b scheduler.Amount) int {
			return cmp.Compare(scheduler.CountOf(s.resources, a.Name), scheduler.CountOf(s.resources, b.Name))
		})
	}
	for _, lane := range s.lanes {
		state.Slots += uint64(lane.GetSlots())
	}
	state.FreeSlots = s.lanes[ref.Lane].GetSlots() - live.lanes[ref.Lane].slots
	state.Running, state.SharesMemory = uint64(len(live.fences)), s.memory > 0
	state.Warm, state.KeepsWarm = live.warmth.GetAffinities(), s.keepsWarm()
	return state
}

func (m *machine) NextFor(ref LaneRef) (Ready, bool) {
	s, live, ok := m.claimable(ref)
	if !ok {
		return Ready{}, false
	}
	pick, found := m.next(s, live, ref.Lane)
	if !found {
		return Ready{}, false
	}
	return m.readyOf(pick.Job.ID), true
}

func (m *machine) NextIn(queue string) (Ready, bool) {
	pick, found := m.board.Next(scheduler.Offer{Chain: []string{queue}})
	if !found {
		return Ready{}, false
	}
	return m.readyOf(pick.Job.ID), true
}

func (m *machine) readyOf(id JobID) Ready {
	rec, _ := m.jobs.FindActive(uint64(id))
	return readyKindOf(rec.Job).ready(1)
}

func (m *machine) IsAutoscaled(queue string) bool {
	q := m.queueLive[queue]
	return q != nil && q.rec.GetSettings().GetColdStartMs() > 0
}
