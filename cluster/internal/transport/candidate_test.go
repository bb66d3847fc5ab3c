package transport

import (
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func TestCandidateForgetsTheSenderOfASnapshot(t *testing.T) {
	inGroup(t, 3, func(g *group) {
		leader, behind, ahead := g.leader(), g.followers()[0], g.followers()[1]
		term := leader.CurrentTerm()
		g.kill(behind)
		g.commitWithin(time.Second)
		g.kill(ahead)
		g.kill(leader)
		g.start(behind)
		time.Sleep(5 * electionTimeout)

		// The leader's last request is a snapshot that breaks off.
		request := &raft.InstallSnapshotRequest{
			RPCHeader: said(leader.server().ID), SnapshotVersion: 1, Term: term, LastLogIndex: 100, LastLogTerm: term,
			Configuration: raft.EncodeConfiguration(leader.GetConfiguration().Configuration()), Size: 2,
		}
		request.Addr = []byte(leader.server().Address)
		at := withID(behind.server().ID, behind.server().Address)
		_ = g.add().wire.NetworkTransport.InstallSnapshot(behind.server().ID, at, request, &raft.InstallSnapshotResponse{}, strings.NewReader("x"))
		if _, known := behind.LeaderWithID(); behind.State() != raft.Candidate || known != leader.server().ID {
			g.t.Fatalf("the receiver is a %v with leader %q", behind.State(), known)
		}

		g.start(ahead)
		g.commitWithin(10 * electionTimeout)
	})
}
