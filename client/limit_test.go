package fairlane

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"connectrpc.com/connect"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

// An older node would drop the new fields, so nothing but Status may reach it.
func TestFlowControlNeedsACurrentCluster(t *testing.T) {
	mux := http.NewServeMux()
	const status = fairlanev1connect.ClusterServiceStatusProcedure
	mux.Handle(status, connect.NewUnaryHandlerSimple(status, func(context.Context, *fairlanev1.StatusRequest) (*fairlanev1.StatusResponse, error) {
		return &fairlanev1.StatusResponse{Rules: 7, ClusterRules: 7}, nil
	}))
	node := httptest.NewServer(mux)
	defer node.Close()
	c, err := Connect(node.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ctx := t.Context()
	for _, option := range []EnqueueOption{LimitedBy("llm"), Cost(0), Affinity("sdxl")} {
		_, err = c.Enqueue(ctx, "k", nil, option)
		wantErr(t, err, ErrClusterTooOld)
		_, err = c.PutSchedule(ctx, Schedule{Name: "s", Spec: "@daily"}, NewJob{Kind: "k", Options: []EnqueueOption{option}})
		wantErr(t, err, ErrClusterTooOld)
	}
	for _, option := range []QueueOption{LimitedBy("llm"), QueueMode(Share), QueueAffinityWait(0)} {
		_, err = c.SetQueue(ctx, "q", option)
		wantErr(t, err, ErrClusterTooOld)
	}
	for _, option := range []EnqueueOption{Unique("k"), UniqueUntil(UntilEnded), Debounce(1), MaxDebounce(1), After(1), When(WhenEnded), InBatch(1), OpenBatch(true)} {
		_, err = c.Enqueue(ctx, "k", nil, option)
		wantErr(t, err, ErrClusterTooOld)
	}
	_, err = c.SealBatch(ctx, 1)
	wantErr(t, err, ErrClusterTooOld)
	_, err = c.CancelMany(ctx, JobFilter{}.Batch(1))
	wantErr(t, err, ErrClusterTooOld)
	for _, err = range c.Results(ctx, 1) {
		wantErr(t, err, ErrClusterTooOld)
	}
	_, err = c.SetLimit(ctx, "llm", LimitMaxRunning(1))
	wantErr(t, err, ErrClusterTooOld)
	_, err = c.SetUser(ctx, "ana", UserWeight(2))
	wantErr(t, err, ErrClusterTooOld)
	wantErr(t, c.PauseLimit(ctx, "llm", WholeLimit(), -time.Second), ErrInvalidArgument)
	wantErr(t, c.DeleteLimit(ctx, "llm", ForUser("\xff")), ErrInvalidArgument)
}
