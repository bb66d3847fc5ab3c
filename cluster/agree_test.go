package cluster

import (
	"bytes"
	"errors"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
)

// A node comes back with a long tail of entries that the others never had, and gets a snapshot of an index inside that tail: it follows on
// (hashicorp/raft #697).
func TestSnapshotInsideADivergentTail(t *testing.T) {
	for _, store := range logStores(t) {
		t.Run(store, func(t *testing.T) {
			w := newWorld(t, store, 3, func(c *Config) { c.Timing.TrailingLogs = 1 })
			old := w.leader()
			w.propose(old, enqueue(1))
			var others []*Node
			for _, n := range w.nodes {
				if n != old {
					others = append(others, n)
					w.close(n)
				}
			}
			w.close(old)
			end := addTail(t, old.config, 200)
			w.nodes = []*Node{w.reopen(others[0]), w.reopen(others[1])}
			leader := w.leader()
			for range 20 {
				w.propose(leader, enqueue(1))
			}
			if err := await(w.limit(hangLimit), leader.raft.Snapshot()); err != nil {
				t.Fatal(err)
			}
			if index := w.propose(leader, checkpoint()).GetIndex(); index >= end {
				t.Fatalf("the others are at %d, the tail ends at %d: it is not inside", index, end)
			}
			back := w.reopen(old)
			w.nodes = append(w.nodes, back)
			w.propose(leader, enqueue(1))
			w.sameDigests()
			w.close(back) // and it is whole on its disk
			w.nodes[2] = w.reopen(back)
			w.propose(w.leader(), enqueue(1))
			w.sameDigests()
		})
	}
}

// addTail adds entries to the log of a stopped node, as if it had led without reaching the others. It
// returns the last index.
func addTail(t *testing.T, c Config, entries uint64) uint64 {
	t.Helper()
	stores, err := raftstore.OpenToRecover(c.stores(func(err error) { t.Error(err) }))
	if err != nil {
		t.Fatal(err)
	}
	var last raft.Log
	end, err := stores.Log.LastIndex()
	if err == nil {
		err = stores.Log.GetLog(end, &last)
	}
	for range entries {
		end++
		err = errors.Join(err, stores.Log.StoreLog(&raft.Log{Index: end, Term: last.Term, Type: raft.LogCommand, Data: []byte("nobody else has this")}))
	}
	if err := errors.Join(err, stores.Close()); err != nil {
		t.Fatal(err)
	}
	return end
}

// The log of a node goes on behind a restored state without a gap, also when an older version left one.
func TestRestoreLeavesNoGap(t *testing.T) {
	for _, store := range logStores(t) {
		t.Run(store, func(t *testing.T) {
			w := newWorld(t, store, 1, nil)
			w.named()
			w.propose(w.leader(), enqueueIn(5))
			whole, _ := w.save(w.leader())
			if _, err := w.leader().Restore(w.limit(hangLimit), bytes.NewReader(whole), ""); err != nil {
				t.Fatal(err)
			}
			w.sameEverywhere(5, w.epoch())
			log := w.nodes[0].stores.Log
			noGap(t, log)
			w.close(w.nodes[0])
			if store == raftstore.WAL {
				return // It takes no entry that leaves a gap.
			}
			bolt, err := boltLog(w.nodes[0].config.DataDir)
			if err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(bolt.StoreLog(&raft.Log{Index: 1, Term: 1}), bolt.Close()); err != nil {
				t.Fatal(err)
			}
			w.nodes[0] = w.reopen(w.nodes[0])
			noGap(t, w.nodes[0].stores.Log)
		})
	}
}

func (w *world) epoch() uint32 {
	_, epoch := jobsOf(w.leader())
	return epoch
}

func noGap(t *testing.T, log *raftstore.Log) {
	t.Helper()
	first, _ := log.FirstIndex()
	last, _ := log.LastIndex()
	if last == 0 {
		t.Fatal("the log is empty")
	}
	for i := first; i <= last; i++ {
		if err := log.LogStore.GetLog(i, new(raft.Log)); err != nil {
			t.Errorf("entry %d of %d to %d: %v", i, first, last, err)
		}
	}
}
