package rpc

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/convert"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

const (
	// repairWait is how long a response waits for the follow-ups of its repair.
	repairWait = 2 * time.Second
	// maxPlannedJobs is how many jobs a dry run lists.
	maxPlannedJobs = 100
)

func checkRetry(r *v1.RetryRequest) error {
	var f fields
	f.text("from_step", r.GetFromStep(), fsm.MaxCheckpointNameBytes)
	f.check(r.GetFromStep() == "" || !r.GetRepair() && !r.GetFresh(), "from_step", "set together with repair or fresh", "set only one of them")
	if err := cmp.Or(f.result(), checkFresh(r)); err != nil {
		return err
	}
	return checkJobChange(r)
}

// retryRequest is a request that retries one job or many.
type retryRequest interface {
	GetRepair() bool
	GetFresh() bool
}

func checkFresh(r retryRequest) error {
	var f fields
	f.check(!r.GetFresh() || !r.GetRepair(), "fresh", "set together with repair", "retry the job with fresh first, and then repair it")
	return f.result()
}

// retry adds to a repair's response what has happened since its command, so a resend can report more.
func (s *server) retry(ctx context.Context, r *v1.RetryRequest) (*v1.RetryResponse, error) {
	if !r.GetRepair() && r.GetDryRun() {
		return s.planRetry(ctx, r)
	}
	if !r.GetRepair() {
		result, warnings, err := s.retryOne(ctx, retryCommand(r))
		if err != nil {
			return nil, err
		}
		done := result.GetRetry()
		return &v1.RetryResponse{Id: done.GetJob(), Deduplicated: done.GetDeduplicated(), Position: convert.PositionOf(result), Warnings: warnings}, nil
	}
	if r.GetDryRun() || !access.From(ctx).SeesAll() {
		plan, err := s.planRepair(ctx, r.GetId())
		// The machine decides other refusals, because a resend must get its stored result.
		if reason, _, _ := rpcerr.ReasonOf(err); r.GetDryRun() || err != nil && reason != rpcerr.UnknownJob && reason != rpcerr.WrongState {
			return &v1.RetryResponse{Repair: plan}, err
		}
	}
	result, err := s.propose(ctx, retryCommand(r), aboutRetried(r.GetId())...)
	if err != nil {
		return nil, err
	}
	done := result.GetRetry()
	return &v1.RetryResponse{Id: done.GetJob(), Deduplicated: done.GetDeduplicated(), Position: convert.PositionOf(result),
		Repair: reportAnswer(s.awaitRepair(ctx, done.GetRepair(), time.Now().Add(repairWait)))}, nil
}

// planRepair is the dry run of one job's repair. It fails if the caller's key does not cover every job.
func (s *server) planRepair(ctx context.Context, id uint64) (report *v1.RepairReport, err error) {
	if err := s.node.AwaitRules(ctx, fsm.RepairRules); err != nil {
		return nil, err
	}
	if err := s.freshen(ctx); err != nil {
		return nil, err
	}
	ended := s.paced(ctx, func(ctx context.Context) {
		insight, listed := s.insight(ctx), plannedJobs{ctx: ctx}
		if job, ok := insight.Current(fsm.JobID(id)); ok && !ownJob(ctx, job) {
			err = notYours(ctx, "job")
			return
		}
		plan := insight.PlanRepair(listed.add)
		if refusal := plan.Add(fsm.JobID(id), true); refusal != nil {
			err = rpcerr.Refused(refusal, "job", number(id))
		} else if listed.foreign != 0 {
			err = notYours(ctx, "pipeline's job "+number(listed.foreign))
		} else {
			report = listed.answer(plan)
		}
	})
	if ended != nil {
		return nil, ended
	}
	return report, err
}

// plannedJobs collects the first jobs of a dry run.
type plannedJobs struct {
	ctx     context.Context
	jobs    []*v1.Job
	count   uint64
	bytes   int
	foreign uint64 // the first job that the caller's key does not cover
}

func (p *plannedJobs) add(job *logv1.Job) {
	switch p.count++; {
	case !ownJob(p.ctx, job):
		if p.foreign == 0 {
			p.foreign = job.GetId()
		}
	case len(p.jobs) < maxPlannedJobs && p.bytes < maxPageBytes/2: // a report has two lists
		listed := convert.JobSummary(job)
		p.jobs, p.bytes = append(p.jobs, listed), p.bytes+sizeInJSON(listed)
	}
}

func (p *plannedJobs) answer(plan *fsm.RepairPlan) *v1.RepairReport {
	out, children := reportAnswer(plan.RepairReport, true), plannedJobs{ctx: p.ctx}
	plan.Children(children.add)
	out.Children, out.ChildCount = children.jobs, children.count
	if out.Jobs = p.jobs; p.foreign != 0 && out.Refused == nil {
		out.Refused = refusedInRepair(p.foreign, &logv1.Refusal{Reason: logv1.Reason_REASON_NOT_YOURS,
			Params: []*logv1.Param{{Key: "key", Value: access.From(p.ctx).Name}, {Key: "what", Value: "job"}}})
	}
	return out
}

