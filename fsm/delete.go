package fsm

import (
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func (m *machine) delete(id uint64, res *logv1.Result) {
	if _, res.Refusal = m.deleteFinished(id); res.Refusal != nil {
		return
	}
	if m.byOperator() {
		m.record("delete_job", "job", number(id))
	}
	m.recordKeyDeletion("delete_job", "job", number(id))
}

// deleteMany has an outcome only for the jobs that it reaches within maxDeleteWork.
func (m *machine) deleteMany(jobs []uint64, res *logv1.Result) {
	if res.Refusal = checkJobCount(jobs); res.Refusal != nil {
		return
	}
	out := &logv1.ManyResult{}
	var deleted []uint64
	for work := 0; work < maxDeleteWork && len(out.Outcomes) < len(jobs); {
		one := &logv1.ManyOutcome{Job: jobs[len(out.Outcomes)]}
		out.Outcomes = append(out.Outcomes, one)
		if one.Refusal = m.mayChange(one.Job); one.Refusal == nil {
			done, refusal := m.deleteFinished(one.Job)
			one.Changed, one.Refusal = refusal == nil, refusal
			work += done
		}
		if one.Changed {
			deleted = append(deleted, one.Job)
		}
	}
	if len(deleted) > 0 {
		m.recordKeyDeletion("delete_many", "jobs", decimal(int64(len(deleted))), "first", number(deleted[0]))
	}
	m.endMany("delete_many", out, res)
}

// deleteFinished deletes a job of the history as retention would, so its idempotency key stays.
func (m *machine) deleteFinished(id uint64) (work int, refusal *logv1.Refusal) {
	rec, ok := m.jobs.Find(id)
	switch {
	case !ok:
		return 0, refuse(logv1.Reason_REASON_UNKNOWN_JOB, "job", number(id))
	case !isFinal(rec.Job.State):
		return 0, refuse(logv1.Reason_REASON_WRONG_STATE, "job", number(id), "state", stateName(rec.Job.State))
	}
	j := rec.Job
	if _, claimed := m.claims.Get(j.Fence); claimed {
		return 0, refuse(logv1.Reason_REASON_WRONG_STATE, "job", number(id), "state", "cancelled_with_claim")
	}
	if m.isKeptForUnfinishedBatch(j) {
		return 0, refuse(logv1.Reason_REASON_WRONG_STATE, "job", number(id), "state", "kept_for_"+number(j.Limits.GetBatch()))
	}
	if parent, ok := m.parentOf(j); ok && j.Resume.Attached && !m.isSettled(parent.Job) {
		return 0, wrongState(id, "child_of_"+number(parent.Job.Id))
	}
	m.event(Event{Kind: JobDeleted, Job: JobID(id), Queue: j.Queue, User: j.User, State: j.State, Schedule: j.Schedule})
	return m.deleteJob(id), nil
}
