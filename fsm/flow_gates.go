package fsm

import (
	"cmp"
	"strings"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// A job starts only while all its gates are open. Each limit has a gate for the whole of it, and a
// limit per user or key has one more for each user or key in use; the whole gate of such a limit has
// no numbers, and closes only for a pause.
//
// Whether a gate is closed, and its timer, are facts rather than derived from the buckets. A batch
// runs only so many timers, and a restored node must not open a gate earlier than the others.

type gateID = scheduler.Gate

func wholeGate(limit string) gateID { return gateID{Limit: limit, Whole: true} }

// gate is immutable once stored. Its times are on the wall clock.
type gate struct {
	gateID
	by                     string // the API key that it counts against
	maxRunning             int64
	starts, cost           bucket
	filled                 int64   // when the buckets were last refilled
	paused                 int64   // until; far: without an end
	pauser                 *pauser // nil without a pause, and for one from before format version 9
	closed                 bool
	changed                int64 // when it last opened or closed; 0: never
	taken                  int64 // when a job last started under a whole gate; 0 before format version 9
	due                    int64 // when it opens or is forgotten; 0: no timer
	totalStarts, totalCost int64 // of a whole gate
	steps                  stepTurns
	taker                  LaneRef // of the last start or step under a whole gate with a rate; zero after a held job

	forgivenStarts, forgivenCost int64 // the part of the totals that averageCost ignores
}

// averageCost is that of a start or paid step under a whole gate.
func (g *gate) averageCost() int64 {
	return max(g.totalCost-g.forgivenCost, 0) / max(g.totalStarts-g.forgivenStarts, 1)
}

// pauser is the origin of a pause. It is immutable.
type pauser struct {
	by  string // as Command.by
	job uint64 // 0: an operator paused the gate
}

func (g *gate) pausedBy() (by string, job uint64) {
	if g.pauser == nil {
		return "", 0
	}
	return g.pauser.by, g.pauser.job
}

// pauserOf returns nil if there is nothing to remember.
func pauserOf(by string, job uint64) *pauser {
	if by == "" && job == 0 {
		return nil
	}
	return &pauser{by, job}
}

// pauseGate sets the end of a pause, in the name of the command's sender.
func (m *machine) pauseGate(g *gate, until int64, job uint64) {
	if g.paused = until; m.batch.rules >= formatBounds {
		g.pauser = pauserOf(m.batch.by, job)
	}
}

func compareGates(a, b gateID) int {
	if order := strings.Compare(a.Limit, b.Limit); order != 0 || a.Whole && b.Whole {
		return order
	}
	switch {
	case a.Whole:
		return -1
	case b.Whole:
		return 1
	}
	return cmp.Or(strings.Compare(a.User, b.User), strings.Compare(a.Key, b.Key))
}

func gateLess(a, b *gate) bool { return compareGates(a.gateID, b.gateID) < 0 }

func gateDueLess(a, b *gate) bool { return a.due < b.due || a.due == b.due && gateLess(a, b) }

// gateUse counts the jobs of a gate.
type gateUse struct {
	jobs             int64 // unfinished
	pending, running int64
}

type gateLive struct {
	rec *gate
	gateUse
	waiters  int64 // claims that wait here for a permit
	unserved bool  // it is in the batch's list of that name
}

// admitsAt returns the earliest time at which the pause and the buckets admit a job.
func (g *gate) admitsAt() int64 {
	return max(g.paused, later(g.filled, max(g.starts.until(1), g.cost.until(1))))
}

// isShut reports whether a refilled gate with this many live claims admits no job.
func (g *gate) isShut(running int64) bool {
	return reached(g.maxRunning, running) || g.admitsAt() > g.filled
}

func (g *gate) spend(starts, cost int64) {
	g.starts.add(-starts)
	g.cost.add(-cost)
	g.countTotals(starts, cost)
}

func (g *gate) countTotals(starts, cost int64) {
	if g.Whole {
		g.totalStarts, g.totalCost = g.totalStarts+starts, min(max(g.totalCost+cost, 0), far)
	}
}

// refilled returns a gate as it is at a time, with the numbers that apply to it now.
func (f *facts) refilled(stored *gate, now int64) *gate {
	g := *stored
	g.starts.refill(now - g.filled)
	g.cost.refill(now - g.filled)
	g.filled = max(now, g.filled)
	n := f.numbersOf(g.gateID)
	g.maxRunning = n.GetMaxRunning()
	g.starts.renumber(n.GetRate(), n.GetBurst())
	g.cost.renumber(n.GetCostRate(), n.GetCostBurst())
	return &g
}

// updateGate refills a gate, applies a change (nil: none), and then opens, closes or forgets it.
func (m *machine) updateGate(id gateID, change func(*gate)) {
	live := m.gateLive[id]
	old, g := live.rec, m.refilled(live.rec, m.wall)
	if change != nil {
		change(g)
	}
	if g.paused <= m.wall {
		g.pauser = nil
	}
	if g.closed = g.isShut(live.running); g.closed != old.closed {
		g.changed = max(m.wall, 1)
		m.setGate(id, g.closed)
	}
	switch g.due = 0; {
	case g.paused == far || reached(g.maxRunning, live.running): // a command opens it
	case g.closed:
		g.due = g.admitsAt()
	case !g.Whole && live.jobs == 0:
		if g.due = later(m.wall, max(g.starts.until(g.starts.burst), g.cost.until(g.cost.burst))); g.due == m.wall {
			m.dropGate(old)
			return
		}
	}
	m.timeSteps(live, g)
	g.due = min(g.due, later(m.wall, maxGateTimerMs))
	m.replaceGate(live, g)
}

func (m *machine) replaceGate(live *gateLive, g *gate) {
	if live.rec.due != 0 {
		m.gateDues.Delete(live.rec)
	}
	if live.rec = g; g.due != 0 {
		m.gateDues.Set(g)
	}
	m.gates.Set(g)
}

func (m *machine) setGate(id gateID, closed bool) {
	m.board.SetGate(id, closed)
	if closed {
		m.shutGates++
		return
	}
	m.shutGates--
	if m.batch.handsOut && id.Key == "" { // the board tells of the jobs of a key
		m.batch.opened = append(m.batch.opened, id)
	}
}

// makeGate adds an open gate with full buckets, unless it exists.
func (m *machine) makeGate(id gateID, by string) {
	if m.gateLive[id] == nil {
		id.User, id.Key = strings.Clone(id.User), strings.Clone(id.Key)
		g := m.refilled(&gate{gateID: id, by: keyName(by)}, m.wall)
		m.gates.Set(g)
		m.enlistGate(g)
		m.ledger.countGate(g, 1)
	}
}

// enlistGate builds the derived parts of a gate. A whole gate comes before the others of its limit.
func (m *machine) enlistGate(g *gate) {
	m.gateLive[g.gateID] = &gateLive{rec: g}
	if g.Whole {
		m.limitLive[g.Limit] = newLimitLive()
	} else {
		m.limitLive[g.Limit].countKey(g.User, 1)
		m.bytes += gateBytes(g.gateID)
	}
	if g.due != 0 {
		m.gateDues.Set(g)
	}
	if g.closed {
		m.setGate(g.gateID, true)
	}
}

// dropGate forgets a gate without jobs. A whole gate goes after the others of its limit.
func (m *machine) dropGate(g *gate) {
	if m.board.IsClosed(g.gateID) {
		m.setGate(g.gateID, false)
	}
	m.gates.Delete(g)
	m.gateDues.Delete(g)
	delete(m.gateLive, g.gateID)
	m.ledger.countGate(g, -1)
	if g.Whole {
		delete(m.limitLive, g.Limit)
		m.board.DropLimit(g.Limit)
		return
	}
	m.limitLive[g.Limit].countKey(g.User, -1)
	m.bytes -= gateBytes(g.gateID)
}

func gateBytes(id gateID) int64 { return int64(gateOverhead + len(id.User) + len(id.Key)) }

func (l *ledger) countGate(g *gate, by int64) {
	if !g.Whole {
		l.charge(g.User, g.by, &holding{heldLimitKeys: 1, heldOtherBytes: gateBytes(g.gateID)}, by)
	}
}

// trackedKeys counts the gates of users and keys.
func (f *facts) trackedKeys() int64 { return int64(f.gates.Len() - f.limitDefs.Len()) }

// runGateTimers opens or forgets the gates that are due, and continues to apply changed numbers.
func (m *machine) runGateTimers() {
	if m.limitDefs.Len() == 0 {
		return
	}
	runDue(m, m.gateDues, m.wall, func(g *gate) int64 { return g.due }, func(g *gate) { m.updateGate(g.gateID, nil) })
	for _, name := range m.staleLimits.Keys() {
		m.renumberGates(name)
	}
}

// renumberGates applies a limit's numbers to its stale gates, as far as the batch's budget allows.
func (m *machine) renumberGates(name string) {
	def, _ := m.limitDefs.Get(name)
	next := &logv1.LimitRecord{Name: name, Settings: def.GetSettings()}
	var ids []gateID
	m.gates.Ascend(&gate{gateID: targetGate(name, def.GetStale())}, func(g *gate) bool {
		if g.Limit != name {
			return false
		}
		if m.batch.renumbered == mostTimers {
			next.Stale, m.batch.out.More = targetOf(g.gateID), true
			return false
		}
		m.batch.renumbered++
		ids = append(ids, g.gateID)
		return true
	})
	m.storeLimit(next)
	for _, id := range ids {
		m.updateGate(id, nil)
	}
}

// closesStale applies changed numbers to the gates of a pick, and reports whether that closed one.
func (m *machine) closesStale(j *scheduler.Job) bool {
	if m.staleLimits.Len() == 0 {
		return false
	}
	for _, id := range namedBy(j).gates(j.User) {
		m.updateGate(id, nil)
	}
	return !m.isAdmitted(j)
}

// isAdmitted reports whether all gates of a job are open.
func (m *machine) isAdmitted(j *scheduler.Job) bool {
	for _, id := range namedBy(j).gates(j.User) {
		if m.board.IsClosed(id) {
			return false
		}
	}
	return true
}

// shiftGates moves the times of all gates back with the wall clock, so that no wait gets longer.
func (m *machine) shiftGates(by int64) {
	shift := func(at *int64) {
		if *at != 0 && *at != far {
			*at = max(*at-by, min(m.wall, 1))
		}
	}
	for _, old := range m.gates.Items() {
		g := *old
		g.starts.refill(m.wall + by - g.filled)
		g.cost.refill(m.wall + by - g.filled)
		g.filled = m.wall
		shift(&g.paused)
		shift(&g.changed)
		shift(&g.taken)
		live := m.gateLive[g.gateID]
		m.replaceGate(live, &g)
		m.updateGate(g.gateID, nil)
	}
}

func targetGate(limit string, t *logv1.LimitTarget) gateID {
	return gateID{Limit: limit, User: t.GetUser(), Key: t.GetKey(), Whole: t == nil}
}

func targetOf(id gateID) *logv1.LimitTarget {
	if id.Whole {
		return nil
	}
	return &logv1.LimitTarget{User: id.User, Key: id.Key}
}
