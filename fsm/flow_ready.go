package fsm

import (
	"cmp"
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// This file tells the leader which parked claims an opening limit concerns. It decides no outcome.

const (
	// maxDueLooks is how many due timers DueOpenings looks at.
	maxDueLooks = 64
	// maxQueuesByTurn keeps a client who waits in thousands of queues from slowing every opening. With
	// more queues than this, the oldest parked claims go first instead.
	maxQueuesByTurn = 64
)

// gatherOpened adds to Ready, for each gate that the batch opened, the queues in which jobs wait for
// it. They share the number of jobs that it admits.
func (m *machine) gatherOpened() {
	slices.SortFunc(m.batch.opened, compareGates)
	for _, id := range slices.Compact(m.batch.opened) {
		live := m.gateLive[id]
		if live == nil || live.rec.closed || live.pending == 0 {
			continue
		}
		var queues []string
		switch {
		case len(m.limitLive[id.Limit].pending) > maxQueuesByTurn:
			m.batch.out.Rescan = true
		case id.Whole:
			queues = m.queuesByTurn(id.Limit)
		default:
			queues = m.board.QueuesOf(scheduler.Lift{User: id.User, Gates: []gateID{id}})
		}
		for _, queue := range queues {
			count := (m.admits(live) + int64(len(queues)) - 1) / int64(len(queues))
			m.batch.out.Ready = append(m.batch.out.Ready, Ready{Queue: queue, Any: true, Count: int(count)})
		}
	}
}

// admits returns about how many jobs an open gate admits now, at least one.
func (m *machine) admits(live *gateLive) int64 {
	g, n := live.rec, live.pending
	if g.maxRunning > 0 {
		n = min(n, g.maxRunning-live.running)
	}
	if g.starts.amount > 0 {
		n = min(n, g.starts.units)
	}
	if g.cost.amount > 0 {
		whole := m.gateLive[wholeGate(g.Limit)].rec
		usual := max(whole.averageCost(), 1)
		n = min(n, (g.cost.units+usual-1)/usual)
	}
	return max(n, 1)
}

// queuesByTurn lists the open queues in which jobs wait for a limit, starting with the one that had it
// longest ago.
func (m *machine) queuesByTurn(limit string) (names []string) {
	var lines []lineState
	for queue := range m.limitLive[limit].pending { // sorted below
		if !m.queueLive[queue].closed {
			lines = append(lines, m.stateOf(scheduler.Line{Name: queue, Limit: limit}))
		}
	}
	slices.SortFunc(lines, func(a, b lineState) int { return cmp.Or(cmp.Compare(a.turn, b.turn), compareLines(a.line, b.line)) })
	for _, l := range lines {
		names = append(names, l.line.Name)
	}
	return names
}

// gatesFreedBy lists the closed gates that the end of a claim of this job would open.
func (m *machine) gatesFreedBy(j *logv1.Job) (list []gateID) {
	for _, id := range namedIn(j).gates(j.User) {
		if live := m.gateLive[id]; live.rec.closed && !m.refilled(live.rec, m.wall).isShut(live.running-1) {
			list = append(list, id)
		}
	}
	return list
}

func (m *machine) DueOpenings(nowMs int64) (list []Opening) {
	looks := 0
	m.gateDues.Scan(func(g *gate) bool {
		if looks++; g.due > nowMs || looks > maxDueLooks {
			return false
		}
		if !g.Whole || len(m.limitLive[g.Limit].pending) > maxQueuesByTurn {
			return true
		}
		if queues := m.queuesByTurn(g.Limit); len(queues) > 0 {
			list = append(list, Opening{Queues: queues[:max(len(queues)-1, 1)], Holders: m.holdersFor(g.Limit),
				lift: scheduler.Lift{Gates: []gateID{g.gateID}}})
		}
		return true
	})
	return list
}

func (m *machine) IsLimited(n *logv1.NewJob) bool {
	if m.shutGates == 0 || m.limitDefs.Len() == 0 {
		return false
	}
	limits, _ := m.withLimits(n.GetLimits(), queueName(n), nil, false)
	for _, id := range parseNamed(limits.GetLimitedBy()).gates(n.GetUser()) {
		if m.board.IsClosed(id) {
			return true
		}
	}
	return false
}
