package rpc

import (
	"context"
	"slices"
	"sync"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/explain"
)

// A job that no worker can run may wait behind a backlog that moves. No index finds it, so each
// evaluation of the alerts searches a part of the pending jobs, and the next one continues there.

const (
	// maxUnservedLooks is the number of jobs that one evaluation reads.
	maxUnservedLooks = 10_000
	// maxUnservedGroups is the number of different jobs that it compares with the workers.
	maxUnservedGroups = 500
)

// unservedSearch is shared by all callers.
type unservedSearch struct {
	sync.Mutex
	before  fsm.JobID            // where the search continues; 0: at the newest job
	byQueue map[string]fsm.JobID // the oldest pending job that no worker could run when it was examined
}

// jobGroup holds what decides whether a worker can ever run a job.
type jobGroup struct {
	queue, user, kind, needs string
	memoryBytes              uint64
	resumes                  bool
}

func isUnserved(why *fsm.WhyAnswer) bool {
	return why != nil && why.Lane == nil && why.Job.GetState() == logv1.State_STATE_PENDING
}

// unservedJobs returns, for each queue whose oldest job has a worker, a later job of the caller that
// has none.
func (s *server) unservedJobs(ctx context.Context, insight *fsm.Insight, reasons *fsm.Reasons, now *explain.Situation) (list []explain.WaitingQueue) {
	queues := slices.DeleteFunc(slices.Clone(now.Queues), func(q explain.WaitingQueue) bool { return !q.CanHideUnserved() })
	if len(queues) == 0 {
		return nil
	}
	search := &s.unserved
	search.Lock()
	defer search.Unlock()
	search.advance(insight, reasons)
	for _, q := range queues {
		why := reasons.Of(search.byQueue[q.Queue.GetName()])
		if !isUnserved(why) || !ownJob(ctx, why.Job) {
			continue
		}
		q.Why, q.Later = hideQueues(ctx, why), true
		q.OldestWaitMs = now.ClockMs - max(why.Job.GetPlacedMs(), why.Job.GetEnqueuedMs())
		list = append(list, q)
	}
	return list
}

// advance searches the next part of the pending jobs. The caller holds the lock.
func (u *unservedSearch) advance(insight *fsm.Insight, reasons *fsm.Reasons) {
	found := make(map[string]fsm.JobID, len(u.byQueue))
	for queue, id := range u.byQueue {
		if insight.JobWithoutPayload(id).GetState() == logv1.State_STATE_PENDING {
			found[queue] = id
		}
	}
	oldest := make(map[jobGroup]fsm.JobID)
	filter := fsm.JobFilter{States: []logv1.State{logv1.State_STATE_PENDING}, Before: u.before, MaxLooked: maxUnservedLooks}
	u.before = insight.Each(filter, func(j *logv1.Job) bool { // newest first
		group := jobGroup{j.GetQueue(), j.GetUser(), j.GetKind(), j.GetLimits().GetNeeds(), fsm.ReservedBytes(j), j.GetResume().GetResumes()}
		oldest[group] = fsm.JobID(j.GetId())
		return len(oldest) < maxUnservedGroups
	})
	for group, id := range oldest {
		known := found[group.queue]
		if isUnserved(reasons.Of(id)) && (id < known || !isUnserved(reasons.Of(known))) {
			found[group.queue] = id
		}
	}
	u.byQueue = found
}
