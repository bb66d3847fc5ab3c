package fsm

import "math/bits"

// Since format version 10, a nearly full state chooses the API key whose settled jobs take the most,
// then a class, then a user; docs/quotas.md#eviction has the rules. A job is kept for leastKept, so the
// first choice may have nothing to give yet. At each level, the next choice then loses only what it
// would also lose if those jobs could go now.

// nextVictim is nextEviction for format version 10. The owners must be ranked.
func (m *machine) nextVictim() victim {
	if v := m.keptBeyondAllowance(); v != noVictim {
		return v
	}
	s, best := m.shortage(), noVictim
	type passedKey struct{ held, evictable int64 }
	passed := make([]passedKey, 0, maxOwnerLooks)
	m.classes.ranks[s.of].Scan(func(key nameStamp) bool {
		held, left := -key.at, s.excess
		for _, p := range passed {
			left -= min(p.held-held, p.evictable)
		}
		if left <= 0 { // it is enough to cut the larger ones down to this one
			return false
		}
		if len(passed) == maxOwnerLooks {
			best = best.orEarlier(m.victimOfOldestKey(s))
			return false
		}
		p := passedKey{held, held}
		if m.keepsNeeded(key.name, s.of) {
			p.evictable -= m.classes.held(neededClass, key.name, s.of)
		}
		best, passed = best.orEarlier(m.victimOfKey(key.name, s)), append(passed, p)
		return best.at > m.wall
	})
	return best
}

func (m *machine) victimOfOldestKey(s shortage) victim {
	best := noVictim
	for _, index := range m.classes.of {
		if key := index.first(&index.all, byAge); key != nil && best.at > m.wall {
			best = best.orEarlier(m.victimOfKey(key.name, s))
		}
	}
	return best
}

func (m *machine) victimOfKey(key string, s shortage) victim {
	best, c, most := noVictim, m.classes, m.maximumOf(s.of)
	failures := max(most/failuresDivisor, most/withNeededDivisor-c.total(neededClass, s.of))
	if m.exceedsShare(failuresClass, key, s.of, failures) {
		best = m.victimOfClass(failuresClass, key, s)
	}
	// Dropping values frees no job.
	if best.at > m.wall && (s.of == inJobs || m.exceedsShare(recordsClass, key, s.of, most/recordsDivisor)) {
		best = best.orEarlier(m.victimOfClass(recordsClass, key, s))
	}
	for in := valuesClass; in < classCount && best.at > m.wall && s.excess > 0; in++ {
		if in != neededClass || !m.keepsNeeded(key, s.of) {
			best = best.orEarlier(m.victimOfClass(in, key, s))
			s.excess -= c.held(in, key, s.of)
		}
	}
	return best
}

func (m *machine) maximumOf(of measure) int64 {
	if of == inJobs {
		return m.settings.GetMaxJobs()
	}
	return m.settings.GetMaxStateBytes()
}

// exceedsShare reports whether a key has more than its part of what is protected of a class. The keys
// divide that in proportion to all that they hold.
func (m *machine) exceedsShare(in class, key string, of measure, protected int64) bool {
	c := m.classes
	high, low := bits.Mul64(uint64(protected), uint64(c.keys[key][of]))
	part, _ := bits.Div64(high, low, uint64(c.history(of)+c.total(neededClass, of)))
	return c.total(in, of) > protected && c.held(in, key, of) > int64(part)
}

// keepsNeeded reports whether a key's needed results stay, so that new jobs are refused instead.
func (m *machine) keepsNeeded(key string, of measure) bool {
	quota := m.limitedKey(key).GetQuota().GetMaxBytes()
	return m.classes.total(neededClass, of) <= m.maximumOf(of)/neededResultDivisor &&
		(quota == 0 || m.classes.held(neededClass, key, inBytes) <= quota)
}

// victimOfClass takes the oldest job of the user who holds the most. If all hold little, age decides:
// otherwise whoever happens to finish a few jobs in a row would lose them within minutes.
func (m *machine) victimOfClass(in class, key string, s shortage) victim {
	index := m.classes.of[in]
	parent := index.all.children[key]
	if parent == nil {
		return noVictim
	}
	var light, passed, passedHold int64
	if in < failuresClass {
		light = parent.held[s.of] / lightSuccessesDivisor
	} else if in == failuresClass {
		light = parent.held[s.of] / lightFailuresDivisor
	}
	oldestOf := func(user *owner) victim { return m.oldestOf(user.shelf(false)).orEarlier(m.oldestOf(user.shelf(true))) }
	best := noVictim
	for user := range index.largest(parent, s.of) {
		held := user.held[s.of]
		if passedHold-passed*max(held, light) >= s.excess {
			break
		}
		if passed == maxOwnerLooks || held <= light {
			return best.orEarlier(oldestOf(index.first(parent, byAge)))
		}
		if best = best.orEarlier(oldestOf(user)); best.at <= m.wall {
			break
		}
		passed, passedHold = passed+1, passedHold+held
	}
	return best
}

// withoutOthers is usedFor since format version 10. Two things can take a state beyond its maximum, and
// neither must cost other parties their enqueues: the young history of the largest owner, and started
// work and needed results, which count only up to the reserve.
func (m *machine) withoutOthers(who party, of measure, used, most int64) int64 {
	c := m.classes
	largest, any := c.ranks[of].Min()
	for in := valuesClass; any && in < neededClass; in++ {
		key := c.of[in].all.children[largest.name]
		if key == nil {
			continue
		}
		if largest.name != keyName(who.by) {
			used -= key.held[of]
		} else if user := c.of[in].first(key, of); who.hasUser && user.name != who.user {
			used -= user.held[of]
		}
	}
	if of == inJobs {
		return used
	}
	return max(used-m.startedBytes(extrasHolder{of: byAll})-c.total(neededClass, of), min(used, most-m.reserveOf(most)))
}
