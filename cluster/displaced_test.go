package cluster

import (
	"errors"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
)

// startAt starts a node with this data directory at a Raft address, and registers it with the leader.
func (w *world) startAt(dir string, address raft.ServerAddress) *Node {
	w.t.Helper()
	c := w.config(dir)
	c.RaftListen = string(address)
	n := w.start(c)
	w.nodes = append(w.nodes, n)
	w.join(n)
	return n
}

func (w *world) stop(n *Node) {
	w.close(n)
	w.drop(n)
}

func (w *world) untilVoter(id string, want bool) {
	w.t.Helper()
	w.until("a node's vote to change", func() bool { m, in := w.member(id); return in && m.Voter == want })
}

// A node that was replaced at its address stops counting long before DeadAfter, so that five nodes
// survive the loss of two. If it had only moved, it gets its vote back.
func TestDisplacedVoterIsDemoted(t *testing.T) {
	w := newWorld(t, raftstore.WAL, 3, func(c *Config) { c.Timing.DeadAfter = time.Hour })
	w.untilRules()
	leader, old := w.leader(), w.followers()[0]
	w.stop(old)
	w.startAt(t.TempDir(), old.wire.LocalAddr())
	w.untilVoter(old.ID(), false)

	extra := []*Node{w.open(t.TempDir(), false), w.open(t.TempDir(), false)}
	for _, n := range extra {
		w.join(n)
	}
	w.until("five voters", func() bool { return w.voters() == 5 })
	for _, n := range extra {
		w.close(n)
	}
	w.propose(leader, checkpoint())

	back := w.open(old.config.DataDir, false)
	w.join(back)
	w.untilVoter(old.ID(), true)
	w.until("its successor to be forgotten", func() bool { return leader.record(old.ID()).GetSuccessor() == "" })
}

// The demoted node is removed once it counts as dead, also if an operator promoted its successor.
func TestDisplacedNodeIsRemoved(t *testing.T) {
	w := newWorld(t, raftstore.WAL, 3, func(c *Config) { c.Timing.PromoteAfter, c.Timing.DeadAfter = time.Second, 4*time.Second })
	w.untilRules()
	old := w.followers()[0]
	w.stop(old)
	successor := w.startAt(t.TempDir(), old.wire.LocalAddr())
	w.until("the promotion", func() bool {
		_, err := w.leader().PromoteNode(w.limit(hangLimit), successor.ID(), 0)
		return err == nil
	})
	w.until("the removal", func() bool { return w.leader().wasRemoved(old.ID()) })
	if members := w.leader().Status().Members; len(members) != 3 || w.voters() != 3 {
		t.Errorf("the members are %v", members)
	}
}

// A voter whose address another member took has no successor, so it keeps its vote however long it
// takes to return.
func TestSwappedVotersStay(t *testing.T) {
	w := newWorld(t, raftstore.WAL, 5, func(c *Config) { c.Timing.DeadAfter = time.Millisecond })
	w.untilRules()
	leader, a, b := w.leader(), w.followers()[0], w.followers()[1]
	w.stop(a)
	w.stop(b)
	w.startAt(a.config.DataDir, b.wire.LocalAddr())
	w.until("the other voter to be missed", func() bool { return !leader.answers(raft.ServerID(b.ID())) })
	if m, _ := w.member(b.ID()); !m.Voter || m.RaftAddress != string(nowhereOf(raft.ServerID(b.ID()))) {
		t.Fatalf("the displaced voter is %+v", m)
	}
	w.startAt(b.config.DataDir, a.wire.LocalAddr())
	if w.voters() != 5 {
		t.Errorf("the members are %v", leader.Status().Members)
	}
}

// A voter that responded a moment ago and is gone now does not make a change safe.
func TestChangeRightAfterAFailureIsRefused(t *testing.T) {
	w := newWorld(t, raftstore.WAL, 3, nil)
	w.untilRules()
	leader, gone, other := w.leader(), w.followers()[0], w.followers()[1]
	w.propose(leader, checkpoint())
	w.sameDigests()
	w.stop(gone)
	_, err := leader.RemoveNode(w.limit(hangLimit), other.ID(), 0)
	if _, unsafe := errors.AsType[*UnsafeChangeError](err); !unsafe {
		t.Fatalf("the removal returned %v", err)
	}
	w.propose(leader, checkpoint())
}
