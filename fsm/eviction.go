package fsm

import "math"

// This is the eviction of format version 9; for later ones see eviction_order.go. A nearly full state deletes finished jobs of the API key that holds the
// most of them, and within that key of the user who holds the most. A job is kept for leastKept, so
// the largest owner may have nothing to give yet. Smaller owners then lose only what they would also
// lose if its jobs could be deleted now, and meanwhile its jobs do not count against them.

// victim is a finished job, and the earliest wall time at which it can be evicted.
type victim struct {
	job uint64
	at  int64
}

var noVictim = victim{at: math.MaxInt64}

func (v victim) orEarlier(other victim) victim {
	if other.at < v.at {
		return other
	}
	return v
}

// shortage is by how much the state exceeds the level at which eviction starts.
type shortage struct {
	of     measure
	excess int64
}

func (m *machine) shortage() shortage {
	if excess := m.excess(m.bytes, m.settings.GetMaxStateBytes()); excess > 0 {
		return shortage{inBytes, excess}
	}
	return shortage{inJobs, m.excess(int64(m.jobs.Len()), m.settings.GetMaxJobs())}
}

// nextOwnedEviction is nextEviction for format version 9. The owners must be ranked.
func (m *machine) nextOwnedEviction() (id uint64, atMillis int64, ok bool) {
	s := m.shortage()
	if v := m.keptBeyondAllowance(); v != noVictim {
		return v.job, v.at, true
	}
	kept, keptAt, anyKept := m.nextKeptEviction(s.of)
	if anyKept && m.isKeptBeyondQuota(kept, s) {
		return kept, keptAt, true
	}
	v := m.victimAmong(&m.owners.all, s)
	if anyKept && v != noVictim {
		v = m.spareOthers(v, victim{kept, keptAt}, s)
	}
	if anyKept && v.at > m.wall && m.owners.all.held[s.of] < s.excess {
		v = v.orEarlier(victim{kept, keptAt})
	}
	return v.job, v.at, v != noVictim
}

// spareOthers returns what goes instead of a victim in the history, if another user keeps more results
// than its owner has there: that user's own history, or else their oldest kept result.
func (m *machine) spareOthers(v, kept victim, s shortage) victim {
	of, _ := m.jobs.Find(v.job)
	keeper, _ := m.jobs.Find(kept.job)
	if of.Job.User == keeper.Job.User || m.keepers[keeper.Job.User][s.of] <= m.owners.of(of.Job).held[s.of] {
		return v
	}
	if own := m.owners.of(keeper.Job); own != nil {
		if v = m.victimOfUser(own, s); v.at <= m.wall {
			return v
		}
	}
	return kept
}

// victimAmong chooses among the keys of the cluster or the users of a key.
func (m *machine) victimAmong(parent *owner, s shortage) victim {
	if parent.children == nil {
		return m.victimOfUser(parent, s)
	}
	best, passed, passedHold := noVictim, int64(0), int64(0)
	for o := range m.owners.largest(parent, s.of) {
		if passedHold-passed*o.held[s.of] >= s.excess { // it is enough to cut the larger ones down to this one
			break
		}
		if passed == maxOwnerLooks {
			return best.orEarlier(m.victimAmong(m.owners.first(parent, byAge), s))
		}
		if best = best.orEarlier(m.victimAmong(o, s)); best.at <= m.wall {
			break
		}
		passed, passedHold = passed+1, passedHold+o.held[s.of]
	}
	return best
}

// victimOfUser prefers successes. While those are too young, failures go only as they would if they
// belonged to another owner.
func (m *machine) victimOfUser(o *owner, s shortage) victim {
	success := m.oldestOf(o.shelf(false))
	if failures := o.failures[s.of]; success.at <= m.wall || o.held[s.of]-2*failures >= s.excess {
		return success
	}
	return success.orEarlier(m.oldestOf(o.shelf(true)))
}

func (m *machine) oldestOf(shelf *timeline) victim {
	oldest, any := shelf.Min()
	if !any {
		return noVictim
	}
	v := victim{oldest.id, later(oldest.at, leastKept)}
	if v.at > m.wall && m.clockSet != 0 {
		if newest, _ := shelf.Max(); newest.at > m.wall { // see nextHistoryEviction
			return v.orEarlier(victim{newest.id, later(m.clockSet, leastKept)})
		}
	}
	return v
}

// isKeptBeyondQuota reports whether a result that a batch keeps goes before the history. It does if
// its key holds more than its byte quota, and no key has more than a little history left.
func (m *machine) isKeptBeyondQuota(id uint64, s shortage) bool {
	largest := m.owners.first(&m.owners.all, inBytes)
	little := littleOf(m.reserveOf(m.settings.GetMaxStateBytes()))
	if s.of != inBytes || largest == nil || largest.held[inBytes] > little {
		return false
	}
	rec, _ := m.jobs.Find(id)
	quota := m.limitedKey(rec.Job.By).GetQuota().GetMaxBytes()
	held := m.ledger.keys.get(rec.Job.By)
	return quota > 0 && held.of(limitBytes) > max(quota, little)
}

// usedFor returns how many jobs or bytes of the state count against a party. In a nearly full state
// that excludes the finished jobs of the largest owner, unless the party is that owner.
func (m *machine) usedFor(who party, of measure) int64 {
	used, most := m.bytes, m.settings.GetMaxStateBytes()
	if of == inJobs {
		used, most = int64(m.jobs.Len()), m.settings.GetMaxJobs()
	}
	if m.rules < formatBounds || m.excess(used, most) <= 0 {
		return used
	}
	if m.rankOwners(); m.rules >= formatFull {
		return m.withoutOthers(who, of, used, most)
	}
	largest := m.owners.first(&m.owners.all, of)
	if largest == nil {
		return used
	}
	if largest.name == keyName(who.by) {
		if largest = m.owners.first(largest, of); !who.hasUser || largest.name == who.user {
			return used
		}
	}
	return used - largest.held[of]
}
