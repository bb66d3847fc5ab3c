package cluster

import (
	"fmt"
	"os"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// bytesRead returns how much this process has read from files and sockets.
func bytesRead(t *testing.T) (bytes int) {
	t.Helper()
	text, err := os.ReadFile("/proc/self/io")
	if err == nil {
		_, err = fmt.Sscanf(string(text), "rchar: %d", &bytes)
	}
	if err != nil {
		t.Fatal(err)
	}
	return bytes
}

// TestOpenReadsDataOnce: the snapshot, and the log after it. That log also holds a new member.
func TestOpenReadsDataOnce(t *testing.T) {
	alone(t)
	const jobs, jobBytes = 64, 256 << 10
	w := newWorld(t, raftstore.WAL, 1, nil)
	n := w.leader()
	for i := range 2 * jobs {
		if i == jobs {
			if err := await(w.limit(hangLimit), n.raft.Snapshot()); err != nil {
				t.Fatal(err)
			}
			if err := await(w.limit(hangLimit), n.raft.AddNonvoter("new", raft.ServerAddress(testenv.ReservedAddress(t)), 0, 0)); err != nil {
				t.Fatal(err)
			}
		}
		w.propose(n, upload("", 0, "", jobBytes))
	}
	w.close(n)

	before := bytesRead(t)
	w.nodes[0] = w.reopen(n)
	if read, stored := bytesRead(t)-before, 3*jobs*jobBytes; read > stored+stored/8 {
		t.Errorf("read %d MiB of a snapshot and a log of %d MiB", read>>20, stored>>20)
	}
	if servers := w.nodes[0].servers(); len(servers) != 2 {
		t.Errorf("the members are %v", servers)
	}
	if got, _ := jobsOf(w.leader()); got != 2*jobs {
		t.Errorf("%d jobs, want %d", got, 2*jobs)
	}
}
