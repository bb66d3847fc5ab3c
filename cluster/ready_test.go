package cluster

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// TestNodeIsNotReadyAtAnOldTarget: the leader commits one entry a second, and a restarted node applies two.
func TestNodeIsNotReadyAtAnOldTarget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, began := &Node{catchUp: newCatchUp(), machine: &machine{}}, time.Now()
		committed := func() uint64 { return 100 + uint64(time.Since(began)/time.Second) }
		go n.KeepCaughtUp(t.Context(), func(context.Context) (uint64, error) { return committed(), nil })
		for !n.catchUp.reached.Load() {
			if time.Since(began) > time.Hour {
				t.Fatal("the node never becomes ready")
			}
			time.Sleep(time.Second / 2)
			n.machine.advance(min(n.machine.applied()+1, committed()))
			synctest.Wait()
		}
		if behind := committed() - n.machine.applied(); behind > 2 {
			t.Errorf("the node is ready %d s behind its leader", behind)
		}
	})
}
