package fsm_test

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// This file has the naive machine's accounts and affinities.

// naiveLine is a queue or "*", or the jobs of a queue under a limit.
type naiveLine struct{ name, limit string }

type naiveAccountID struct {
	line naiveLine
	user string
}

type naiveAccount struct{ used, remainder, estimate int64 }

// naivePick is a job, the line that gave it, and whom it passed for what reason.
type naivePick struct {
	job      *naiveJob
	line     string
	bypass   logv1.Bypass
	bypassed uint64
	overtook uint64 // of the same user
	forced   bool
}

func (j *naiveJob) goesBefore(other *naiveJob) bool {
	return j.prio > other.prio || j.prio == other.prio && j.place < other.place
}

// part is equal for the jobs of one user and queue that have the same shape.
func (j *naiveJob) part() string {
	return j.spec.GetUser() + "\x00" + j.spec.GetQueue() + "\x00" + j.shape()
}

func (j *naiveJob) shape() string {
	l := j.spec.GetLimits()
	return fmt.Sprint(j.memory(), " ", l.GetNeeds(), " ", strings.Split(l.GetLimitedBy(), ":")[0], " ", j.affinity)
}

// keepAffinity gives a new job its affinity, unless that would be one shape too many for its user.
func (n *naive) keepAffinity(j *naiveJob) {
	if j.affinity = j.spec.GetLimits().GetAffinity(); j.affinity == "" {
		return
	}
	shapes := map[string]bool{}
	for _, o := range n.jobs {
		isPlain := o.memory()&(o.memory()-1) == 0 && strings.HasSuffix(o.shape(), "   ")
		if o.spec.GetUser() == j.spec.GetUser() && !isPlain && (!isFinal(o.state) || n.claimOf(o) != nil) {
			shapes[o.shape()] = true
		}
	}
	if len(shapes) >= 32 && !shapes[j.shape()] {
		j.affinity = ""
	}
}

func (n *naive) weight(user string) int64 { return max(int64(n.userSettings[user].GetWeight()), 1) }

func (n *naive) account(line naiveLine, user string) naiveAccount {
	return cmp.Or(n.accounts[naiveAccountID{line, user}], naiveAccount{estimate: 1000})
}

func (n *naive) pendingOf(line naiveLine, user string) (sum int64) {
	for _, c := range n.claims {
		sum += count(line == naiveLine{name: c.line} && c.job.spec.GetUser() == user) * c.pending
	}
	return sum
}

func (n *naive) balance(line naiveLine, user string) int64 {
	return n.account(line, user).used + n.pendingOf(line, user)
}

func (n *naive) dropLines(drops func(naiveLine) bool) {
	maps.DeleteFunc(n.floors, func(l naiveLine, _ int64) bool { return drops(l) })
	maps.DeleteFunc(n.accounts, func(id naiveAccountID, _ naiveAccount) bool { return drops(id.line) })
}

// startsWaiting is told of a job that has just become pending.
func (n *naive) startsWaiting(j *naiveJob) {
	queue, user := j.spec.GetQueue(), j.spec.GetUser()
	for _, o := range n.jobs {
		if o != j && o.state == logv1.State_STATE_PENDING && o.spec.GetQueue() == queue && o.spec.GetUser() == user {
			return
		}
	}
	for _, line := range []naiveLine{{name: queue}, {name: "*"}} {
		if a := n.account(line, user); n.mode(line.name) == share {
			a.used = max(a.used, n.floors[line])
			n.accounts[naiveAccountID{line, user}] = a
		}
	}
}

// scarceLine returns where the users of a pick's limit per cluster compete, if they do.
func (n *naive) scarceLine(s *naiveSession, p naivePick) (naiveLine, bool) {
	line := naiveLine{p.job.spec.GetQueue(), strings.Split(p.job.spec.GetLimits().GetLimitedBy(), "\n")[0]}
	g := n.flow.gates[idOf(line.limit, nil)]
	return line, g != nil && g.changed != 0 && n.wall-g.changed < 60_000 && s.user == "" && n.mode(p.line) != logv1.Mode_MODE_FIFO
}

// regained is what it adds to a user's account to use so much of a limit.
func (n *naive) regained(limit, user string, starts, cost, runMs int64) int64 {
	g, micros := n.flow.gates[idOf(limit, nil)], int64(1)
	for i, units := range []int64{starts, cost} {
		micros = max(micros, units*g.buckets[i].period*1000/max(g.buckets[i].amount, 1))
	}
	if g.maxRunning > 0 {
		micros = max(micros, runMs*1000/g.maxRunning)
	}
	return micros * 1024 / n.weight(user)
}

