package transport

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// Raft's main goroutine overwrites a follower's address under a lock, but the goroutine that replicates
// to the follower reads it without the lock while it handles a response (hashicorp/raft #681). So the
// transport keeps the two apart. Handling a response lasts until that goroutine next calls the
// transport: with more entries, or to ask for a pipeline.

const (
	// maxHold bounds how long a follower's responses are withheld. Raft accepts a membership change only
	// when the previous one is committed, and that may need this very follower.
	maxHold  = 2 * time.Second
	holdPoll = time.Millisecond
)

// Readdress changes the address of a member. Its suffrage stays the same; an unknown node is added
// as a non-voter. prevIndex is as for raft.AddNonvoter. Calls must not overlap.
//
// If Raft does not accept a member's new address within maxHold, the future fails with
// raft.ErrEnqueueTimeout and nothing is changed. Pause before a retry, so that the follower can
// make progress.
func (t *Transport) Readdress(id raft.ServerID, address raft.ServerAddress, prevIndex uint64) raft.IndexFuture {
	node := t.raft.Load()
	if !slices.ContainsFunc(node.GetConfiguration().Configuration().Servers, func(s raft.Server) bool { return s.ID == id }) {
		return node.AddNonvoter(id, address, prevIndex, 0) // Raft has no address to overwrite.
	}

	held := make(chan struct{})
	t.replicas.update(id, func(r *replica) { r.held = held })
	defer close(held)
	defer t.replicas.update(id, func(r *replica) { r.held = nil })

	deadline := time.Now().Add(maxHold)
	for t.isHandling(id) {
		switch {
		case node.State() != raft.Leader:
			return refusedChange{raft.ErrNotLeader}
		case time.Now().After(deadline):
			return refusedChange{raft.ErrEnqueueTimeout}
		case !t.sleep(holdPoll):
			return refusedChange{raft.ErrRaftShutdown}
		}
	}
	change := node.AddNonvoter(id, address, prevIndex, max(time.Until(deadline), holdPoll))
	// If the main goroutine has taken the change, it has made it by the time it refuses this request.
	// Raft has no other call that only waits for that goroutine.
	_ = node.BootstrapCluster(raft.Configuration{}).Error()
	return change
}

// refusedChange is the future of a change that never reached Raft.
type refusedChange struct{ err error }

func (c refusedChange) Error() error  { return c.err }
func (c refusedChange) Index() uint64 { return 0 }

func (t *Transport) isHandling(id raft.ServerID) (handling bool) {
	t.replicas.update(id, func(r *replica) { handling = r.handling })
	return handling
}

// beginHandling returns when Raft may handle a follower's response.
func (t *Transport) beginHandling(id raft.ServerID) {
	for {
		var held <-chan struct{}
		t.replicas.update(id, func(r *replica) { held, r.handling = r.held, r.held == nil })
		if held == nil {
			return
		}
		<-held
	}
}

func (t *Transport) endHandling(id raft.ServerID) {
	t.replicas.update(id, func(r *replica) { r.handling = false })
}
