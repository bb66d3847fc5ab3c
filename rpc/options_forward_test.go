package rpc

import (
	"context"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// knowingOldLeader returns a node whose state says that "leader" runs an older format version. It is
// stopped, because a running node soon deletes the record of a node that is not a member.
func knowingOldLeader(t *testing.T, rules uint32) *cluster.Node {
	for {
		node, kept := startNode(t), false
		old := &logv1.SetNode{Id: "leader", Rules: rules, RaftAddress: testenv.RefusingAddress(), ApiAddress: testenv.RefusingAddress()}
		if _, err := node.Propose(t.Context(), &logv1.Command{Op: &logv1.Command_SetNode{SetNode: old}}); err != nil {
			t.Fatal(err)
		}
		node.stop()
		if node.View(func(m *fsm.Machine) { kept = len(m.Nodes()) == 2 }); kept {
			return node.Node
		}
	}
}

// claimingRules returns the address of a proxy that reports another format version for a node. With
// version 0, that request fails.
func claimingRules(t *testing.T, nodeURL string, rules *atomic.Uint32) string {
	const path = fairlanev1connect.ClusterServiceIntroduceProcedure
	mux := http.NewServeMux()
	mux.Handle("/", httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: strings.TrimPrefix(nodeURL, "http://")}))
	mux.Handle(path, connect.NewUnaryHandlerSimple(path, func(context.Context, *v1.IntroduceRequest) (*v1.IntroduceResponse, error) {
		if rules.Load() == 0 {
			return nil, connect.NewError(connect.CodeUnavailable, nil)
		}
		return &v1.IntroduceResponse{Rules: rules.Load()}, nil
	}))
	proxy := httptest.NewServer(mux)
	t.Cleanup(proxy.Close)
	return proxy.Listener.Addr().String()
}

func TestNewFieldsAreNotForwardedToAnOldLeader(t *testing.T) {
	t.Parallel()
	node := startNode(t)
	lead, s, jobs := forwarding(t, time.Minute)
	s.node = knowingOldLeader(t, 7)
	var rules atomic.Uint32
	rules.Store(7)
	lead.follow(claimingRules(t, node.url, &rules))
	check := func(request any) error {
		_, err := s.checkForwardable(t.Context(), s.leaderPeer(), request)
		return err
	}
	job := &v1.NewJob{Kind: "k", Options: &v1.JobOptions{Needs: map[string]uint32{"gpu": 1}}}
	_, err := jobs.Enqueue(t.Context(), &v1.EnqueueRequest{Job: job})
	wantReason(t, err, rpcerr.ClusterTooOld)
	if res, err := jobs.Enqueue(t.Context(), &v1.EnqueueRequest{Job: &v1.NewJob{Kind: "k"}}); err != nil || res.GetId() != 1 {
		t.Errorf("a plain job: %v, %v", res, err)
	}
	for _, request := range []any{
		&v1.EnqueueManyRequest{Jobs: []*v1.NewJob{{}, job}}, &v1.PutScheduleRequest{Schedule: &v1.Schedule{Job: job}},
		&v1.SetQueueRequest{Settings: &v1.QueueSettings{MaxJobs: new(int64)}}, &v1.SetSettingsRequest{Settings: &v1.Settings{HoldAfterMs: new(int64)}},
		&v1.CancelManyRequest{Filter: &v1.JobFilter{Ids: []uint64{1}}}, &v1.RetryManyRequest{Filter: &v1.JobFilter{ErrorContains: "x"}},
		&v1.ListRequest{Filter: &v1.JobFilter{Retrying: true}}, &v1.ListRequest{Filter: &v1.JobFilter{IdempotencyKey: "x"}}, &v1.DeleteManyRequest{},
		&v1.RegisterRequest{MemoryBytes: 1}, &v1.PutKeyRequest{Key: &v1.Key{Prefix: "p"}},
		&v1.EnqueueRequest{Job: &v1.NewJob{Affinity: "sdxl"}}, &v1.SetLimitRequest{}, &v1.SetQueueRequest{Settings: &v1.QueueSettings{Mode: v1.QueueMode_QUEUE_MODE_SHARE.Enum()}},
	} {
		wantReason(t, check(request), rpcerr.ClusterTooOld)
	}
	rules.Store(8)
	wantReason(t, check(&v1.SetSettingsRequest{Settings: &v1.Settings{CertificatesNeedKey: new(true)}}), rpcerr.ClusterTooOld)
	wantReason(t, check(&v1.UpdateManyRequest{Update: &v1.JobUpdate{AddLimit: new("api")}}), rpcerr.ClusterTooOld)
	wantReason(t, check(&v1.DeleteManyRequest{Filter: &v1.JobFilter{FinishedBeforeMs: 1}}), rpcerr.ClusterTooOld)
	wantReason(t, check(&v1.PutKeyRequest{Key: &v1.Key{Prefix: "p", AllowPause: true}}), rpcerr.ClusterTooOld)
	for _, request := range []any{&v1.RetryRequest{Repair: true}, &v1.RetryManyRequest{Repair: true}, &v1.ListPrerequisitesRequest{Dependents: true},
		&v1.RetryRequest{Fresh: true}, &v1.RetryManyRequest{Fresh: true}, &v1.ListPrerequisitesRequest{Children: true}, &v1.SignalJobRequest{},
		&v1.CancelManyRequest{Filter: &v1.JobFilter{Parent: 1}}, &v1.SaveCheckpointsRequest{}, &v1.EnqueueChildrenRequest{}, &v1.ListCheckpointsRequest{},
		&v1.EnqueueManyRequest{Jobs: []*v1.NewJob{{}, {Options: &v1.JobOptions{AfterPositions: []uint32{0}}}}}} {
		wantReason(t, check(request), rpcerr.ClusterTooOld)
	}
	if err := check(&v1.UpdateJobRequest{Update: &v1.JobUpdate{Priority: new(int32)}}); err != nil {
		t.Errorf("an update that format version 8 knows: %v", err)
	}
	rules.Store(9)
	wantReason(t, check(&v1.SetQueueRequest{Unset: []string{"retention"}}), rpcerr.ClusterTooOld)
	rules.Store(fsm.Rules)
	if _, err := jobs.Enqueue(t.Context(), &v1.EnqueueRequest{Job: job}); err != nil {
		t.Errorf("the leader was upgraded, and only this node's state is old: %v", err)
	}
	rules.Store(0)
	if result, err := s.checkForwardable(t.Context(), s.leaderPeer(), &v1.SignalJobRequest{}); err == nil || result != notExecuted {
		t.Errorf("a leader that does not respond: outcome %v, %v", result, err)
	}
}
