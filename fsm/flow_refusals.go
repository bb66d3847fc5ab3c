package fsm

import (
	"slices"
	"strconv"
	"strings"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// A refusal is a handler's report that a provider has rejected its request as over a limit. It pauses
// that limit. But a provider refuses an oversized request every time, so from format version 10 a job
// that keeps being refused while other jobs succeed backs off instead, until it makes progress.
//
// A refused job keeps its place, so under a tight limit no other job would get to succeed. From its
// second refusal it therefore stands aside: it is scheduled, and returns to its place once another job
// gets through, all have been tried, or nobody uses the open limit. In an outage nothing succeeds, so
// every refusal pauses the limit, and the first success brings all jobs back.

// refused says what follows from a refusal. The zero value means that the finish is not a refusal.
type refused struct {
	limit       string
	pausedUntil int64 // 0: the job backs off instead
	due         int64 // of the job; 0: it is pending
}

// takeRefusal counts the refusal of a live claim, and pauses its limit unless the job is at fault.
func (m *machine) takeRefusal(s *logv1.Snooze, j *logv1.Job) (out refused) {
	reported, _, _ := strings.Cut(s.GetLimit(), ":")
	for per, id := range namedIn(j).gates(j.User) {
		if id.Limit != reported || id.Whole != (per == scheduler.PerCluster) {
			continue
		}
		pause := min(snoozeDelay(s), m.settingsOfLimit(id.Limit).GetMaxPauseMs())
		if pause <= 0 {
			continue
		}
		out = refused{limit: id.Limit, pausedUntil: later(m.wall, pause)}
		if m.keepsTurns() {
			r := m.countRefusal(id, j, out.pausedUntil)
			if r.backoffs > 0 {
				return refused{limit: id.Limit, due: later(m.wall, refusalBackoff(r, pause))}
			}
			out.due = r.asideMs
		}
		m.updateGate(id, func(g *gate) {
			if out.pausedUntil > g.paused {
				m.pauseGate(g, out.pausedUntil, j.Id)
			}
		})
	}
	return out
}

// countRefusal stores and returns the record of a job after another refusal.
func (m *machine) countRefusal(id gateID, j *logv1.Job, pausedUntil int64) refusedJob {
	stored, at := m.refusedAt(id, j.Id)
	jobs, before := slices.Clone(stored), refusedJob{}
	if at >= 0 {
		before, jobs = stored[at], slices.Delete(jobs, at, at+1)
	} else if len(jobs) == maxRefusedJobs {
		m.recall(jobs[:1])
		jobs = jobs[1:]
	}
	r := refusedJob{id: j.Id, count: min(before.count+1, mostAttempts)}
	coordinated, _ := m.coordinators.Get(j.Coordinator)
	switch {
	case before.backoffs > 0 || before.witnessed && before.count >= trustedRefusals:
		r.backoffs = min(before.backoffs+1, r.count)
	case r.count < trustedRefusals:
	case m.gateLive[id].pending == 0, coordinated.jobs > 1: // an outage must not reorder a coordinator's jobs
		m.recall(jobs)
	default:
		r.asideMs = later(pausedUntil, standAsideMs)
	}
	m.storeRefused(id, append(jobs, r))
	return r
}

// refusalBackoff doubles the pause that the handler asked for, and is never shorter than that.
func refusalBackoff(r refusedJob, pause int64) int64 {
	delay := max(pause, defaultPauseMs)
	for i := uint32(0); i < r.backoffs && delay < defaultMaxBackoffMs; i++ {
		delay *= 2
	}
	return max(pause, jittered(delay, r.id, uint64(r.count)))
}

// requeueRefused moves the job of a claim that has ended with a refusal.
func (m *machine) requeueRefused(old, rec *jobRec, r refused) {
	if r.pausedUntil == 0 {
		rec.Job.Error = "the job keeps being rate limited while other jobs under the limit " + r.limit +
			" succeed, so only this job is delayed; its request may be too large for the provider"
		m.note(rec, logv1.StepKind_STEP_KIND_SNOOZED, r.due)
	} else {
		m.note(rec, logv1.StepKind_STEP_KIND_RATE_LIMITED, r.pausedUntil)
	}
	if r.due == 0 {
		m.pend(old, rec, false)
	} else {
		m.retryAt(old, rec, r.due)
	}
}

// recall returns the jobs that stand aside to their places. It changes the list.
func (m *machine) recall(jobs []refusedJob) {
	for i, r := range jobs {
		if r.asideMs == 0 {
			continue
		}
		jobs[i].asideMs = 0
		old, ok := m.jobs.FindActive(r.id)
		if ok && old.Job.State == scheduled && old.Job.DueMs == r.asideMs { // else it was rescheduled
			rec := old.Edit()
			rec.Job.DueMs = 0
			m.note(rec, logv1.StepKind_STEP_KIND_DUE, 0)
			m.pend(old, rec, false)
		}
	}
}

// reviewAside reports whether a due job stands aside. If so, it recalls the job, or extends its wait
// if the other jobs have had no chance to start.
func (m *machine) reviewAside(old *jobRec) bool {
	j := old.Job
	for _, id := range namedIn(j).gates(j.User) {
		stored, at := m.refusedAt(id, j.Id)
		if at < 0 || stored[at].asideMs != j.DueMs {
			continue
		}
		jobs, live := slices.Clone(stored), m.gateLive[id]
		if live.pending+live.running > 0 && (live.rec.closed || m.wall-live.rec.changed < standAsideMs) {
			rec := old.Edit()
			jobs[at].asideMs = later(m.wall, standAsideMs)
			rec.Job.DueMs = jobs[at].asideMs
			m.leaveState(scheduled, old)
			m.put(old, rec)
			m.enterState(rec)
		} else {
			m.recall(jobs)
		}
		m.storeRefused(id, jobs)
		return true
	}
	return false
}

// gotThrough is for a job that has finished an attempt or a paid step without a refusal.
func (m *machine) gotThrough(j *logv1.Job, succeeded bool) {
	if m.refusals.Len() == 0 {
		return
	}
	m.forgetRefused(j)
	for _, id := range namedIn(j).gates(j.User) {
		stored, _ := m.refusals.Get(refusals{gateID: id})
		if !slices.ContainsFunc(stored.jobs, func(r refusedJob) bool { return r.asideMs != 0 || succeeded && !r.witnessed }) {
			continue
		}
		jobs := slices.Clone(stored.jobs)
		for i := range jobs {
			jobs[i].witnessed = jobs[i].witnessed || succeeded
		}
		m.recall(jobs)
		m.storeRefused(id, jobs)
	}
}

// noteProgress is for a save that is not applied yet. A new step or an overwritten cursor resets the
// job's count. A new cursor does not, because a framework can log the refusal itself in one. Only a
// save with a cost shows that the provider accepts requests.
func (m *machine) noteProgress(s *logv1.SaveCheckpoints, j *logv1.Job) {
	if m.refusals.Len() == 0 || !slices.ContainsFunc(s.GetCheckpoints(), func(c *logv1.NewCheckpoint) bool {
		isNew := m.checkpointOf(j, c.Type, c.Name) == nil
		return c.Type == cursorCheckpoint && !isNew || c.Type == stepCheckpoint && isNew
	}) {
		return
	}
	if before, _ := costOf(j, j.Attempt); s.GetCost() > before {
		m.gotThrough(j, true)
	} else {
		m.forgetRefused(j)
	}
}

func snoozeDelay(s *logv1.Snooze) int64 {
	if s.GetLimit() != "" && s.GetDelayMs() == 0 {
		return defaultPauseMs
	}
	return s.GetDelayMs()
}

// foreignLimitError is the error of a job whose handler reported a limit that it does not have; else empty.
func foreignLimitError(s *logv1.Snooze, j *logv1.Job) string {
	name, _, _ := strings.Cut(s.GetLimit(), ":")
	if s.GetLimit() == "" || namesLimit(j.Limits, name) {
		return ""
	}
	return "the handler reported the rate limit " + strconv.QuoteToASCII(name) + ", which is not in the job's limited_by; only this job was delayed"
}
