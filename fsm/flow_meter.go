package fsm

import (
	"cmp"
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// A claim's meter charges its limits for costs as they are reported. Under a limit that applies to
// steps, the claim also holds a permit for each step that may run. The buckets pay for a permit in
// advance, at the cost of the previous step, because one free unit would otherwise admit every waiting
// job. A step that reports a cost uses up its permit, and any other step passes it on. Advances never
// count toward a limit's totals. flow_steps.go decides who gets the next permit.

// metersClaims is false before format version 10, and beside the reference model.
func (m *machine) metersClaims() bool { return m.keepsTurns() }

// isResumption reports whether a job's new attempt continues work for which its estimate has been
// charged or replaced by reports.
func (m *machine) isResumption(j *logv1.Job) bool {
	if !j.Resume.GetResumes() || !m.metersClaims() {
		return false
	}
	saved := j.Resume.Checkpoints > j.Resume.Replay.GetRecords()
	if saved && j.Resume.TotalCost > 0 {
		return true
	}
	for _, a := range slices.Backward(m.Attempts(JobID(j.Id))) {
		if a.Outcome != attemptRunning {
			return a.Outcome == "suspended" || a.Outcome == "released" && saved
		}
	}
	return false
}

// startCost is what an attempt is charged unless it reports a cost.
func (m *machine) startCost(j *logv1.Job) int64 {
	if m.isResumption(j) {
		return 0
	}
	return declaredCost(j.Limits)
}

// stepLimitOf returns the widest of a job's limits that applies to steps, or "".
func (f *facts) stepLimitOf(j *logv1.Job) string {
	for _, name := range namedIn(j).limits {
		if name != "" && f.settingsOfLimit(name).GetSteps() {
			return name
		}
	}
	return ""
}

// metering is an edit of a claim's meter. The gates see it at charge.
type metering struct {
	*logv1.Meter
	m     *machine
	job   *logv1.Job
	named named
	claim claim
	was   claim
}

func (m *machine) editMeter(c claim, j *logv1.Job) *metering {
	if c.charges.Meter == nil {
		c.charges = proto.CloneOf(c.charges)
		c.charges.Meter = &logv1.Meter{Steps: &logv1.StepCounts{}, Price: declaredCost(j.Limits), Wanted: 1}
		for _, cost := range c.charges.Costs {
			c.charges.Meter.Limits = append(c.charges.Meter.Limits, &logv1.MeteredLimit{Estimate: cost})
		}
	}
	e := &metering{m: m, job: j, named: namedIn(j), claim: c, was: c}
	e.claim.charges = proto.CloneOf(c.charges)
	e.Meter = e.claim.charges.Meter
	for per, l := range e.Limits {
		if l.Steps = e.settings(per).GetSteps(); l.Steps {
			l.Estimate = 0
		} else {
			l.Permits = 0
		}
	}
	return e
}

func (e *metering) settings(per int) *logv1.LimitSettings {
	return e.m.settingsOfLimit(e.named.limits[per])
}

// startMeter is for a new claim whose gates have been charged. Its start is its first permit. A
// resumption reserves what the job's reports have left of its estimate.
func (m *machine) startMeter(c claim, j *logv1.Job) {
	limit, resumes := m.stepLimitOf(j), m.isResumption(j)
	if limit == "" && !resumes {
		return
	}
	e := m.editMeter(c, j)
	if limit != "" && (resumes || j.Limits.Cost == nil) {
		e.Price = min(m.gateLive[wholeGate(limit)].rec.averageCost(), MaxAmount)
	}
	left := m.costsOf(e.named, max(declaredCost(j.Limits)-j.Resume.GetTotalCost(), 0))
	for per, l := range e.Limits {
		if l.Steps {
			l.Permits = 1
		} else if resumes && len(j.Resume.Costs) > 0 {
			l.Estimate = left[per]
		}
	}
	e.store()
}

// forgetPrices is for a gate whose debt was forgiven. The next permits would otherwise reserve the
// mistaken cost, or an average that includes it, and so restore the debt.
func (m *machine) forgetPrices(id gateID) {
	if !m.settingsOfLimit(id.Limit).GetSteps() {
		return
	}
	m.updateGate(wholeGate(id.Limit), func(g *gate) { g.forgivenStarts, g.forgivenCost = g.totalStarts, g.totalCost })
	for _, fence := range m.waitingFences(id) {
		c, _ := m.claims.Get(fence)
		if b := m.gateLive[id].rec.cost; b.amount > 0 && c.charges.Meter.Price > b.burst {
			e := m.editMeter(c, m.claimed(c).Job)
			e.Price = min(declaredCost(e.job.Limits), b.burst)
			e.store()
		}
	}
}

// meterSave charges what a save reports, and returns its grant or nil. The job has recorded the cost.
func (m *machine) meterSave(s *logv1.SaveCheckpoints, j *logv1.Job) *logv1.StepGrant {
	grants := s.Steps != nil || m.stepLimitOf(j) != ""
	if isLimited(j) && m.metersClaims() && (grants || s.Cost != nil) {
		c, _ := m.claims.Get(j.Fence)
		e := m.editMeter(c, j)
		cost, reported := costOf(j, j.Attempt)
		if paid := e.count(s, cost > e.GetReported()); reported {
			e.report(cost, paid)
		}
		e.returnPermits()
		e.store()
		m.serveSteps()
	}
	if !grants {
		return nil
	}
	grant, _ := m.StepGrant(Fence(j.Fence))
	return grant
}

// count takes the step counts of a request, and returns how many more steps are paid. A worker that
// sends none cannot wait, so it needs no further permit.
func (e *metering) count(s *logv1.SaveCheckpoints, costRose bool) (paid int64) {
	before := int64(e.Steps.Paid)
	switch sequence := max(s.Sequence, 1); {
	case s.Steps != nil && sequence >= e.Sequence:
		e.Sequence, e.Steps = sequence, &logv1.StepCounts{Paid: s.Steps.Paid, Running: s.Steps.Running, Waiting: s.Steps.Waiting}
		e.Wanted = min(max(int64(s.Steps.Running)+int64(s.Steps.Waiting), 1), MaxCheckpoints)
	case e.Sequence == 0 && costRose:
		e.Steps.Paid, e.Wanted = e.Steps.Paid+1, 0
	}
	return max(int64(e.Steps.Paid)-before, 0)
}

// report takes the attempt's cost so far, and how many more steps have had a part in it.
func (e *metering) report(cost, paid int64) {
	costs, added := e.claim.charges.Costs, max(cost-e.GetReported(), 0)
	if e.Reported == nil {
		clear(costs)
	}
	for per, l := range e.Limits {
		most := cmp.Or(e.settings(per).GetMaxCost(), MaxAmount)
		switch permits := max(l.Permits, 1); {
		case l.Steps: // max_cost is for each step
			steps := min(max(paid+int64(e.Steps.Running), 1), permits)
			costs[per] = min(costs[per]+min(added, steps*most), cost)
			l.Requests, l.Permits = l.Requests+min(paid, permits), max(l.Permits-paid, 0)
		case e.named.limits[per] != "":
			costs[per] = min(cost, max(most, costs[per]))
		}
	}
	if e.Reported = &cost; paid > 0 && cost > e.Priced {
		e.Price, e.Priced = (cost-e.Priced)/paid, cost
	}
}

// returnPermits gives back those that the claim does not need, and all of a paused limit.
func (e *metering) returnPermits() {
	for per, id := range e.named.gates(e.job.User) {
		l := e.Limits[per]
		if l.Permits = min(l.Permits, e.Wanted); e.m.gateLive[id].rec.paused > e.m.wall {
			l.Permits = 0
		}
	}
}

// reportAtFinish takes the last report of a metered claim that is about to end.
func (m *machine) reportAtFinish(c claim, j *logv1.Job, cost int64) claim {
	e := m.editMeter(c, j)
	e.report(cost, min(max(cost-e.GetReported(), 0), 1))
	return e.close()
}

// close refunds the advances of a claim that ends.
func (e *metering) close() claim {
	for _, l := range e.Limits {
		l.Permits, l.Estimate = 0, 0
	}
	e.WaitsAt = 0
	e.charge()
	return e.claim
}

// withoutRefund is for a lost claim, whose permitted steps may have run without a report.
func withoutRefund(c claim) claim {
	if c.charges.GetMeter() != nil {
		c.charges = proto.CloneOf(c.charges)
		for _, l := range c.charges.Meter.Limits {
			if l.Steps {
				l.Permits, l.Advance = 0, 0
			}
		}
	}
	return c
}

// store completes the edit of a claim that stays live.
func (e *metering) store() {
	m, c, fence := e.m, &e.claim, e.job.Fence
	e.WaitsAt = e.nextGate()
	e.Revision++
	switch waits := waitsForStep(e.Meter); {
	case waits && c.runEnds > m.lease:
		e.RunLeftMs, c.runEnds = c.runEnds-m.lease, 0
	case !waits && e.RunLeftMs > 0:
		e.RunLeftMs, c.runEnds = 0, later(m.lease, e.RunLeftMs)
	}
	if c.end() != e.was.end() {
		m.leaseEnds.Set(stamp{c.end(), fence})
		m.leaseEnds.Delete(stamp{e.was.end(), fence})
	}
	e.charge()
	m.claims.Set(fence, *c)
	if waitsForStep(e.was.charges.Meter) {
		m.noteCounts(e.job.Id) // wakes the worker's long poll
	}
}

// waitsForStep is false for a claim that only lacks the permit for a step that it has not called yet.
func waitsForStep(t *logv1.Meter) bool { return t.GetWaitsAt() != 0 && t.Steps.GetWaiting() > 0 }

// stepCost is the advance for a permit of a limit.
func stepCost(t *logv1.Meter, s *logv1.LimitSettings) int64 {
	return min(t.Price, cmp.Or(s.GetMaxCost(), MaxAmount))
}

// requestsOf returns the starts that a claim has used of a limit.
func requestsOf(c *logv1.Charges, per int) int64 {
	if c.Meter == nil {
		return 1
	}
	return max(c.Meter.Limits[per].Requests, 1)
}

// takenBy returns what a limit's buckets have paid for a metered claim, including advances.
func takenBy(c *logv1.Charges, per int) (starts, cost int64) {
	l := c.Meter.Limits[per]
	return max(l.Requests+l.Permits, 1), c.Costs[per] + l.Advance
}

// charge applies the edit to the waiting steps, the user's account and the gates.
func (e *metering) charge() {
	m, now, was := e.m, e.claim.charges, e.was.charges
	for per, l := range e.Limits {
		permits := l.Permits * stepCost(e.Meter, e.settings(per))
		if e.Reported == nil { // the estimate is for the first of them
			permits -= now.Costs[per]
		}
		l.Advance = max(permits, l.Estimate-now.Costs[per], 0)
	}
	m.countWaiter(e.job, was.Meter.WaitsAt, -1)
	m.countWaiter(e.job, e.WaitsAt, 1)
	for per, id := range e.named.gates(e.job.User) {
		starts, cost := takenBy(now, per)
		startsBefore, costBefore := takenBy(was, per)
		running, maxCost := m.gateLive[id].running, e.settings(per).GetMaxCost()
		m.updateGate(id, func(g *gate) {
			g.starts.chargeBounded(starts-startsBefore, running)
			g.cost.chargeBounded(cost-costBefore, saturatedProduct(running, cmp.Or(maxCost, far)))
			g.countTotals(requestsOf(now, per)-requestsOf(was, per), now.Costs[per]-was.Costs[per])
		})
		if g := m.gateLive[id].rec; per == scheduler.PerCluster {
			e.chargeAccount(g.micros(starts, cost, 0) - g.micros(startsBefore, costBefore, 0))
		}
	}
}

func saturatedProduct(a, b int64) int64 {
	product, _ := mulDiv(a, b, 0, 1)
	return product
}

// chargeBounded adds nothing to a debt that exceeds the possible overshoot by maxReportedDebtMs. A
// worker could otherwise evade max_cost by reporting one step after another without waiting.
func (b *bucket) chargeBounded(units, overshoot int64) {
	if units < 0 || b.until(-overshoot) <= maxReportedDebtMs {
		b.add(-units)
	}
}

// chargeAccount adds some time of the limit per cluster to the user's account under it.
func (e *metering) chargeAccount(micros int64) {
	m, c, line, user := e.m, e.claim.charges, sharedLine(e.job), e.job.User
	if micros == 0 || c.LimitCharge == 0 && (!m.isScarce(line.Limit) || m.modeOf(line.Name) == logv1.Mode_MODE_FIFO) {
		return
	}
	units, l := m.weighted(user, max(micros, 0))-m.weighted(user, max(-micros, 0)), m.stateOf(line)
	if c.LimitCharge != 0 {
		c.LimitCharge = min(max(c.LimitCharge+units, 1), maxCharge)
	}
	a := m.liftedAccount(l, user)
	a.used += units
	m.lines.Set(l)
	m.storeAccount(a)
}

func (m *machine) StepGrant(fence Fence) (*logv1.StepGrant, JobID) {
	c, live := m.claims.Get(uint64(fence))
	if !live {
		return nil, 0
	}
	t, steps := c.charges.GetMeter(), int64(math.MaxInt32)
	for _, l := range t.GetLimits() {
		if l.Steps {
			steps = min(steps, int64(t.Steps.Paid)+l.Permits)
		}
	}
	grant := &logv1.StepGrant{Revision: t.GetRevision(), Steps: uint32(steps), RemainingRunMs: t.GetRunLeftMs()}
	if c.runEnds > 0 {
		grant.RemainingRunMs = max(c.runEnds-m.lease, 1)
	}
	if t.GetWaitsAt() != 0 {
		_, id := gateAt(m.claimed(c).Job, t.WaitsAt)
		grant.Limit = id.Limit
	}
	return grant, JobID(c.job)
}
