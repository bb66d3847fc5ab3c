package fsm_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

const smallState = 4 * mib

func inSmallState(t testing.TB) *teams {
	return newTeams(t, &logv1.Settings{MaxStateBytes: proto.Int64(smallState)})
}

func (c *teams) mustNotBeCrowded() {
	c.t.Helper()
	if used := c.m.Totals().Bytes; used > smallState-smallState/8 {
		c.t.Errorf("the state still holds %d bytes", used)
	}
}

// TestEvictionTakesFromTheLargest: a flood of results, all too young to be deleted, costs a smaller
// owner no job and no enqueue, even beyond the state's limit.
func TestEvictionTakesFromTheLargest(t *testing.T) {
	for _, c := range []struct {
		name, victim, flooder string
		users                 int
	}{
		{"two keys", "billing", "video", 1},
		{"a key that spreads its jobs over users", "billing", "video", 50},
		{"two users of one key", "shop", "shop", 1},
		{"two users without a key", "", "", 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			cluster := inSmallState(t)
			victim := cluster.team(c.victim, nil)
			flooder := victim
			if c.flooder != c.victim {
				flooder = cluster.team(c.flooder, nil)
			}
			// More than the reserve would protect, and more than each user of the flood holds.
			kept := times(20, func() uint64 { return victim.run("ana", succeeds(10*kib)) })
			cluster.pass(60_000)
			for i := range 50 {
				flooder.enqueue(&logv1.NewJob{User: fmt.Sprint("u", i%c.users)})
			}
			for range 50 {
				flooder.finish(flooder.claim().GetFence(), succeeds(100*kib))
			}
			if _, refusal := flooder.try(&logv1.NewJob{User: "u0"}); refusal.GetReason() != logv1.Reason_REASON_STATE_FULL {
				t.Errorf("the flood was not refused: %v", refusal)
			}
			kept = append(kept, victim.run("ana", succeeds(10*kib)))
			cluster.reboot()
			cluster.pass(10_000)
			cluster.mustNotBeCrowded()
			if n, evicted := cluster.exist(kept...), cluster.m.Evictions(); n != len(kept) || evicted.Jobs == 0 || evicted.LastMs != cluster.wall {
				t.Errorf("%d of %d jobs are left; evictions: %+v", n, len(kept), evicted)
			}
		})
	}
}

// TestEvictionByCount: when max_jobs is short, the most jobs count and not the most bytes.
func TestEvictionByCount(t *testing.T) {
	cluster := newTeams(t, &logv1.Settings{MaxJobs: proto.Int64(200)})
	few, many := cluster.team("few", nil), cluster.team("many", nil)
	kept := times(20, func() uint64 { return few.run("", succeeds(100*kib)) })
	cluster.pass(60_000)
	times(170, func() uint64 { return many.run("", succeeds(0)) })
	kept = append(kept, times(20, func() uint64 { return few.run("", succeeds(0)) })...)
	cluster.pass(10_000)
	if n, all := cluster.exist(kept...), cluster.m.Totals().Final; n != len(kept) || all != 175 {
		t.Errorf("%d of %d jobs are left, and %d in all", n, len(kept), all)
	}
}

func TestEvictionTakesSuccessesFirst(t *testing.T) {
	cluster := inSmallState(t)
	shop := cluster.team("shop", nil)
	failures := times(20, func() uint64 { return shop.run("", discards(100)) })
	cluster.pass(60_000)
	times(37, func() uint64 { return shop.run("", succeeds(100*kib)) })
	cluster.pass(10_000)
	cluster.mustNotBeCrowded()
	if n := cluster.exist(failures...); n != len(failures) || cluster.m.Evictions().Failures != 0 {
		t.Fatalf("%d of %d failures are left; evictions: %+v", n, len(failures), cluster.m.Evictions())
	}

	// Failures that fill the state make room for new successes, which are too young to go.
	for range 250 {
		shop.run("", discards(16*kib))
		cluster.pass(10_000)
	}
	times(10, func() uint64 { return shop.run("", succeeds(100*kib)) })
	if load := cluster.m.QueueLoads()[0]; load.Evictions.Failures == 0 || load.Evictions != cluster.m.Evictions() {
		t.Errorf("the queue counts %+v, the cluster %+v", load.Evictions, cluster.m.Evictions())
	}
}

