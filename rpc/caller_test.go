package rpc

import (
	"context"
	"testing"

	"connectrpc.com/connect"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/auth"
)

// TestCallerGoesAlong: the leader knows who made a call that another node passed on, and believes nobody else.
func TestCallerGoesAlong(t *testing.T) {
	seen := make(chan *access.Caller, 1)
	lead, s, _ := forwarding(t, 0)
	leader := &leaderThat{cancel: func(ctx context.Context) (*v1.CancelResponse, error) {
		info, _ := connect.CallInfoForHandlerContext(ctx)
		seen <- auth.ReadCaller(info.RequestHeader().Get(auth.CallerHeader))
		return &v1.CancelResponse{}, nil
	}}
	address := leader.start(t)
	lead.follow(address)
	want := access.Caller{Name: "ci", Roles: access.Client}
	if _, err := s.peers.at(address).Cancel(access.With(t.Context(), &want), cancelOne); err != nil {
		t.Fatal(err)
	}
	if got := <-seen; *got != want {
		t.Errorf("got %+v", got)
	}
}
