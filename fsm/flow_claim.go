package fsm

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// This file has what flow control adds to a claim: which job it gets, what it is charged, and how its
// end settles that.

// choice is the job that a lane gets, and why it is not the one that its line would give.
type choice struct {
	scheduler.Pick
	bypass   logv1.Bypass
	bypassed JobID
	overtook JobID // an earlier job of the same user that could have started; 0: none
	forced   bool  // the lane had to take it, although its worker is not warm for it
}

// choose returns the job for the offer of a lane. It changes nothing.
func (m *machine) choose(o scheduler.Offer, w *warmth, lane uint32) (c choice, found bool) {
	if c, found = m.fairChoice(o); found && w != nil {
		c = m.prefer(o, w, lane, &c)
	}
	return c, found
}

// fairChoice is the board's pick, unless that has a scarce limit of which another user has had less.
// Turns alone would give most of a cost rate to whoever has the costliest jobs. That other user's job
// then competes by its own turn with the jobs without this limit, which would otherwise wait until
// the accounts are level. It can overtake each of its user's own such jobs once.
func (m *machine) fairChoice(o scheduler.Offer) (c choice, found bool) {
	if c.Pick, found = m.board.Next(o); c.Passed != 0 {
		c.bypass, c.bypassed = logv1.Bypass_BYPASS_KEPT_TURN, c.Passed
	}
	if c.Job.Shape == nil {
		return c, found
	}
	first, rest, line := c.Pick, scheduler.Narrowing{}, m.orderOf(&c.Pick)
	if o.Only != nil {
		rest.Affinities = o.Only.Affinities
	}
	o.Chain, o.Only = []string{line}, &rest
	for next, more := first, true; more; next, more = m.board.Next(o) {
		job := m.leastUsed(o, &next)
		switch {
		case next.Job.ID == first.Job.ID || m.isDueBefore(line, &job, &c.Job):
			c.Job, c.overtook = job, 0
		case job.User != c.Job.User || !job.Ahead(&c.Job):
		case has(m.overtaken, uint64(job.ID)):
			c.Job, c.overtook = job, 0
		default:
			c.overtook = job.ID
		}
		if c.Job.ID == job.ID && line == scheduler.Any {
			c.Delegated, c.Sponsor = next.Delegated, next.Sponsor
		}
		if job.ID == next.Job.ID || len(rest.Without) == maxScarceLimits-1 {
			break
		}
		rest.Without = append(rest.Without, next.Job.Shape.Flow.Limits[scheduler.PerCluster])
	}
	if c.Job.ID != first.Job.ID {
		c.bypass, c.bypassed = logv1.Bypass_BYPASS_LIMIT, first.Job.ID
	}
	return c, true
}

// leastUsed returns a pick's job, or that of the user of its queue with the lowest account under its scarce limit.
func (m *machine) leastUsed(o scheduler.Offer, p *scheduler.Pick) scheduler.Job {
	if !m.sharesLimit(p, o.OnlyUser) {
		return p.Job
	}
	line := scheduler.Line{Name: p.Job.Queue, Limit: p.Job.Shape.Flow.Limits[scheduler.PerCluster]}
	if m.rules >= formatBounds && (turnsOf{m}).Account(line, p.Job.User) < m.scarceFloor(line) { // the user has not had their share
		return p.Job
	}
	o.Chain = []string{line.Name}
	o.Only = &scheduler.Narrowing{Affinities: o.Only.Affinities, Limit: line.Limit}
	if other, found := m.board.Next(o); found && other.Job.User != p.Job.User {
		return other.Job
	}
	return p.Job
}

// isDueBefore reports whether a line that is not fifo serves the user of one job before that of another.
func (m *machine) isDueBefore(line string, job, other *scheduler.Job) bool {
	t, order, anyKept := turnsOf{m}, 0, false
	turnOf := func(j *scheduler.Job) Fence {
		if turn, kept := m.board.KeptTurn(line, j); kept {
			anyKept = true
			return turn
		}
		return t.Turn(line, j.User)
	}
	byTurn := cmp.Compare(turnOf(job), turnOf(other))
	if !anyKept && m.modeOf(line) == logv1.Mode_MODE_SHARE {
		order = cmp.Compare(t.Account(scheduler.Line{Name: line}, job.User), t.Account(scheduler.Line{Name: line}, other.User))
	}
	return cmp.Or(order, byTurn) < 0
}

// sharesLimit reports whether a pick counts in the accounts of its limit per cluster.
func (m *machine) sharesLimit(p *scheduler.Pick, onlyUser bool) bool {
	limit := namedBy(&p.Job).limits[scheduler.PerCluster]
	return limit != "" && !onlyUser && m.isScarce(limit) && m.modeOf(m.orderOf(p)) != logv1.Mode_MODE_FIFO
}

