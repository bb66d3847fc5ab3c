package rpc

import (
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

func TestWaitIsDelayedOnlyForRunningChildren(t *testing.T) {
	for name, c := range map[string]struct {
		claimed, delayed bool
		maxRunMs         int64
	}{
		"running":       {claimed: true, delayed: true, maxRunMs: 3_600_000},
		"pending":       {maxRunMs: 3_600_000},
		"short max_run": {claimed: true, maxRunMs: 2000},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := startNode(t, func(node *cluster.Config, r *Config) { node.Clock, r.childGrace = &leaseClock{}, time.Hour })
			worker, err := n.workers().Register(t.Context(), &v1.RegisterRequest{Name: "w", Nonce: 1, Lanes: "*:2", Resumable: true})
			if err == nil {
				_, err = n.jobs().Enqueue(t.Context(), &v1.EnqueueRequest{Job: &v1.NewJob{Kind: "k", User: "ana", Limits: &v1.JobLimits{MaxRunMs: &c.maxRunMs}}})
			}
			if err != nil {
				t.Fatal(err)
			}
			s := openStream(t, h2c(t), n.url, worker.GetSession())
			if !s.first.GetResumeCalls() {
				t.Fatal("the stream does not offer saves")
			}
			s.send(1, claimCall(1, 1))
			fence := s.answer(1).GetClaim().GetClaim().GetFence()
			if c.claimed {
				s.send(1, claimCall(2, 1))
			}
			s.send(1, &v1.WorkCall{Id: 3, Call: &v1.WorkCall_Children{Children: &v1.EnqueueChildrenRequest{
				Fence: fence, Children: []*v1.NewChild{{Name: "c", Job: &v1.NewJob{Kind: "k"}}},
			}}})
			children := s.answer(3).GetChildren()
			if c.claimed && s.answer(2).GetClaim().GetPosition().GetIndex() != children.GetPosition().GetIndex() {
				t.Errorf("the child was not claimed in the entry that enqueued it: %v", s.answers)
			}
			save := func(id uint64, r *v1.SaveCheckpointsRequest) *v1.WorkCall {
				r.Fence, r.Sequence = fence, id
				return &v1.WorkCall{Id: id, Call: &v1.WorkCall_Save{Save: r}}
			}
			s.send(1, save(4, &v1.SaveCheckpointsRequest{AwaitChildren: true, Waits: []*v1.NewWait{{Name: "children:c", Children: children.GetIds()}}}))
			if c.delayed {
				s.send(1, save(5, &v1.SaveCheckpointsRequest{}))
				s.answer(5) // other calls overtake it
				finish := finishCall(6, s.answer(2).GetClaim().GetClaim().GetFence())
				finish.GetFinish().GetSuccess().Result = []byte("42")
				s.send(1, finish)
			}
			got := s.answer(4).GetSave()
			isOver, hasResult := got.GetWaits()[0].GetOrder() != 0, len(got.GetChildren()) == 1 && string(got.GetChildren()[0].GetResult()) == "42"
			if isOver != c.delayed || hasResult != c.delayed {
				t.Errorf("the wait's response is %v", got)
			}
		})
	}
}
