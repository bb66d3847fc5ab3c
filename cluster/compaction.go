package cluster

import (
	"cmp"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// Raft limits its log in entries, and an entry can have hundreds of kilobytes. This file limits the
// log in bytes: it decides when a snapshot is due, and how much of the log before it stays.

const (
	// minSnapshotGain is the least that a snapshot must replace, so that a small state is not written
	// again and again.
	minSnapshotGain = 256 << 20
	// trailingBytes of the newest entries stay for followers, even if a snapshot covers them.
	trailingBytes = 128 << 20
	// trailingMarks is the number of steps in which those bytes are measured.
	trailingMarks = 8
)

// compaction measures the applied log. Except where noted, only Raft's goroutine for the state
// machine uses it.
type compaction struct {
	// due is signaled when a snapshot is needed. Any goroutine may signal it.
	due chan struct{}
	// expired is an index that the trailing bytes follow, or 0. Any goroutine may read it.
	expired atomic.Uint64

	fixed             uint64 // Timing.SnapshotBytes
	minGain, trailing int64

	snapshot int64    // the estimated size of the last snapshot
	log      int64    // bytes since that snapshot
	marks    []uint64 // the indexes at which the latest steps ended, oldest first
	step     int64    // bytes since the last mark
}

func newCompaction(c Config) *compaction {
	scale := cmp.Or(c.logDivisor, 1)
	return &compaction{
		due: make(chan struct{}, 1), fixed: c.Timing.SnapshotBytes,
		minGain: minSnapshotGain / scale, trailing: trailingBytes / scale,
	}
}

// applied counts an entry, after which a snapshot of the state would have stateBytes.
func (c *compaction) applied(entry *raft.Log, stateBytes int64) {
	c.log += int64(len(entry.Data))
	if c.needsSnapshot(stateBytes) {
		poke(c.due)
	}
	if c.step += int64(len(entry.Data)); c.step < c.trailing/trailingMarks {
		return
	}
	if c.marks, c.step = append(c.marks, entry.Index), 0; len(c.marks) > trailingMarks {
		c.expired.Store(c.marks[0])
		c.marks = slices.Delete(c.marks, 0, 1)
	}
}

// needsSnapshot reports whether the log, and what the state has lost since the last snapshot, are
// larger than the state. So a snapshot never writes more than it replaces, and a restart loads at
// most twice the size of a large state.
func (c *compaction) needsSnapshot(stateBytes int64) bool {
	if c.fixed > 0 {
		return uint64(c.log) > c.fixed
	}
	return c.log+max(0, c.snapshot-stateBytes) > max(stateBytes, c.minGain)
}

// reset starts counting from a snapshot that is being taken or was restored.
func (c *compaction) reset(stateBytes int64) {
	c.snapshot, c.log = stateBytes, 0
	select {
	case <-c.due: // Entries that were applied while Raft was asked would cause a second snapshot.
	default:
	}
}

// snapshotWhenDue takes the snapshots that compaction asks for, until the node stops.
func (n *Node) snapshotWhenDue() {
	for {
		select {
		case <-n.life.Done():
			return
		case <-n.machine.compaction.due:
		}
		err := await(n.life, n.raft.Snapshot())
		if err != nil && n.life.Err() == nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) {
			n.log.Error("snapshot failed", "error", err)
		}
	}
}

// expiredIndex returns the index up to which followers no longer get the log, or 0. Nothing expires
// while a follower is catching up: under heavy load, it might need one snapshot after another.
func (n *Node) expiredIndex() uint64 {
	catchingUp := func(s raft.Server) bool {
		return n.wire.Stalled(s.ID) > healthLook && time.Since(n.wire.Contact(s.ID).Answered) < 2*healthLook
	}
	if n.IsLeader() && (n.wire.Sending.Load() > 0 || slices.ContainsFunc(n.servers(), catchingUp)) {
		return 0
	}
	return n.machine.compaction.expired.Load()
}
