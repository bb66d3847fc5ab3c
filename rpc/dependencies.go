package rpc

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/convert"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

func sealBatchCommand(r *v1.SealBatchRequest) *logv1.Command {
	return &logv1.Command{Repeat: convert.RepeatFrom(r.GetRepeat()), Op: &logv1.Command_SealBatch{SealBatch: &logv1.SealBatch{Job: r.GetId()}}}
}

func sealBatchResponse(_ *v1.SealBatchRequest, result *logv1.Result) (*v1.SealBatchResponse, error) {
	u := result.GetUpdate()
	return &v1.SealBatchResponse{Sealed: u.GetChanged(), State: v1.JobState(u.GetState()), Position: convert.PositionOf(result)}, nil
}

// positions checks after_positions of the job with this index in an EnqueueMany.
func (f *fields) positions(index int, o *v1.JobOptions, allOrNothing bool) {
	field, named := fmt.Sprintf("jobs[%d].options.after_positions", index), o.GetAfterPositions()
	f.check(allOrNothing, field, "set without all_or_nothing", "set all_or_nothing, so that no job is added without those that it waits for")
	total := len(o.GetAfter()) + len(named)
	f.check(total <= fsm.MaxAfter, field, strconv.Itoa(total)+" jobs, including those in after", "specify at most "+strconv.Itoa(fsm.MaxAfter)+", or use a batch")
	f.check(int64(slices.Max(named)) < int64(index), field, number(uint64(slices.Max(named))), "specify the indexes of earlier jobs in the request, counted from 0")
}

func checkListPrerequisites(r *v1.ListPrerequisitesRequest) error {
	var f fields
	f.requiredID("id", r.GetId())
	f.page(r.GetLimit(), "jobs")
	f.check(!r.GetChildren() || !r.GetDependents(), "children", "set together with dependents", "specify only one of them")
	f.check(len(r.GetChildIds()) == 0 || r.GetChildren(), "child_ids", "set without children", "set children too, or omit child_ids")
	f.atMost("child_ids", len(r.GetChildIds()), fsm.MaxJobsAtOnce, "IDs", " per request")
	return f.result()
}

func (s *server) listPrerequisites(ctx context.Context, r *v1.ListPrerequisitesRequest) (*v1.ListPrerequisitesResponse, error) {
	job := s.FindJob(r.GetId())
	if job == nil {
		return nil, rpcerr.New(rpcerr.UnknownJob, "job", number(r.GetId()))
	}
	// A worker needs the results to run the job, even if its key covers none of the jobs that made them.
	caller := access.From(ctx)
	seesAll := caller.Unlimited() || !r.GetDependents() && slices.Contains(s.Held(caller.Name), r.GetId())
	if !seesAll && !ownJob(ctx, job) {
		return nil, notYours(ctx, "job")
	}
	out := &v1.ListPrerequisitesResponse{}
	limit, bytes, last, dropped := cmp.Or(int(r.GetLimit()), usualPage), 0, fsm.JobID(0), 0
	addFrom := func(m *fsm.Machine, one *logv1.Job) bool {
		listed := convert.JobSummary(one)
		if !seesAll && !ownJob(ctx, one) { // before it is measured: the page's length tells nothing of what is hidden
			listed = access.Redacted(caller, listed)
		} else if r.GetResults() {
			listed.Result = m.JobResult(fsm.JobID(one.GetId()))
		}
		if bytes += sizeInJSON(listed); len(out.Jobs)+dropped == limit || len(out.Jobs) > 0 && bytes > maxPageBytes {
			out.NextAfterId = uint64(last)
			return false
		}
		if last = fsm.OriginOf(one); r.GetResults() && listed.GetValuesDropped() {
			dropped++
		} else {
			out.Jobs = append(out.Jobs, listed)
		}
		return true
	}
	s.node.View(func(m *fsm.Machine) {
		add := func(one *logv1.Job) bool { return addFrom(m, one) }
		switch out.Index = m.AppliedIndex(); {
		case r.GetDependents():
			m.Dependents(fsm.JobID(r.GetId()), fsm.JobID(r.GetAfterId()), add)
		case r.GetChildren():
			out.Missing = m.Children(fsm.JobID(r.GetId()), fsm.JobID(r.GetAfterId()), r.GetChildIds(), add)
		default:
			out.Missing = m.Prerequisites(fsm.JobID(r.GetId()), fsm.JobID(r.GetAfterId()), add)
		}
	})
	out.Missing += uint64(dropped)
	return out, nil
}
