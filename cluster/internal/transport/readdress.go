package transport

import (
	"sync"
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
func (t *Transport) Readdress(id raft.ServerID, address raft.ServerAddress, prevIndex uint64) raft.IndexFuture {
	held := make(chan struct{})
	t.replicas.update(id, func(r *replica) { r.held = held })
	release := sync.OnceFunc(func() {
		t.replicas.update(id, func(r *replica) { r.held = nil })
		close(held)
	})
	defer release()
	defer time.AfterFunc(maxHold, release).Stop()

	node := t.raft.Load()
	for node.State() == raft.Leader && t.holdAwaitsHandler(id) && t.sleep(holdPoll) {
	}
	change := node.AddNonvoter(id, address, prevIndex, 0)
	// The main goroutine has taken the change, and has made it by the time it refuses this request.
	// Raft has no other call that only waits for that goroutine.
	_ = node.BootstrapCluster(raft.Configuration{}).Error()
	return change
}

func (t *Transport) holdAwaitsHandler(id raft.ServerID) (waits bool) {
	t.replicas.update(id, func(r *replica) { waits = r.held != nil && r.handling })
	return waits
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
