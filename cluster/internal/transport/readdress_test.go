package transport

import (
	"errors"
	"fmt"
	"slices"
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

// A change that Raft accepted after the hold had ended would overwrite the address unguarded.
func TestReaddressLetsThePreviousChangeCommit(t *testing.T) {
	inGroup(t, 3, func(g *group) {
		leader, moved, dead := g.leader(), g.followers()[0], g.followers()[1]
		g.kill(dead)
		moved.writeTime.Store(int64(50 * time.Millisecond))
		previous, began := leader.RemoveServer(dead.server().ID, 0, 0), time.Now()
		if err := leader.wire.Readdress(moved.server().ID, moved.port(2), 0).Error(); !errors.Is(err, raft.ErrEnqueueTimeout) {
			g.t.Errorf("a change that had to wait for the held follower returned %v", err)
		}
		g.must(previous)
		if took := time.Since(began); took > maxHold+electionTimeout {
			g.t.Errorf("the change took %v", took)
		}
		if !leader.lists(moved.server()) {
			g.t.Error("a refused change was made")
		}
		g.must(leader.wire.Readdress(moved.server().ID, moved.port(2), 0))
		if !leader.lists(raft.Server{ID: moved.server().ID, Address: moved.port(2)}) {
			g.t.Error("the retry changed nothing")
		}
	})
}

// A goroutine that ends after it has handled a response never calls the transport again.
func TestReaddressAfterAnUnfinishedResponse(t *testing.T) {
	inGroup(t, 3, func(g *group) {
		leader, gone := g.leader(), g.followers()[0]
		g.must(leader.RemoveServer(gone.server().ID, 0, 0))
		time.Sleep(electionTimeout)
		leader.wire.beginHandling(gone.server().ID)
		g.must(leader.wire.Readdress(gone.server().ID, gone.port(2), 0))
		if !leader.lists(raft.Server{ID: gone.server().ID, Address: gone.port(2), Suffrage: raft.Nonvoter}) {
			g.t.Error("the node was not added")
		}
	})
}

func (m *member) lists(server raft.Server) bool {
	return slices.Contains(m.GetConfiguration().Configuration().Servers, server)
}
