package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// A disk is slow once its median log write has taken slowWrite for slowLooks in a row.
	slowWrite = 100 * time.Millisecond
	slowLooks = 10
	// A leader with a slow disk steps down only for a majority whose disks are fasterBy times faster.
	// Otherwise commits would still wait for a slow disk, and leadership could move in circles.
	fasterBy = 4
	// probeAfter is how long a cluster with a slow disk may be idle before it measures its disks again.
	probeAfter = 2 * time.Second
	// writesPerPause covers the longest pause of a working disk, in log writes: a new term, a
	// truncation and a rotation.
	writesPerPause = 30
)

// WriteTime returns how long a write of this node's log currently takes, or 0 if that is unknown.
func (n *Node) WriteTime() time.Duration {
	n.health.mu.Lock()
	defer n.health.mu.Unlock()
	return n.health.writes.Median
}

// Replaying reports whether this node has so many log entries to apply that another should lead.
func (n *Node) Replaying() bool { return n.wire.Replaying() }

// judgeWrites measures this node's disk and compares it with those of the other voters.
func (n *Node) judgeWrites(servers []raft.Server) {
	before, writes, h := n.slowDisk(), n.stores.Disk.RecentWrites(), &n.health
	h.mu.Lock()
	h.writes = writes
	if h.slow++; writes.Median < slowWrite {
		h.slow = 0
	}
	if h.outpaced++; h.slow == 0 || !h.majorityIsFaster(servers) {
		h.outpaced = 0
	}
	h.mu.Unlock()
	switch now := n.slowDisk(); {
	case now != "" && before == "":
		n.log.Warn("this node's disk is slow", "reason", now)
	case now == "" && before != "":
		n.log.Warn("this node's disk is no longer slow")
	}
}

// majorityIsFaster reports whether the other voters could commit much faster without this node. The
// caller holds mu, as for isFaster.
func (h *health) majorityIsFaster(servers []raft.Server) bool {
	balance := 0
	for _, server := range servers {
		if isVoter(server) && h.isFaster(string(server.ID)) {
			balance++
		} else if isVoter(server) {
			balance--
		}
	}
	return balance > 0
}

func (h *health) isFaster(id string) bool {
	other := h.heard[id]
	return other.WriteTime > 0 && other.WriteTime*fasterBy <= h.writes.Median && h.missed[id] == 0 && time.Since(other.at) <= heardAge
}

// slowDisk describes this node's disk if it is slow, and is empty otherwise.
func (n *Node) slowDisk() string {
	n.health.mu.Lock()
	defer n.health.mu.Unlock()
	if n.health.slow < slowLooks {
		return ""
	}
	return fmt.Sprintf("a log write in %s takes %v", n.config.DataDir, n.health.writes.Median.Round(time.Millisecond))
}

// outpaced returns why this leader should hand over to a voter with a faster disk, or "".
func (n *Node) outpaced() string {
	slow := n.slowDisk()
	if slow == "" {
		return ""
	}
	to, _ := n.heir(false)
	n.health.mu.Lock()
	defer n.health.mu.Unlock()
	if n.health.outpaced < slowLooks || !n.health.isFaster(string(to.ID)) {
		return ""
	}
	return slow + ", and a majority of the voters have faster disks"
}

// slowestWrite returns the longest current write time of any member, or 0 if no disk seems slow.
func (n *Node) slowestWrite() time.Duration {
	n.health.mu.Lock()
	defer n.health.mu.Unlock()
	slowest := max(n.health.writes.Median, n.health.writes.Last)
	for _, h := range n.health.heard {
		if time.Since(h.at) <= heardAge {
			slowest = max(slowest, h.WriteTime)
		}
	}
	if slowest < slowWrite {
		return 0
	}
	return slowest
}

// probeDisks makes an idle cluster write an empty batch if a disk seems slow. Without writes, that
// would be neither confirmed nor cleared.
func (l *leadership) probeDisks() {
	if l.node.slowestWrite() > 0 && time.Since(l.node.stores.Disk.RecentWrites().LastAt) >= probeAfter {
		l.requestBatch()
	}
}

// drainWrites prepares a transfer on slow disks, where a batch is nearly always in flight. That batch
// would get an unknown outcome, and the successor could not store it within Raft's time limit.
func (n *Node) drainWrites(ctx context.Context, successor raft.ServerID) (resume func()) {
	slowest := n.slowestWrite()
	if slowest == 0 {
		return func() {}
	}
	ctx, cancel := context.WithTimeout(ctx, 3*slowest)
	defer cancel()
	paused, resumed := make(chan struct{}), make(chan struct{})
	go func() {
		n.proposing.Lock()
		defer n.proposing.Unlock()
		close(paused)
		<-resumed
	}()
	select {
	case <-paused:
	case <-ctx.Done():
	}
	for ctx.Err() == nil && (n.wire.Contact(successor).LastIndex < n.raft.LastIndex() || n.wire.Stalled(successor) > 0) {
		time.Sleep(leaderLook)
	}
	return func() { close(resumed) }
}
