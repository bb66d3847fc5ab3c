package rpc

import (
	"context"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/shell"
)

// withUncovered makes SetQueue report the jobs that the limits in its request do not cover.
func withUncovered(c *call[v1.SetQueueRequest, v1.SetQueueResponse]) *call[v1.SetQueueRequest, v1.SetQueueResponse] {
	set := c.run
	c.run = func(s *server, ctx context.Context, r *v1.SetQueueRequest) (*v1.SetQueueResponse, error) {
		out, err := set(s, ctx, r)
		if err == nil && r.GetRepeat().GetNumber() == 0 && len(r.GetSettings().GetOptions().GetLimitedBy()) > 0 {
			err = s.paced(ctx, func(ctx context.Context) {
				out.Uncovered = uncovered(s.insight(ctx), r.GetName(), out.GetQueue().GetSettings().GetOptions().GetLimitedBy())
			})
		}
		return out, err
	}
	return c
}

// uncovered scans a copy of the state, so a large backlog delays only this response.
func uncovered(insight *fsm.Insight, queue string, limits []string) (list []*v1.UncoveredJobs) {
	for _, entry := range limits {
		count := func(states ...logv1.State) uint64 {
			return insight.Count(fsm.JobFilter{Queue: queue, States: states, Skip: func(j *logv1.Job) bool { return fsm.HasLimit(j, entry) }})
		}
		waiting, running := count(logv1.State_STATE_SCHEDULED, logv1.State_STATE_PENDING), count(logv1.State_STATE_RUNNING)
		if waiting+running > 0 {
			command := "fairlane job update --all-matching --queue " + queue + " --add-limit " + shell.Word(entry) + " --yes"
			list = append(list, &v1.UncoveredJobs{Limit: entry, Waiting: waiting, Running: running, Command: command})
		}
	}
	return list
}
