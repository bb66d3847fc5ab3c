package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// checkLimitRecords checks the limits, overrides and gates, and prepares the counts of their jobs.
func (c *check) checkLimitRecords() (err error) {
	m := c.m
	c.flow = emptyFlowDerived()
	if m.rules < FlowRules && m.limitDefs.Len()+m.gates.Len()+m.lines.Len()+m.accounts.Len()+m.warmths.Len() > 0 {
		return fmt.Errorf("format version %d has no limits, accounts or affinities", m.rules)
	}
	for _, def := range m.limitDefs.Values() {
		name, s := def.GetName(), def.GetSettings()
		if firstOf(checkLimitName(name), c.m.checkLimitSettings(s)) != nil || s.GetPer() < perCluster || s.Numbers == nil || s.GetMaxKeys() == 0 ||
			m.gateLive[wholeGate(name)] == nil || m.staleLimits.Contains(name) != (def.Stale != nil) {
			return fmt.Errorf("the limit %q has impossible settings, or no state", name)
		}
		c.flow.limitLive[name] = newLimitLive()
	}
	for _, o := range m.overrides.Items() {
		if o.Target == nil || o.Numbers == nil || firstOf(m.checkTarget(o.Limit, o.Target, false), checkNumbers(o.Numbers)) != nil {
			return fmt.Errorf("the limit %q has an impossible override", o.Limit)
		}
	}
	for _, q := range m.queues.Values() {
		for _, entry := range SplitLimits(q.GetSettings().GetLimits().GetLimitedBy()) {
			name, key, _ := strings.Cut(entry, ":")
			if s := m.settingsOfLimit(name); s == nil || (s.GetPer() == perKey) != (key != "") {
				return fmt.Errorf("queue %s has an impossible limit", q.GetName())
			}
		}
	}
	m.gates.Scan(func(g *gate) bool {
		if live := m.gateLive[g.gateID]; live == nil || live.rec != g || m.checkTarget(g.Limit, targetOf(g.gateID), true) != nil ||
			!g.starts.isPossible() || !g.cost.isPossible() || g.filled > m.wall || min(g.filled, g.paused, g.due, g.maxRunning) < 0 || g.paused > far {
			err = fmt.Errorf("the limit %q has the impossible state %+v", g.Limit, *g)
			return false
		}
		c.flow.gateLive[g.gateID] = &gateLive{rec: g}
		if !g.Whole {
			c.flow.limitLive[g.Limit].countKey(g.User, 1)
			c.bytes += gateBytes(g.gateID)
		}
		return true
	})
	return err
}

func (b *bucket) isPossible() bool {
	return *b == bucket{} || b.amount > 0 && checkRate("", b.rate()) == nil && b.burst > 0 && b.burst <= MaxAmount &&
		b.units >= -far && b.units <= b.burst && b.fraction >= 0 && b.fraction < b.period
}

// limitedJob counts a job that is not settled.
func (c *check) limitedJob(j *logv1.Job, claimed bool) error {
	if !isLimited(j) {
		return nil
	}
	if err := c.m.checkGatesOf(j); err != nil {
		return err
	}
	c.flow.countLimited(j, gateUse{jobs: 1})
	if claimed {
		c.flow.countLimited(j, gateUse{running: 1})
	} else if j.State == pending {
		c.flow.countLimited(j, gateUse{pending: 1})
	}
	return nil
}

// checkGates compares the gates with their jobs, their timers and the board.
func (c *check) checkGates() (err error) {
	m, timers := c.m, 0
	m.gates.Scan(func(g *gate) bool {
		use, now := c.flow.gateLive[g.gateID].gateUse, m.refilled(g, m.wall)
		_, timed := m.gateDues.Get(g)
		if timed {
			timers++
		}
		isLate := g.due != 0 && g.due <= m.wall || m.staleLimits.Contains(g.Limit)
		opensLater := g.closed && now.paused != far && !reached(now.maxRunning, use.running)
		switch {
		case use != m.gateLive[g.gateID].gateUse || timed != (g.due != 0) || m.board.IsClosed(g.gateID) != g.closed:
			err = fmt.Errorf("%+v has the jobs %+v, counted %+v, or is not indexed", g.gateID, use, m.gateLive[g.gateID].gateUse)
		case !isLate && (g.closed != now.isShut(use.running) || timed != (opensLater || m.gateLive[g.gateID].waiters > 0 || !g.closed && !g.Whole && use.jobs == 0)):
			err = fmt.Errorf("%+v with the jobs %+v is closed: %v, until %d", g.gateID, use, g.closed, g.due)
		}
		return err == nil
	})
	sameLimit := func(a, b *limitLive) bool {
		return maps.Equal(a.users, b.users) && maps.Equal(a.pending, b.pending) && maps.Equal(a.keys, b.keys) && a.tracked == b.tracked
	}
	if err == nil && (timers != m.gateDues.Len() || len(m.gateLive) != m.gates.Len() || !maps.EqualFunc(c.flow.limitLive, m.limitLive, sameLimit) ||
		!maps.Equal(c.flow.keyUse.jobs, m.keyUse.jobs) || !maps.Equal(c.flow.keyUse.backlogs, m.keyUse.backlogs)) {
		return errors.New("limits have other timers, users, queues or keys than are counted")
	}
	return err
}

