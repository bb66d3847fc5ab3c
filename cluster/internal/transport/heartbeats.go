package transport

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// heartbeatsPerTimeout go to a follower in the time after which it would stand for election.
const heartbeatsPerTimeout = 3

// heartbeats lets those to all followers go out at the same moment. raft sends one to each follower
// at random times, 5 to 10 in each time-out: most of what an idle cluster costs is that its machines
// wake up for them.
type heartbeats struct {
	mu   sync.Mutex
	last map[raft.ServerID]time.Time
	next time.Time // when the one goes out that waits now, or waited last
}

// wait before a heartbeat goes to a node, until done is closed. It is sent so long after the last one
// to the same node, or earlier if another one is.
func (h *heartbeats) wait(id raft.ServerID, every time.Duration, done <-chan struct{}) {
	h.mu.Lock()
	now := time.Now()
	due := h.last[id].Add(every)
	switch {
	case due.Before(now):
		due = now
	case h.next.After(now) && h.next.Before(due):
		due = h.next
	default:
		h.next = due
	}
	if h.last == nil {
		h.last = make(map[raft.ServerID]time.Time)
	}
	h.last[id] = due
	h.mu.Unlock()
	if due == now {
		return
	}
	timer := time.NewTimer(due.Sub(now))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-done:
	}
}

// isHeartbeat tells whether a request only says that its leader is there.
func isHeartbeat(r *raft.AppendEntriesRequest) bool {
	return r.PrevLogEntry == 0 && len(r.Entries) == 0 && r.LeaderCommitIndex == 0
}
