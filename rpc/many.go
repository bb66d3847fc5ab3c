package rpc

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/compat"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/convert"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// Bulk changes go in steps: each selects at most maxPage jobs of one index, newest first, and changes them with one command. The
// next step goes on below the lowest job that this one looked at, so a step never meets the jobs that a former one made.

// manyRequest is what the requests of all bulk changes share.
type manyRequest interface {
	GetFilter() *v1.JobFilter
	GetDryRun() bool
	GetBeforeId() uint64
	GetLimit() int32
	GetMaxLooked() int32
}

// manyCall describes one bulk change.
type manyCall struct {
	manyRequest
	// from are the states in which a job can be changed.
	from []v1.JobState
	// skips a job that is in such a state and needs no change; nil: none.
	skips func(*logv1.Job) bool
	// command changes the selected jobs.
	command func(ids []uint64) *logv1.Command
	// each sees the jobs that a dry run counts; it can be nil.
	each func(*fsm.Insight, fsm.JobFilter, *logv1.Job)
}

// manyStep is what one step, or a dry run, did.
type manyStep struct {
	matched, changed, next, index uint64
	outcomes                      []*logv1.ManyOutcome
	position                      *v1.Position
}

// jobFilter of a call: jobs of the caller, in states that can be changed, unless the call names some of them.
func (c *manyCall) jobFilter(ctx context.Context) fsm.JobFilter {
	filter := convert.FilterFrom(c.GetFilter())
	if len(filter.States) == 0 {
		for _, state := range c.from {
			filter.States = append(filter.States, logv1.State(state))
		}
	}
	filter.Before, filter.Limit, filter.MaxLooked = fsm.JobID(c.GetBeforeId()), int(c.GetLimit()), int(c.GetMaxLooked())
	filter.Visible, filter.Within = visibleTo(ctx)
	filter.Hurry = hurry(ctx)
	if filter.Limit == 0 {
		filter.Limit = maxPage
	}
	return filter
}

// selectMany finds the jobs of one step on this node, which leads. more, unless it is nil, continues
// with the same state as part of the same read.
func (s *server) selectMany(ctx context.Context, c manyCall, more func(*fsm.Insight, fsm.JobFilter, []uint64)) (ids []uint64, step manyStep, err error) {
	if err := s.freshen(ctx); err != nil {
		return nil, manyStep{}, err
	}
	err = s.paced(ctx, func(ctx context.Context) {
		insight, filter := s.insight(ctx), c.jobFilter(ctx)
		page := insight.Search(filter)
		for _, job := range page.Jobs { // skipped jobs fill the page too, so a repeated step covers the same ones
			if c.skips == nil || !c.skips(job) {
				ids = append(ids, job.GetId())
			}
		}
		step = manyStep{matched: uint64(len(ids)), next: uint64(page.Next), index: insight.Index()}
		if filter.Skip = c.skips; more != nil {
			more(insight, filter, ids)
		}
	})
	return ids, step, err
}

// changeMany makes one step on this node, which leads.
func (s *server) changeMany(ctx context.Context, c manyCall) (manyStep, error) {
	ids, step, err := s.selectMany(ctx, c, nil)
	if err != nil || len(ids) == 0 {
		return step, err
	}
	result, err := s.propose(ctx, c.command(ids))
	if err != nil {
		return manyStep{}, err
	}
	step.outcomes, step.position = result.GetMany().GetOutcomes(), convert.PositionOf(result)
	if done := len(step.outcomes); 0 < done && done < len(ids) { // the machine left the rest for the next step
		step.matched, step.next = uint64(done), ids[done-1]
	}
	step.changed = countChanged(step.outcomes)
	return step, nil
}

func countChanged(outcomes []*logv1.ManyOutcome) (n uint64) {
	for _, outcome := range outcomes {
		if outcome.GetChanged() {
			n++
		}
	}
	return n
}

// countMany counts what all steps together would change, on this node, which leads. All of it is of one index.
// With max_looked it counts only one part.
func (s *server) countMany(ctx context.Context, c manyCall) (manyStep, error) {
	if err := s.freshen(ctx); err != nil {
		return manyStep{}, err
	}
	filter := c.jobFilter(ctx)
	filter.Skip = c.skips
	var step manyStep
	err := s.paced(ctx, func(ctx context.Context) {
		insight := s.insight(ctx)
		if plain := filter; c.each != nil {
			filter.Each = func(job *logv1.Job) { c.each(insight, plain, job) }
		}
		if step.index = insight.Index(); c.GetMaxLooked() == 0 {
			step.matched = insight.Count(filter)
			return
		}
		n, next := insight.CountPage(filter)
		step.matched, step.next = n, uint64(next)
	})
	return step, err
}

// many runs a step or a dry run.
func (s *server) many(ctx context.Context, c manyCall) (manyStep, error) {
	if c.GetDryRun() {
		return s.countMany(ctx, c)
	}
	return s.changeMany(ctx, c)
}

