package rpc

import (
	"cmp"
	"context"
	"strconv"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/convert"
)

func checkExportJobs(r *v1.ExportJobsRequest) error {
	var f fields
	f.filter(r.GetFilter())
	f.between("limit", int64(r.GetLimit()), 0, maxPage, "jobs (0 means 1000)")
	return f.result()
}

// exportJobs runs after a read barrier. That is a log entry, so the state's clock has reached the
// leader's, and no job finishes before it any more, not even under a leader with a slower clock.
func (s *server) exportJobs(ctx context.Context, r *v1.ExportJobsRequest) (*v1.ExportJobsResponse, error) {
	insight, filter := s.insight(ctx), listFilter(ctx, r.GetFilter(), r.GetBeforeId())
	if filter.FinishedBefore > insight.Clock() {
		var f fields
		f.wrong("filter.finished_before_ms", strconv.FormatInt(filter.FinishedBefore, 10)+", which is still in the future for the cluster, so more jobs can finish before it",
			"specify a time up to the cluster's clock, "+strconv.FormatInt(insight.Clock(), 10)+", or try again later")
		return nil, f.result()
	}
	caller, held := access.From(ctx), s.heldBy(ctx)
	out := &v1.ExportJobsResponse{Index: insight.Index()}
	gap := filter
	_, gap.Within = visibleTo(ctx)
	out.GapQueue, out.GapUntilMs = insight.Gap(gap)
	if !r.GetAllowDropped() {
		filter.Skip = (*logv1.Job).GetValuesDropped
	}
	limit, bytes := cmp.Or(int(r.GetLimit()), maxPage), 0
	next := insight.Each(filter, func(job *logv1.Job) bool {
		var exported *v1.Job
		if ownJob(ctx, job) || held[job.GetId()] {
			whole, _ := insight.Job(fsm.JobID(job.GetId()))
			exported = convert.JobAnswer(whole)
		} else { // before it is measured: the page's length tells nothing of what is hidden
			exported = access.Redacted(caller, convert.JobSummary(job))
		}
		if bytes += sizeInJSON(exported); bytes > maxPageBytes && len(out.Jobs) > 0 {
			out.NextBeforeId = out.Jobs[len(out.Jobs)-1].GetId()
			return false
		}
		out.Jobs = append(out.Jobs, exported)
		return len(out.Jobs) < limit
	})
	out.NextBeforeId = cmp.Or(out.NextBeforeId, uint64(next))
	return out, nil
}

// heldBy returns the jobs that a restricted caller sees because its workers run them.
func (s *server) heldBy(ctx context.Context) map[uint64]bool {
	held := map[uint64]bool{}
	if c := access.From(ctx); !c.SeesAll() && c.Roles&access.Worker != 0 && c.Name != "" {
		for _, id := range s.Held(c.Name) {
			held[id] = true
		}
	}
	return held
}
