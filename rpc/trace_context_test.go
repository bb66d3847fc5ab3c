package rpc

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const goodTraceparent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"

func TestTraceContextReachesTheWorker(t *testing.T) {
	t.Parallel()
	node, ctx := startNode(t), limited(t)
	waitUntil(t, ctx, "the format version is current", func() bool { return node.Status().ClusterRules == fsm.Rules })
	trace := &v1.TraceContext{Traceparent: goodTraceparent, Tracestate: "a=b"}
	job := &v1.NewJob{Kind: "k", Trace: trace}
	added, err := node.jobs().Enqueue(ctx, &v1.EnqueueRequest{Job: job})
	if err != nil {
		t.Fatal(err)
	}
	if got, err := node.jobs().Get(ctx, &v1.GetRequest{Id: added.GetId()}); err != nil || !proto.Equal(got.GetJob().GetTrace(), trace) {
		t.Errorf("get: %v, %v", got, err)
	}
	worker, err := node.workers().Register(ctx, &v1.RegisterRequest{Name: "w", Nonce: 1, Lanes: "default:1"})
	if err != nil {
		t.Fatal(err)
	}
	claimed, err := node.workers().Claim(ctx, &v1.ClaimRequest{Session: worker.GetSession()})
	if err != nil || !proto.Equal(claimed.GetClaim().GetJob().GetTrace(), trace) {
		t.Errorf("claim: %v, %v", claimed, err)
	}
	if _, err := node.schedules().PutSchedule(ctx, &v1.PutScheduleRequest{Schedule: &v1.Schedule{Name: "s", Spec: "@daily", Job: job}}); err != nil {
		t.Errorf("a schedule does not ignore the trace context: %v", err)
	}
}

func TestTraceContextsDoNotMakeARequestTooLarge(t *testing.T) {
	t.Parallel()
	job := &v1.NewJob{Kind: "k", Payload: &v1.NewJob_Data{Data: make([]byte, 1000)}, Labels: map[string]string{},
		Trace: &v1.TraceContext{Traceparent: goodTraceparent, Tracestate: "a=" + strings.Repeat("x", 500)}}
	for _, key := range strings.Split("abcdef", "") {
		job.Labels[key] = strings.Repeat("v", fsm.MaxLabelBytes)
	}
	request := &v1.EnqueueManyRequest{}
	for range fsm.MaxJobsAtOnce {
		request.Jobs = append(request.Jobs, job)
	}
	if checkSize(enqueueManyCommand(request)) == nil {
		t.Fatal("the request is too small for this test")
	}
	if _, err := startNode(t).jobs().EnqueueMany(limited(t), request); err != nil {
		t.Error(err)
	}
}
