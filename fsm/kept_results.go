package fsm

import (
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A finished member stays out of the history until its batch has finished, so retention does not
// delete it. A finish cannot be refused, though, so these results could fill the state. A crowded
// state that has no other history to delete therefore takes them from the user who keeps the most.
//
// A batch that was cancelled or has expired is kept in the same way until its members have finished.
// Otherwise those members would push it out of the history, and the rest could not be cancelled
// through it.

// keptResult is a settled job that is kept out of the history.
type keptResult struct {
	user string
	stamp
}

func keptResultLess(a, b keptResult) bool {
	if a.user != b.user {
		return a.user < b.user
	}
	return stampLess(a.stamp, b.stamp)
}

// keeper is how much the batches of one user keep.
type keeper struct{ jobs, bytes int64 }

// isKept reports whether a job, once it has settled, is kept out of the history.
func (m *Machine) isKept(j *logv1.Job) bool {
	return j.Limits.GetOpen() && j.Prerequisites.GetUnfinished() > 0 || m.isKeptForBatch(j)
}

func (m *Machine) isKeptForBatch(j *logv1.Job) bool {
	batch := j.Limits.GetBatch()
	if batch == 0 {
		return false
	}
	from, keeps := m.keepsFrom[batch]
	return keeps && j.Id >= from
}

func (m *Machine) keptBytes(rec *jobRec) int64 {
	return enqueuedBytes(rec) + int64(len(rec.Job.Result)+len(rec.Job.Error)) + m.kept[rec.Job.Id]
}

// releaseKept moves a job that was kept into the history, unless it is kept for another reason too.
func (m *Machine) releaseKept(rec *jobRec) {
	if !m.isKept(rec.Job) {
		m.countKept(rec, -1)
		m.addToHistory(rec)
	}
}

// countKept starts (by 1) or stops (by -1) keeping a settled job.
func (m *Machine) countKept(rec *jobRec, by int64) {
	j := rec.Job
	finished := stamp{j.FinishedMs, j.Id}
	if by > 0 {
		m.keptByTime.Load(finished)
		m.keptByUser.Load(keptResult{j.User, finished})
	} else {
		m.keptByTime.Delete(finished)
		m.keptByUser.Delete(keptResult{j.User, finished})
	}
	m.queueLive[j.Queue].keptResults += by

	before := m.keepers[j.User]
	now := keeper{before.jobs + by, before.bytes + by*m.keptBytes(rec)}
	if m.keepers[j.User] = now; now.jobs == 0 {
		delete(m.keepers, j.User)
	} else {
		m.keeperRanks.Set(nameStamp{now.bytes, j.User})
	}
	m.keeperRanks.Delete(nameStamp{before.bytes, j.User})
}

// nextKeptEviction is nextEviction for kept results. A user who keeps only a little loses them when
// the state is full, and not already when others have crowded it.
func (m *Machine) nextKeptEviction() (id uint64, atMillis int64, ok bool) {
	largest, any := m.keeperRanks.Max()
	if !any {
		return 0, 0, false
	}
	k, maxJobs, maxBytes := m.keepers[largest.name], m.settings.GetMaxJobs(), m.settings.GetMaxStateBytes()
	isLittle := k.jobs <= littleOf(m.reserveOf(maxJobs)) && k.bytes <= littleOf(m.reserveOf(maxBytes))
	if isLittle && int64(m.jobs.Len()) < maxJobs && m.bytes < maxBytes {
		return 0, 0, false
	}
	var oldest stamp
	m.keptByUser.Ascend(keptResult{user: largest.name}, func(r keptResult) bool {
		oldest = r.stamp
		return false
	})
	if oldest.at > m.wall { // the clock was set back since; see nextHistoryEviction
		oldest.at = m.clockSet
	}
	return oldest.id, later(oldest.at, leastKept), true
}
