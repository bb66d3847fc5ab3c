package cluster

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

const healMarker = "pay 1000 to account 4711"

func enqueuePayload(payload []byte) *logv1.Command {
	c := enqueue(1)
	c.GetEnqueue().GetJobs()[0].Payload = payload
	return c
}

// flipMarker changes every copy of healMarker in the files that match a pattern, in place.
func flipMarker(t *testing.T, dir, pattern string) {
	t.Helper()
	flipped := 0
	for name, saved := range dataOf(t, dir) {
		if match, _ := filepath.Match(pattern, name); !match {
			continue
		}
		file, err := os.OpenFile(filepath.Join(dir, name), os.O_WRONLY, 0)
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		for at := bytes.Index(saved.content, []byte(healMarker)); at >= 0; at = bytes.Index(saved.content, []byte(healMarker)) {
			saved.content[at] ^= 1
			if _, err := file.WriteAt(saved.content[at:at+1], int64(at)); err != nil {
				t.Fatal(err)
			}
			flipped++
		}
	}
	if flipped == 0 {
		t.Fatalf("no %s has the marker", pattern)
	}
}

var logFiles = map[string]string{raftstore.WAL: "wal/*.wal", raftstore.Bolt: "log.db"}

// expectHealed waits until a node has replaced its corrupt data, and checks its directory.
func (w *world) expectHealed(n *Node, log *lines) {
	w.t.Helper()
	w.until("the corrupt data to be replaced", func() bool {
		return strings.Contains(strings.Join(log.all(), "\n"), "a snapshot has replaced the corrupt data")
	})
	if n.Status().Corruptions == 0 {
		w.t.Error("the corruption was not counted")
	}
	w.sameDigests()
	w.close(n)
	if _, err := raftstore.Verify(n.config.DataDir, func(string, int64, int64) {}); err != nil {
		w.t.Error(err)
	}
}

// A new node needs the whole log. The leader finds an old entry corrupt, and sends a snapshot.
func TestCorruptEntryOfALeader(t *testing.T) {
	for _, store := range logStores(t) {
		t.Run(store, func(t *testing.T) {
			log := &lines{}
			w := newWorld(t, store, 1, func(c *Config) { c.Logger, c.Timing.ScrubPause = log.logger(), time.Hour })
			leader := w.nodes[0]
			w.propose(leader, enqueuePayload([]byte(healMarker)))
			for range 40 { // pushes the marker out of the log's cache
				w.propose(leader, enqueuePayload(make([]byte, 60_000)))
			}
			flipMarker(t, leader.config.DataDir, logFiles[store])
			w.nodes = append(w.nodes, w.open(t.TempDir(), false))
			w.join(w.nodes[1])
			w.expectHealed(leader, log)
		})
	}
}

// Nothing reads the corrupt data of an idle follower, except the scrub.
func TestScrub(t *testing.T) {
	for _, store := range logStores(t) {
		for _, pattern := range []string{logFiles[store], "snapshots/*/state.bin"} {
			t.Run(store+" "+filepath.Base(pattern), func(t *testing.T) {
				log := &lines{}
				w := newWorld(t, store, 2, func(c *Config) { c.Logger, c.Timing.ScrubPause = log.logger(), 20*time.Millisecond })
				follower := w.nodes[1]
				w.propose(w.leader(), enqueuePayload([]byte(healMarker)))
				w.sameDigests()
				if err := await(w.limit(hangLimit), follower.raft.Snapshot()); err != nil {
					t.Fatal(err)
				}
				flipMarker(t, follower.config.DataDir, pattern)
				w.expectHealed(follower, log)
			})
		}
	}
}
