package transport

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func (m *member) port(n int) raft.ServerAddress {
	return raft.ServerAddress(fmt.Sprint(m.name, ":", n))
}

// With raft.AddNonvoter in place of Readdress, the race detector fails this test.
func TestReaddressDuringWrites(t *testing.T) {
	inGroup(t, 3, func(g *group) {
		leader, moved := g.leader(), g.followers()[0]
		term := leader.CurrentTerm()
		g.kill(g.followers()[1]) // Every commit needs the follower that moves.
		for i := range 300 {
			var writes sync.WaitGroup
			writes.Go(func() {
				for range 3 {
					if err := leader.Apply([]byte("x"), 0).Error(); err != nil {
						g.t.Error(err)
					}
				}
			})
			began, address := time.Now(), moved.port(2+i%2)
			g.must(leader.wire.Readdress(moved.server().ID, address, 0))
			writes.Wait()
			if took := time.Since(began); took > 10*holdPoll {
				g.t.Fatalf("change %d and the writes beside it took %v", i, took)
			}
			for _, s := range moved.GetConfiguration().Configuration().Servers {
				if s.ID == moved.server().ID && (s.Address != address || s.Suffrage != raft.Voter) {
					g.t.Fatalf("the member is %+v, want a voter at %s", s, address)
				}
			}
		}
		g.stillLeads(leader, term)
	})
}

func TestReaddressLetsThePreviousChangeCommit(t *testing.T) {
	inGroup(t, 3, func(g *group) {
		leader, moved, dead := g.leader(), g.followers()[0], g.followers()[1]
		g.kill(dead)
		moved.writeTime.Store(int64(50 * time.Millisecond))
		previous, began := leader.RemoveServer(dead.server().ID, 0, 0), time.Now()
		const bootstrapIndex = 1
		err := leader.wire.Readdress(moved.server().ID, moved.port(2), bootstrapIndex).Error()
		if err == nil || !strings.HasPrefix(err.Error(), "configuration changed") {
			g.t.Errorf("a change of an outdated configuration returned %v", err)
		}
		g.must(previous)
		if took := time.Since(began); took > maxHold+electionTimeout {
			g.t.Errorf("the change took %v", took)
		}
	})
}
