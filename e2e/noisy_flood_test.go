package e2e

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"

	connectrpc "connectrpc.com/connect"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// smallLimits let one team reach every limit within seconds. No quota is set, and the reserve is
// that of a new cluster.
var smallLimits = &fairlanev1.Settings{
	MaxJobs: proto.Int64(30_000), MaxStateBytes: proto.Int64(32 << 20), MaxIdempotencyKeys: proto.Int64(10_000), MaxUsers: proto.Int64(4000),
	MaxQueues: proto.Int64(1000), MaxSchedules: proto.Int64(600), MaxSessions: proto.Int64(1600),
}

// flood is a team that takes all that it can get. It has no worker, so its jobs stay pending.
type flood struct {
	as     *harness.Cluster
	prefix string
	serial atomic.Int64
	// sent and refused count its requests.
	sent, refused atomic.Int64
}

// grab is a request that takes more of a limit.
type grab struct {
	limit string
	call  func(context.Context, harness.API) error
}

func (f *flood) name() string { return fmt.Sprint(f.prefix, f.serial.Add(1)) }

// grabs returns a request for each limit, in an order in which each can be reached. Bytes come last
// and are taken by schedules, because by then no job is accepted.
func (f *flood) grabs() []grab {
	queue := f.prefix + "q"
	jobs := func(count int, vary func(*fairlanev1.NewJob)) func(context.Context, harness.API) error {
		return func(ctx context.Context, api harness.API) error {
			request := &fairlanev1.EnqueueManyRequest{}
			for range count {
				job := &fairlanev1.NewJob{Kind: "flood", Queue: queue}
				vary(job)
				request.Jobs = append(request.Jobs, job)
			}
			response, err := api.Jobs.EnqueueMany(ctx, request)
			for _, result := range response.GetResults() {
				if result.GetError() != nil {
					return refusedJob(result.GetError())
				}
			}
			return err
		}
	}
	schedule := func(ctx context.Context, api harness.API, name, spec string, bytes int) error {
		job := &fairlanev1.NewJob{Kind: "flood", Queue: queue, Payload: &fairlanev1.NewJob_Data{Data: make([]byte, bytes)}}
		_, err := api.Schedules.PutSchedule(ctx, &fairlanev1.PutScheduleRequest{Schedule: &fairlanev1.Schedule{Name: name, Spec: spec, Job: job}})
		return err
	}
	var made, grown atomic.Int64
	grow := func(bytes int) grab {
		return grab{"max_state_bytes", func(ctx context.Context, api harness.API) error {
			return schedule(ctx, api, fmt.Sprint(f.prefix, "s", 1+grown.Add(1)%made.Load()), "@yearly", bytes)
		}}
	}
	return []grab{
		{"max_sessions", func(ctx context.Context, api harness.API) error {
			_, err := api.Jobs.OpenSession(ctx, &fairlanev1.OpenSessionRequest{Nonce: uint64(f.serial.Add(1))})
			return err
		}},
		{"max_queues", jobs(100, func(job *fairlanev1.NewJob) { job.Queue = f.name() })},
		{"max_schedules", func(ctx context.Context, api harness.API) error {
			n, spec := made.Add(1), "@yearly"
			if n%50 == 0 {
				spec = "@every 1s"
			}
			return schedule(ctx, api, fmt.Sprint(f.prefix, "s", n), spec, 0)
		}},
		{"max_users", jobs(100, func(job *fairlanev1.NewJob) { job.User = f.name() })},
		{"max_idempotency_keys", jobs(100, func(job *fairlanev1.NewJob) { job.IdempotencyKey = f.name() })},
		{"max_jobs", jobs(100, func(*fairlanev1.NewJob) {})},
		grow(512 << 10), grow(16 << 10),
	}
}

// fill takes each limit until the cluster refuses it because only the reserve is left.
func (f *flood) fill(ctx context.Context, t *testing.T, grabs []grab) {
	t.Helper()
	err := f.as.Any(ctx, func(ctx context.Context, api harness.API) error { // while it can still create a queue
		_, err := api.Jobs.Enqueue(ctx, &fairlanev1.EnqueueRequest{Job: &fairlanev1.NewJob{Kind: "flood", Queue: f.prefix + "q"}})
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	const callers = 16 // their requests share log entries
	for _, g := range grabs {
		refusals := make(chan error, callers)
		for range callers {
			go func() {
				var err error
				for err == nil {
					err = f.as.Any(ctx, g.call)
				}
				refusals <- err
			}()
		}
		for range callers {
			err := <-refusals
			if about := errorMetadata(err); harness.Reason(err) != "STATE_FULL" || about["limit"] != g.limit || about["reserve"] == "" {
				t.Errorf("flooding %s ended outside its reserve: %v", g.limit, err)
			}
		}
		if t.Failed() {
			t.FailNow()
		}
	}
}

// persist sends the requests in turn, without a pause, until ctx ends.
func (f *flood) persist(ctx context.Context, grabs []grab) {
	for i := 0; ctx.Err() == nil; i++ {
		if f.sent.Add(1); harness.Reason(f.as.AnyFrom(ctx, i, 0, grabs[i%len(grabs)].call)) == "STATE_FULL" {
			f.refused.Add(1)
		}
	}
}

// refusedJob turns the refusal of one job of a batch into the error of a request.
func refusedJob(body *fairlanev1.ErrorBody) error {
	err := connectrpc.NewError(connectrpc.CodeResourceExhausted, errors.New(body.GetMessage()))
	detail, bad := connectrpc.NewErrorDetail(&errdetails.ErrorInfo{Reason: body.GetReason(), Metadata: body.GetMetadata()})
	if bad != nil {
		return bad
	}
	err.AddDetail(detail)
	return err
}

func errorMetadata(err error) map[string]string {
	if failure, ok := errors.AsType[*connectrpc.Error](err); ok {
		for _, detail := range failure.Details() {
			value, _ := detail.Value()
			if info, ok := value.(*errdetails.ErrorInfo); ok {
				return info.GetMetadata()
			}
		}
	}
	return nil
}
