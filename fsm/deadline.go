package fsm

import (
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// setDeadline fixes the deadline of a job that becomes pending for the first time.
func (m *machine) setDeadline(j *logv1.Job) {
	if j.Attempt > 0 || j.StartByMs != 0 || m.rules < 8 {
		return
	}
	if within := m.limitsOf(j).startWithin(); within > 0 {
		j.StartByMs = later(m.wall, within)
	}
}

// isOverdue reports whether a waiting job may no longer start.
func (m *machine) isOverdue(id JobID) bool {
	if first, any := m.deadlines.Min(); !any || first.at > m.wall {
		return false
	}
	rec, _ := m.jobs.FindActive(uint64(id))
	return isOver(rec.Job.StartByMs, m.wall)
}

// expire ends a scheduled or pending job whose deadline has passed.
func (m *machine) expire(id uint64) {
	old, _ := m.jobs.FindActive(id)
	rec := old.Edit()
	if rec.Job.Error == "" || m.rules >= formatBounds && isLossError(rec.Job.Error) {
		rec.Job.Error = expiredError
	}
	by := m.batch.by
	m.batch.by = "" // the worker whose claim came upon the job did not end it
	m.note(rec, logv1.StepKind_STEP_KIND_EXPIRED, 0)
	m.end(old, rec, timedOut, false)
	m.jobEvent(JobFinished, rec.Job)
	m.batch.by = by
}
