package rpc

import (
	"context"
	"slices"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/convert"
)

// countsByKind reports whether the caller's own counts need a pass over its unfinished jobs: the
// state counts them by queue and user, but not by kind.
func countsByKind(ctx context.Context) bool {
	c := access.From(ctx)
	return !c.Unlimited() && c.Roles&(access.Client|access.Viewer) != 0 && len(c.Key.GetKinds()) > 0
}

// ownCounts of the caller's jobs in a queue, or in all (empty). It returns nil for a caller who sees
// every job whole, and under countsByKind.
func ownCounts(ctx context.Context, m *fsm.Machine, queue string) *v1.QueueCounts {
	c := access.From(ctx)
	var own *v1.QueueCounts
	switch {
	case c.SeesAll() || countsByKind(ctx):
		return nil
	case c.Roles&(access.Client|access.Viewer) == 0:
		return &v1.QueueCounts{}
	case !c.Key.GetAllUsers() && c.Prefix() == "" && len(c.Key.GetQueues()) == 0:
		own = convert.CountsAnswer(m.Own(queue, c.Key.GetUsers())) // looks at no other user
	default:
		own = convert.CountsAnswer(m.OwnWhere(queue, c.CoversSomeKind))
	}
	if own.GetScheduled() > 0 {
		own.Retrying = m.RetryingWhere(queue, c.CoversSomeKind)
	}
	return own
}

// countKinds sets the own counts that ownCounts leaves out under countsByKind. Call it within paced.
func (s *server) countKinds(ctx context.Context, queues ...*v1.Queue) {
	if !countsByKind(ctx) || len(queues) == 0 {
		return
	}
	byQueue := make(map[string]*v1.QueueCounts, len(queues))
	visible, within := visibleTo(ctx)
	within.Queues = nil
	for _, queue := range queues {
		if allowed := access.From(ctx).Key.GetQueues(); len(allowed) == 0 || slices.Contains(allowed, queue.GetName()) {
			within.Queues = append(within.Queues, queue.GetName())
		}
		queue.Own = &v1.QueueCounts{}
		byQueue[queue.GetName()] = queue.Own
	}
	if len(within.Queues) == 0 {
		return
	}
	unfinished := []logv1.State{logv1.State_STATE_SCHEDULED, logv1.State_STATE_PENDING, logv1.State_STATE_RUNNING}
	s.insight(ctx).Count(fsm.JobFilter{States: unfinished, Visible: visible, Within: within, Skip: func(job *logv1.Job) bool {
		switch own := byQueue[job.GetQueue()]; {
		case own == nil:
		case job.GetState() == logv1.State_STATE_RUNNING:
			own.Running++
		case job.GetState() == logv1.State_STATE_PENDING:
			own.Pending++
		default:
			if own.Scheduled++; fsm.IsRetrying(job) {
				own.Retrying++
			}
		}
		return true
	}})
}
