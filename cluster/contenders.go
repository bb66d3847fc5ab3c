package cluster

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tidwall/btree"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// A finish frees a concurrency limit, and its next claim would retake the limit in the same entry,
// before any parked claim could be woken. One worker would then keep the limit for as long as it has
// jobs. So the leader puts a parked claim that can use the freed limit ahead of that finish. Finishes
// are applied first in any case. Lanes take turns at this, however many claims each has parked.

const (
	// maxContenders are looked at for one finish. Those then go to the back, so that all are reached.
	maxContenders = 256
	// maxContenderLooks bounds the same work for one batch.
	maxContenderLooks = 4 * maxContenders
	// queuesPerLook of an opening count as one look.
	queuesPerLook = 4
)

// contender is a lane with parked claims, under one name of its chain.
type contender struct {
	name string
	turn uint64 // when the lane last had a freed limit; 0: never
	age  uint64 // of the claim with which it was parked
	lane *parkedLane
}

func compareTurns(a, b contender) int {
	return cmp.Or(cmp.Compare(a.turn, b.turn), cmp.Compare(a.age, b.age))
}

func contenderLess(a, b contender) bool {
	return cmp.Or(strings.Compare(a.name, b.name), compareTurns(a, b)) < 0
}

// contenders is built when a limit is first freed, so a cluster without limits does not pay for it.
// Guarded by leadership.mu.
type contenders struct {
	index *btree.BTreeG[contender] // nil: not built
	// turns outlive parked claims, because a worker that polls parks a new claim every few seconds.
	turns    map[fsm.SessionID]map[uint32]uint64
	lastTurn uint64
}

func (c *contenders) of(x *parkedLane, name string) contender {
	return contender{name: name, turn: c.turns[x.ref.Session][x.ref.Lane], age: x.parkedAge, lane: x}
}

func (c *contenders) add(x *parkedLane) {
	if c.index != nil {
		for _, name := range x.offer.Chain {
			c.index.Set(c.of(x, name))
		}
	}
}

func (c *contenders) remove(x *parkedLane) {
	if c.index != nil {
		for _, name := range x.offer.Chain {
			c.index.Delete(c.of(x, name))
		}
	}
}

// forgetEnded drops the turns of the sessions that a batch ended.
func (l *leadership) forgetEnded(events []fsm.Event) {
	if len(l.contenders.turns) == 0 {
		return
	}
	for i := range events {
		if e := &events[i]; e.Kind == fsm.SessionEnded || e.Kind == fsm.SessionReplaced {
			for _, x := range l.sessions[e.Session] {
				l.contenders.remove(x)
			}
			delete(l.contenders.turns, e.Session)
		}
	}
}

// sendBack gives a lane the last turn.
func (l *leadership) sendBack(ref fsm.LaneRef) {
	c := &l.contenders
	if x := l.lane(ref); x != nil {
		c.remove(x)
		defer c.add(x)
	}
	if c.turns[ref.Session] == nil {
		c.turns[ref.Session] = make(map[uint32]uint64)
	}
	c.lastTurn++
	c.turns[ref.Session][ref.Lane] = c.lastTurn
}

func (l *leadership) buildContenders() {
	if l.contenders.index != nil {
		return
	}
	l.contenders.index = btree.NewBTreeGOptions(contenderLess, btree.Options{NoLocks: true})
	l.contenders.turns = make(map[fsm.SessionID]map[uint32]uint64)
	for _, lanes := range l.sessions {
		for _, x := range lanes {
			l.contenders.add(x)
		}
	}
}

// wakeContenders returns one parked claim for each claim that the batch ends, if another lane can use
// what that frees, and one for each limit that its timers open.
func (l *leadership) wakeContenders(m *fsm.Machine, b *batch) (claims []*pending) {
	if len(l.byAge) == 0 || !m.Contended() {
		return nil
	}
	looks := maxContenderLooks
	wakeFor := func(o fsm.Opening) {
		if len(l.byAge) == 0 || looks <= 0 {
			return
		}
		l.buildContenders()
		looks -= len(o.Queues) / queuesPerLook
		x := l.nextContender(m, &o, &looks)
		if x == nil {
			return
		}
		l.sendBack(x.ref)
		if o.Lane != (fsm.LaneRef{}) {
			l.sendBack(o.Lane)
		}
		p := x.oldest()
		l.unpark(p)
		p.finder = x.ref
		l.depart(b, p) // even into a full batch: there is at most one for each opening
		claims = append(claims, p)
	}
	wake := func(session, fence uint64) {
		if len(l.byAge) == 0 || looks <= 0 {
			return
		}
		if o, opens := m.Opens(fsm.SessionID(session), fsm.Fence(fence)); opens {
			wakeFor(o)
		}
	}
	for _, o := range m.DueOpenings(l.node.config.Clock.WallMillis()) {
		wakeFor(o)
	}
	for _, p := range b.pending {
		switch op := p.command.GetOp().(type) {
		case *logv1.Command_Finish:
			wake(op.Finish.GetSession(), op.Finish.GetFence())
		case *logv1.Command_Release:
			for _, fence := range op.Release.GetFences() {
				wake(op.Release.GetSession(), fence)
			}
		}
	}
	return claims
}

// nextContender returns the lane whose turn it is among those that can use the opening, or nil.
func (l *leadership) nextContender(m *fsm.Machine, o *fsm.Opening, looks *int) *parkedLane {
	var best contender
	var useless []fsm.LaneRef
	// consider reports whether lanes with later turns are still of interest.
	consider := func(c contender) bool {
		switch {
		case best.lane != nil && compareTurns(best, c) <= 0, len(useless) == maxContenders:
			return false
		case c.lane.ref == o.Lane:
			return true
		}
		if *looks--; m.CouldUse(o, c.lane.ref) {
			best = c
			return false
		}
		useless = append(useless, c.lane.ref)
		return true
	}
	for _, ref := range o.Holders {
		if x := l.lane(ref); x != nil {
			consider(l.contenders.of(x, ""))
		}
	}
	if best.lane != nil {
		return best.lane
	}
	if o.Shared {
		for _, x := range l.sessions[o.Lane.Session] {
			consider(l.contenders.of(x, ""))
		}
	}
	if len(o.Queues) > 0 {
		for _, name := range append(o.Queues, scheduler.Any) {
			l.contenders.index.Ascend(contender{name: name}, func(c contender) bool { return c.name == name && consider(c) })
		}
	}
	if len(useless) == maxContenders {
		for _, ref := range useless {
			l.sendBack(ref)
		}
	}
	return best.lane
}

// putAhead moves the claims that were woken for a limit or for their lane ahead of the first finish
// that claims too. It returns the other claims, which go last.
func (b *batch) putAhead(claims []*pending) []*pending {
	isAhead := func(p *pending) bool { return p.hasFinder() || p.wish.Any }
	if !slices.ContainsFunc(claims, isAhead) {
		return claims
	}
	at := slices.IndexFunc(b.pending, func(p *pending) bool { return p.command.GetFinish().GetNext() != nil })
	if at < 0 {
		return claims
	}
	var ahead, rest []*pending
	for _, p := range claims {
		if isAhead(p) {
			ahead = append(ahead, p)
		} else {
			rest = append(rest, p)
		}
	}
	b.pending = slices.Insert(b.pending, at, ahead...)
	return rest
}