// charge opens the accounts of a claim that is not yet among the live ones.
func (n *naive) charge(c *naiveClaim, p naivePick) (aheadMs int64) {
	user, runMs := c.job.spec.GetUser(), int64(1000)
	if line := (naiveLine{name: p.line}); n.mode(p.line) == share && c.session.user == "" {
		a, pending := n.account(line, user), n.pendingOf(line, user)
		a.used = max(a.used, n.floors[line]-pending)
		if aheadMs = (a.used + pending - n.floors[line]) / 1024; p.bypass == logv1.Bypass_BYPASS_UNSPECIFIED {
			n.floors[line] = max(n.floors[line], a.used)
		}
		runMs, c.line, c.started, c.charged, c.pending = a.estimate, p.line, n.lease, n.lease, a.estimate*1024/n.weight(user)
		n.accounts[naiveAccountID{line, user}] = a
	}
	if line, scarce := n.scarceLine(c.session, p); scarce {
		n.floors[line] = n.scarceFloor(line, c.job)
		g, least := n.flow.gates[idOf(line.limit, nil)], n.floors[line]
		if _, known := n.accounts[naiveAccountID{line, user}]; known {
			least -= n.regained(line.limit, user, g.buckets[0].burst, g.buckets[1].burst, 1000*g.maxRunning)
		}
		a := n.account(line, user)
		if a.used = max(a.used, least); p.bypass == logv1.Bypass_BYPASS_UNSPECIFIED || p.bypass == logv1.Bypass_BYPASS_LIMIT {
			n.floors[line] = max(n.floors[line], a.used)
		}
		if n.highest >= 9 {
			runMs, c.since = a.estimate, n.lease+1
		}
		c.scarce, c.owed = line, n.regained(line.limit, user, 1, n.costUnder(line.limit, costOf(c.job.spec)), runMs)
		a.used += c.owed
		n.accounts[naiveAccountID{line, user}] = a
	}
	return aheadMs
}

// chargeRun is for a heartbeat, or for a claim that is no longer among the live ones.
func (n *naive) chargeRun(c *naiveClaim, ends bool) {
	line, user, now := naiveLine{name: c.line}, c.job.spec.GetUser(), max(n.lease, c.started+count(ends))
	if c.line == "" || now == c.charged && !ends {
		return
	}
	a := n.account(line, user)
	scaled := (now-c.charged)*1024 + a.remainder
	a.used, a.remainder = a.used+scaled/n.weight(user), scaled%n.weight(user)
	c.charged, c.pending = now, max(c.pending-scaled/n.weight(user), 0)
	if ends {
		a.estimate = max((3*a.estimate+now-c.started)/4, 1)
	} else {
		a.estimate = max(a.estimate, now-c.started)
	}
	if n.accounts[naiveAccountID{line, user}] = a; n.mode(c.line) != share {
		return
	}
	var open []*naiveJob
	for _, j := range n.jobs {
		if n.stands(j) && (c.line != "*" || !n.queues[j.spec.GetQueue()].paused && n.queueHasRoom(j)) {
			open = append(open, j)
		}
	}
	if first := n.first(line, open); first != nil {
		a.used = min(a.used, n.account(line, first.spec.GetUser()).used)
	}
	n.floors[line] = max(n.floors[line], a.used)
}

// drop ends a claim.
func (n *naive) drop(c *naiveClaim) {
	delete(n.claims, c.fence)
	for _, id := range n.gatesOf(c.job.spec) {
		n.review(id)
	}
	n.chargeRun(c, true)
	id, runMs := naiveAccountID{c.scarce, c.job.spec.GetUser()}, int64(1000)
	if c.line != "" {
		runMs = c.charged - c.started
	}
	if a, known := n.accounts[id]; known && c.owed != 0 {
		if c.since != 0 {
			runMs = max(n.lease+1-c.since, 1)
			a.estimate = max((3*a.estimate+runMs)/4, 1)
		}
		a.used = max(a.used-c.owed+n.regained(c.scarce.limit, id.user, 1, c.costs[c.scarce.limit], runMs), 0)
		n.accounts[id] = a
	}
	n.reviewLimitHolds(false, func(id naiveHoldID, h *naiveHold) bool { return h.stops && id.covers(c.job) })
}

