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
		oldest, _ := m.liveQueue(first.name).history.Min()
		left -= m.deleteJob(oldest.id)
	}
	for m.crowded() {
		m.owners.rank()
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

// excess is how much must be evicted. It keeps its distance from a large reserve too, in which
// enqueues are refused earlier.
func (m *machine) excess(used, most int64) int64 {
	return used - (most - max(most/evictionDivisor, m.reserveOf(most)+most/reserveMarginDivisor))
}

// indexRetention sets when the oldest job of a queue's history goes: at once if there are too many.
func (m *machine) indexRetention(name string, q *queueLive) {
	oldest, any := q.history.Min()
	keepMs, keepJobs := m.settings.GetRetentionMs(), m.settings.GetRetentionJobs()
	if own := q.rec.GetSettings(); own != nil {
		keepMs, keepJobs = inherited(keepMs, own.RetentionMs), inherited(keepJobs, own.RetentionJobs)
	}
	at := later(oldest.at, keepMs)
	if int64(q.history.Len()) > keepJobs {
		at = math.MinInt64
	}
	if m.rules >= 6 {
		at = max(at, later(oldest.at, leastKept))
	}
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

// deleteJob forgets a job of the history and its output, and says how much work that was, of the bound of a batch.
func (m *machine) deleteJob(id uint64) (work int) {
	rec, ok := m.jobs.LookFinal(id, &m.deleting)
	if !ok {
		panic("broken invariant: the history names a job that is not final")
	}
	m.jobs.Drop(rec)
	j := rec.Job
	for f := range rec.Finished {
		m.finishes.drop(f.GetFence())
	}
	q := m.liveQueue(j.Queue)
	q.counts[j.State]--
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
