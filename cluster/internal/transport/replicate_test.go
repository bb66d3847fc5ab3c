package transport

import (
	"testing"
	"time"
)

func TestReturnedFollowerCountsAtOnce(t *testing.T) {
	for away := 10 * time.Second; away < 40*time.Second; away += 7 * time.Second {
		inGroup(t, 3, func(g *group) {
			leader, first, second := g.leader(), g.followers()[0], g.followers()[1]
			term := leader.CurrentTerm()
			g.kill(first)
			for began := time.Now(); time.Since(began) < away; time.Sleep(100 * time.Millisecond) {
				g.commitWithin(early)
			}
			if stalled := leader.wire.Stalled(first.server().ID); stalled != away {
				g.t.Errorf("stalled for %v, want %v", stalled, away)
			}
			g.start(first)
			g.kill(second)
			g.commitWithin(electionTimeout)
			g.stillLeads(leader, term)
		})
	}
}

func TestWaitingRequestEndsWithTheMembership(t *testing.T) {
	inGroup(t, 3, func(g *group) {
		leader, dead := g.leader(), g.followers()[0]
		g.kill(dead)
		g.commitWithin(early)
		g.must(leader.RemoveServer(dead.server().ID, 0, 0))
		time.Sleep(time.Second)
		if stalled := leader.wire.Stalled(dead.server().ID); stalled != 0 {
			g.t.Errorf("a request to a removed node has waited for %v", stalled)
		}
	})
}

func TestFollowerIsStalledUntilItHasCaughtUp(t *testing.T) {
	inGroup(t, 3, func(g *group) {
		leader, slow := g.leader(), g.followers()[0]
		g.kill(slow)
		for range 100 * MaxAppendEntries {
			g.commitWithin(early)
		}
		slow.writeTime.Store(int64(50 * time.Millisecond))
		g.start(slow)
		time.Sleep(2 * time.Second)
		if stalled := leader.wire.Stalled(slow.server().ID); stalled < time.Second {
			g.t.Errorf("stalled for %v while it catches up", stalled)
		}
		time.Sleep(10 * time.Second)
		if stalled := leader.wire.Stalled(slow.server().ID); stalled != 0 {
			g.t.Errorf("stalled for %v after it has caught up", stalled)
		}
	})
}
