package rpc

import (
	"net/http"
	"slices"
	"testing"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

func TestWaitLeader(t *testing.T) {
	t.Parallel()
	nodes := startThree(t)
	leader := leaderOf(t, nodes)
	rest := slices.DeleteFunc(slices.Clone(nodes), func(n *testNode) bool { return n == leader })
	ask := func(n *testNode, term uint64, waitMs int64) *v1.WaitLeaderResponse {
		res, err := fairlanev1connect.NewLeaderServiceClient(http.DefaultClient, n.url).WaitLeader(t.Context(), &v1.WaitLeaderRequest{Term: term, WaitMs: waitMs})
		if err != nil {
			t.Error(err)
		}
		return res
	}
	term := leader.Term()
	if got := ask(rest[0], 0, maxWaitMs); got.GetTerm() != term || got.GetLeaderUrl() != leader.url || got.GetIsLeader() {
		t.Errorf("first request: %v", got)
	}
	if got := ask(rest[0], term, 1); got.GetTerm() != term || got.GetFailover() {
		t.Errorf("no change: %v", got)
	}
	if got := ask(leader, term, maxWaitMs); !got.GetIsLeader() || got.GetFailover() {
		t.Errorf("at the leader: %v", got)
	}

	changed := make(chan *v1.WaitLeaderResponse, 1)
	go func() { changed <- ask(rest[0], term, maxWaitMs) }()
	leader.stop()
	next := leaderOf(t, rest)
	if got := <-changed; got.GetTerm() <= term || !got.GetFailover() || got.GetIsLeader() != (next == rest[0]) {
		t.Errorf("after the change: %v", got)
	}
	waitUntil(t, limited(t), "a new client is told of the failover", func() bool { return ask(rest[0], 0, 0).GetFailover() })
}

func TestLeaderWaitsAreLimited(t *testing.T) {
	t.Parallel()
	node := startNode(t)
	s := &server{node: node.Node, lead: node.Node, peers: newPeers(nil, nil)}
	s.leaderWaits.limit = 1
	for range 2 {
		if res, err := s.waitLeader(t.Context(), &v1.WaitLeaderRequest{}); err != nil || res.GetFailover() {
			t.Fatalf("a healthy cluster responds %v, %v", res, err)
		}
	}
	s.leaderWaits.open.Add(1)
	_, err := s.waitLeader(t.Context(), &v1.WaitLeaderRequest{})
	wantReason(t, err, rpcerr.Busy)
	if _, reason, _ := node.post(t, "LeaderService/WaitLeader", `{"waitMs": "60001"}`); reason != rpcerr.InvalidArgument {
		t.Errorf("too long a wait: %q", reason)
	}
}