// contenders lists the pick of a line. If another user has a lower account under its scarce limit, it lists that user's job instead,
// and then the contenders without this limit.
func (n *naive) contenders(s *naiveSession, line string, may []*naiveJob) []*naiveJob {
	j := n.first(naiveLine{name: line}, may)
	if j == nil {
		return nil
	}
	under, scarce := n.scarceLine(s, naivePick{job: j, line: line})
	if !scarce || n.highest >= 9 && n.balance(under, j.spec.GetUser()) < n.scarceFloor(under, nil) {
		return []*naiveJob{j}
	}
	other := n.first(under, may)
	if other.spec.GetUser() == j.spec.GetUser() {
		return []*naiveJob{j}
	}
	return append([]*naiveJob{other}, n.contenders(s, line, slices.DeleteFunc(slices.Clone(may), func(j *naiveJob) bool {
		return strings.HasPrefix(j.spec.GetLimits().GetLimitedBy(), under.limit+"\n")
	}))...)
}

// fair is the contender whose user the line serves first. It can overtake an earlier job of that user once.
func (n *naive) fair(s *naiveSession, line string, may []*naiveJob) naivePick {
	rank := func(j *naiveJob) []uint64 {
		user := j.spec.GetUser()
		return []uint64{uint64(count(n.mode(line) == share) * n.balance(naiveLine{name: line}, user)), n.turns[line+"\x00"+user]}
	}
	p := naivePick{line: line}
	for _, j := range n.contenders(s, line, may) {
		_, before := n.overtaken[j]
		switch isOwn := p.job != nil && j.spec.GetUser() == p.job.spec.GetUser() && j.goesBefore(p.job); {
		case p.job == nil || slices.Compare(rank(j), rank(p.job)) < 0 || isOwn && before:
			p.job, p.overtook = j, 0
		case isOwn:
			p.overtook = j.id
		}
	}
	if first := n.first(naiveLine{name: line}, may); first != p.job {
		p.bypass, p.bypassed = logv1.Bypass_BYPASS_LIMIT, first.id
	}
	return p
}

// prefer is fair for a lane that may have something loaded.
func (n *naive) prefer(s *naiveSession, lane uint32, line string, may []*naiveJob) naivePick {
	cold := n.fair(s, line, may)
	wait := n.affinityWait(cold.job)
	if len(s.loaded) == 0 || cold.job.affinity == "" || slices.Contains(s.loaded, cold.job.affinity) || wait == 0 || n.isHeld(cold.job) {
		return cold
	}
	if since, prefers := s.preferring[lane]; prefers && n.lease-since >= wait {
		if j := n.overdue(s, line, may, wait); j != nil && j != cold.job {
			return naivePick{job: j, line: line, bypass: logv1.Bypass_BYPASS_OVERDUE, bypassed: cold.job.id, forced: true}
		} else if cold.forced = j != nil; cold.forced {
			return cold
		}
	}
	if since, bypassing := s.bypassing[lane]; bypassing && n.lease-since >= wait {
		cold.forced = true
		return cold
	}
	warm := n.fair(s, line, slices.DeleteFunc(slices.Clone(may), func(j *naiveJob) bool { return !slices.Contains(s.loaded, j.affinity) }))
	if warm.job == nil || slices.ContainsFunc(may, func(j *naiveJob) bool {
		return (line == "*" || j.spec.GetQueue() == line) && j.prio > warm.job.prio &&
			(j.spec.GetUser() == warm.job.spec.GetUser() || n.mode(line) == logv1.Mode_MODE_FIFO)
	}) {
		return cold
	}
	own := n.first(naiveLine{name: line}, slices.DeleteFunc(slices.Clone(may), func(j *naiveJob) bool {
		return j.spec.GetUser() != warm.job.spec.GetUser() && n.mode(line) != logv1.Mode_MODE_FIFO
	}))
	if warm.bypass, warm.bypassed = logv1.Bypass_BYPASS_AFFINITY, cold.job.id; own != warm.job {
		warm.overtook = own.id
	}
	return warm
}

// load notes what a lane has taken.
func (s *naiveSession) load(lane uint32, p naivePick, lease int64) {
	if _, bypassing := s.bypassing[lane]; p.bypass != logv1.Bypass_BYPASS_AFFINITY {
		delete(s.bypassing, lane)
	} else if !bypassing {
		s.bypassing[lane] = lease
	}
	if _, prefers := s.preferring[lane]; p.forced {
		delete(s.preferring, lane)
	} else if !prefers && p.bypass == logv1.Bypass_BYPASS_AFFINITY {
		s.preferring[lane] = lease
	}
	if a := p.job.affinity; a != "" {
		s.loaded = append([]string{a}, slices.DeleteFunc(s.loaded, func(other string) bool { return other == a })...)
		s.loaded = s.loaded[:min(len(s.loaded), max(s.warm, 1))]
	}
}

var wantedOfFlow = []string{
	"closed key with jobs", "debt", "BYPASS_HOLD", "BYPASS_LIMIT", "BYPASS_AFFINITY", "ahead of the floor", "refused max_keys user",
}
