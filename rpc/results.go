package rpc

import (
	"context"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/headroom"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// maxWaitedIDs bounds the cost of one result, because the client then resends the other IDs.
const maxWaitedIDs = 256

// waitResultsVersion is the format version of the first release with WaitResults.
const waitResultsVersion = 10

func checkWaitResults(r *v1.WaitResultsRequest) error {
	var f fields
	f.check(len(r.GetIds()) != 0, "ids", "missing", "specify 1 to "+strconv.Itoa(maxWaitedIDs)+" job IDs")
	f.atMost("ids", len(r.GetIds()), maxWaitedIDs, "IDs", " per request")
	f.between("wait_ms", r.GetWaitMs(), 0, maxWaitMs, "ms")
	return f.result()
}

// waitResults runs on the leader, which applies an entry first, and where all requests of a group meet.
func (s *server) waitResults(ctx context.Context, r *v1.WaitResultsRequest) (*v1.WaitResultsResponse, error) {
	replaced, leave := s.waitGroups.join(waitGroup{lineOf(ctx, false).Caller, r.GetGroup()})
	defer leave()
	ended, stop, err := s.watchEnds(ctx, r.GetIds())
	if err != nil {
		return nil, err
	}
	defer stop()
	timeout := time.NewTimer(waitOf(r))
	defer timeout.Stop()
	out := &v1.WaitResultsResponse{}
	// A finished job never changes, so only an unknown one needs a read barrier.
	for isFresh := false; ; {
		deposed := s.lead.NextLeaderChange()
		if !s.lead.IsLeader() {
			return nil, cluster.ErrNotLeader
		}
		if err := s.inTurn(ctx, func() { out.Results = s.readResults(ctx, r.GetIds()) }); err != nil {
			return nil, err
		}
		if !isFresh && slices.ContainsFunc(out.Results, func(one *v1.JobResult) bool { return one.Unknown != nil }) {
			out.Results, isFresh = nil, true
			if err := s.freshen(ctx); err != nil {
				return nil, err
			}
			continue
		}
		if len(out.Results) > 0 {
			return out, nil
		}
		select {
		case <-ended:
		case <-deposed:
		case <-replaced:
			return out, nil
		case <-timeout.C:
			return out, nil
		case <-s.lead.Closing():
			return nil, cluster.ErrShutdown
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// watchEnds signals the ends of jobs, which it counts for the caller's API key, until stop is called.
func (s *server) watchEnds(ctx context.Context, ids []uint64) (ended <-chan struct{}, stop func(), err error) {
	table, key := &s.open.awaitedJobs, keyOf(ctx)
	holder := headroom.Of(key)
	if !table.EnterMany(holder, len(ids)) {
		return nil, nil, s.crowding(key.GetName(), table.Name, time.Second)
	}
	watch, ok := s.node.Events().WatchEnds(ids)
	if !ok {
		table.LeaveMany(holder, len(ids))
		return nil, nil, &cluster.BusyError{RetryAfter: time.Second}
	}
	return watch.Ended(), func() {
		watch.Stop()
		table.LeaveMany(holder, len(ids))
	}, nil
}

// readResults returns a page of the jobs that are finished or unknown, as the caller may see them.
func (s *server) readResults(ctx context.Context, ids []uint64) (results []*v1.JobResult) {
	s.node.View(func(m *fsm.Machine) {
		bytes := 0
		for _, id := range ids {
			if state := m.JobState(fsm.JobID(id)); state != logv1.State_STATE_UNSPECIFIED && !isFinal(v1.JobState(state)) {
				continue
			}
			one := resultOf(ctx, m, id)
			if bytes += sizeInJSON(one); bytes > maxPageBytes && len(results) > 0 {
				return
			}
			results = append(results, one)
		}
	})
	return results
}

func resultOf(ctx context.Context, m *fsm.Machine, id uint64) *v1.JobResult {
	job := m.JobWithoutPayload(fsm.JobID(id))
	if job == nil || job.GetValuesDropped() {
		return &v1.JobResult{Id: id, Unknown: rpcerr.Body(jobGone(id, job))}
	}
	out := &v1.JobResult{Id: id, State: v1.JobState(job.GetState()), Redacted: !access.From(ctx).Unlimited() && !ownJob(ctx, job)}
	if !out.Redacted {
		out.Result, out.Error = m.JobResult(fsm.JobID(id)), job.GetError()
	}
	return out
}

type waitGroup struct {
	caller string
	number uint64
}

// waitGroups has the latest open request of each group. The zero value is ready, and is safe for
// concurrent use.
type waitGroups struct{ latest sync.Map }

// join ends the group's previous request, and returns the channel with which the next one ends this one.
func (g *waitGroups) join(group waitGroup) (replaced <-chan struct{}, leave func()) {
	if group.number == 0 {
		return nil, func() {}
	}
	own := make(chan struct{})
	if previous, found := g.latest.Swap(group, own); found {
		close(previous.(chan struct{}))
	}
	return own, func() { g.latest.CompareAndDelete(group, own) }
}
