package rpc

import (
	"context"
	"slices"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/convert"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

var (
	canUpdate = []v1.JobState{v1.JobState_JOB_STATE_SCHEDULED, v1.JobState_JOB_STATE_PENDING}
	canDelete = []v1.JobState{
		v1.JobState_JOB_STATE_SUCCEEDED, v1.JobState_JOB_STATE_FAILED, v1.JobState_JOB_STATE_TIMED_OUT, v1.JobState_JOB_STATE_CANCELLED,
	}
)

func checkUpdate(u *v1.JobUpdate) error {
	var f fields
	f.check(len(u.ProtoReflect().GetUnknown()) == 0, "update", "using a field that this node does not support", "omit the field, or upgrade the node")
	f.check(u != nil && (u.Priority != nil || u.Start != nil || u.AddLimit != nil), "update", "missing", "set priority, add_limit, or one of run_now, run_at_ms and delay_ms")
	if now, set := u.GetStart().(*v1.JobUpdate_RunNow); set {
		f.check(now.RunNow, "update.run_now", "false", "set it to true, or omit it")
	}
	if u != nil && u.AddLimit != nil {
		f.limitedBy("update.add_limit", []string{u.GetAddLimit()})
	}
	f.between("update.run_at_ms", u.GetRunAtMs(), 0, fsm.MaxInstantMs, "ms since 1970")
	f.between("update.delay_ms", u.GetDelayMs(), 0, fsm.MaxDurationMs, "ms")
	return f.result()
}

func updateFrom(u *v1.JobUpdate) *logv1.JobUpdate {
	out := &logv1.JobUpdate{Priority: u.Priority, AddLimit: u.AddLimit}
	switch start := u.GetStart().(type) {
	case *v1.JobUpdate_RunNow, *v1.JobUpdate_DelayMs:
		out.Start = &logv1.JobUpdate_DelayMs{DelayMs: u.GetDelayMs()}
	case *v1.JobUpdate_RunAtMs:
		out.Start = &logv1.JobUpdate_RunAtMs{RunAtMs: start.RunAtMs}
	}
	return out
}

func checkUpdateJob(r *v1.UpdateJobRequest) error {
	if err := checkJobChange(r); err != nil {
		return err
	}
	return checkUpdate(r.GetUpdate())
}

func updateJobCommand(r *v1.UpdateJobRequest) *logv1.Command {
	update := &logv1.UpdateJob{Job: r.GetId(), Update: updateFrom(r.GetUpdate())}
	return &logv1.Command{Repeat: convert.RepeatFrom(r.GetRepeat()), Op: &logv1.Command_UpdateJob{UpdateJob: update}}
}

func aboutUpdate(r *v1.UpdateJobRequest) []string { return aboutUpdated(r.GetId()) }

func aboutUpdated(id uint64) []string {
	return []string{"job", number(id), "want", "scheduled or pending"}
}

func updateJobResponse(_ *v1.UpdateJobRequest, result *logv1.Result) (*v1.UpdateJobResponse, error) {
	u := result.GetUpdate()
	return &v1.UpdateJobResponse{
		Changed: u.GetChanged(), State: v1.JobState(u.GetState()), Priority: u.GetPriority(), DueMs: u.GetDueMs(), Position: convert.PositionOf(result),
	}, nil
}

func checkUpdateMany(r *v1.UpdateManyRequest) error {
	from := canUpdate
	if onlyAddsLimit(r.GetUpdate()) {
		from = canCancel
	}
	if err := checkMany(r, "updated", from); err != nil {
		return err
	}
	return checkUpdate(r.GetUpdate())
}

func onlyAddsLimit(u *v1.JobUpdate) bool {
	return u.GetAddLimit() != "" && u.Priority == nil && u.Start == nil
}

// updateMany updates one batch of the matching jobs.
func (s *server) updateMany(ctx context.Context, r *v1.UpdateManyRequest) (*v1.UpdateManyResponse, error) {
	c := manyCall{manyRequest: r, from: canUpdate, command: func(ids []uint64) *logv1.Command {
		return &logv1.Command{Op: &logv1.Command_UpdateMany{UpdateMany: &logv1.UpdateMany{Jobs: ids, Update: updateFrom(r.GetUpdate())}}}
	}}
	if u := r.GetUpdate(); u.GetRunNow() && u.Priority == nil && u.AddLimit == nil {
		c.from = []v1.JobState{v1.JobState_JOB_STATE_SCHEDULED}
		c.skips = func(job *logv1.Job) bool { return job.GetState() == logv1.State_STATE_PENDING }
	} else if onlyAddsLimit(u) {
		operator := access.From(ctx).Unlimited()
		c.from = canCancel
		c.skips = func(job *logv1.Job) bool {
			return fsm.HasLimit(job, u.GetAddLimit()) || !operator && job.GetState() == logv1.State_STATE_RUNNING
		}
	}
	step, err := s.many(ctx, c)
	if err != nil {
		return nil, err
	}
	return &v1.UpdateManyResponse{
		Matched: step.matched, Changed: step.changed, NextBeforeId: step.next, Index: step.index, Position: step.position,
		// Workers claim jobs all the time, also between their selection and their update.
		Refused: firstRefused(step.outcomes, aboutUpdated, logv1.Reason_REASON_WRONG_STATE, logv1.Reason_REASON_UNKNOWN_JOB),
	}, nil
}

func checkRetryWithPayload(r *v1.RetryWithPayloadRequest) error {
	if err := checkJobChange(r); err != nil {
		return err
	}
	var f fields
	switch payload := r.GetPayload().(type) {
	case *v1.RetryWithPayloadRequest_Json:
		f.jsonPayload("json", payload.Json)
	case *v1.RetryWithPayloadRequest_Data:
		f.bytes("data", len(payload.Data), fsm.MaxPayloadBytes)
	default:
		f.wrong("payload", "missing", "set json or data, or call JobService.Retry to keep the payload")
	}
	return f.result()
}

func retryWithPayloadCommand(r *v1.RetryWithPayloadRequest) *logv1.Command {
	payload := &logv1.Payload{Data: r.GetData()}
	if text, ok := r.GetPayload().(*v1.RetryWithPayloadRequest_Json); ok {
		payload.Data, payload.IsJson = []byte(text.Json), true
	}
	return &logv1.Command{Repeat: convert.RepeatFrom(r.GetRepeat()), Op: &logv1.Command_Retry{Retry: &logv1.Retry{Job: r.GetId(), Payload: payload}}}
}

func deleteJobCommand(r *v1.DeleteJobRequest) *logv1.Command {
	return &logv1.Command{Repeat: convert.RepeatFrom(r.GetRepeat()), Op: &logv1.Command_DeleteJob{DeleteJob: &logv1.DeleteJob{Job: r.GetId()}}}
}

func aboutDelete(r *v1.DeleteJobRequest) []string { return aboutDeleted(r.GetId()) }

func aboutDeleted(id uint64) []string {
	return []string{"job", number(id), "want", "finished, and no longer claimed or needed: wait for that, or cancel the job, its batch or its parent"}
}

func deleteJobResponse(_ *v1.DeleteJobRequest, result *logv1.Result) (*v1.DeleteJobResponse, error) {
	return &v1.DeleteJobResponse{Position: convert.PositionOf(result)}, nil
}

func checkDeleteMany(r *v1.DeleteManyRequest) error { return checkMany(r, "deleted", canDelete) }

// deleteMany deletes one batch of the matching jobs.
func (s *server) deleteMany(ctx context.Context, r *v1.DeleteManyRequest) (*v1.DeleteManyResponse, error) {
	step, err := s.many(ctx, manyCall{manyRequest: r, from: canDelete, command: func(ids []uint64) *logv1.Command {
		return &logv1.Command{Op: &logv1.Command_DeleteMany{DeleteMany: &logv1.DeleteMany{Jobs: ids}}}
	}})
	if err != nil {
		return nil, err
	}
	return &v1.DeleteManyResponse{
		Matched: step.matched, Changed: step.changed, NextBeforeId: step.next, Index: step.index, Position: step.position,
		Refused: firstRefused(step.outcomes, aboutDeleted, logv1.Reason_REASON_UNKNOWN_JOB),
	}, nil
}

func (s *server) listAttempts(ctx context.Context, r *v1.ListAttemptsRequest) (*v1.ListAttemptsResponse, error) {
	var job *logv1.Job
	var attempts []fsm.Attempt
	out := &v1.ListAttemptsResponse{}
	s.node.View(func(m *fsm.Machine) {
		job = m.JobWithoutPayload(fsm.JobID(r.GetId()))
		attempts, out.Index = m.Attempts(fsm.JobID(r.GetId())), m.AppliedIndex()
	})
	if job == nil {
		return nil, rpcerr.New(rpcerr.UnknownJob, "job", number(r.GetId()))
	}
	if !ownJob(ctx, job) && !slices.Contains(s.Held(access.From(ctx).Name), r.GetId()) {
		return nil, notYours(ctx, "job")
	}
	out.Omitted = job.GetAttempt() - int32(len(attempts))
	for _, a := range attempts {
		var cost *int64
		if a.HasCost {
			cost = new(a.Cost)
		}
		out.Attempts = append(out.Attempts, &v1.Attempt{
			Number: a.Number, Worker: a.Worker, StartedMs: a.StartedMs, EndedMs: a.EndedMs, Outcome: a.Outcome,
			Error: a.Error, ErrorTruncated: a.ErrorTruncated, Cost: cost, FailedStep: convert.StartedStepAnswer(a.FailedStep),
		})
	}
	return out, nil
}
