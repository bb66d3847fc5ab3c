package e2e

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// frozenPatience keeps a call from waiting long for a frozen node.
const frozenPatience = time.Second

// TestLeaderFrozen: the leader stands still (SIGSTOP) for 5 s, longer than the leases of 3 s. Workers that go on beating
// at the other nodes keep every claim; the claims of a silent one end, not before their length.
func TestLeaderFrozen(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	b := newLeaseBench(t, harness.Options{Patience: frozenPatience})
	const jobs = 10
	beating, silent, other := b.worker("beating", "kept:10"), b.worker("mute", "given:10"), b.worker("heir", "given:10")
	b.lease("kept", shortLease)
	b.lease("given", shortLease)
	for range jobs {
		b.enqueue("kept", nil)
		b.enqueue("given", nil)
	}
	leader, _, err := b.cluster.Leader(b.ctx)
	if err != nil {
		t.Fatal(err)
	}
	given := make(map[uint64]claimed)
	for _, claim := range b.claims(silent, jobs) {
		given[claim.job()] = claim
	}
	b.lease("given", time.Hour)
	var kept []uint64
	renewed := time.Now() // no lease of a kept claim began before this
	for _, claim := range b.claims(beating, jobs) {
		kept = append(kept, claim.GetFence())
	}
	if err := leader.Freeze(); err != nil {
		t.Fatal(err)
	}
	thawed := make(chan struct{})
	time.AfterFunc(5*time.Second, func() {
		_ = leader.Thaw()
		close(thawed)
	})
	var heirs sync.WaitGroup
	heirs.Go(func() {
		for range jobs {
			answer, err := other.Claim(b.ctx, 0, 30*time.Second)
			if err != nil || answer.GetClaim() == nil {
				t.Errorf("claim what the silent worker had: %v %v", answer, err)
				return
			}
			was := given[answer.GetClaim().GetJob().GetId()]
			if length := time.Since(was.call); length < shortLease {
				t.Errorf("the lease of %v of job %d was over after %v", shortLease, was.job(), length)
			}
		}
	})
	// A stalled machine can make a heartbeat late. A claim may be lost then, but never earlier.
	lost := make(map[uint64]bool)
	lose := func(fence uint64, how any) {
		if since := time.Since(renewed); !lost[fence] && since < shortLease {
			t.Errorf("claim %d was lost %v after its last heartbeat: %v", fence, since, how)
		}
		lost[fence] = true
	}
	for frozen := true; frozen; {
		sent := time.Now()
		answer, err := beating.Heartbeat(b.ctx, kept...)
		if err != nil {
			t.Error(err)
		}
		for i, status := range answer.GetStatuses() {
			if status != statusOK {
				lose(kept[i], status)
			}
		}
		renewed = sent
		select {
		case <-thawed:
			frozen = false
		case <-time.After(500 * time.Millisecond):
		}
	}
	for _, fence := range kept {
		if answer := b.succeed(beating, fence); answer.GetError() != nil || answer.GetState() != stateSucceeded {
			lose(fence, answer)
		}
	}
	t.Logf("%d of %d claims were lost to late heartbeats", len(lost), jobs)
	heirs.Wait()
	b.cluster.CheckDigests(t)
}

// TestAllFrozen: all nodes stand still for 20 s. To the leases next to no time has passed: a heartbeat and a finish after
// the thaw are accepted, though the pause was longer than the lease. Three nodes elect a leader anew, and a
// cluster of one goes on under the same one.
func TestAllFrozen(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	for _, store := range harness.LogStores {
		for _, nodes := range []int{1, 3} {
			t.Run(fmt.Sprintf("%s/%d", store, nodes), func(t *testing.T) {
				t.Parallel()
				freezeAll(newLeaseBench(t, harness.Options{LogStore: store, Nodes: nodes, Patience: frozenPatience}))
			})
		}
	}
}

func freezeAll(b *leaseBench) {
	const jobs = 2
	worker := b.worker("w", fmt.Sprintf("q:%d", 2*jobs))
	b.lease("q", 18*time.Second)
	var beaten, unbeaten []uint64
	for range 2 * jobs {
		b.enqueue("q", nil)
	}
	for i, claim := range b.claims(worker, 2*jobs) {
		if i < jobs {
			beaten = append(beaten, claim.GetFence())
		} else {
			unbeaten = append(unbeaten, claim.GetFence())
		}
	}
	for _, node := range b.cluster.Nodes {
		if err := node.Freeze(); err != nil {
			b.t.Fatal(err)
		}
	}
	if err := sleep(b.ctx, 20*time.Second); err != nil {
		b.t.Fatal(err)
	}
	for _, node := range b.cluster.Nodes {
		if err := node.Thaw(); err != nil {
			b.t.Fatal(err)
		}
	}
	for i, fence := range unbeaten {
		if answer := b.succeed(worker, fence); answer.GetError() != nil || answer.GetState() != stateSucceeded {
			b.t.Errorf("finish %d after the thaw: %v", i, answer)
		}
	}
	answer, err := worker.Heartbeat(b.ctx, beaten...)
	if err != nil {
		b.t.Fatal(err)
	}
	for i, status := range answer.GetStatuses() {
		if status != statusOK {
			b.t.Errorf("claim %d is %v after the thaw", i, status)
		}
	}
	if len(b.cluster.Nodes) > 1 {
		b.cluster.CheckDigests(b.t)
	}
}
