package transport

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func TestVoterThatMissedANewMemberElectsIt(t *testing.T) {
	for name, known := range map[string]bool{"unknown": false, "listed as a non-voter": true} {
		t.Run(name, func(t *testing.T) {
			inGroup(t, 3, func(g *group) {
				a, b, c, d := g.leader(), g.followers()[0], g.followers()[1], g.add()
				if known {
					g.must(a.AddNonvoter(d.server().ID, d.server().Address, 0, 0))
					time.Sleep(time.Second)
				}
				g.kill(b)
				g.must(a.AddVoter(d.server().ID, d.server().Address, 0, 0))
				g.must(a.RemoveServer(c.server().ID, 0, 0))
				g.kill(c)
				g.kill(a)
				g.start(b)
				if leader := g.commitWithin(10 * electionTimeout); leader != d {
					g.t.Errorf("%s leads", leader.name)
				}
			})
		})
	}
}

func TestRemovedNodeCannotDisrupt(t *testing.T) {
	inGroup(t, 4, func(g *group) {
		leader, removed, away := g.leader(), g.followers()[0], g.followers()[1]
		g.kill(removed)
		g.must(leader.RemoveServer(removed.server().ID, 0, 0))
		time.Sleep(time.Second)
		term := leader.CurrentTerm()
		g.start(removed)
		time.Sleep(time.Minute)
		if removed.State() != raft.Candidate {
			g.t.Fatalf("the removed node is a %v", removed.State())
		}
		g.stillLeads(leader, term)

		// These are what it would send after a stale leadership transfer, from either end of it.
		vote := &raft.RequestVoteRequest{
			RPCHeader: said(removed.server().ID), Term: term + 1, LeadershipTransfer: true, LastLogTerm: term, LastLogIndex: leader.LastIndex(),
		}
		for _, m := range []*member{leader, away} {
			var answer raft.RequestVoteResponse
			if err := removed.wire.RequestVote(m.server().ID, m.server().Address, vote, &answer); err != nil || answer.Granted || answer.Term != term {
				g.t.Errorf("the answer to its request for a vote: %+v, %v", answer, err)
			}
			transfer := &raft.TimeoutNowRequest{RPCHeader: vote.RPCHeader}
			if err := removed.wire.TimeoutNow(m.server().ID, m.server().Address, transfer, &raft.TimeoutNowResponse{}); err == nil {
				g.t.Error("its leadership transfer was accepted")
			}
		}
		time.Sleep(time.Second)
		g.stillLeads(leader, term)
	})
}

// Waiving the membership check leaves the other rules in force.
func TestUnknownCandidateGetsNoOtherFavor(t *testing.T) {
	inGroup(t, 3, func(g *group) {
		leader, voter, other, stranger := g.leader(), g.followers()[0], g.followers()[1], g.add()
		term := voter.CurrentTerm()
		granted := func(candidate raft.ServerID) bool {
			request := &raft.RequestVoteRequest{RPCHeader: said(candidate), Term: term + 1, LastLogTerm: term, LastLogIndex: voter.LastIndex() + 1}
			request.Addr = []byte("an address that changes hands")
			var answer raft.RequestVoteResponse
			if err := stranger.wire.RequestVote(voter.server().ID, voter.server().Address, request, &answer); err != nil {
				g.t.Fatal(err)
			}
			return answer.Granted
		}
		if granted(stranger.server().ID) {
			g.t.Error("a follower of a live leader granted its vote")
		}
		g.kill(other)
		g.kill(leader)
		time.Sleep(5 * electionTimeout)
		if !granted(stranger.server().ID) {
			g.t.Error("a voter without a leader refused a newer log")
		}
		g.kill(voter)
		g.start(voter)
		if !granted(stranger.server().ID) {
			g.t.Error("the vote was forgotten in a restart")
		}
		voter.wire.port.senders.greeted("another")
		if granted("another") {
			g.t.Error("a second vote in one term was granted")
		}
	})
}