// chargeAccounts charges the accounts for a claim of j, and returns what its gates are to be charged.
// nil: flow control does not concern the claim. order is orderOf the pick, and mode is that line's.
// aheadMs is as beginRun returns it.
func (m *machine) chargeAccounts(pick *choice, j *logv1.Job, order string, mode logv1.Mode, s *session, lane uint32) (c *logv1.Charges, aheadMs int64) {
	onlyUser := s.user != ""
	shares := mode == logv1.Mode_MODE_SHARE && !onlyUser
	sharesAny := order != pick.Line && !onlyUser && m.modeOf(pick.Line) == logv1.Mode_MODE_SHARE
	if !shares && !sharesAny && !isLimited(j) {
		return nil, 0
	}
	c = &logv1.Charges{}
	runMs, n := int64(firstEstimateMs), namedIn(j)
	if uses := pick.Job.Uses(); m.keepsTurns() && (shares || sharesAny) {
		c.MilliSlots = s.displaced(lane, &uses)
	}
	if shares {
		a, _ := m.accountOf(scheduler.Line{Name: order}, j.User)
		runMs, aheadMs = a.estimate, m.beginRun(c, order, j.User, pick.bypass == logv1.Bypass_BYPASS_UNSPECIFIED)
	}
	if sharesAny {
		m.beginDelegatedRun(c, pick)
	}
	if isLimited(j) {
		c.Costs = m.costsOf(n, m.startCost(j))
	}
	if m.sharesLimit(&pick.Pick, onlyUser) {
		inTurn := pick.bypass == logv1.Bypass_BYPASS_UNSPECIFIED || pick.bypass == logv1.Bypass_BYPASS_LIMIT || pick.bypass == logv1.Bypass_BYPASS_KEPT_TURN
		m.chargeScarce(c, sharedLine(j), j.User, runMs, inTurn)
	}
	return c, aheadMs
}

// sharedLine is where a job competes for its limit per cluster.
func sharedLine(j *logv1.Job) scheduler.Line {
	return scheduler.Line{Name: j.Queue, Limit: namedIn(j).limits[scheduler.PerCluster]}
}

// costsOf returns what a cost counts for each of the limits.
func (f *facts) costsOf(n named, cost int64) []int64 {
	costs := make([]int64, len(n.limits))
	for per, name := range n.limits {
		if s := f.settingsOfLimit(name); s != nil {
			costs[per] = min(cost, cmp.Or(s.GetMaxCost(), cost))
		}
	}
	return costs
}

// chargeGates takes a start and the costs for a claim that is already counted as running.
func (m *machine) chargeGates(c *logv1.Charges, j *logv1.Job) {
	for per, id := range namedIn(j).gates(j.User) {
		m.updateGate(id, func(g *gate) {
			if g.spend(1, c.Costs[per]); g.Whole && m.rules >= formatBounds {
				g.taken = m.wall
			}
		})
	}
	if line := sharedLine(j); line.Limit != "" {
		l := m.stateOf(line)
		l.turn = j.Fence
		m.lines.Set(l)
	}
}

// releaseCharges frees the gates of a claim that ends, and settles its accounts.
func (m *machine) releaseCharges(c *logv1.Charges, j *logv1.Job) {
	if isLimited(j) {
		m.countLimited(j, gateUse{running: -1})
		for _, id := range namedIn(j).gates(j.User) {
			m.updateGate(id, nil)
		}
	}
	m.settleAccounts(proto.CloneOf(c), j, m.lease)
}

// settleAccounts charges the accounts for a claim that ends now. It changes c.
func (m *machine) settleAccounts(c *logv1.Charges, j *logv1.Job, now int64) {
	if c.Line != "" {
		m.chargeRun(c, j.User, now, true)
	}
	if c.LimitCharge != 0 {
		m.correctScarce(c, sharedLine(j), j.User, now)
	}
}

// takeReport applies the actual cost that a finish reports to the limits of its live claim.
func (m *machine) takeReport(f *logv1.Finish, c *claim, j *logv1.Job) {
	if f.Cost == nil {
		return
	}
	if c.charges.Meter != nil {
		*c = m.reportAtFinish(*c, j, f.GetCost())
		return
	}
	n, before := namedIn(j), c.charges.GetCosts()
	c.charges = proto.CloneOf(c.charges)
	c.charges.Costs = m.costsOf(n, f.GetCost())
	for per, id := range n.gates(j.User) {
		if more := c.charges.Costs[per] - before[per]; more != 0 {
			m.updateGate(id, func(g *gate) { g.spend(0, more) })
		}
	}
}
