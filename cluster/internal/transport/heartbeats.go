package transport

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/internal/beat"
)

// heartbeatsPerTimeout go to a follower in the time after which it would stand for election.
const heartbeatsPerTimeout = 3

// heartbeats sends those to all followers at the same moments, together with the node's other periodic
// work. Raft would send each at a random time, 5 to 10 times in each timeout.
type heartbeats struct {
	mu   sync.Mutex
	last map[raft.ServerID]time.Time
}

// wait delays a heartbeat until the next beat, unless that is more than every after the previous
// heartbeat. It returns early when done is closed.
func (h *heartbeats) wait(id raft.ServerID, every time.Duration, done <-chan struct{}) {
	h.mu.Lock()
	now := time.Now()
	due := now
	if left, until := h.last[id].Add(every).Sub(now), beat.Until(every); until <= left+time.Millisecond {
		due = now.Add(min(left, until))
	}
	if h.last == nil {
		h.last = make(map[raft.ServerID]time.Time)
	}
	h.last[id] = due
	h.mu.Unlock()
	if !due.After(now) {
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
