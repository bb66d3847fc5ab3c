package cluster

import "time"

// LastContact returns when this node last heard from a leader or granted a vote, or the zero time.
func (n *Node) LastContact() time.Time { return n.raft.LastContact() }
