package cluster

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// TestReadLog: the log of a running node and of a stopped one say the same, from the first entry, a configuration, to the last.
func TestReadLog(t *testing.T) {
	for _, store := range logStores(t) {
		t.Run(store, func(t *testing.T) {
			w := newWorld(t, store, 1, nil)
			n := w.nodes[0]
			ctx := w.limit(hangLimit)
			at := w.propose(n, checkpoint()).GetIndex()
			page, err := n.ReadLog(ctx, 1, raftstore.MostLogEntries, 0)
			if err != nil || page.First != 1 || page.Last < at || page.Commit < at || uint64(len(page.Entries)) != page.Last {
				t.Fatalf("%v: %d entries, %+v", err, len(page.Entries), page)
			}
			types := map[string]int{}
			for i, e := range page.Entries {
				types[e.Type]++
				if e.Index != uint64(i+1) || !e.Committed && e.Index <= at || e.Term == 0 {
					t.Fatalf("entry %d is %+v", i, e)
				}
			}
			if members, err := raftstore.ConfigurationMembers(page.Entries[0].Data); err != nil || len(members) != 1 || members[0].ID != n.ID() || !members[0].Voter {
				t.Fatal(members, err)
			}
			if _, err := raftstore.ConfigurationMembers([]byte{1, 2, 3}); err == nil {
				t.Fatal("a configuration of nonsense was read")
			}
			batch := &logv1.Batch{}
			entry := page.Entries[at-1]
			err = proto.Unmarshal(entry.Data, batch)
			marked := slices.ContainsFunc(batch.GetCommands(), func(c *logv1.Command) bool { return c.GetCheckpoint() != nil })
			if err != nil || !marked || time.Since(entry.At) > time.Minute {
				t.Fatal(batch, entry.At, err)
			}
			if types["configuration"] == 0 || types["noop"] == 0 || types["barrier"] == 0 || types["commands"] == 0 {
				t.Fatal(types)
			}
			tail, err := n.ReadLog(ctx, 0, 2, 0)
			if err != nil || len(tail.Entries) != 2 || tail.Entries[1].Index != tail.Last {
				t.Fatalf("%v %+v", err, tail)
			}
			readLogWaits(t, w, n)
			w.close(n)
			readOffline(t, n.config.DataDir, at, entry)
		})
	}
}

func readLogWaits(t *testing.T, w *world, n *Node) {
	t.Helper()
	ctx := w.limit(hangLimit)
	var gone *raftstore.NoEntryError
	if _, err := n.ReadLog(ctx, 1<<40, 1, 0); !errors.As(err, &gone) || gone.Index != 1<<40 || gone.Last == 0 {
		t.Fatal(err)
	}
	if page, err := n.ReadLog(ctx, 1<<40, 1, time.Millisecond); err != nil || len(page.Entries) != 0 {
		t.Fatal(page, err)
	}
	ended, cancel := context.WithCancel(ctx)
	cancel()
	if _, err := n.ReadLog(ended, 1<<40, 1, time.Minute); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	next := n.Status().LastIndex + 1
	got := make(chan LogPage, 1)
	go func() {
		page, err := n.ReadLog(ctx, next, 10, 20*time.Second)
		if err != nil {
			t.Error(err)
		}
		got <- page
	}()
	w.propose(n, checkpoint())
	if page := <-got; len(page.Entries) == 0 || page.Entries[0].Index != next || !page.Entries[0].Committed {
		t.Fatalf("%+v", page)
	}
}

func readOffline(t *testing.T, dir string, at uint64, want raftstore.LogRecord) {
	t.Helper()
	o, err := raftstore.OpenOffline(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer o.Close()
	got, err := o.Entry(at)
	if err != nil || got.Index != at || got.Term != want.Term || got.Type != want.Type || string(got.Data) != string(want.Data) || got.Committed {
		t.Fatal(got, err)
	}
	var gone *raftstore.NoEntryError
	for _, index := range []uint64{0, o.Last + 1} {
		if _, err := o.Entry(index); !errors.As(err, &gone) {
			t.Fatal(index, err)
		}
	}
}

// TestReadLogCompacted: what is only in a snapshot is said to be so.
func TestReadLogCompacted(t *testing.T) {
	w := newWorld(t, raftstore.WAL, 1, func(c *Config) { c.Timing.TrailingLogs = 2 })
	n := w.nodes[0]
	for range 10 {
		w.propose(n, checkpoint())
	}
	if err := await(w.limit(hangLimit), n.raft.Snapshot()); err != nil {
		t.Fatal(err)
	}
	var gone *raftstore.NoEntryError
	if _, err := n.ReadLog(w.limit(hangLimit), 1, 5, 0); !errors.As(err, &gone) || gone.First < 5 {
		t.Fatal(err)
	}
	if page, err := n.ReadLog(w.limit(hangLimit), 0, 500, 0); err != nil || len(page.Entries) == 0 || page.Entries[0].Index != page.First {
		t.Fatal(page, err)
	}
}

// TestReadLogOverAGap: the log of raft-boltdb has a gap where a former version restored an archive. It is
// read over it, by a running node and offline; an entry in it is said to be missing.
func TestReadLogOverAGap(t *testing.T) {
	for _, gap := range [][2]uint64{{5, 5}, {4, 9}} {
		w := newWorld(t, raftstore.Bolt, 1, nil)
		for range 10 {
			w.propose(w.nodes[0], checkpoint())
		}
		if err := await(w.limit(hangLimit), w.nodes[0].raft.Snapshot()); err != nil {
			t.Fatal(err)
		}
		w.close(w.nodes[0])
		dir := w.nodes[0].config.DataDir
		log, err := boltLog(dir)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(log.DeleteRange(gap[0], gap[1]), log.Close()); err != nil {
			t.Fatal(err)
		}
		whole := func(entries []raftstore.LogRecord, last uint64) {
			t.Helper()
			want := uint64(1)
			for _, e := range entries {
				if e.Index != want {
					t.Fatalf("entry %d, want %d", e.Index, want)
				}
				if want++; want == gap[0] {
					want = gap[1] + 1
				}
			}
			if want != last+1 {
				t.Fatalf("the list ends before %d, the log at %d", want, last)
			}
		}
		offline, err := raftstore.OpenOffline(dir)
		if err != nil {
			t.Fatal(err)
		}
		var list []raftstore.LogRecord
		err = offline.Tail(500, func(e raftstore.LogRecord) error { list = append(list, e); return nil })
		whole(list, offline.Last)
		var gone *raftstore.NoEntryError
		if _, missing := offline.Entry(gap[0]); !errors.As(missing, &gone) || gone.First != gap[1]+1 {
			t.Error(missing)
		}
		if err := errors.Join(err, offline.Close()); err != nil {
			t.Fatal(err)
		}
		n := w.reopen(w.nodes[0])
		w.nodes[0] = n
		w.leader()
		page, err := n.ReadLog(w.limit(hangLimit), 0, 500, 0)
		if err != nil {
			t.Fatal(err)
		}
		whole(page.Entries, page.Last)
		if _, err := n.ReadLog(w.limit(hangLimit), gap[0], 1, 0); !errors.As(err, &gone) || gone.First != gap[1]+1 {
			t.Error(err)
		}
	}
}
