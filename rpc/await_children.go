package rpc

import (
	"context"
	"time"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/convert"
)

// This file implements SaveCheckpointsRequest.await_children. A suspension costs several commits and a
// replay, which take longer than a quick child does.

const (
	// childGrace is how long a wait is delayed for running children.
	childGrace = 50 * time.Millisecond
	// An attempt gets that grace only during its first graceWindow, and the first 1/graceShare of its
	// max_run. A loop of quick children therefore still frees its slot, and does not time out.
	graceWindow = time.Second
	graceShare  = 20
)

// withChildren adds await_children to the unary SaveCheckpoints.
func withChildren(c *call[v1.SaveCheckpointsRequest, v1.SaveCheckpointsResponse]) *call[v1.SaveCheckpointsRequest, v1.SaveCheckpointsResponse] {
	c.run = func(s *server, ctx context.Context, r *v1.SaveCheckpointsRequest) (*v1.SaveCheckpointsResponse, error) {
		s.awaitChildren(ctx, r)
		out, err := c.propose(ctx, s, r)
		s.addChildren(r, out)
		return out, err
	}
	return c
}

// awaitChildren returns when none of the request's children is running, or the grace period is over.
// It does not wait for a pending child, which may need its parent's slot.
func (s *server) awaitChildren(ctx context.Context, r *v1.SaveCheckpointsRequest) {
	if !r.GetAwaitChildren() {
		return
	}
	var ids []uint64
	for _, w := range r.GetWaits() {
		ids = append(ids, w.GetChildren()...)
	}
	grace := s.graceOf(fsm.Fence(r.GetFence()))
	if grace <= 0 || len(ids) > fsm.MaxJobsAtOnce {
		return
	}
	ended, stop, err := s.watchEnds(ctx, ids)
	if err != nil {
		return // the job is suspended instead
	}
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, grace)
	defer cancel()
	for isFresh := false; ; {
		switch running, pending := s.activityOf(ids); {
		case running:
			select {
			case <-ended:
				isFresh = false
			case <-ctx.Done():
				return
			}
		case pending && !isFresh && s.freshen(ctx) == nil: // its claim may have been in flight
			isFresh = true
		default:
			return
		}
	}
}

// graceOf returns how long a wait of a claim can be delayed now.
func (s *server) graceOf(fence fsm.Fence) (grace time.Duration) {
	now := s.node.Now()
	s.node.View(func(m *fsm.Machine) {
		grant, job := m.StepGrant(fence)
		if grant == nil {
			return
		}
		window, age := s.graceWindow.Milliseconds(), max(now-m.JobWithoutPayload(job).GetStartedMs(), 0)
		if left := grant.GetRemainingRunMs(); left > 0 {
			window = min(window, (age+left)/graceShare)
		}
		grace = min(s.childGrace, time.Duration(window-age)*time.Millisecond)
	})
	return grace
}

// activityOf reports whether one of the jobs is running, or else whether one is pending.
func (s *server) activityOf(ids []uint64) (running, pending bool) {
	s.node.View(func(m *fsm.Machine) {
		for i := len(ids) - 1; i >= 0 && !running; i-- { // the last ones usually finish last
			state := m.JobState(fsm.JobID(ids[i]))
			running, pending = state == logv1.State_STATE_RUNNING, pending || state == logv1.State_STATE_PENDING
		}
	})
	return running, pending
}

// addChildren adds up to a page of results to a response, which is nil after an error. The committed
// save proves that the caller holds the parent's claim, and a succeeded child never changes.
func (s *server) addChildren(r *v1.SaveCheckpointsRequest, out *v1.SaveCheckpointsResponse) {
	if !r.GetAwaitChildren() {
		return
	}
	var ids []uint64
	for i, status := range out.GetWaits() {
		if status.GetOrder() != 0 {
			ids = append(ids, r.GetWaits()[i].GetChildren()...)
		}
	}
	if len(ids) == 0 {
		return
	}
	s.node.View(func(m *fsm.Machine) {
		bytes := 0
		m.Children(m.ClaimedJob(fsm.Fence(r.GetFence())), 0, ids[:min(len(ids), fsm.MaxJobsAtOnce)], func(child *logv1.Job) bool {
			if child.GetState() != logv1.State_STATE_SUCCEEDED || child.GetValuesDropped() {
				return true
			}
			listed := convert.JobSummary(child)
			listed.Result = m.JobResult(fsm.JobID(child.GetId()))
			if bytes += sizeInJSON(listed); bytes <= maxPageBytes {
				out.Children = append(out.Children, listed)
			}
			return bytes <= maxPageBytes
		})
	})
}
