package fsm

import (
	"cmp"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A repair retries the job that the caller names first, so that the caller gets its ID. Such a retry is
// undecided while it has unsuccessful prerequisites. It is cancelled if some are left when no repair
// of its user is under way. Waiting only for its own would be wrong, because a newer repair takes over
// the visits of an older one.

// undecided is a retry whose lineage has repairing set.
type undecided struct {
	user   string
	origin uint64
}

func undecidedLess(a, b undecided) bool {
	return a.user < b.user || a.user == b.user && a.origin < b.origin
}

func (m *machine) countUndecided(j *logv1.Job, by int64) {
	if tally(m.repairWork, j.Lineage.NeedsRepair, by); by > 0 {
		m.undecided.Set(undecided{j.User, originOf(j)})
	} else {
		m.undecided.Delete(undecided{j.User, originOf(j)})
	}
}

// decideToRun is for the edit of an undecided retry that its prerequisites no longer stop.
func (m *machine) decideToRun(j *logv1.Job) {
	if mayBeCancelled(j) {
		w := walk{by: j.By, repair: j.Lineage.NeedsRepair, user: j.User, root: originOf(j)}
		if v, pending := m.queuedVisit(originOf(j), visitsDependents); pending {
			w = v.walk
		}
		m.pushDependents(w, j)
	}
	m.stopRepairing(j)
}

// stopRepairing is for an edit that is decided, in either way.
func (m *machine) stopRepairing(j *logv1.Job) {
	if j.Lineage.GetRepairing() {
		m.countUndecided(j, -1)
		editLineage(j).Repairing = false
	}
}

// concludeIfIdle queues the decision of a user's next undecided retry, unless a repair is under way.
func (m *machine) concludeIfIdle(user string) {
	if m.walks[user] > 0 {
		return
	}
	m.undecided.Ascend(undecided{user: user}, func(u undecided) bool {
		if u.user == user {
			m.pushVisit(visit{kind: concludes, status: status{origin: u.origin}, walk: walk{user: user}})
		}
		return false
	})
}

// conclude cancels an undecided retry, or lets it run if it accepts any outcome.
func (m *machine) conclude(v *visit) {
	old, ok := m.current(v.origin)
	if !ok || !old.Job.Lineage.GetRepairing() || m.walks[v.user] > 0 {
		return
	}
	rec, _ := editPrerequisites(old)
	j := rec.Job
	if m.catchUp(j); !m.lacksNeed(j) || accepts(j.Limits, failed) {
		m.decideToRun(j)
		m.advance(old, rec, counted{})
		return
	}
	causes, looks := m.causesOf(j, 1, maxFollowUpWork)
	m.batch.followed += looks
	report, _ := m.repairs.Get(j.Lineage.NeedsRepair)
	cause, happened := report.RefusedJob, "was deleted"
	if len(causes) > 0 {
		cause = causes[0]
	}
	if rec, ok := m.jobs.Find(cause); ok {
		happened = outcomeVerb(rec.Job.State)
	} else {
		m.report(walk{repair: j.Lineage.NeedsRepair}, cmp.Or(cause, j.Id), deletedRefusal(cause, j))
	}
	m.cancelFor(old, rec, cause, happened)
}
