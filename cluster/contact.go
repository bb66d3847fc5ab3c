package cluster

import "time"

// LastContact returns when this node last heard from a leader or granted a vote, or the zero time.
func (n *Node) LastContact() time.Time { return n.raft.LastContact() }

// Term returns this node's current Raft term.
func (n *Node) Term() uint64 { return n.raft.CurrentTerm() }

// HasUnreachableMember reports whether another member failed its latest health check.
func (n *Node) HasUnreachableMember() bool {
	n.health.mu.Lock()
	defer n.health.mu.Unlock()
	return len(n.health.missed) > 0
}
