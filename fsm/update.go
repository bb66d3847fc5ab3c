package fsm

import (
	"slices"
	"strconv"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// An update changes when a waiting job is in line, and where, or adds a limit; see update_limit.go.
// Whether it may be claimed is still decided by the board, so limits, pauses and coordinators apply as
// to any other job. A blocked job keeps waiting for its prerequisites.

func (m *machine) update(c *logv1.UpdateJob, res *logv1.Result) {
	if res.Refusal = checkUpdate(c.GetUpdate()); res.Refusal != nil {
		return
	}
	out, refusal := m.updateJob(c.GetJob(), c.GetUpdate())
	if res.Refusal = refusal; refusal != nil {
		return
	}
	res.Value = &logv1.Result_Update{Update: out}
	if out.Changed && m.byOperator() {
		m.record("update_job", append([]string{"job", number(c.GetJob())}, settingsOf(c.GetUpdate().ProtoReflect(), "")...)...)
	}
}

func (m *machine) updateMany(c *logv1.UpdateMany, res *logv1.Result) {
	if res.Refusal = checkUpdate(c.GetUpdate()); res.Refusal != nil {
		return
	}
	m.many("update_many", c.GetJobs(), res, func(id uint64, out *logv1.ManyOutcome) {
		if out.Refusal = m.mayChange(id); out.Refusal != nil {
			return
		}
		one, refusal := m.updateJob(id, c.GetUpdate())
		out.Changed, out.State, out.Refusal = one.GetChanged(), one.GetState(), refusal
	}, settingsOf(c.GetUpdate().ProtoReflect(), "")...)
}

func checkUpdate(u *logv1.JobUpdate) *logv1.Refusal {
	switch {
	case u == nil || u.Priority == nil && u.Start == nil && u.AddLimit == nil:
		return invalid("update", "empty", "a priority or a start")
	case u.AddLimit != nil && !slices.Equal(SplitLimits(u.GetAddLimit()), []string{u.GetAddLimit()}):
		return invalid("add_limit", strconv.Quote(u.GetAddLimit()), "one limit, as name or name:key")
	case u.GetDelayMs() < 0:
		return invalid("delay_ms", decimal(u.GetDelayMs()), "0 or more")
	case u.GetRunAtMs() < 0:
		return invalid("run_at_ms", decimal(u.GetRunAtMs()), "0 or more")
	}
	return nil
}

// updateJob applies all of a valid update to one job, or nothing.
func (m *machine) updateJob(id uint64, u *logv1.JobUpdate) (*logv1.UpdateResult, *logv1.Refusal) {
	rec, ok := m.jobs.Find(id)
	if !ok {
		return nil, refuse(logv1.Reason_REASON_UNKNOWN_JOB, "job", number(id))
	}
	j := rec.Job
	if j.State != scheduled && j.State != pending && (j.State != running || !m.mayLimitRunning(u)) {
		return nil, refuse(logv1.Reason_REASON_WRONG_STATE, "job", number(id), "state", stateName(j.State))
	}
	if u.Start != nil && IsSuspended(j) {
		return nil, wrongState(id, "suspended")
	}
	// A start in the past counts as now, or it would put the job ahead in its coordinator.
	start := max(later(m.wall, u.GetDelayMs()), min(u.GetRunAtMs(), far))
	if start > m.wall && isOver(j.StartByMs, start) {
		return nil, invalid("the new start of job "+number(id), decimal(start-m.wall)+" ms from now",
			"a start before the job's start_within deadline, which is "+decimal(max(j.StartByMs-m.wall, 0))+" ms from now")
	}
	out := &logv1.UpdateResult{}
	if u.AddLimit != nil && !HasLimit(j, u.GetAddLimit()) {
		options, refusal := m.admitLimit(j, u.GetAddLimit())
		if refusal != nil {
			return nil, refusal
		}
		rec, out.Changed = m.setLimits(rec, options), true
	}
	if priority := m.limitsOf(j).priority(u.GetPriority()); u.Priority != nil && priority != j.Priority {
		rec, out.Changed = m.setPriority(rec, priority, u.GetPriority()), true
	}
	if u.Start != nil && m.movesStart(j, start) {
		rec, out.Changed = m.setStart(rec, start), true
	}
	if out.Changed {
		m.jobEvent(JobUpdated, rec.Job)
	}
	if out.State, out.Priority = rec.Job.State, rec.Job.Priority; out.State == scheduled {
		out.DueMs = rec.Job.DueMs
	}
	return out, nil
}

// movesStart reports whether a start, which is not in the past, changes a waiting job.
func (m *machine) movesStart(j *logv1.Job, start int64) bool {
	switch {
	case j.State == pending:
		return start > m.wall
	case IsBlocked(j):
		return start != max(j.DueMs, m.wall)
	}
	return start != j.DueMs || start == m.wall
}

// setPriority stores and returns the record with another priority. The job keeps its place among
// the jobs of that priority.
func (m *machine) setPriority(old *jobRec, priority, requested int32) *jobRec {
	rec := old.Edit()
	j := rec.Job
	j.Priority = priority
	m.note(rec, logv1.StepKind_STEP_KIND_PRIORITY_CHANGED, 0, m.requestedPriority(j, requested, false)...)
	if j.State == scheduled {
		m.put(old, rec)
		return rec
	}
	// A job that moves back may no longer be next, so its hold ends. One that moves up must not
	// wait for hold_after again.
	m.reindexPending(old, rec, priority > old.Job.Priority)
	return rec
}

// reindexPending is reindex for a pending job, which may keep its stamp and its hold.
func (m *machine) reindexPending(old, rec *jobRec, keepsHold bool) {
	j := rec.Job
	b, passed := m.passed.Get(j.Id)
	m.reindex(old, rec)
	m.noteReady(j.Id, j)
	if passed && keepsHold {
		if m.passed.Set(j.Id, b); b.session != 0 {
			m.enlistHold(j.Id, b)
		}
	}
}

// setStart stores and returns the record with another start, which is not in the past.
func (m *machine) setStart(old *jobRec, start int64) *jobRec {
	rec := old.Edit()
	if start == m.wall {
		m.note(rec, logv1.StepKind_STEP_KIND_RUN_NOW, 0)
	} else {
		m.note(rec, logv1.StepKind_STEP_KIND_RESCHEDULED, start)
	}
	m.moveStart(old, rec, start)
	return rec
}

// moveStart stores an edit of a waiting job with another start. A blocked job stays blocked.
func (m *machine) moveStart(old, rec *jobRec, start int64) {
	j := rec.Job
	j.DueMs = start
	// A job that has started keeps its place in its coordinator, as it does during a backoff.
	if j.Coordinator != "" && j.Attempt == 0 {
		j.FirstDueMs = start
	}
	switch {
	case IsBlocked(j):
		if start == m.wall {
			j.DueMs = 0
		}
		m.put(old, rec)
	case start == m.wall:
		m.pend(old, rec, true)
	case j.State == scheduled:
		m.reindex(old, rec)
	default:
		m.schedule(old, rec, start)
	}
}

// reindex is put for a waiting job that stays in its state, but moves in that state's order.
func (m *machine) reindex(old, rec *jobRec) {
	m.leaveState(old.Job.State, old)
	m.enterState(rec)
	m.put(old, rec)
}
