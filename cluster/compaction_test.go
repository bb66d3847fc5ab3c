package cluster

import (
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
)

// TestWhenSnapshotsAreDue applies 4 GiB of log in entries of 1 MiB. Sizes are in MiB.
func TestWhenSnapshotsAreDue(t *testing.T) {
	for name, c := range map[string]struct {
		state     func(log int64) int64
		snapshots int
	}{
		"a small state":      {func(int64) int64 { return 1 }, 15},
		"a full state":       {func(int64) int64 { return 1024 }, 3},
		"a backlog":          {func(log int64) int64 { return log }, 0},
		"a state that fills": {func(log int64) int64 { return min(log, 900) }, 4},
	} {
		compaction, entry, snapshots := newCompaction(Config{}), &raft.Log{Data: make([]byte, 1<<20)}, 0
		compaction.reset(c.state(0) << 20)
		for entry.Index = 1; entry.Index <= 4096; entry.Index++ {
			state, asked := c.state(int64(entry.Index))<<20, len(compaction.due) > 0
			if asked {
				<-compaction.due
			}
			if compaction.applied(entry, state); asked { // Raft applies one more entry before it starts.
				compaction.reset(state)
				snapshots++
			}
		}
		if kept := 4096 - compaction.expired.Load(); snapshots != c.snapshots || kept < 128 || kept > 144 {
			t.Errorf("%s: %d snapshots, want %d; followers get the last %d MiB", name, snapshots, c.snapshots, kept)
		}
	}
	compaction := newCompaction(Config{})
	compaction.reset(1 << 30)
	if compaction.applied(&raft.Log{}, 0); len(compaction.due) == 0 {
		t.Error("a large snapshot stays after all jobs were deleted")
	}
}

// With testLogDivisor, a snapshot is due after 32 of churn's entries, and 16 stay for followers.
const testLogDivisor, churnBytes = 256, 32 << 10

// churn adds entries to the log, and nothing but the first job to the state.
func (w *world) churn(entries int) {
	for range entries {
		c := upload("", 0, "", churnBytes)
		c.GetEnqueue().GetJobs()[0].IdempotencyKey = "the same job"
		w.propose(w.leader(), c)
	}
}

func logBytesOf(n *Node) (bytes int) {
	first, _ := n.stores.Log.FirstIndex()
	last, _ := n.stores.Log.LastIndex()
	for index := first; index <= last; index++ {
		var entry raft.Log
		if n.stores.Log.GetLog(index, &entry) == nil {
			bytes += len(entry.Data)
		}
	}
	return bytes
}

// TestLogIsLimitedInBytes: far fewer entries than Raft would keep.
func TestLogIsLimitedInBytes(t *testing.T) {
	beside(t)
	for _, store := range everyStore {
		t.Run(store, func(t *testing.T) {
			w := newWorld(t, store, 1, func(c *Config) { c.logDivisor = testLogDivisor })
			n := w.nodes[0]
			for range 3 {
				before := n.snapshotIndex()
				w.churn(36)
				w.until("a snapshot", func() bool { return n.snapshotIndex() > before })
			}
			w.until("the log to shrink, and the snapshot before it to go", func() bool {
				snapshots, _ := filepath.Glob(filepath.Join(n.config.DataDir, "snapshots", "*"))
				return logBytesOf(n) < 36*churnBytes && len(snapshots) == 1
			})
			w.close(n)
			w.nodes[0] = w.reopen(n)
			if jobs, _ := jobsOf(w.leader()); jobs != 1 {
				t.Errorf("%d jobs after a restart", jobs)
			}
		})
	}
}

// TestFollowerCatchesUpFromTrailingBytes: it needs a snapshot only after it has missed more than those.
// raft-wal would still serve deleted entries from the one segment of so small a log.
func TestFollowerCatchesUpFromTrailingBytes(t *testing.T) {
	w := newWorld(t, raftstore.Bolt, 3, func(c *Config) { c.logDivisor = testLogDivisor })
	leader := w.leader()
	for _, missed := range []int{10, 24} {
		w.churn(18)
		w.sameDigests()
		w.close(w.nodes[2])
		first, _ := leader.stores.Log.FirstIndex()
		w.churn(missed)
		if err := await(w.limit(hangLimit), leader.raft.Snapshot()); err != nil {
			t.Fatal(err)
		}
		w.until("the leader to trim its log", func() bool {
			now, _ := leader.stores.Log.FirstIndex()
			return now > first && now > leader.machine.compaction.expired.Load()
		})
		w.nodes[2] = w.reopen(w.nodes[2])
		w.until("the follower to catch up", func() bool { return w.nodes[2].machine.applied() >= leader.machine.applied() })
		first, _ = w.nodes[2].stores.Log.FirstIndex()
		if installed := first == 0 || first > leader.snapshotIndex(); installed != (missed > 16) {
			t.Errorf("after %d missed entries, the follower received a snapshot: %v", missed, installed)
		}
	}
}

// TestLogStaysWhileSnapshotIsSent: its receiver needs the entries that follow it.
func TestLogStaysWhileSnapshotIsSent(t *testing.T) {
	w := newWorld(t, raftstore.WAL, 1, func(c *Config) { c.logDivisor = testLogDivisor })
	w.churn(20)
	n := w.leader()
	before := n.expiredIndex()
	n.wire.Sending.Add(1)
	if during := n.expiredIndex(); before == 0 || during != 0 {
		t.Errorf("the log expires up to %d, and up to %d while a snapshot is sent", before, during)
	}
}