// TestEvictionAmongManyYoungOwners: more large, young owners than an eviction looks at do not
// keep it from freeing what the others hold.
func TestEvictionAmongManyYoungOwners(t *testing.T) {
	cluster := inSmallState(t)
	shop, users := cluster.team("shop", nil), 0
	run := func(size int) uint64 { users++; return shop.run(fmt.Sprint(users), succeeds(size)) }
	times(330, func() uint64 { return run(10 * kib) })
	cluster.pass(60_000)
	young := times(200, func() uint64 { return run(11 * kib) })
	cluster.pass(0)
	cluster.mustNotBeCrowded()
	if n := cluster.exist(young...); n != len(young) {
		t.Errorf("%d of %d young jobs are left", n, len(young))
	}
}

// TestKeptResultsOfOneTeam: results that a batch keeps beyond its key's quota do not cost another
// team its last finished jobs.
func TestKeptResultsOfOneTeam(t *testing.T) {
	cluster := inSmallState(t)
	billing, video := cluster.team("billing", nil), cluster.team("video", &logv1.KeyQuota{MaxBytes: 256 * kib})
	kept := times(20, func() uint64 { return billing.run("", discards(100)) })
	cluster.pass(60_000)
	batch := video.enqueue(&logv1.NewJob{Limits: &logv1.Limits{Open: proto.Bool(true)}})
	for range 37 {
		video.enqueue(&logv1.NewJob{Limits: &logv1.Limits{Batch: &batch}})
		video.finish(video.claim().GetFence(), succeeds(100*kib))
	}
	cluster.pass(10_000)
	cluster.mustNotBeCrowded()
	if n := cluster.exist(kept...); n != len(kept) {
		t.Errorf("%d of %d jobs are left", n, len(kept))
	}
}

// TestEvictionIsFair runs random loads of several teams. A team whose history is below an equal share
// loses nothing, the state recovers within 10 s, and a node that restarts decides the same.
func TestEvictionIsFair(t *testing.T) {
	eachOfSeeds(t, 10, func(seed uint64) error {
		random, cluster := rand.New(rand.NewPCG(seed, 0)), inSmallState(t)
		modest := cluster.team("modest", nil)
		others := []*team{cluster.team("a", nil), cluster.team("b", nil), cluster.team("", nil)}
		var kept []uint64
		for step := range 1500 {
			cluster.wall += int64(random.IntN(1 << random.IntN(12)))
			if random.IntN(25) == 0 && len(kept) < 60 { // about 700 KiB, and an equal share is 896 KiB
				kept = append(kept, modest.run(fmt.Sprint(step%2), succeeds(11*kib)))
			}
			n, outcome := others[random.IntN(1+random.IntN(3))], succeeds(random.IntN(1<<random.IntN(19)))
			if random.IntN(5) == 0 {
				outcome = discards(random.IntN(16 * kib))
			}
			if _, refusal := n.try(&logv1.NewJob{User: fmt.Sprint(random.IntN(1 + step%40))}); refusal == nil {
				n.finish(n.claim().GetFence(), outcome)
			}
			if step%500 != 499 {
				continue
			}
			twin := *cluster
			twin.reboot()
			twin.pass(10_000)
			cluster.pass(10_000)
			if cluster.mustNotBeCrowded(); !bytes.Equal(snapshotBytes(t, twin.m), snapshotBytes(t, cluster.m)) {
				return fmt.Errorf("a restored machine evicts other jobs")
			}
		}
		if n := cluster.exist(kept...); n != len(kept) || cluster.m.Evictions() == (fsm.Evictions{}) {
			return fmt.Errorf("%d of %d jobs are left; evictions: %+v", n, len(kept), cluster.m.Evictions())
		}
		return nil
	})
}
