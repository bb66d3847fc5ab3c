package rpc

import (
	"context"
	"errors"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/cluster/events"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

func checkAwaitSteps(r *v1.AwaitStepsRequest) error {
	var f fields
	f.requiredID("session", r.GetSession())
	f.requiredID("fence", r.GetFence())
	f.check(r.GetSteps() != nil, "steps", "missing", `specify the attempt's steps, such as {"paid":2,"waiting":1}`)
	f.optional("cost", r.Cost, fsm.MaxAmount, "cost units")
	f.between("wait_ms", r.GetWaitMs(), 0, maxWaitMs, "ms")
	return f.result()
}

// awaitSteps commits the counts as a save without checkpoints, and then follows the claim's grant.
func (s *server) awaitSteps(ctx context.Context, r *v1.AwaitStepsRequest) (*v1.AwaitStepsResponse, error) {
	steps := r.GetSteps()
	save := &v1.SaveCheckpointsRequest{Session: r.GetSession(), Fence: r.GetFence(), Sequence: r.GetSequence(), Cost: r.Cost, Steps: steps}
	if _, err := s.propose(ctx, saveCheckpointsCommand(save), aboutFence(r)...); err != nil {
		return nil, err
	}
	var out v1.AwaitStepsResponse
	var job fsm.JobID
	waits := func() bool {
		s.node.View(func(m *fsm.Machine) {
			var grant *logv1.StepGrant
			grant, job = m.StepGrant(fsm.Fence(r.GetFence()))
			out.Grant, out.Cancelled = recoded[v1.StepGrant](grant), m.JobState(job) == logv1.State_STATE_CANCELLED
		})
		return job != 0 && !out.Cancelled && steps.GetWaiting() > 0 && out.Grant.GetSteps() <= steps.GetPaid()+steps.GetRunning()
	}
	if waits() {
		if err := s.watchWhile(ctx, job, waitOf(r), waits); err != nil {
			return nil, s.failure(err)
		}
	}
	if job == 0 {
		return nil, rpcerr.New(rpcerr.LostClaim, "fence", number(r.GetFence()))
	}
	return &out, nil
}

// watchWhile tests a condition at each change of a job, until it fails, the time is up or the node stops.
func (s *server) watchWhile(ctx context.Context, job fsm.JobID, most time.Duration, holds func() bool) error {
	watch, err := s.node.Watch(events.Topic{Job: job}, events.WatchJobs)
	if err != nil {
		return err
	}
	defer watch.Stop()
	over := time.NewTimer(most)
	defer over.Stop()
	for changed := true; holds() && changed; {
		if changed, err = watch.Wait(ctx, 0, over.C); err != nil && !errors.Is(err, cluster.ErrShutdown) {
			return err
		}
	}
	return nil
}
