package cluster

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/hashicorp/go-hclog"

	"github.com/fairlane-scheduler/fairlane/cluster/offline"
	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
)

// TestRecoverCopies: every recovery leaves one complete copy inside the data directory, which
// contains no earlier copy and outlives the node.
func TestRecoverCopies(t *testing.T) {
	beside(t)
	w := newWorld(t, raftstore.WAL, 1, nil)
	w.named()
	w.propose(w.leader(), enqueueIn(3))
	node := w.nodes[0]
	w.close(node)
	dir := filepath.Join(t.TempDir(), "link")
	if err := os.Symlink(node.config.DataDir, dir); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"before-recover-partial/wal", "lost+found", "removed-1"} {
		if err := os.MkdirAll(filepath.Join(dir, name), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	var copies []string
	epoch := uint32(1)
	for range 2 {
		out, err := offline.Recover(dir, hclog.NewNullLogger())
		if err != nil {
			t.Fatal(err)
		}
		if kept, err := offline.Look(out.Copy); err != nil || kept.Jobs != 3 || kept.Epoch != epoch {
			t.Errorf("the copy: %+v, %v", kept, err)
		}
		if nested, _ := filepath.Glob(filepath.Join(out.Copy, "*[-+][rf1]*")); len(nested) > 0 {
			t.Errorf("the copy contains %v", nested)
		}
		copies, epoch = append(copies, out.Copy), out.Epoch
	}
	w.nodes[0] = w.reopen(node)
	w.sameEverywhere(3, epoch)
	w.close(w.nodes[0])
	if err := os.WriteFile(filepath.Join(dir, removedFile), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := setAside(dir); err != nil {
		t.Fatal(err)
	}
	if found, _ := filepath.Glob(filepath.Join(dir, "before-recover-*")); !slices.Equal(found, copies) {
		t.Errorf("the data directory has the copies %v, want %v", found, copies)
	}
}