var (
	canCancel = []v1.JobState{v1.JobState_JOB_STATE_SCHEDULED, v1.JobState_JOB_STATE_PENDING, v1.JobState_JOB_STATE_RUNNING}
	canRetry  = []v1.JobState{v1.JobState_JOB_STATE_FAILED, v1.JobState_JOB_STATE_TIMED_OUT, v1.JobState_JOB_STATE_CANCELLED}
)

// checkMany checks a bulk change of jobs that are in one of the states from; done is what happens to them.
func checkMany(r manyRequest, done string, from []v1.JobState) error {
	var f fields
	filter := r.GetFilter()
	f.check(proto.Size(filter) > 0, "filter", "empty, which would match every job", "set at least one of queue, user, kind, states, labels, "+
		"enqueued_from_ms, enqueued_before_ms, finished_from_ms, finished_before_ms, id_prefix, schedule, worker, ids, idempotency_key, error_contains, retrying, "+
		"suspended or signal")
	f.filter(filter)
	f.check(!compat.ByFinishTime(filter) || slices.ContainsFunc(from, isFinal), "filter", "limited by finish time, but a finished job cannot be "+done,
		"omit finished_from_ms and finished_before_ms")
	names := make([]string, len(from))
	for i, state := range from {
		names[i] = state.String()
	}
	for _, state := range filter.GetStates() {
		f.check(slices.Contains(from, state), "filter.states", state.String(), "specify states in which a job can be "+done+": "+strings.Join(names, ", ")+"; or omit states to match all of these")
	}
	f.between("limit", int64(r.GetLimit()), 0, maxPage, "jobs per batch (0 means 1000)")
	f.maxLooked(r.GetMaxLooked())
	return f.result()
}

func checkCancelMany(r *v1.CancelManyRequest) error {
	return checkMany(r, "cancelled", canCancel)
}

// cancelMany cancels the jobs that match, one step of them.
func (s *server) cancelMany(ctx context.Context, r *v1.CancelManyRequest) (*v1.CancelManyResponse, error) {
	from := canCancel
	// Earlier releases cancel only the running jobs of a worker, and their callers must not lose more.
	if r.GetFilter().GetWorker() != "" && compat.NewFilter(r.GetFilter()) == "" {
		from = []v1.JobState{v1.JobState_JOB_STATE_RUNNING}
	}
	step, err := s.many(ctx, manyCall{
		manyRequest: r, from: from,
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
	return cmp.Or(checkMany(r, "retried", canRetry), checkFresh(r))
}

// retryMany runs the jobs that match again, one step of them. Those that were run again already are left out, so that a step which is
// repeated, because its outcome was not known, runs nothing twice.
func (s *server) retryMany(ctx context.Context, r *v1.RetryManyRequest) (*v1.RetryManyResponse, error) {
	if r.GetRepair() {
		return s.repairMany(ctx, r)
	}
	c := manyCall{manyRequest: r, from: canRetry, skips: func(job *logv1.Job) bool {
		return job.GetRetriedAs() != 0 || job.GetLineage().GetSupersededBy() != 0
	}}
	if r.GetDryRun() {
		return s.planRetryMany(ctx, c)
	}
	var order *fsm.RetryOrder
	var warnings bulkWarnings
	_, step, err := s.selectMany(ctx, c, func(insight *fsm.Insight, filter fsm.JobFilter, page []uint64) {
		order, warnings = insight.RetryOrder(filter, page), bulkWarnings{insight: insight, filter: filter}
		for _, id := range order.Jobs() {
			warnings.add(ctx, insight.JobWithoutPayload(fsm.JobID(id)))
		}
	})
	if err != nil {
		return nil, err
	}
	out := &v1.RetryManyResponse{Matched: uint64(order.Len()), NextBeforeId: step.next, Index: step.index, Warnings: warnings.list}
	for ids := order.Next(nil); len(ids) > 0; ids = order.Next(step.outcomes) {
		result, err := s.propose(ctx, &logv1.Command{Op: &logv1.Command_RetryMany{RetryMany: &logv1.RetryMany{Jobs: ids, Fresh: r.GetFresh()}}})
		if err != nil {
			return nil, afterPart(err, out.Position != nil)
		}
		step.outcomes, out.Position = result.GetMany().GetOutcomes(), convert.PositionOf(result)
		out.Changed += countChanged(step.outcomes)
		out.Refused = cmp.Or(out.Refused, firstRefused(step.outcomes, aboutRetried))
	}
	return out, nil
}

// afterPart is the error of a step with several commands. After the first, err would wrongly say that nothing was changed.
func afterPart(err error, committed bool) error {
	if committed {
		return rpcerr.New(rpcerr.UnknownOutcome, "why", "the request was interrupted after it had retried some jobs")
	}
	return err
}

// firstRefused returns the first refusal of a step that has none of the ignored reasons, or nil.
func firstRefused(outcomes []*logv1.ManyOutcome, about func(id uint64) []string, ignored ...logv1.Reason) *v1.ErrorBody {
	for _, outcome := range outcomes {
		if refusal := outcome.GetRefusal(); refusal != nil && !slices.Contains(ignored, refusal.GetReason()) {
			return rpcerr.RefusedBody(refusal, about(outcome.GetJob())...)
		}
	}
	return nil
}
