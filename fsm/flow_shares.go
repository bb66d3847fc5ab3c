package fsm

import (
	"cmp"
	"strings"

	"github.com/tidwall/btree"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// In a line with the mode share, each user has an account of slot time divided by their weight, and the
// lowest account goes first. A claim is charged its user's estimate in advance, as pending, so that
// one user does not get all free slots before the first heartbeat. The line's floor follows the
// accounts of those who are served; lifting an account to it keeps an absent or blocked user from
// saving up credit.
//
// The users of a scarce limit have accounts too, charged the time that the limit takes to regain what
// a job uses. That makes starts, costs and run time comparable.

type account struct {
	user          string
	line          scheduler.Line
	used, pending int64
	remainder     int64 // of the division by the weight
	estimate      int64 // of the next run time, in milliseconds
	// The run time in one window of ShareWindowMs on the lease clock, and in the one before.
	window, windowMs, previousMs int64
}

// lineState is kept for each line that has an account.
type lineState struct {
	line  scheduler.Line
	floor int64
	turn  uint64 // the last claim, if the line is of a limit
}

func compareLines(a, b scheduler.Line) int {
	return cmp.Or(strings.Compare(a.Name, b.Name), strings.Compare(a.Limit, b.Limit))
}

func accountLess(a, b account) bool {
	return cmp.Or(strings.Compare(a.user, b.user), compareLines(a.line, b.line)) < 0
}

func lineLess(a, b lineState) bool { return compareLines(a.line, b.line) < 0 }

func (f *facts) accountOf(line scheduler.Line, user string) (account, bool) {
	a, known := f.accounts.Get(account{user: user, line: line})
	if !known {
		a = account{user: user, line: line, estimate: firstEstimateMs}
	}
	return a, known
}

func (f *facts) stateOf(line scheduler.Line) lineState {
	l, _ := f.lines.Get(lineState{line: line})
	l.line = line
	return l
}

// Account implements scheduler.Accounts.
func (t turnsOf) Account(line scheduler.Line, user string) int64 {
	a, _ := t.m.accountOf(line, user)
	return a.used + a.pending
}

func (m *machine) storeAccount(a account) {
	a.used = min(max(a.used, 0), far)
	m.accounts.Set(a)
	m.charged(a.line, a.user, a.used+a.pending)
}

func (f *facts) weightOf(user string) int64 {
	s, _ := f.userSettings.Get(user)
	return max(int64(s.GetWeight()), 1)
}

// weighted returns what an amount adds to a user's account.
func (f *facts) weighted(user string, amount int64) int64 {
	units, _ := mulDiv(amount, unitsPerCharge, 0, f.weightOf(user))
	return min(units, maxCharge)
}

// startsWaiting lifts the accounts of a user whose job is about to be their only pending one in its queue.
func (m *machine) startsWaiting(q *queueLive, j *logv1.Job) {
	if q.rec.GetSettings().GetMode() != logv1.Mode_MODE_SHARE && m.settings.GetDefaultMode() != logv1.Mode_MODE_SHARE {
		return
	}
	if in := q.users[j.User]; in != nil && in.waits > 0 {
		return
	}
	for _, name := range [...]string{j.Queue, scheduler.Any} {
		line := scheduler.Line{Name: name}
		a, _ := m.accountOf(line, j.User)
		if floor := m.stateOf(line).floor; a.used < floor && m.modeOf(name) == logv1.Mode_MODE_SHARE {
			a.used = floor
			m.storeAccount(a)
		}
	}
}

// beginRun charges a claim to the account of its line. A pick that went ahead of its turn leaves the
// floor alone, because users with lower accounts still wait. It returns how far the account was above
// the floor, in milliseconds.
func (m *machine) beginRun(c *logv1.Charges, name, user string, inTurn bool) int64 {
	l := m.stateOf(scheduler.Line{Name: name})
	a, _ := m.accountOf(l.line, user)
	a.used = max(a.used, l.floor-a.pending)
	ahead := (a.used + a.pending - l.floor) / unitsPerCharge
	if inTurn {
		l.floor = max(l.floor, a.used)
	}
	c.Line, c.StartedMs, c.ChargedMs, c.Pending = name, m.lease, m.lease, min(m.weighted(user, slotMs(c, a.estimate)), far-a.pending)
	a.pending += c.Pending
	m.lines.Set(l)
	m.storeAccount(a)
	return ahead
}

// beginDelegatedRun charges the line "*" for a job that its queue's mode chose. If the turn in "*"
// was another user's, that user pays the estimate, or they would stay first and starve other queues.
func (m *machine) beginDelegatedRun(c *logv1.Charges, pick *choice) {
	if c.Line != "" {
		c.Any = &logv1.Charges{MilliSlots: c.MilliSlots}
		c = c.Any
	}
	user, line := pick.Job.User, scheduler.Line{Name: scheduler.Any}
	m.beginRun(c, line.Name, user, pick.bypass == logv1.Bypass_BYPASS_UNSPECIFIED && pick.TurnOf() == user)
	if pick.TurnOf() == user {
		return
	}
	own, _ := m.accountOf(line, user)
	sponsor, _ := m.accountOf(line, pick.Sponsor)
	sponsor.used = max(sponsor.used, m.stateOf(line).floor-sponsor.pending) + m.weighted(pick.Sponsor, slotMs(c, own.estimate))
	own.used -= c.Pending
	m.storeAccount(sponsor)
	m.storeAccount(own)
}

// displaced returns how many thousandths of a lane's slots a job keeps from other jobs, by its largest
// fraction of the memory or of one resource. It returns 0 for one slot.
func (s *session) displaced(lane uint32, uses *scheduler.Shape) (milliSlots int64) {
	count := func(need, total int64) {
		if need > 0 && total > 0 {
			n, _ := mulDiv(min(need, total), milliPerSlot*int64(s.lanes[lane].GetSlots()), 0, total)
			milliSlots = max(milliSlots, n)
		}
	}
	count(int64(uses.MemoryBytes), int64(s.memory))
	count(int64(uses.MemoryBytes), int64(s.lanes[lane].GetMemoryBytes()))
	for _, r := range s.resources {
		count(scheduler.CountOf(uses.Needs, r.Name), r.Count)
	}
	if milliSlots <= milliPerSlot {
		return 0
	}
	return milliSlots
}

// slotMs returns the slot time of a claim that runs this long.
func slotMs(c *logv1.Charges, runMs int64) int64 {
	if c.GetMilliSlots() > 0 {
		runMs, _ = mulDiv(runMs, c.MilliSlots, 0, milliPerSlot)
	}
	return runMs
}

// chargeRun charges the run time of a claim up to now, at a heartbeat or at its end. It changes c.
func (m *machine) chargeRun(c *logv1.Charges, user string, now int64, ends bool) {
	if c.Any != nil {
		m.chargeRun(c.Any, user, now, ends)
	}
	l := m.stateOf(scheduler.Line{Name: c.Line})
	a, _ := m.accountOf(l.line, user)
	if ends {
		now = max(now, c.StartedMs+1)
	}
	age, elapsed := now-c.StartedMs, slotMs(c, now-c.ChargedMs)
	var units int64
	units, a.remainder = mulDiv(elapsed, unitsPerCharge, a.remainder, m.weightOf(user))
	settled := min(units, c.Pending)
	if ends {
		settled, a.estimate = c.Pending, nextEstimate(a.estimate, age)
	} else {
		a.estimate = max(a.estimate, age)
	}
	c.ChargedMs, c.Pending = now, c.Pending-settled
	a.used, a.pending = min(a.used+units, far), a.pending-settled
	a.slide(m.lease)
	a.windowMs = min(a.windowMs+elapsed, far)
	m.storeAccount(a)
	if m.modeOf(c.Line) != logv1.Mode_MODE_SHARE {
		return
	}
	least := a.used
	if first, waits := m.board.FirstUser(c.Line); waits {
		other, _ := m.accountOf(l.line, first)
		least = min(least, other.used)
	}
	if least > l.floor {
		l.floor = least
		m.lines.Set(l)
	}
}

func nextEstimate(estimate, runMs int64) int64 {
	return max(((estimateDivisor-1)*estimate+runMs)/estimateDivisor, 1)
}

// slide moves the account's window to the one that contains now.
func (a *account) slide(now int64) {
	switch window := now / ShareWindowMs; window - a.window {
	case 0:
	case 1:
		a.window, a.windowMs, a.previousMs = window, 0, a.windowMs
	default:
		a.window, a.windowMs, a.previousMs = window, 0, 0
	}
}

// recentMs approximates the run time of the last ShareWindowMs.
func (a *account) recentMs(now int64) int64 {
	a.slide(now)
	earlier, _ := mulDiv(a.previousMs, ShareWindowMs-now%ShareWindowMs, 0, ShareWindowMs)
	return a.windowMs + earlier
}

// isScarce reports whether the users of a limit per cluster go by their accounts under it.
func (m *machine) isScarce(limit string) bool {
	g := m.gateLive[wholeGate(limit)].rec
	return g.closed || g.changed != 0 && m.wall-g.changed < scarceMs || g.steps.due != 0 && m.wall-g.steps.due < scarceMs
}

// micros returns how long the gate takes to regain the scarcest of these amounts.
func (g *gate) micros(starts, cost, runMs int64) int64 {
	micros := max(g.starts.micros(starts), g.cost.micros(cost), 1)
	if g.maxRunning > 0 {
		held, _ := mulDiv(runMs, 1000, 0, g.maxRunning)
		micros = max(micros, held)
	}
	return micros
}

// scarceFloor returns the floor of a scarce limit's line. From format version 9 it also rises while
// the limit stands open and unused, as if its users had shared that time. Otherwise, while workers are
// the bottleneck, a user could wait almost forever for one with small jobs to catch up.
func (m *machine) scarceFloor(line scheduler.Line) int64 {
	g, floor := m.gateLive[wholeGate(line.Limit)].rec, m.stateOf(line).floor
	if m.rules < formatBounds || m.gateLive[g.gateID].waiters > 0 { // a limit for which steps wait is not idle
		return floor
	}
	idleMs := min(max(m.wall-max(g.changed, g.taken), 0), scarceMs)
	return min(floor+1000*idleMs*unitsPerCharge/int64(max(len(m.limitLive[line.Limit].users), 1)), far)
}

// liftedAccount returns a user's account under a scarce limit. It may trail the floor by one burst, so
// that the lift does not swallow refunds.
func (m *machine) liftedAccount(l lineState, user string) account {
	g, least := m.gateLive[wholeGate(l.line.Limit)].rec, l.floor
	a, known := m.accountOf(l.line, user)
	if known {
		least -= m.weighted(user, g.micros(g.starts.burst, g.cost.burst, firstEstimateMs*g.maxRunning))
	}
	a.used = max(a.used, least)
	return a
}

// chargeScarce charges a claim to its user's account under a scarce limit.
func (m *machine) chargeScarce(c *logv1.Charges, line scheduler.Line, user string, runMs int64, inTurn bool) {
	g, l := m.gateLive[wholeGate(line.Limit)].rec, m.stateOf(line)
	l.floor = m.scarceFloor(line)
	a := m.liftedAccount(l, user)
	if inTurn {
		l.floor = max(l.floor, a.used)
	}
	if m.rules >= formatBounds {
		runMs, c.LimitSinceMs = a.estimate, m.lease+1
	}
	c.LimitCharge = m.weighted(user, g.micros(1, c.Costs[scheduler.PerCluster], runMs))
	a.used += c.LimitCharge
	m.lines.Set(l)
	m.storeAccount(a)
}

// correctScarce replaces that charge by one for the claim's actual cost and run time.
func (m *machine) correctScarce(c *logv1.Charges, line scheduler.Line, user string, now int64) {
	a, known := m.accountOf(line, user)
	runMs := int64(firstEstimateMs)
	switch {
	case c.LimitSinceMs != 0:
		runMs = max(now+1-c.LimitSinceMs, 1)
		a.estimate = nextEstimate(a.estimate, runMs)
	case c.Line != "":
		runMs = c.ChargedMs - c.StartedMs
	}
	actual := m.weighted(user, m.gateLive[wholeGate(line.Limit)].rec.micros(requestsOf(c, scheduler.PerCluster), c.Costs[scheduler.PerCluster], runMs))
	if known {
		a.used += actual - c.LimitCharge
		m.storeAccount(a)
	}
}

// dropLines forgets some lines with their accounts. It looks at every account, unless there is no such line.
func (m *machine) dropLines(drops func(scheduler.Line) bool) {
	found := false
	for _, l := range m.lines.Items() {
		if drops(l.line) {
			m.lines.Delete(l)
			found = true
		}
	}
	if !found {
		return
	}
	var gone []account
	m.accounts.Scan(func(a account) bool {
		if drops(a.line) {
			gone = append(gone, a)
		}
		return true
	})
	for _, a := range gone {
		m.accounts.Delete(a)
		m.charged(a.line, a.user, 0)
	}
}

func (m *machine) dropAccounts(user string) {
	for _, a := range following(m.accounts, account{user: user}, func(a account) bool { return a.user == user }) {
		m.accounts.Delete(a)
	}
}

// following lists the items of a tree from a pivot on, as long as they belong.
func following[T any](tree *btree.BTreeG[T], from T, belongs func(T) bool) (list []T) {
	tree.Ascend(from, func(item T) bool {
		if !belongs(item) {
			return false
		}
		list = append(list, item)
		return true
	})
	return list
}
