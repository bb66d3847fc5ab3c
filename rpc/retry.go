package rpc

import (
	"context"
	"slices"
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/explain"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/convert"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// This file has the dry run and the warnings of a retry that is not a repair.

// maxRetryWarnings is how many jobs of a bulk retry get a warning in one response.
const maxRetryWarnings = 10

// retryOne proposes a plain retry, and returns its warnings. They describe the state before it.
func (s *server) retryOne(ctx context.Context, command *logv1.Command) (*logv1.Result, []string, error) {
	id := command.GetRetry().GetJob()
	plan, _ := s.node.Insight().PlanRetry(&logv1.Retry{Job: id, Payload: command.GetRetry().GetPayload()}, nil) // the machine decides refusals
	result, err := s.propose(ctx, command, aboutRetried(id)...)
	if err != nil || plan.Job.GetRetriedAs() == result.GetRetry().GetJob() { // a resend must not warn of its own job
		return result, nil, err
	}
	return result, retryWarnings(ctx, plan), nil
}

func retryWarnings(ctx context.Context, plan fsm.RetryPlan) (warnings []string) {
	if plan.Job == nil || plan.Deduplicated {
		return nil
	}
	if plan.Job.GetRetriedAs() != 0 {
		warnings = append(warnings, explain.RepeatedRetry(plan.Job, plan.Earlier))
	}
	if len(plan.Skipped) > 0 {
		warnings = append(warnings, skippedWarning(ctx, plan.Job, plan.Skipped))
	}
	return warnings
}

func skippedWarning(ctx context.Context, job *logv1.Job, skipped []*logv1.Job) string {
	return explain.SkippedPrerequisites(job, skipped, func(j *logv1.Job) bool { return ownJob(ctx, j) })
}

func (s *server) retryWithPayload(ctx context.Context, r *v1.RetryWithPayloadRequest) (*v1.RetryWithPayloadResponse, error) {
	result, warnings, err := s.retryOne(ctx, retryWithPayloadCommand(r))
	if err != nil {
		return nil, err
	}
	return &v1.RetryWithPayloadResponse{Id: result.GetRetry().GetJob(), Position: convert.PositionOf(result), Warnings: warnings}, nil
}

func (s *server) planRetry(ctx context.Context, r *v1.RetryRequest) (out *v1.RetryResponse, err error) {
	if err := s.node.AwaitRules(ctx, fsm.ReplayRules); err != nil {
		return nil, err
	}
	if err := s.freshen(ctx); err != nil {
		return nil, err
	}
	ended := s.paced(ctx, func(ctx context.Context) {
		insight, children := s.insight(ctx), plannedJobs{ctx: ctx}
		if job, ok := insight.Current(fsm.JobID(r.GetId())); ok && !ownJob(ctx, job) {
			err = notYours(ctx, "job")
			return
		}
		plan, refusal := insight.PlanRetry(retryCommand(r).GetRetry(), children.add)
		if refusal != nil {
			err = rpcerr.Refused(refusal, aboutRetried(r.GetId())...)
			return
		}
		out = &v1.RetryResponse{Deduplicated: plan.Deduplicated, Warnings: retryWarnings(ctx, plan), ForgottenCount: uint32(len(plan.Forgotten)),
			Repair: &v1.RepairReport{Children: children.jobs, ChildCount: children.count}}
		if !plan.Deduplicated {
			out.Repair.Retried, out.Repair.Jobs = 1, []*v1.Job{convert.JobSummary(plan.Job)}
		}
		for _, c := range plan.Forgotten[:min(len(plan.Forgotten), maxPlannedJobs)] {
			of := strings.ToLower(strings.TrimPrefix(c.Type.String(), "CHECKPOINT_TYPE_"))
			out.Forgotten = append(out.Forgotten, &v1.ForgottenCheckpoint{Type: of, Name: c.Name})
		}
	})
	if ended != nil {
		return nil, ended
	}
	return out, err
}

// bulkWarnings names the jobs of a bulk retry whose unsuccessful prerequisites it does not retry too.
type bulkWarnings struct {
	insight *fsm.Insight
	filter  fsm.JobFilter
	list    []string
}

func (w *bulkWarnings) add(ctx context.Context, job *logv1.Job) {
	if len(w.list) == maxRetryWarnings {
		return
	}
	skipped := slices.DeleteFunc(w.insight.SkippedPrerequisites(job), func(need *logv1.Job) bool {
		one := w.filter
		one.IDs, one.Before, one.Limit, one.Hurry = []uint64{need.GetId()}, 0, 1, nil
		return (len(w.filter.IDs) == 0 || slices.Contains(w.filter.IDs, need.GetId())) && len(w.insight.Search(one).Jobs) > 0
	})
	if len(skipped) > 0 {
		w.list = append(w.list, skippedWarning(ctx, job, skipped))
	}
}

// planRetryMany is countMany with warnings.
func (s *server) planRetryMany(ctx context.Context, c manyCall) (*v1.RetryManyResponse, error) {
	var warnings bulkWarnings
	c.each = func(insight *fsm.Insight, filter fsm.JobFilter, job *logv1.Job) {
		warnings.insight, warnings.filter = insight, filter
		warnings.add(ctx, job)
	}
	step, err := s.countMany(ctx, c)
	return &v1.RetryManyResponse{Matched: step.matched, NextBeforeId: step.next, Index: step.index, Warnings: warnings.list}, err
}

// markCurrent adds the outcome of a job's latest retry, which can be nil.
func markCurrent(job *v1.Job, latest *logv1.Job) {
	job.CurrentJob, job.CurrentState = latest.GetId(), v1.JobState(latest.GetState())
}
