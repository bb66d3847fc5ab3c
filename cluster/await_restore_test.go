package cluster

import (
	"testing"

	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
)

// TestAwaitsRestore: the option holds back only a cluster that was created with it and never used.
func TestAwaitsRestore(t *testing.T) {
	for _, createdWith := range []bool{false, true} {
		option := createdWith
		w := newWorld(t, raftstore.WAL, 1, func(c *Config) { c.AwaitRestore = option })
		restart := func(with, want bool, when string) {
			t.Helper()
			option = with
			w.close(w.nodes[0])
			w.nodes[0].config.AwaitRestore = with
			w.nodes[0] = w.reopen(w.nodes[0])
			if _, err := w.leader().ReadBarrier(w.limit(hangLimit)); err != nil {
				t.Fatal(err)
			}
			if got := w.leader().AwaitsRestore(); got != want {
				t.Errorf("created with the option: %v; %s: waits %v, want %v", createdWith, when, got, want)
			}
		}
		w.named()
		restart(true, createdWith, "restarted with it")
		restart(false, false, "restarted without it")
		w.propose(w.leader(), enqueueIn(1))
		restart(true, false, "used, and restarted with it")
	}
}
