package cluster

import (
	"slices"
	"sync"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"

	"github.com/fairlane-scheduler/fairlane/fsm"
)

const (
	// mostChanges of the leader are remembered, the newest.
	mostChanges = 20
	// entriesAround a change have their times remembered: so many before and after.
	entriesAround = 50
	// aftermathMs is how long after a change lost claims and late fire times count as its effect. The lease of a worker that died
	// with the leader ends within this time.
	aftermathMs = 90_000
	// mostLate fire times of one change are remembered.
	mostLate = 20
)

// LeaderChange is what a change of the leader cost. Times are the machine's wall clock, in Unix ms.
type LeaderChange struct {
	Term uint64
	// Index is that of the new leader's first batch, FormerIndex that of the former leader's last one.
	Index, FormerIndex uint64
	AtMs, FormerMs     int64
	// LeaderID and FormerID; empty: this node did not run then.
	LeaderID, FormerID string
	Cause              ElectionCause
	// Claims lived before; Lost are those of them whose leases ended in the 90 s after it.
	Claims, Lost int
	// Late fire times of schedules were due before the new leader's first batch, and fired in the 90 s after it.
	Late []LateFire
	// Entries are the times of the batches around the change.
	Entries []int64

	formerTerm uint64
	newest     fsm.Fence // of the claims
}

// LateFire is one such fire time. User is that of the schedule's jobs.
type LateFire struct {
	Schedule, User string
	FireMs, AtMs   int64
	Job            fsm.JobID
}

// changes of the leader, as seen in the batches that this node applies. After a restart it knows those since its last snapshot.
type changes struct {
	term   uint64 // of the last batch; 0: there was none
	index  uint64
	wallMs int64
	recent []int64 // times of the last batches
	list   []*LeaderChange
}

// begin is called before a batch is applied to the state, and gives the change that it makes; nil: none.
func (c *changes) begin(term, index uint64, state *fsm.Machine) *LeaderChange {
	if c.term == 0 || term == c.term {
		return nil
	}
	return &LeaderChange{Term: term, Index: index, FormerIndex: c.index, FormerMs: c.wallMs, Claims: state.Totals().Claims,
		Entries: slices.Clone(c.recent), formerTerm: c.term, newest: state.LastFence()}
}

// applied notes a batch. change is what begin gave.
func (c *changes) applied(term uint64, change *LeaderChange, outcome *fsm.Outcome) {
	c.term, c.index, c.wallMs = term, outcome.Index, outcome.WallMs
	if len(c.recent) == entriesAround {
		c.recent = append(c.recent[:0], c.recent[1:]...)
	}
	c.recent = append(c.recent, outcome.WallMs)
	if change != nil {
		change.AtMs = outcome.WallMs
		if len(c.list) == mostChanges {
			c.list = slices.Delete(c.list, 0, 1)
		}
		c.list = append(c.list, change)
	}
	if len(c.list) > 0 {
		c.list[len(c.list)-1].follow(outcome)
	}
}

// follow a batch after the change.
func (c *LeaderChange) follow(outcome *fsm.Outcome) {
	if outcome.WallMs > c.AtMs+aftermathMs {
		return
	}
	if len(c.Entries) < 2*entriesAround {
		c.Entries = append(c.Entries, outcome.WallMs)
	}
	for i := range outcome.Events {
		switch e := &outcome.Events[i]; {
		case e.Kind == fsm.LeaseEnded && e.Fence <= c.newest:
			c.Lost++
		case e.Kind == fsm.ScheduleFired && e.Tick.GetFirstMs() < c.AtMs && e.Tick.GetLateMs() > 0 && len(c.Late) < mostLate &&
			e.Tick.GetReason() != logv1.TickReason_TICK_REASON_TRIGGER && e.Tick.GetReason() != logv1.TickReason_TICK_REASON_BACKFILL:
			c.Late = append(c.Late, LateFire{Schedule: e.Schedule, User: e.User, FireMs: e.Tick.GetFirstMs(), AtMs: outcome.WallMs, Job: e.Job})
		}
	}
}

// ElectionCause is why there was an election.
type ElectionCause int

const (
	// UnknownCause: this node did not run then.
	UnknownCause ElectionCause = iota
	// HandedOver by the former leader: it asked a node to take over.
	HandedOver
	// LeaderLost: its process died, or its heartbeats stopped.
	LeaderLost
)

// leaders by term, as this node heard of them.
type leaders struct {
	sync.Mutex
	byTerm map[uint64]election
	// candidacy is why this node stands for election, or did last.
	candidacy ElectionCause
}

type election struct {
	leader string
	cause  ElectionCause
}

// change what is known of a term's election.
func (l *leaders) change(term uint64, change func(*election)) {
	l.Lock()
	defer l.Unlock()
	if l.byTerm == nil {
		l.byTerm = make(map[uint64]election)
	}
	one := l.byTerm[term]
	change(&one)
	l.byTerm[term] = one
	if len(l.byTerm) > 4*mostChanges {
		oldest := term
		for t := range l.byTerm {
			oldest = min(oldest, t)
		}
		delete(l.byTerm, oldest)
	}
}

// stands records why this node is a candidate: the leader is lost, or it asked this node to take over.
func (l *leaders) stands(lost bool) {
	l.Lock()
	defer l.Unlock()
	l.candidacy = causeOf(lost)
}

// asked records why another node asked for a vote.
func (l *leaders) asked(term uint64, lost bool) {
	l.change(term, func(e *election) { e.cause = causeOf(lost) })
}

func causeOf(lost bool) ElectionCause {
	if lost {
		return LeaderLost
	}
	return HandedOver
}

// heard who leads a term. own: it is this node.
func (l *leaders) heard(term uint64, id string, own bool) {
	l.change(term, func(e *election) {
		if e.leader = id; own {
			e.cause = l.candidacy
		}
	})
}

func (l *leaders) of(term uint64) election {
	l.Lock()
	defer l.Unlock()
	return l.byTerm[term]
}

// LeaderChanges gives the changes of the leader that this node knows of, newest first.
func (n *Node) LeaderChanges() []LeaderChange {
	var list []LeaderChange
	n.View(func(*fsm.Machine) { // under its lock
		for _, c := range slices.Backward(n.machine.changes.list) {
			one := *c
			one.Late, one.Entries = slices.Clone(c.Late), slices.Clone(c.Entries)
			list = append(list, one)
		}
	})
	for i := range list {
		now := n.leaders.of(list[i].Term)
		list[i].LeaderID, list[i].Cause, list[i].FormerID = now.leader, now.cause, n.leaders.of(list[i].formerTerm).leader
	}
	return list
}
