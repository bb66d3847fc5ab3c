package transport

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// When a leader's process dies, its kernel closes its connections and refuses new ones. A follower
// that sees both asks the other voters, who check for themselves (witness.go). If a majority agrees,
// one of them starts the election without waiting for Raft's timers.
//
// This decides only when an election starts. Terms, votes and log comparison remain Raft's, and
// nothing relies on a leader lease, so a mistaken majority costs one election and nothing else.
// If the signal is missing, Raft's timers are still running.

const (
	// A dying process closes its sockets one by one, so a follower asks several times. The pause
	// doubles from the first value to the last.
	firstPollPause, lastPollPause = time.Millisecond, 128 * time.Millisecond
	// A node supports earlyBurst early elections in a row, and then one per earlyInterval.
	earlyBurst    = 3
	earlyInterval = time.Second
)

// tenure is a leader in one term.
type tenure struct {
	Leader raft.ServerID
	Term   uint64
}

// earlyElections is a node's state for elections that start before Raft's timers.
type earlyElections struct {
	eligible func() bool
	start    chan tenure // to the goroutine that passes requests to Raft

	mu       sync.Mutex
	term     uint64    // the last term whose leader this node found gone
	found    time.Time // when it last did
	refilled time.Time // when the whole burst is available again
}

// support records that the leader of a term is gone, unless that exceeds the rate limit.
func (e *earlyElections) support(term uint64) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	now := time.Now()
	if term != e.term {
		debt := max(e.refilled.Sub(now), 0)
		if debt > (earlyBurst-1)*earlyInterval {
			return false
		}
		e.term, e.refilled = term, now.Add(debt+earlyInterval)
	}
	e.found = now
	return true
}

// FoundGone reports whether this node has just found that the leader of a term is gone. Raft
// presents the election that follows as a leadership transfer.
func (t *Transport) FoundGone(term uint64) bool {
	t.early.mu.Lock()
	defer t.early.mu.Unlock()
	return t.early.term == term && time.Since(t.early.found) < earlyInterval
}

// watchLeader checks on the leader whenever a node's last Raft connection closes.
func (t *Transport) watchLeader() {
	for {
		select {
		case <-t.port.inbound.gone:
		case <-t.closing:
			return
		}
		if r := t.raft.Load(); r != nil {
			_, leader := r.LeaderWithID()
			t.checkLeader(tenure{leader, r.CurrentTerm()})
		}
	}
}

// checkLeader polls until there is an election, the leader reconnects, or Raft's timer expires.
func (t *Transport) checkLeader(of tenure) {
	for pause := firstPollPause; t.isOrphaned(of); pause = min(2*pause, lastPollPause) {
		var candidate raft.ServerID
		if own := t.observe(of); own.Gone {
			candidate = pickCandidate(t.poll(of, own))
		}
		if candidate == t.ownID() {
			select {
			case t.early.start <- of:
			case <-t.closing:
			}
			return
		}
		if candidate != "" {
			pause = lastPollPause // More questions would only slow its election down.
		}
		if !t.sleep(pause) {
			return
		}
	}
}

// isOrphaned reports whether this node is a voter that follows this leader and has no connection
// from it. Raft closes a connection only after handling its last request, so the log no longer
// changes, and all voters compare the same logs.
func (t *Transport) isOrphaned(of tenure) bool {
	r := t.raft.Load()
	_, leader := r.LeaderWithID()
	return leader != "" && leader == of.Leader && r.CurrentTerm() == of.Term && r.State() == raft.Follower &&
		!t.port.inbound.has(leader) && hasVote(r.GetConfiguration().Configuration(), t.ownID())
}

// pickCandidate returns the voter that should start the election, or "" without a quorum. It must be
// able to win: its log is at least as new as those of a quorum. Among those, an eligible node comes
// first, and then the newest log. Every voter picks the same one from the same reports.
func pickCandidate(agreeing []report, quorum int) raft.ServerID {
	if len(agreeing) < quorum {
		return ""
	}
	slices.SortFunc(agreeing, func(a, b report) int {
		return cmp.Or(a.Log.compare(b.Log), cmp.Compare(a.id, b.id))
	})
	for _, r := range slices.Backward(agreeing) {
		if r.Eligible && r.Log.compare(agreeing[quorum-1].Log) >= 0 {
			return r.id
		}
	}
	return agreeing[len(agreeing)-1].id
}

// startElection runs between two requests of other nodes, and checks again: Raft obeys TimeoutNow in
// any state and term.
func (t *Transport) startElection(of tenure) {
	if !t.isOrphaned(of) {
		return
	}
	t.logger.Warn("a majority of the voters found the leader's process gone: starting an election", "leader", of.Leader, "term", of.Term)
	t.ask(&raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}}, nil)
}

// inbound counts the open Raft connections by the node that made them.
type inbound struct {
	gone chan struct{} // signaled when a node's last connection closes

	mu   sync.Mutex
	open map[raft.ServerID]int
}

// add counts a connection until the returned function is called.
func (c *inbound) add(id raft.ServerID) (remove func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.open[id]++
	return sync.OnceFunc(func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.open[id]--; c.open[id] > 0 {
			return
		}
		delete(c.open, id)
		select {
		case c.gone <- struct{}{}:
		default:
		}
	})
}

func (c *inbound) has(id raft.ServerID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.open[id] > 0
}
