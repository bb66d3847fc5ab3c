package fsm

import (
	"errors"
	"fmt"
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// isPossibleMeter is true for a claim without a meter too.
func isPossibleMeter(c claim, j *logv1.Job) bool {
	t := c.charges.GetMeter()
	if t == nil {
		return true
	}
	impossible := func(l *logv1.MeteredLimit) bool {
		return min(l.Requests, l.Permits, l.Estimate, l.Advance) < 0 || l.Permits > MaxCheckpoints || max(l.Requests, l.Estimate, l.Advance) > far
	}
	_, id := gateAt(j, t.WaitsAt)
	return isLimited(j) && t.Steps != nil && len(t.Limits) == MaxJobLimits && !slices.ContainsFunc(t.Limits, impossible) &&
		min(t.GetReported(), t.Priced, t.Price, t.Wanted, t.RunLeftMs) >= 0 && max(t.GetReported(), t.Price) <= MaxAmount && t.Wanted <= MaxCheckpoints &&
		(t.WaitsAt == 0) == (id.Limit == "") && (t.RunLeftMs == 0 || c.runEnds == 0 && waitsForStep(t))
}

// checkMeters compares the claims that wait for a permit with their index.
func (c *check) checkMeters() (err error) {
	m, x := c.m, &c.m.waiters
	total, byGate, users := 0, map[gateID]int64{}, map[waitingUser]bool{}
	m.claims.Scan(func(fence uint64, cl claim) bool {
		t, j := cl.charges.GetMeter(), m.claimed(cl).Job
		if !isPossibleMeter(cl, j) {
			err = fmt.Errorf("claim %d has the impossible meter %v", fence, t)
		}
		if err != nil || t.GetWaitsAt() == 0 {
			return err == nil
		}
		w := waiterOf(j, t.WaitsAt)
		u := waitingUser{w.gate, w.Queue, w.User}
		total, byGate[w.gate], users[u] = total+1, byGate[w.gate]+1, true
		stored, indexed := x.inLine.Get(w)
		first, ranked := x.firstOf[u]
		if !indexed || !ranked || stored.Ahead(w.Job) || w.Ahead(stored.Job) || w.Ahead(first.Job) || first.account != (turnsOf{m}).Account(w.line(), w.User) {
			err = fmt.Errorf("claim %d waits for a step, but not at its position", fence)
		}
		return err == nil
	})
	counted := total == x.inLine.Len() && total == x.byUser.Len() && len(users) == x.firsts.Len() && len(users) == len(x.firstOf)
	m.gates.Scan(func(g *gate) bool {
		counted = counted && m.gateLive[g.gateID].waiters == byGate[g.gateID]
		return counted
	})
	if err == nil && !counted {
		return errors.New("other claims wait for steps than are indexed")
	}
	return err
}