// awaitRepair returns the report of a repair once it has ended, or at the deadline.
func (s *server) awaitRepair(ctx context.Context, number uint64, deadline time.Time) (report fsm.RepairReport, ended bool) {
	if callers, ok := ctx.Deadline(); ok && time.Until(callers) < 2*time.Until(deadline) {
		deadline = time.Now().Add(time.Until(callers) / 2)
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	for {
		var index uint64
		s.node.View(func(m *fsm.Machine) {
			report, ended = m.Repair(number)
			index = m.AppliedIndex()
		})
		if ended || s.node.WaitApplied(ctx, index+1) != nil || ctx.Err() != nil {
			return report, ended
		}
	}
}

func reportAnswer(report fsm.RepairReport, ended bool) *v1.RepairReport {
	out := &v1.RepairReport{Retried: report.Retried, InProgress: !ended}
	if report.Refusal != nil {
		out.Refused = refusedInRepair(report.RefusedJob, report.Refusal)
	}
	return out
}

// refusedInRepair is the error for one job of a repair, which may have retried others.
func refusedInRepair(job uint64, why *logv1.Refusal) *v1.ErrorBody {
	body := rpcerr.RefusedBody(why, "job", number(job))
	body.Metadata["job"] = number(job)
	body.Message = "the repair cannot retry job " + number(job) + ": " + strings.Replace(body.Message, " Nothing was changed.", "", 1)
	return body
}

// repairMany repairs one page of the jobs that match, or plans that.
func (s *server) repairMany(ctx context.Context, r *v1.RetryManyRequest) (*v1.RetryManyResponse, error) {
	if err := s.node.AwaitRules(ctx, fsm.RepairRules); err != nil {
		return nil, err
	}
	named := len(r.GetFilter().GetIds()) > 0
	c := manyCall{manyRequest: r, from: canRetry, skips: func(job *logv1.Job) bool {
		// A failed job that has been retried may have left cancelled jobs behind.
		retried := job.GetRetriedAs() != 0 && (job.GetState() == logv1.State_STATE_CANCELLED || !job.GetLineage().GetReplaced())
		return retried || job.GetLineage().GetSupersededBy() != 0 || !named && fsm.IsCancelledOnPurpose(job)
	}}
	if r.GetDryRun() {
		return s.planMany(ctx, c, named)
	}
	ids, out, err := s.selectMany(ctx, c, nil)
	if err != nil {
		return nil, err
	}
	var total fsm.RepairReport
	ended, deadline := true, time.Now().Add(repairWait)
	for chunk := range slices.Chunk(ids, fsm.MaxRetriesInPlace) {
		result, err := s.propose(ctx, &logv1.Command{Op: &logv1.Command_RetryMany{RetryMany: &logv1.RetryMany{Jobs: chunk, Repair: true, Named: named}}})
		if err != nil {
			return nil, afterPart(err, out.position != nil)
		}
		out.position = convert.PositionOf(result)
		report, done := s.awaitRepair(ctx, result.GetMany().GetRepair(), deadline)
		if total.Retried, ended = total.Retried+report.Retried, ended && done; total.Refusal == nil {
			total.RefusedJob, total.Refusal = report.RefusedJob, report.Refusal
		}
	}
	report := reportAnswer(total, ended)
	return &v1.RetryManyResponse{Matched: out.matched, Changed: report.Retried, NextBeforeId: out.next, Index: out.index, Position: out.position,
		Refused: report.Refused, Repair: report}, nil
}

// planMany is countMany for a repair.
func (s *server) planMany(ctx context.Context, c manyCall, named bool) (*v1.RetryManyResponse, error) {
	if err := s.freshen(ctx); err != nil {
		return nil, err
	}
	filter, out := c.jobFilter(ctx), &v1.RetryManyResponse{}
	if filter.Skip = c.skips; c.GetMaxLooked() == 0 {
		filter.Hurry = nil
	}
	err := s.paced(ctx, func(ctx context.Context) {
		insight, listed := s.insight(ctx), plannedJobs{ctx: ctx}
		plan := insight.PlanRepair(listed.add)
		for more := true; more; more = filter.Before != 0 && c.GetMaxLooked() == 0 && ctx.Err() == nil {
			filter.Before = insight.Each(filter, func(job *logv1.Job) bool {
				out.Matched++
				_ = plan.Add(fsm.JobID(job.GetId()), named && job.GetRetriedAs() == 0) // a job that cannot be repaired adds nothing
				return true
			})
		}
		out.NextBeforeId, out.Index, out.Repair = uint64(filter.Before), insight.Index(), listed.answer(plan)
	})
	return out, err
}
