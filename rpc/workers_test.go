package rpc

import (
	"context"
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// TestNewsOfClaims: whatever ends a claim or concerns its worker from outside is told at once, over a worker's stream and by WatchClaims, through
// the leader and through a follower. A heartbeat then says what it is.
func TestNewsOfClaims(t *testing.T) {
	t.Parallel()
	var clock leaseClock
	nodes := startThree(t, clock.use)
	leader := nodes[0]
	for _, node := range nodes {
		if node.IsLeader() {
			leader = node
		}
	}
	ctx := t.Context()
	register := func(name string, nonce uint64) uint64 {
		r, err := leader.workers().Register(ctx, &v1.RegisterRequest{Name: name, Nonce: nonce, Lanes: name + ":2"})
		if err != nil {
			t.Fatal(err)
		}
		return r.GetSession()
	}
	ok := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	const lost, cancelled = v1.ClaimStatus_CLAIM_STATUS_LOST, v1.ClaimStatus_CLAIM_STATUS_CANCELLED
	for reason, c := range map[string]struct {
		job    *v1.NewJob
		happen func(name string, job uint64)
		want   v1.ClaimStatus // unspecified: the session is no more
	}{
		"cancelled": {&v1.NewJob{}, func(_ string, job uint64) { ok(leader.jobs().Cancel(ctx, &v1.CancelRequest{Id: job})) }, cancelled},
		"cancelled with others": {&v1.NewJob{}, func(name string, _ uint64) {
			ok(leader.jobs().CancelMany(ctx, &v1.CancelManyRequest{Filter: &v1.JobFilter{Queue: name}}))
		}, cancelled},
		"time limit":  {&v1.NewJob{Limits: &v1.JobLimits{MaxRunMs: proto.Int64(1000)}}, func(string, uint64) { clock.advance(t, leader, 1) }, lost},
		"lease ended": {&v1.NewJob{Limits: &v1.JobLimits{LeaseMs: proto.Int64(3000), HeartbeatMs: proto.Int64(1000)}}, func(string, uint64) { clock.advance(t, leader, 3) }, lost},
		"drained":     {&v1.NewJob{}, func(name string, _ uint64) { ok(leader.workers().Drain(ctx, &v1.DrainRequest{Name: name})) }, v1.ClaimStatus_CLAIM_STATUS_OK},
		"replaced":    {&v1.NewJob{}, func(name string, _ uint64) { register(name, 99) }, v1.ClaimStatus_CLAIM_STATUS_UNSPECIFIED},
	} {
		for i, node := range nodes {
			t.Run(fmt.Sprintf("%s/%d", reason, i), func(t *testing.T) {
				name := fmt.Sprintf("w%d%s", i, reason[:4]+reason[len(reason)-4:])
				session := register(name, 1)
				stream := openStream(t, h2c(t), node.url, session)
				watch, err := node.workers().WatchClaims(t.Context(), &v1.WatchClaimsRequest{Session: session})
				if err != nil {
					t.Fatal(err)
				}
				defer watch.Close()
				if !watch.Receive() || !watch.Msg().GetHeartbeatNow() {
					t.Fatalf("the first message: %v, %v", watch.Msg(), watch.Err())
				}
				job := proto.CloneOf(c.job)
				job.Kind, job.Queue = "k", name
				if _, err := leader.jobs().Enqueue(t.Context(), &v1.EnqueueRequest{Job: job}); err != nil {
					t.Fatal(err)
				}
				stream.send(1, claimCall(1, 1))
				claim := stream.answer(1).GetClaim().GetClaim()
				stream.messages = nil
				c.happen(name, claim.GetJob().GetId())
				if m, err := stream.Receive(); err != nil || !m.GetHeartbeatNow() {
					t.Errorf("on the stream: %v, %v", m, err)
				}
				if !watch.Receive() || !watch.Msg().GetHeartbeatNow() {
					t.Errorf("by WatchClaims: %v, %v", watch.Msg(), watch.Err())
				}
				r, err := node.workers().Heartbeat(t.Context(), &v1.HeartbeatRequest{Session: session, Fences: []uint64{claim.GetFence()}})
				switch {
				case c.want == v1.ClaimStatus_CLAIM_STATUS_UNSPECIFIED:
					if why, _, _ := rpcerr.ReasonOf(err); why != rpcerr.SessionReplaced {
						t.Errorf("heartbeat: %v, %v", r, err)
					}
				case err != nil || r.GetStatuses()[0] != c.want || r.GetDraining() != (reason == "drained"):
					t.Errorf("heartbeat: %v, %v", r, err)
				}
			})
		}
	}
}

// A job starts in the log entry that enqueues it when a claim waits for it, whichever nodes the two came through.
func TestStartsInTheEntryOfItsEnqueue(t *testing.T) {
	t.Parallel()
	nodes := startThree(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	leader := nodes[0]
	worker, err := leader.workers().Register(ctx, &v1.RegisterRequest{Name: "w", Nonce: 2, Lanes: "*:1"})
	if err != nil {
		t.Fatal(err)
	}
	number := uint64(0)
	for _, through := range nodes {
		for _, enqueuedAt := range nodes {
			number++
			claimed := make(chan *v1.ClaimResponse, 1)
			go func() {
				claim, err := through.workers().Claim(ctx, &v1.ClaimRequest{Session: worker.Session, WaitMs: 20_000, Number: number, Lowest: number})
				if err != nil {
					t.Error(err)
				}
				claimed <- claim
			}()
			waitUntil(t, ctx, "the claim is parked on the leader", func() bool { return leader.Status().Parked == 1 })
			made, err := enqueuedAt.jobs().Enqueue(ctx, &v1.EnqueueRequest{Job: &v1.NewJob{Kind: "k"}})
			if err != nil {
				t.Fatal(err)
			}
			claim := <-claimed
			if claim.GetClaim().GetJob().GetId() != made.GetId() || claim.GetPosition().GetIndex() != made.GetPosition().GetIndex() {
				t.Fatalf("enqueued as %v, claimed %v", made, claim)
			}
			number++
			if _, err := leader.workers().Finish(ctx, &v1.FinishRequest{
				Session: worker.Session, Fence: claim.GetClaim().GetFence(), Number: number, Lowest: number,
				Outcome: &v1.FinishRequest_Success{Success: &v1.Success{}},
			}); err != nil {
				t.Fatal(err)
			}
		}
	}
}
