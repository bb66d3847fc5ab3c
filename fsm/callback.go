package fsm

import (
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A callback is a job that runs after any outcome of its only prerequisite. One that still waits
// counts a retry like any dependent. One that no longer waits is copied for the retry. The copy has a
// place of its own, because the first may still be running.

func checkCallback(l *logv1.Limits, after []prerequisite) *logv1.Refusal {
	switch {
	case len(l.GetAfterPositions()) > 0: // an all-or-nothing command has resolved them
		return invalid("after_positions", "set", "no positions, unless the request is all-or-nothing")
	case !l.GetCallback():
	case len(after) != 1 || !accepts(l, failed):
		return invalid("callback", "set", "a callback with exactly one prerequisite, and with when set to ended")
	case l.GetUnique() != "" || l.GetBatch() != 0 || l.GetOpen():
		return invalid("callback", "set", "a callback without unique, batch or open")
	case after[0].debounced:
		return invalid("callback", "set", "no callback for a debounced job, because each duplicate would add one")
	}
	return nil
}

// needsCopy reports whether a callback has been released for an earlier job in the place of its prerequisite.
func (f *facts) needsCopy(callback *logv1.Job, s *status) bool {
	return !follows(callback) && callback.State != cancelled && callback.RetriedAs == 0 && f.countedBy(originOf(callback), s).job != s.job
}

// mayRenew reports whether a visit that copies the callbacks of a retry has not finished yet.
func (m *machine) mayRenew(origin uint64) bool {
	v, _ := m.queuedVisit(origin, announces)
	return v.renews || m.isQueued(origin, visitsDependents)
}

// tellCallback is what a visit does for a callback after telling it the status.
func (m *machine) tellCallback(v *visit, origin uint64) {
	rec, _ := m.current(origin)
	stored := m.jobs.Has(v.job)
	if v.renews && stored && m.needsCopy(rec.Job, &v.status) {
		m.onBehalf(v.walk, rec, func() *logv1.Refusal { return m.renewCallback(rec, v.status) })
		rec, _ = m.current(origin)
	}
	renewable := stored && isUnsuccessful(v.first) && (v.outcome != succeeded || m.needsCopy(rec.Job, &v.status))
	if renewable != rec.Job.Lineage.GetRenewable() {
		m.annotate(rec, 0, func(l *logv1.Lineage) { l.Renewable = renewable })
		m.reshelve(rec.Job.Id)
	}
}

func (m *machine) renewCallback(old *jobRec, s status) *logv1.Refusal {
	rec, refusal := m.draftRetry(old, nil, func(j *logv1.Job) {
		j.Prerequisites, j.Lineage = &logv1.Prerequisites{}, &logv1.Lineage{Renewable: s.outcome != succeeded}
		countOutcome(j.Prerequisites, s.outcome)
	})
	if refusal != nil {
		return refusal
	}
	m.addJob(rec, 0, 0)
	j := rec.Job
	m.dependents.Set(edge{s.origin, j.Id})
	m.setCounted(edge{s.origin, j.Id}, s.counted())
	m.keepPrerequisites(j, 1)
	link := old.Edit()
	link.Job.RetriedAs = j.Id
	m.note(link, logv1.StepKind_STEP_KIND_CALLBACK_RENEWED, 0)
	m.put(old, link)
	m.reshelve(link.Job.Id)
	return nil
}