// checkAccounts: what an account has pending is what its live claims have.
func (c *check) checkAccounts() (err error) {
	m, owed := c.m, map[account]int64{}
	m.claims.Scan(func(fence uint64, cl claim) bool {
		j, ch := m.claimed(cl).Job, cl.charges
		if (len(ch.GetCosts()) == MaxJobLimits) != isLimited(j) || slices.ContainsFunc(ch.GetCosts(), func(n int64) bool { return n < 0 || n > MaxAmount }) ||
			ch.GetStartedMs() < 0 || ch.GetStartedMs() > ch.GetChargedMs() || ch.GetChargedMs() > m.lease || ch.GetPending() < 0 ||
			ch.GetLimitSinceMs() < 0 || ch.GetLimitSinceMs() > m.lease+1 || ch.GetLimitCharge() != 0 && sharedLine(j).Limit == "" {
			err = fmt.Errorf("claim %d has the impossible charges %v", fence, ch)
		}
		for ; ch.GetLine() != ""; ch = ch.Any {
			if ch.MilliSlots < 0 || ch.Pending < 0 || ch.StartedMs != cl.charges.StartedMs || ch.ChargedMs != cl.charges.ChargedMs {
				err = fmt.Errorf("claim %d has the impossible charges %v", fence, ch)
			}
			owed[account{user: j.User, line: scheduler.Line{Name: ch.GetLine()}}] += ch.GetPending()
		}
		return err == nil
	})
	m.accounts.Scan(func(a account) bool {
		key := account{user: a.user, line: a.line}
		if _, known := m.lines.Get(lineState{line: a.line}); !known || !has(m.users, a.user) || a.pending != owed[key] ||
			a.used < 0 || a.used > far || a.estimate < 1 || a.estimate > far/4 || a.remainder < 0 || a.remainder >= MaxWeight {
			err = cmp.Or(err, fmt.Errorf("the account %+v is impossible; its claims have %d pending", a, owed[key]))
		}
		delete(owed, key)
		return err == nil
	})
	m.lines.Scan(func(l lineState) bool {
		if l.floor < 0 || l.floor > far || l.line.Name != scheduler.Any && !m.hasQueue(l.line.Name) || l.line.Limit != "" && !has(m.limitDefs, l.line.Limit) {
			err = cmp.Or(err, fmt.Errorf("the line %+v is impossible", l))
		}
		return err == nil
	})
	if err == nil && len(owed) > 0 {
		return errors.New("a claim is charged to an account that does not exist")
	}
	return err
}

func (c *check) checkWarmths() error {
	m, indexed := c.m, 0
	for _, w := range m.warmths.Values() {
		s, live := m.sessions.Get(w.GetSession())
		if !live || m.live[s.id].warmth != w || len(w.Bypassing) != len(s.lanes) || len(w.Affinities) == 0 || len(w.Affinities) > s.keepsWarm() ||
			len(w.Preferring) != 0 && len(w.Preferring) != len(s.lanes) ||
			slices.ContainsFunc(slices.Concat(w.Bypassing, w.Preferring), func(at int64) bool { return at < 0 || at > m.lease+1 }) {
			return fmt.Errorf("session %d has the impossible affinities %v", w.GetSession(), w)
		}
		indexed += len(w.Affinities)
	}
	if indexed != m.warmWorkers.Len() {
		return fmt.Errorf("workers have %d affinities, %d are indexed", indexed, m.warmWorkers.Len())
	}
	return nil
}

// checkWaits checks what format version 9 keeps about pending jobs.
func (c *check) checkWaits() (err error) {
	m, timers := c.m, 0
	m.overtaken.Scan(func(id uint64, at int64) bool {
		if !m.board.Has(JobID(id)) || at < 0 || at > m.lease {
			err = fmt.Errorf("job %d was overtaken at %d, and is not pending or that is in the future", id, at)
		}
		return err == nil
	})
	m.limitHolds.Scan(func(h limitHold) bool {
		rec, ok := m.jobs.FindActive(h.job)
		if !ok || rec.Job.State != pending || !h.isPossibleFor(boardJob(rec.Job)) {
			err = cmp.Or(err, fmt.Errorf("the hold %+v is impossible", h))
		}
		if h.due != 0 {
			timers++
		}
		return err == nil
	})
	if err == nil && (timers != m.limitHoldDues.Len() || m.overtakenOrder.Len() != 2*m.overtaken.Len()) {
		return errors.New("holds on limits, or overtaken jobs, are not indexed")
	}
	return err
}

func (h *limitHold) isPossibleFor(j scheduler.Job) bool {
	own, limits := h.Hold, namedBy(&j).limits
	own.For = ""
	return slices.Contains(holdable(&j), own) && h.For != "" && h.For != h.Limit && slices.Contains(limits[:scheduler.PerKey], h.For) &&
		h.doublings <= maxHoldDoublings && min(h.seen, h.due, h.cost) >= 0 && max(h.seen, h.ends) <= far && h.cost <= MaxAmount &&
		h.due <= h.ends && (h.due == 0) == (h.ends == 0) && (h.ends != 0 || !h.stops)
}
