package rpc

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// Bulk changes go in steps: each selects at most maxPage jobs of one index, newest first, and changes them with one command. The
// next step goes on below the lowest job that this one looked at, so a step never meets the jobs that a former one made.

// manyCall is what CancelMany and RetryMany share.
type manyCall struct {
	filter *v1.JobFilter
	before uint64
	limit  int32
	// from are the states in which a job can be changed.
	from []v1.JobState
	// skips a job that is in such a state and needs no change; nil: none.
	skips func(*logv1.Job) bool
	// command changes the selected jobs.
	command func(ids []uint64) *logv1.Command
}

// manyStep is what one step, or a dry run, did.
type manyStep struct {
	matched, changed, next, index uint64
	outcomes                      []*logv1.ManyOutcome
	position                      *v1.Position
}

// jobFilter of a call: jobs of the caller, in states that can be changed, unless the call names some of them.
func (c *manyCall) jobFilter(ctx context.Context) fsm.JobFilter {
	filter := filterFrom(c.filter)
	if len(filter.States) == 0 {
		for _, state := range c.from {
			filter.States = append(filter.States, logv1.State(state))
		}
	}
	filter.Before, filter.Limit, filter.Visible = fsm.JobID(c.before), int(c.limit), visibleTo(ctx)
	if filter.Limit == 0 {
		filter.Limit = maxPage
	}
	return filter
}

// changeMany makes one step on this node, which leads.
func (s *server) changeMany(ctx context.Context, c manyCall) (manyStep, error) {
	if err := s.freshen(ctx); err != nil {
		return manyStep{}, err
	}
	insight := s.node.Insight()
	jobs, next := insight.Jobs(c.jobFilter(ctx))
	step := manyStep{next: uint64(next), index: insight.Index()}
	ids := make([]uint64, 0, len(jobs))
	for _, job := range jobs {
		if c.skips == nil || !c.skips(job) {
			ids = append(ids, job.GetId())
		}
	}
	if step.matched = uint64(len(ids)); len(ids) == 0 {
		return step, nil
	}
	result, err := s.propose(ctx, c.command(ids))
	if err != nil {
		return manyStep{}, err
	}
	step.outcomes, step.position = result.GetMany().GetOutcomes(), positionOf(result)
	for _, outcome := range step.outcomes {
		if outcome.GetChanged() {
			step.changed++
		}
	}
	return step, nil
}

// countMany counts what all steps together would change, on this node, which leads. All of it is of one index.
func (s *server) countMany(ctx context.Context, c manyCall) (manyStep, error) {
	if err := s.freshen(ctx); err != nil {
		return manyStep{}, err
	}
	insight := s.node.Insight()
	filter := c.jobFilter(ctx)
	step := manyStep{index: insight.Index()}
	if c.skips == nil {
		step.matched = insight.Count(filter)
		return step, nil
	}
	for filter.Limit = maxPage; ctx.Err() == nil; {
		jobs, next := insight.Jobs(filter)
		for _, job := range jobs {
			if !c.skips(job) {
				step.matched++
			}
		}
		if next == 0 {
			return step, nil
		}
		filter.Before = next
	}
	return manyStep{}, ctx.Err()
}

// many runs a step or a dry run.
func (s *server) many(ctx context.Context, dryRun bool, c manyCall) (manyStep, error) {
	if dryRun {
		return s.countMany(ctx, c)
	}
	return s.changeMany(ctx, c)
}

var (
	canCancel = []v1.JobState{v1.JobState_JOB_STATE_SCHEDULED, v1.JobState_JOB_STATE_PENDING, v1.JobState_JOB_STATE_RUNNING}
	canRetry  = []v1.JobState{v1.JobState_JOB_STATE_FAILED, v1.JobState_JOB_STATE_TIMED_OUT, v1.JobState_JOB_STATE_CANCELLED}
)

// checkMany checks a bulk change of jobs that are in one of the states from; done is what happens to them.
func checkMany(filter *v1.JobFilter, limit int32, done string, from []v1.JobState) error {
	var f fields
	f.check(proto.Size(filter) > 0, "filter", "empty, which would match every job", "set at least one of queue, user, kind, states, labels, "+
		"enqueued_from_ms, enqueued_before_ms, id_prefix or schedule")
	f.filter(filter)
	names := make([]string, len(from))
	for i, state := range from {
		names[i] = state.String()
	}
	for _, state := range filter.GetStates() {
		f.check(slices.Contains(from, state), "filter.states", state.String(), "specify states in which a job can be "+done+": "+strings.Join(names, ", ")+"; or omit states to match all of these")
	}
	f.between("limit", int64(limit), 0, maxPage, "jobs per batch (0 means 1000)")
	return f.result()
}

func checkCancelMany(r *v1.CancelManyRequest) error {
	return checkMany(r.GetFilter(), r.GetLimit(), "cancelled", canCancel)
}

// cancelMany cancels the jobs that match, one step of them.
func (s *server) cancelMany(ctx context.Context, r *v1.CancelManyRequest) (*v1.CancelManyResponse, error) {
	step, err := s.many(ctx, r.GetDryRun(), manyCall{
		filter: r.GetFilter(), before: r.GetBeforeId(), limit: r.GetLimit(), from: canCancel,
		command: func(ids []uint64) *logv1.Command {
			return &logv1.Command{Op: &logv1.Command_CancelMany{CancelMany: &logv1.CancelMany{Jobs: ids}}}
		},
	})
	if err != nil {
		return nil, err
	}
	return &v1.CancelManyResponse{
		Matched: step.matched, Changed: step.changed, NextBeforeId: step.next, Index: step.index, Position: step.position,
	}, nil
}

func checkRetryMany(r *v1.RetryManyRequest) error {
	return checkMany(r.GetFilter(), r.GetLimit(), "retried", canRetry)
}

// retryMany runs the jobs that match again, one step of them. Those that were run again already are left out, so that a step which is
// repeated, because its outcome was not known, runs nothing twice.
func (s *server) retryMany(ctx context.Context, r *v1.RetryManyRequest) (*v1.RetryManyResponse, error) {
	step, err := s.many(ctx, r.GetDryRun(), manyCall{
		filter: r.GetFilter(), before: r.GetBeforeId(), limit: r.GetLimit(), from: canRetry,
		skips: func(job *logv1.Job) bool { return job.GetRetriedAs() != 0 },
		command: func(ids []uint64) *logv1.Command {
			return &logv1.Command{Op: &logv1.Command_RetryMany{RetryMany: &logv1.RetryMany{Jobs: ids}}}
		},
	})
	if err != nil {
		return nil, err
	}
	return &v1.RetryManyResponse{
		Matched: step.matched, Changed: step.changed, NextBeforeId: step.next, Index: step.index, Position: step.position,
		Refused: firstRefused(step.outcomes),
	}, nil
}

// firstRefused of the jobs of a step; nil when none was.
func firstRefused(outcomes []*logv1.ManyOutcome) *v1.ErrorBody {
	for _, outcome := range outcomes {
		if outcome.GetRefusal() != nil {
			return rpcerr.RefusedBody(outcome.GetRefusal(), aboutRetried(outcome.GetJob())...)
		}
	}
	return nil
}
