package fsm

import (
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// Since rules 8, whatever adds to the state is checked against two things besides the cluster's
// bounds: the quotas of its user, queue and API key, and the reserve, which is the last part of each
// bound. Only a user and key that hold little of that bound may use the reserve.

// party is who asks for more.
type party struct {
	plan    *plan
	by      string // as Command.by
	user    string
	hasUser bool
	key     *logv1.ApiKey // a viewer, client or worker key; nil: none
	started bool          // it asks for the child of a running job; see started_work.go
	depth   uint32        // of the child that it asks for, or 0; see quota_children.go
}

func (m *machine) partyOf(p *plan, by, user string) party {
	return party{plan: p, by: by, user: user, hasUser: true, key: m.limitedKey(by)}
}

// limitedKey returns the key of this sender, unless it has no limits. Of a revoked key only the
// quotas are left.
func (m *machine) limitedKey(by string) *logv1.ApiKey {
	if by == m.batch.by {
		return m.batch.key
	}
	k, exists := m.apiKeys.Get(by)
	if !exists {
		k, _ = m.revoked.Get(by)
	}
	if hasRole(k, logv1.Role_ROLE_OPERATOR) {
		return nil
	}
	return k
}

// demand is what one new job adds to the state.
type demand struct {
	party
	queue           string
	adds            holding
	shape           shape          // as asked for
	rounding        logv1.Rounding // set by checkDemand, as the next
	affinityIgnored bool
	kind            string
	limits          *logv1.Limits // the job's options, as they are stored
	gates           []gateID      // that it adds
}

// newDemand is for a job of this size. The caller adds its idempotency key.
func (m *machine) newDemand(p *plan, by, user, queue string, bytes int64) demand {
	d := demand{party: m.partyOf(p, by, user), queue: queue}
	d.adds[heldJobs], d.adds[heldJobBytes] = 1, bytes
	if q := m.queueRecord(queue); (q == nil || q.GetDeleted()) && !p.hasQueue(queue) {
		d.adds[heldQueues] = 1
	}
	if m.userLive[user] == nil && !has(m.users, user) && !p.hasUser(user) {
		d.adds[heldUsers] = 1
	}
	return d
}

// introduces reports whether the job's user is a new name that counts against its key.
func (d *demand) introduces() bool { return d.adds[heldUsers] > 0 && d.key.GetAllUsers() }

// checkDemand refuses a job that exceeds a quota or may not use the reserve, and else sets its rounding.
func (m *machine) checkDemand(d *demand) (refusal *logv1.Refusal) {
	if m.rules < 8 {
		return nil
	}
	if refusal = firstOf(m.checkUserQuota(d), m.checkQueueQuota(d), m.checkKeyQuota(d.party, &d.adds)); refusal != nil {
		return refusal
	}
	if d.introduces() {
		if refusal = m.checkNewUsers(d.party); refusal != nil {
			return refusal
		}
	}
	if refusal = m.checkReserves(d.party, &d.adds); refusal != nil {
		return refusal
	}
	if refusal = m.chooseShape(d); refusal != nil || d.shape.limits == "" {
		return refusal
	}
	return m.roomForKeys(d)
}

// exceeds refuses what would take a holder past a quota; most 0 is none.
func exceeds(of, name, quota string, held, asked, most int64) *logv1.Refusal {
	if most == 0 || asked == 0 || held+asked <= most {
		return nil
	}
	return refuse(logv1.Reason_REASON_QUOTA_EXCEEDED, "of", of, "name", name, "quota", quota, "value", decimal(held), "most", decimal(most))
}

func exceedsJobs(of, name string, held, asked *holding, maxJobs, maxBytes int64) *logv1.Refusal {
	return firstOf(exceeds(of, name, "max_jobs", held[heldJobs], asked[heldJobs], maxJobs),
		exceeds(of, name, "max_bytes", held[heldJobBytes], asked[heldJobBytes], maxBytes))
}

func (m *machine) heldByUser(p *plan, user string) holding {
	held, planned := m.ledger.users.get(user), p.holdings().users.get(user)
	if u := m.userLive[user]; u != nil {
		held[heldJobs], held[heldJobBytes] = u.busy, u.bytes
	}
	held.add(&planned, 1)
	return held
}

func (m *machine) heldByKey(p *plan, key string) holding {
	held, planned := m.ledger.keys.get(key), p.holdings().keys.get(key)
	held.add(&planned, 1)
	return held
}

func (m *machine) userQuota(user string) (maxJobs, maxBytes int64) {
	maxJobs, maxBytes = m.settings.GetMaxJobsPerUser(), m.settings.GetMaxBytesPerUser()
	if own, ok := m.userSettings.Get(user); ok {
		maxJobs, maxBytes = inherited(maxJobs, own.MaxJobs), inherited(maxBytes, own.MaxBytes)
	}
	return maxJobs, maxBytes
}

func (m *machine) checkUserQuota(d *demand) *logv1.Refusal {
	maxJobs, maxBytes := m.userQuota(d.user)
	if maxJobs == 0 && maxBytes == 0 {
		return nil
	}
	held := m.heldByUser(d.plan, d.user)
	return m.checkJobQuota(generation{"user", d.user, d.depth}, &held, &d.adds, maxJobs, maxBytes)
}

func (m *machine) checkQueueQuota(d *demand) *logv1.Refusal {
	q := m.liveQueue(d.queue)
	if q == nil {
		return nil
	}
	s := q.rec.GetSettings()
	if s.GetMaxJobs() == 0 && s.GetMaxBytes() == 0 {
		return nil
	}
	held := d.plan.inQueue(d.queue)
	held[heldJobs] += q.counts[scheduled] + q.counts[pending] + q.running
	held[heldJobBytes] += q.bytes
	return m.checkJobQuota(generation{"queue", d.queue, d.depth}, &held, &d.adds, s.GetMaxJobs(), s.GetMaxBytes())
}

func (m *machine) checkKeyQuota(who party, asked *holding) *logv1.Refusal {
	q := who.key.GetQuota()
	if q == nil {
		return nil
	}
	name := who.key.GetName()
	held := m.heldByKey(who.plan, name)
	check := func(quota string, resource int, most int64) *logv1.Refusal {
		return exceeds("key", name, quota, held[resource], asked[resource], most)
	}
	return firstOf(m.checkJobQuota(generation{"key", name, who.depth}, &held, asked, q.GetMaxJobs(), q.GetMaxBytes()),
		check(limitIdempotencyKeys, heldIdempotencyKeys, q.GetMaxIdempotencyKeys()), check(limitQueues, heldQueues, q.GetMaxQueues()),
		check(limitSchedules, heldSchedules, q.GetMaxSchedules()), check(limitSessions, heldSessions, q.GetMaxSessions()),
		check(limitUsers, heldUsers, q.GetMaxUsers()))
}

// reserveOf returns the size of the reserve of a bound.
func (f *facts) reserveOf(most int64) int64 {
	return most * int64(f.settings.GetReservePercent()) / 100
}

// littleOf returns the most that a holder may have of a bound while it uses the reserve.
func littleOf(reserve int64) int64 { return max(reserve/littleDivisor, leastLittle) }

// checkReserves is checkReserve for each bound of which something is asked.
func (m *machine) checkReserves(who party, asked *holding) *logv1.Refusal {
	if m.settings.GetReservePercent() == 0 {
		return nil
	}
	s, p := m.settings, who.plan.numbers()
	refusal := m.checkReserve(who, limitJobs, m.usedFor(who, inJobs)+p.jobs, asked[heldJobs], s.GetMaxJobs())
	if refusal == nil && !who.started {
		refusal = m.checkReserve(who, limitBytes, m.usedFor(who, inBytes)+p.bytes, asked[heldJobBytes]+asked[heldOtherBytes], s.GetMaxStateBytes())
	}
	if refusal != nil || asked[heldIdempotencyKeys]|asked[heldQueues]|asked[heldUsers]|asked[heldSchedules]|asked[heldSessions] == 0 {
		return refusal
	}
	return firstOf(
		m.checkReserve(who, limitIdempotencyKeys, m.idempotencyKeys()+p.keys, asked[heldIdempotencyKeys], s.GetMaxIdempotencyKeys()),
		m.checkReserve(who, limitQueues, m.queuesThere()+p.queues, asked[heldQueues], s.GetMaxQueues()),
		m.checkReserve(who, limitUsers, int64(m.users.Len())+p.users, asked[heldUsers], s.GetMaxUsers()),
		m.checkReserve(who, limitSchedules, int64(m.schedules.Len()), asked[heldSchedules], m.maxSchedules()),
		m.checkReserve(who, limitSessions, int64(m.sessions.Len()), asked[heldSessions], s.GetMaxSessions()))
}

// checkReserve refuses a party that asks for part of the reserve of a bound, and would hold more than
// a little of that bound.
func (m *machine) checkReserve(who party, limit string, used, asked, most int64) *logv1.Refusal {
	if !m.reachesReserve(used, asked, most) {
		return nil
	}
	if who.hasUser {
		held := m.heldByUser(who.plan, who.user)
		if refusal := m.keepReserve(limit, used, most, "user", who.user, held.of(limit), asked); refusal != nil {
			return refusal
		}
	}
	if who.key == nil {
		return nil
	}
	held := m.heldByKey(who.plan, who.key.GetName())
	return m.keepReserve(limit, used, most, "key", who.key.GetName(), held.of(limit), asked)
}

func (m *machine) reachesReserve(used, asked, most int64) bool {
	reserve := m.reserveOf(most)
	return asked > 0 && reserve > 0 && used+asked > most-reserve
}

func (m *machine) keepReserve(limit string, used, most int64, of, name string, held, asked int64) *logv1.Refusal {
	reserve := m.reserveOf(most)
	if held+asked <= littleOf(reserve) {
		return nil
	}
	return refuse(logv1.Reason_REASON_STATE_FULL, "limit", limit, "value", decimal(used), "most", decimal(most),
		"reserve", decimal(reserve), "of", of, "name", name, "held", decimal(held), "little", decimal(littleOf(reserve)))
}

// checkGrowth checks something other than a job against the key's quota and the reserve.
func (m *machine) checkGrowth(who party, asked *holding) *logv1.Refusal {
	return firstOf(m.checkKeyQuota(who, asked), m.checkReserves(who, asked))
}

// roomForSession checks one more session of the sender. Workers without a key may use the reserve,
// so that clients without one cannot lock them out.
func (m *machine) roomForSession(worker bool) *logv1.Refusal {
	used, most := int64(m.sessions.Len()), m.settings.GetMaxSessions()
	if refusal := full(limitSessions, used, most); refusal != nil {
		return refusal
	}
	if !worker && !isKey(m.batch.by) && m.reachesReserve(used, 1, most) {
		return m.keepReserve(limitSessions, used, most, "clients", "", m.ledger.keys.get(keylessClients)[heldSessions], 1)
	}
	return m.checkGrowth(party{by: m.batch.by, key: m.batch.key}, &holding{heldSessions: 1})
}

// roomForScope checks a scope that no worker has yet, for a worker of the sender.
func (m *machine) roomForScope() *logv1.Refusal {
	used, k := int64(m.board.Scopes()), m.batch.key
	refusal := full(limitScopes, used, mostScopes)
	if k == nil || refusal == nil && !m.reachesReserve(used, 1, mostScopes) {
		return refusal
	}
	own := map[scheduler.ScopeID]bool{}
	for _, id := range m.apiKeyLive[k.GetName()].sessions {
		if s, _ := m.sessions.Get(id); s.scope != nil {
			own[s.scope.ID()] = true
		}
	}
	if m.rules >= formatBounds && len(own) < ownScopes && used < maxScopesOfAllKeys {
		return nil
	}
	return firstOf(refusal, m.keepReserve(limitScopes, used, mostScopes, "key", k.GetName(), int64(len(own)), 1))
}

// roomForAnswer refuses a numbered command of a key whose sessions keep so many stored answers that
// these alone are more than a little of the reserve. Workers are spared: they drain the state.
func (m *machine) roomForAnswer(c *logv1.Command) *logv1.Refusal {
	most, k := m.settings.GetMaxStateBytes(), m.batch.key
	if k == nil || !m.reachesReserve(m.bytes, 1, most) || isEarly(c) || c.GetClaim() != nil {
		return nil
	}
	return m.keepReserve(limitBytes, m.bytes, most, "key", k.GetName(), m.ledger.keys.get(k.GetName())[heldAnswerBytes], 0)
}
