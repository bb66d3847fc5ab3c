package cluster

import "time"

// LostLeaderContact returns when this node last heard from the leader that it lost most recently, or
// the zero time.
func (n *Node) LostLeaderContact() time.Time {
	if contact := n.lostContact.Load(); contact != nil {
		return *contact
	}
	return time.Time{}
}

// Term returns this node's current Raft term.
func (n *Node) Term() uint64 { return n.raft.CurrentTerm() }

// HasUnreachableMember reports whether another member failed its latest health check.
func (n *Node) HasUnreachableMember() bool {
	n.health.mu.Lock()
	defer n.health.mu.Unlock()
	return len(n.health.missed) > 0
}
