package fsm

import "math"

// runRetention deletes history: by age and number of each queue, then by the bytes and the number of all jobs. Bounded for each batch.
func (m *machine) runRetention() {
	left := mostTimers
	for left > 0 {
		first, ok := m.retainEnds.Min()
		if !ok || first.at > m.wall {
			break
		}
		left -= m.expireJob(m.nextExpiry(m.liveQueue(first.name)).job)
	}
	for m.crowded() {
		m.rankOwners()
		id, at, ok := m.nextEviction()
		if !ok || at > m.wall {
			break
		}
		if left <= 0 {
			m.batch.out.More = true
			return
		}
		left -= m.evict(id)
	}
	if first, ok := m.retainEnds.Min(); left <= 0 && ok && first.at <= m.wall {
		m.batch.out.More = true
	}
}

// nextEviction returns the finished job that a crowded state deletes next, and the earliest wall
// time at which it may. ok is false if the state is not crowded or has no history.
func (m *machine) nextEviction() (id uint64, atMillis int64, ok bool) {
	if !m.crowded() {
		return 0, 0, false
	}
	if m.rules >= formatFull {
		v := m.nextVictim()
		return v.job, v.at, v != noVictim
	}
	if m.rules >= formatBounds {
		return m.nextOwnedEviction()
	}
	if id, atMillis, ok = m.nextHistoryEviction(); ok && atMillis <= m.wall {
		return id, atMillis, true
	}
	if kept, at, any := m.nextKeptEviction(inBytes); any && (!ok || at < atMillis) {
		return kept, at, true
	}
	return id, atMillis, ok
}

func (m *machine) nextHistoryEviction() (id uint64, atMillis int64, ok bool) {
	if m.history.Len() == 0 {
		return 0, 0, false
	}
	oldest, _ := m.history.Min()
	if m.rules < 8 {
		return oldest.id, math.MinInt64, true
	}
	id, atMillis = oldest.id, later(oldest.at, leastKept)
	// A finish time in the future comes from a clock that was set back since. Such a job finished
	// before that correction, and must not hold its space until the wrong time arrives.
	if newest, _ := m.history.Max(); atMillis > m.wall && newest.at > m.wall {
		if at := later(m.clockSet, leastKept); at < atMillis {
			return newest.id, at, true
		}
	}
	return id, atMillis, true
}

// crowded: less than an eighth of the room for state is left, so history gives way before enqueues must be refused.
func (m *machine) crowded() bool {
	return m.shortOfBytes() || m.excess(int64(m.jobs.Len()), m.settings.GetMaxJobs()) > 0
}

func (m *machine) shortOfBytes() bool { return m.excess(m.bytes, m.settings.GetMaxStateBytes()) > 0 }

// isPressed reports whether details are not worth their space. Since format version 10, a state that
// is full of history does not count, because that is the normal condition of a busy cluster.
func (m *machine) isPressed() bool {
	return m.excess(m.bytes-m.classes.history(inBytes), m.settings.GetMaxStateBytes()) > 0
}

// excess is how much must be evicted. It keeps its distance from a large reserve too, in which
// enqueues are refused earlier.
func (m *machine) excess(used, most int64) int64 {
	return used - (most - max(most/evictionDivisor, m.reserveOf(most)+most/reserveMarginDivisor))
}

// nextExpiry returns the job of a queue's history that retention deletes next. That is due
// immediately if there are too many.
func (m *machine) nextExpiry(q *queueLive) victim {
	keepMs, keepJobs := m.settings.GetRetentionMs(), m.settings.GetRetentionJobs()
	if own := q.rec.GetSettings(); own != nil {
		keepMs, keepJobs = inherited(keepMs, own.RetentionMs), inherited(keepJobs, own.RetentionJobs)
	}
	expiry := func(oldest stamp, jobs int) victim {
		if jobs == 0 {
			return noVictim
		}
		at := later(oldest.at, keepMs)
		if int64(jobs) > keepJobs {
			at = math.MinInt64
		}
		if m.rules >= 6 {
			at = max(at, later(oldest.at, leastKept))
		}
		return victim{oldest.id, at}
	}
	other, any := q.history.Min()
	failure, anyFailure := q.failures.Min()
	if m.rules >= formatFull {
		return expiry(other, q.history.Len()).orEarlier(expiry(failure, q.failures.Len()))
	}
	if !any || anyFailure && stampLess(failure, other) {
		other = failure
	}
	return expiry(other, q.historyLen())
}

// indexRetention sets the timer of nextExpiry.
func (m *machine) indexRetention(name string, q *queueLive) {
	at, any := m.nextExpiry(q).at, q.historyLen() > 0
	if any == q.retained && at == q.retain {
		return
	}
	if any { // the new one first: a tree that was empty in between would be built anew
		m.retainEnds.Set(nameStamp{at, name})
	}
	if q.retained {
		m.retainEnds.Delete(nameStamp{q.retain, name})
	}
	q.retain, q.retained = at, any
}

// expireJob is deleteJob for a job that nobody asked to delete.
func (m *machine) expireJob(id uint64) (work int) {
	rec := m.settledRecord(id)
	m.noteRemoval(rec.Job, true)
	return m.deleteRecord(rec)
}

// deleteJob forgets a job of the history and its output, and says how much work that was, of the bound of a batch.
func (m *machine) deleteJob(id uint64) (work int) { return m.deleteRecord(m.settledRecord(id)) }

// settledRecord returns a record that is valid until the next call.
func (m *machine) settledRecord(id uint64) *jobRec {
	rec, ok := m.jobs.LookFinal(id, &m.deleting)
	if !ok {
		panic("broken invariant: the history names a job that is not final")
	}
	return rec
}

func (m *machine) deleteRecord(rec *jobRec) (work int) {
	m.jobs.Drop(rec)
	j, id := rec.Job, rec.Job.Id
	for f := range rec.Finished {
		m.finishes.drop(f.GetFence())
	}
	q := m.liveQueue(j.Queue)
	q.counts[j.State]--
	q.countRetried(j, -1)
	m.bytes -= rec.Size()
	m.ledger.countFinished(rec, -1)
	m.ledger.countOutput(j, -m.kept[id])
	if m.isKept(j) {
		m.countKept(rec, -1)
	} else {
		m.takeFromHistory(rec)
	}
	if q.rec.GetDeleted() && q.settledJobs() == 0 {
		m.dropQueue(j.Queue)
	}
	return 1 + m.unlink(j) + m.deleteOutput(id)
}

// indexAllRetention is for rules that begin to keep jobs in another way.
func (m *machine) indexAllRetention() {
	for name, q := range m.queueLive { // each alone, so the order does not show
		m.indexRetention(name, q)
	}
}
