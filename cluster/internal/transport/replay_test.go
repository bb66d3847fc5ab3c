package transport

import (
	"testing"
	"time"
)

// replayEntries are more than Raft queues for the state machine, and take replayTime to apply.
const replayEntries, replayTime = 4000, 40 * time.Second

// restartWithBacklog returns a follower that has just restarted with a complete, long log.
func (g *group) restartWithBacklog() (restarted *member) {
	for range replayEntries {
		g.must(g.leader().Apply([]byte("x"), 0))
	}
	time.Sleep(time.Second)
	restarted = g.followers()[1] // An early election would prefer its ID.
	g.kill(restarted)
	restarted.applyTime.Store(int64(replayTime / replayEntries))
	g.start(restarted)
	return restarted
}

func TestReplayingFollowerCompletesAMajority(t *testing.T) {
	for _, leaderDies := range []bool{false, true} {
		inGroup(t, 3, func(g *group) {
			restarted, lost := g.restartWithBacklog(), g.followers()[0]
			time.Sleep(2 * time.Second)
			if leaderDies {
				lost = g.leader()
			}
			g.kill(lost)
			if g.commitWithin(5*time.Second) == restarted || !restarted.wire.Replaying() {
				g.t.Errorf("the restarted node is a %v, and has applied %d entries", restarted.State(), restarted.applied.Load())
			}
			time.Sleep(replayTime) // Without further writes, the replay continues at full speed.
			if got, want := restarted.applied.Load(), restarted.LastIndex(); got != want {
				g.t.Errorf("it has applied %d of %d entries", got, want)
			}
		})
	}
}

// Only the restarted node can win the first election, because its log is longer.
func TestReplayingLeaderYields(t *testing.T) {
	inGroup(t, 3, func(g *group) {
		restarted, leader, ready := g.restartWithBacklog(), g.leader(), g.followers()[0]
		time.Sleep(time.Second)
		g.fail(leader, ready, errStaleTransfer)
		g.commitWithin(5 * time.Second)
		g.kill(leader)
		g.kill(restarted)
		g.start(restarted)
		time.Sleep(5 * time.Second)
		if g.commitWithin(time.Second) != ready || restarted.wire.led.Load() == 0 {
			g.t.Errorf("the restarted node is a %v, and has led term %d", restarted.State(), restarted.wire.led.Load())
		}
	})
}

// On an overloaded machine, one large entry can take seconds to apply.
func TestReplayDelaysAWriteByOnlyAFewEntries(t *testing.T) {
	inGroup(t, 3, func(g *group) {
		restarted, other := g.restartWithBacklog(), g.followers()[0]
		restarted.applyTime.Store(int64(2 * time.Second))
		defer restarted.applyTime.Store(0)
		time.Sleep(2 * time.Second)
		g.kill(other)
		for range 20 {
			g.commitWithin(10 * time.Second) // one step for the request in flight, and one for its own
		}
	})
}
