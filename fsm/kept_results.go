package fsm

import (
	"github.com/tidwall/btree"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A finished member stays out of the history until its batch has finished, so retention does not
// delete it. A finish cannot be refused, though, so these results could fill the state. A crowded
// state that has no other history to delete therefore takes them from the user who keeps the most.
//
// A batch that was cancelled or has expired is kept in the same way until its members have finished.
// Otherwise those members would push it out of the history, and the rest could not be cancelled
// through it.
//
// Since format version 9, a job keeps all of its prerequisites until it has succeeded or is deleted,
// so that a retry finds their results. A callback keeps its job only while it runs, and an
// unsuccessful job keeps its callback: otherwise the two would keep each other forever.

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

// keeper is how much one user keeps, by measure.
type keeper [byAge]int64

// isKept reports whether a job, once it has settled, is kept out of the history.
func (m *machine) isKept(j *logv1.Job) bool {
	if len(m.keptFor) > 0 && m.keptFor[j.Id] > 0 {
		return true
	}
	if r := j.Resume; r != nil && (r.Attached || hasUnfinishedChildren(j) && !j.Lineage.GetReplaced()) {
		return true
	}
	if j.Limits == nil && j.Lineage == nil {
		return false
	}
	origin := originOf(j)
	if j.Lineage.GetReplaced() { // for a batch that has started with this outcome
		batch := j.Limits.GetBatch()
		return m.isKeptForBatch(j) && contained(m.memberIndex, edge{batch, origin}) && m.countedJob(edge{origin, batch}) == j.Id
	}
	return j.Limits.GetOpen() && j.Prerequisites.GetUnfinished() > 0 || m.isKeptForBatch(j) || m.keptFor[origin] > 0 ||
		j.Lineage.GetRenewable() && j.RetriedAs == 0 || isRetryInPlace(j) && m.mayRenew(origin)
}

// isKeptForUnfinishedBatch reports whether a caller may not delete a job. Other kept jobs can be
// deleted, as they could before they were kept.
func (m *machine) isKeptForUnfinishedBatch(j *logv1.Job) bool {
	if !m.isKeptForBatch(j) || m.rules < RepairRules {
		return m.isKeptForBatch(j)
	}
	batch, ok := m.current(j.Limits.GetBatch())
	return ok && !m.isSettled(batch.Job) && !j.Lineage.GetReplaced()
}

// keepsMembers reports whether a current job is a batch that has not begun to release its members.
func (m *machine) keepsMembers(j *logv1.Job) bool {
	return j.Limits.GetOpen() && (!m.isSettled(j) || j.State != succeeded && m.rules >= RepairRules)
}

// keepsPrerequisites reports whether a current job keeps those in its option after.
func (m *machine) keepsPrerequisites(j *logv1.Job) bool {
	return len(j.Limits.GetAfter()) > 0 && m.rules >= RepairRules &&
		(!m.isSettled(j) || j.State != succeeded && !j.Limits.GetCallback() || m.isQueued(originOf(j), releases))
}

// eachKeptBy calls keep with the origin of each job in after, and with each retry that j counts.
func (m *machine) eachKeptBy(j *logv1.Job, keep func(id uint64)) {
	for _, origin := range j.Limits.GetAfter() {
		keep(origin)
		if c, ok := m.countedRetries.Get(countedRetry{edge: edge{origin, originOf(j)}}); ok {
			keep(c.job)
		}
	}
}

// keepPrerequisites starts (by 1) or stops (by -1) keeping the jobs in a job's option after.
func (m *machine) keepPrerequisites(j *logv1.Job, by int64) {
	m.eachKeptBy(j, func(id uint64) { m.keepFor(id, by) })
}

func (m *machine) keepFor(id uint64, by int64) {
	if n := tally(m.keptFor, id, by); n == 0 || n == by {
		m.reshelveOrigin(id)
	}
}

// reshelveOrigin is reshelve for a job and, if it is an origin, for the current job in its place.
func (m *machine) reshelveOrigin(id uint64) {
	m.reshelve(id)
	if current, retried := m.currents.Get(id); retried {
		m.reshelve(current)
	}
}

// reshelve moves a job between the history and the kept results, if it has settled and isKept has changed.
func (m *machine) reshelve(id uint64) {
	rec, ok := m.jobs.FindFinal(id)
	if !ok {
		return
	}
	at := stamp{rec.Job.FinishedMs, id}
	if m.isKept(rec.Job) {
		if m.history.Has(at) {
			m.countKept(rec, 1)
			m.takeFromHistory(rec)
		}
	} else if m.keptByTime.Has(at) {
		m.countKept(rec, -1)
		m.addToHistory(rec)
	}
}

// reshelveLinked is reshelve for every job that another one may keep.
func (m *machine) reshelveLinked() {
	for id := range m.keptFor { // each alone, so the order does not show
		m.reshelveOrigin(id)
	}
	m.memberIndex.Scan(func(e edge) bool {
		if _, keeps := m.keepsFrom[e.from]; keeps {
			m.reshelveMember(e.from, e.to)
		}
		return true
	})
}

func (m *machine) reshelveMember(batch, origin uint64) {
	m.reshelveOrigin(origin)
	if job := m.countedJob(edge{origin, batch}); job != origin {
		m.reshelve(job)
	}
}

// releaseMembers starts to release the members of a batch that has succeeded or was deleted.
func (m *machine) releaseMembers(batch uint64) {
	if _, keeps := m.keepsFrom[batch]; m.isQueued(batch, releasesMembers) || !keeps {
		return
	}
	if m.memberCount[batch] == 0 {
		delete(m.keepsFrom, batch)
		return
	}
	m.pushVisit(visit{kind: releasesMembers, status: status{origin: batch}, from: firstMember})
}

func contained[T any](tree *btree.BTreeG[T], item T) bool {
	_, ok := tree.Get(item)
	return ok
}

func (m *machine) isKeptForBatch(j *logv1.Job) bool {
	batch := j.Limits.GetBatch()
	if batch == 0 {
		return false
	}
	from, keeps := m.keepsFrom[batch]
	return keeps && originOf(j) >= from
}

func (m *machine) keptBytes(rec *jobRec) int64 {
	return enqueuedBytes(rec) + rec.ResultBytes() + int64(len(rec.Job.Error)) + m.kept[rec.Job.Id] + rec.Job.Resume.GetBytes()
}

// releaseKept moves a job that was kept into the history, unless it is kept for another reason too.
func (m *machine) releaseKept(rec *jobRec) {
	if !m.isKept(rec.Job) {
		m.countKept(rec, -1)
		m.addToHistory(rec)
	}
}

// countKept starts (by 1) or stops (by -1) keeping a settled job.
func (m *machine) countKept(rec *jobRec, by int64) {
	j := rec.Job
	finished := stamp{j.FinishedMs, j.Id}
	if by > 0 {
		m.keptByTime.Set(finished)
		m.keptByUser.Load(keptResult{j.User, finished})
	} else {
		m.keptByTime.Delete(finished)
		m.keptByUser.Delete(keptResult{j.User, finished})
	}
	m.liveQueue(j.Queue).keptResults += by
	if m.rules >= formatFull {
		m.classes.count(neededClass, j, m.keptBytes(rec), by)
	}

	before := m.keepers[j.User]
	now := keeper{before[inJobs] + by, before[inBytes] + by*m.keptBytes(rec)}
	if m.keepers[j.User] = now; now[inJobs] == 0 {
		delete(m.keepers, j.User)
	}
	for of, ranks := range m.keeperRanks {
		if now[inJobs] != 0 {
			ranks.Set(nameStamp{now[of], j.User})
		}
		ranks.Delete(nameStamp{before[of], j.User})
	}
}

// nextKeptEviction is nextEviction for kept results. A user who keeps only a little loses them when
// the state is full, and not already when others have crowded it.
func (m *machine) nextKeptEviction(of measure) (id uint64, atMillis int64, ok bool) {
	largest, any := m.keeperRanks[of].Max()
	if !any {
		return 0, 0, false
	}
	k, maxJobs, maxBytes := m.keepers[largest.name], m.settings.GetMaxJobs(), m.settings.GetMaxStateBytes()
	isLittle := k[inJobs] <= littleOf(m.reserveOf(maxJobs)) && k[inBytes] <= littleOf(m.reserveOf(maxBytes))
	if isLittle && int64(m.jobs.Len()) < maxJobs && m.bytes < maxBytes {
		return 0, 0, false
	}
	v := m.oldestKept(largest.name)
	return v.job, v.at, true
}

// keptBeyondAllowance returns the oldest kept job of a user who keeps more than their quota allows
// them in unfinished jobs. It considers only the users who keep the most.
func (m *machine) keptBeyondAllowance() victim {
	best := noVictim
	for of, ranks := range m.keeperRanks {
		looks := 0
		ranks.Reverse(func(k nameStamp) bool {
			var allowance keeper
			if allowance[inJobs], allowance[inBytes] = m.userQuota(k.name); allowance[of] > 0 && k.at > allowance[of] {
				best = best.orEarlier(m.oldestKept(k.name))
			}
			looks++
			return looks < maxOwnerLooks && best.at > m.wall
		})
	}
	return best
}

func (m *machine) oldestKept(user string) victim {
	var oldest stamp
	m.keptByUser.Ascend(keptResult{user: user}, func(r keptResult) bool {
		oldest = r.stamp
		return false
	})
	if oldest.at > m.wall { // the clock was set back since; see nextHistoryEviction
		oldest.at = m.clockSet
	}
	return victim{oldest.id, later(oldest.at, leastKept)}
}
