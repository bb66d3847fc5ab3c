package fsm

import (
	"github.com/tidwall/btree"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// advanceClocks: the wall clock never goes back, but by SetClock; the lease clock moves only between two batches of one leadership, so never faster than
// real time (docs/architecture.md#clocks).
func (m *machine) advanceClocks(b *logv1.Batch) {
	m.wall = max(m.wall, min(b.GetNowMs(), far))
	if m.started && b.GetLeadership() == m.leadership && b.GetMonotonicMs() > m.monotonic {
		step := uint64(b.GetMonotonicMs()) - uint64(m.monotonic) // cannot overflow as an unsigned difference
		m.lease += int64(min(step, mostLeaseStep))
	}
	m.started, m.leadership, m.monotonic = true, b.GetLeadership(), b.GetMonotonicMs()
}

func (m *machine) SkipTo(monotonicMs int64) {
	skipped := max(monotonicMs-m.monotonic, 0)
	m.lease, m.monotonic = m.lease+skipped, m.monotonic+skipped
}

// setClock sets the wall clock back, where a wrong one had advanced it. What was computed from the wrong time stays: fires that were taken, due
// times, histories. Only back: forward it goes by itself.
func (m *machine) setClock(c *logv1.SetClock, res *logv1.Result) {
	if c.GetNowMs() < 0 || c.GetNowMs() > m.wall {
		res.Refusal = invalid("now_ms", decimal(c.GetNowMs()), "0.."+decimal(m.wall))
		return
	}
	before := m.wall
	m.wall = c.GetNowMs()
	if m.rules >= 8 {
		m.clockSet = m.wall
	}
	m.shiftGates(before - m.wall)
	m.dropLimitHolds()
	m.keyLog.setClock(m.wall)
	m.clampDepths()
	m.record("set_clock", "now_ms", decimal(m.wall), "before_ms", decimal(before))
	m.apiKeys.Scan(func(name string, k *logv1.ApiKey) bool { m.indexKey(name, k); return true }) // those that had expired are valid again
	m.excluded.Scan(func(x lapse) bool {                                                         // exclusions that had run out hold again, so they end again
		if rec, ok := m.jobs.FindActive(x.job); ok && rec.Job.State == pending {
			m.stampExclusions(rec)
		}
		return true
	})
}

// later is at + d for at, d >= 0, saturating at far.
func later(at, d int64) int64 {
	if d >= far || at >= far-d {
		return far
	}
	return at + d
}

// runTimers runs what is due, by (end, fence), (end, session), (end, job); the rest comes in the next batch.
func (m *machine) runTimers() {
	m.runGateTimers()
	runDue(m, m.limitHoldDues, m.lease, func(h limitHold) int64 { return h.due }, m.reviewLimitHold)
	m.runStamps(&m.leaseEnds, m.lease, func(s stamp) {
		why := byLease
		if c, _ := m.claims.Get(s.id); c.runEnds > 0 && c.runEnds <= c.ends {
			why = byRunLimit
		}
		m.lose(s.id, why)
	})
	m.runStamps(&m.sessionEnds, m.lease, func(s stamp) {
		old, _ := m.sessions.Get(s.id)
		m.close(old, false)
		m.news(s.id)
	})
	m.runStamps(&m.deadlines, m.wall, func(s stamp) { m.expire(s.id) })
	m.runStamps(&m.sealEnds, m.wall, func(s stamp) { m.expireUnsealed(s.id) })
	m.runStamps(&m.dues, m.wall, func(s stamp) {
		old, _ := m.jobs.FindActive(s.id)
		if IsSuspended(old.Job) {
			m.endSuspension(old)
			return
		}
		if m.reviewAside(old) {
			return
		}
		if old = m.caughtUp(old); old == nil {
			return
		}
		rec := old.Edit()
		m.note(rec, logv1.StepKind_STEP_KIND_DUE, 0)
		m.pend(old, rec, true)
	})
	m.expireIdempotencyKeys()
	m.expireKeys()
	m.wakeExcluded()
	m.runRetention()
	runDue(m, m.idleEnds, m.wall, func(s nameStamp) int64 { return s.at }, m.forgetUser)
}

// runDue runs the due timers of one kind up to the bound. run takes its timer out of the tree.
func runDue[T any](m *machine, tree *btree.BTreeG[T], clock int64, at func(T) int64, run func(T)) {
	if tree.Len() == 0 { // most kinds have no timer, and this is cheaper than Min
		return
	}
	for range mostTimers {
		first, ok := tree.Min()
		if !ok || at(first) > clock {
			return
		}
		run(first)
	}
	if first, ok := tree.Min(); ok && at(first) <= clock {
		m.batch.out.More = true
	}
}

// runStamps is runDue for a timeline.
func (m *machine) runStamps(timers *timeline, clock int64, run func(stamp)) {
	for done := 0; ; done++ {
		first, ok := timers.Min()
		if !ok || first.at > clock {
			return
		}
		if done == mostTimers {
			m.batch.out.More = true
			return
		}
		run(first)
	}
}

// wakeExcluded lists the jobs whose exclusions ended. It changes no fact, so it needs no bound beside the number of exclusions.
func (m *machine) wakeExcluded() {
	for {
		first, ok := m.exclEnds.Min()
		if !ok || first.at > m.wall {
			return
		}
		m.exclEnds.Delete(first)
		m.noteReady(first.id, nil)
	}
}

func (m *machine) NextTimers() (wallMs, leaseMs int64, hasWall, hasLease bool) {
	note := func(best *int64, has *bool, at int64, ok bool) {
		if ok && (!*has || at < *best) {
			*best, *has = at, true
		}
	}
	for _, tree := range []*timeline{&m.dues, &m.exclEnds, &m.deadlines, &m.sealEnds} {
		first, ok := tree.Min()
		note(&wallMs, &hasWall, first.at, ok)
	}
	for _, tree := range []*btree.BTreeG[nameStamp]{m.keyEnds, m.idleEnds, m.retainEnds, m.apiKeyEnds} {
		first, ok := tree.Min()
		note(&wallMs, &hasWall, max(first.at, 0), ok)
	}
	if at, ok := m.nextKeyExpiry(); ok {
		note(&wallMs, &hasWall, at, true)
	}
	if _, at, ok := m.nextEviction(); ok && at > m.wall { // if it is due, any next batch does it first
		note(&wallMs, &hasWall, at, true)
	}
	note(&wallMs, &hasWall, m.wall, m.stalled.Len() > 0) // waiting ticks that a bounded pump left over
	note(&wallMs, &hasWall, m.wall, m.staleLimits.Len() > 0 || m.hasFollowUps())
	if g, ok := m.gateDues.Min(); ok {
		note(&wallMs, &hasWall, g.due, true)
	}
	for _, tree := range []*timeline{&m.leaseEnds, &m.sessionEnds} {
		first, ok := tree.Min()
		note(&leaseMs, &hasLease, first.at, ok)
	}
	if h, ok := m.limitHoldDues.Min(); ok {
		note(&leaseMs, &hasLease, h.due, true)
	}
	return wallMs, leaseMs, hasWall, hasLease
}
