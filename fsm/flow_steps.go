package fsm

import (
	"cmp"
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// This file decides which claim gets a limit's next permit for a step. Queues take turns, and within a
// queue the order is that of starts. A claim waits at one gate at a time and keeps the permits that it
// has, so its limits need not be open together.
//
// Steps are served before claims. If it is the turn of a pending job, which may never find a free
// slot, they continue but leave enough in the buckets for it to start.

// stepTurns is the part of a gate that concerns steps.
type stepTurns struct {
	due    int64  // when the first waiting step can go, or last could; 0: none has waited
	queue  string // that had the latest permit; empty: a new round begins
	passed bool   // a job has started out of turn since then
}

// gateNumber is a value of Meter.waits_at.
func gateNumber(per int, whole bool) uint32 {
	if whole {
		return uint32(2*per + 1)
	}
	return uint32(2*per + 2)
}

// gateAt is the inverse of gateNumber. The gate has no limit if the job has no such gate.
func gateAt(j *logv1.Job, number uint32) (int, gateID) {
	for per, id := range namedIn(j).gates(j.User) {
		if gateNumber(per, id.Whole) == number {
			return per, id
		}
	}
	return 0, gateID{}
}

// nextGate returns the number of the gate whose permit a claim needs next, or 0. The narrowest limit
// comes first, so that a job holds nothing of a shared limit while it waits for its own.
func (e *metering) nextGate() (number uint32) {
	fewest := e.Wanted
	for per, l := range slices.Backward(e.Limits) {
		if l.Steps && l.Permits < fewest {
			paused := e.m.gateLive[wholeGate(e.named.limits[per])].rec.paused > e.m.wall
			fewest, number = l.Permits, gateNumber(per, paused || per == scheduler.PerCluster)
		}
	}
	return number
}

// timeSteps is for a gate that is being updated. Steps need a timer even while max_running is reached.
func (m *machine) timeSteps(live *gateLive, g *gate) {
	if live.waiters == 0 {
		g.steps = stepTurns{due: min(g.steps.due, m.wall), queue: g.steps.queue}
		return
	}
	g.due = min(cmp.Or(g.due, far), max(g.steps.due, m.wall+1))
	if !live.unserved {
		live.unserved = true
		m.batch.unserved = append(m.batch.unserved, live)
	}
}

// serveSteps hands out the permits of the gates that have changed.
func (m *machine) serveSteps() {
	for len(m.batch.unserved) > 0 {
		live := m.batch.unserved[0]
		m.batch.unserved = m.batch.unserved[1:]
		for live.waiters > 0 {
			w := m.firstWaiter(live.rec)
			c, _ := m.claims.Get(w.fence)
			if due := m.permitDue(live.rec, &w, c.charges.Meter); due > m.wall || m.batch.permits == mostTimers {
				m.updateGate(w.gate, func(g *gate) { g.steps.due = due })
				break
			}
			m.batch.permits++
			m.permit(&w, c)
		}
		live.unserved = false
	}
}

// permitDue returns when a refilled gate can serve its first waiter.
func (m *machine) permitDue(g *gate, w *waiter, t *logv1.Meter) int64 {
	s, due := m.settingsOfLimit(g.Limit), g.admitsAt()
	if !s.GetSteps() {
		return m.wall
	}
	cost := stepCost(t, s)
	closes := g.starts.until(2) > 0 || g.cost.until(cost+1) > 0
	if !closes || g.closed || g.steps.passed || s.GetPer() != perCluster || !m.isTurnOfStart(g, w) {
		return due
	}
	spare := max(g.starts.until(min(2, g.starts.burst)), g.cost.until(min(cost+1, g.cost.burst)))
	grace := min(g.micros(1, cost, 0)/1000/startGraceDivisor+1, maxStartGraceMs)
	return max(later(g.filled, spare), later(g.changed, grace))
}

// isTurnOfStart reports whether a pending job goes before the first waiter of an open limit per cluster.
func (m *machine) isTurnOfStart(g *gate, w *waiter) bool {
	pending := m.limitLive[g.Limit].pending
	if others := int64(len(pending)) - min(pending[w.Queue], 1); others > 0 && endsRound(g, w) {
		return true
	}
	pick, found := m.board.Next(scheduler.Offer{Chain: []string{w.Queue}, Only: &scheduler.Narrowing{Limit: g.Limit}})
	return found && m.startsBefore(&pick.Job, g, w)
}

// endsRound reports whether each queue with waiting steps has had its turn.
func endsRound(g *gate, first *waiter) bool { return first.Queue <= g.steps.queue }

func (m *machine) startsBefore(j *scheduler.Job, g *gate, w *waiter) bool {
	switch {
	case j.Queue != w.Queue:
		return endsRound(g, w)
	case j.User == w.User || m.modeOf(j.Queue) == logv1.Mode_MODE_FIFO:
		return j.Ahead(w.Job)
	}
	return turnsOf{m}.Account(w.line(), j.User) <= w.account
}

// passSteps is for a job that is about to be charged for its start. Any job can take what steps have
// left for another one, and then a step is next.
func (m *machine) passSteps(j *scheduler.Job) {
	live := m.gateLive[wholeGate(namedBy(j).limits[scheduler.PerCluster])]
	if live == nil || live.waiters == 0 {
		return
	}
	w := m.firstWaiter(live.rec)
	m.updateGate(w.gate, func(g *gate) {
		if !m.startsBefore(j, g, &w) {
			g.steps.passed = true
		} else if j.Queue != w.Queue {
			g.steps.queue = ""
		}
	})
}

// permit serves the first waiter of a gate. If a pause or a setting has changed, it may move on instead.
func (m *machine) permit(w *waiter, c claim) {
	e := m.editMeter(c, m.claimed(c).Job)
	if per, _ := gateAt(e.job, e.WaitsAt); e.nextGate() == e.WaitsAt {
		e.Limits[per].Permits++
		m.updateGate(w.gate, func(g *gate) {
			if g.steps.queue, g.steps.passed = w.Queue, false; g.Whole {
				g.taken = m.wall
			}
		})
		if per == scheduler.PerCluster {
			m.noteTaker(w.gate.Limit, LaneRef{SessionID(c.session), c.lane}, false)
		}
		if l := m.stateOf(w.line()); w.account > l.floor {
			l.floor = w.account
			m.lines.Set(l)
		}
	}
	e.store()
}
