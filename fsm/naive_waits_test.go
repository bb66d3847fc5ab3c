package fsm_test

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// This file has the naive machine's rules of format version 9: unresponsive workers, overdue cold
// jobs, and holds on limits.

func (n *naive) isUnresponsive(s *naiveSession) bool {
	l := n.settings.GetLimits()
	return n.highest >= 9 && n.lease/1000*1000-s.heard > min(l.GetHeartbeatMs(), l.GetLeaseMs()/3)+2000
}

// lanesFor lists the lanes in which a live worker could run a job once it is idle.
func (n *naive) lanesFor(j *naiveJob, s *naiveSession) (lanes []uint32) {
	if s.ended || s.draining || !s.handles(j) || s.user != "" && s.user != j.spec.GetUser() {
		return nil
	}
	for i, l := range s.lanes {
		if (slices.Contains(l.GetChain(), "*") || slices.Contains(l.GetChain(), j.spec.GetQueue())) && s.room(nil, uint32(i)).fits(j) {
			lanes = append(lanes, uint32(i))
		}
	}
	return lanes
}

// isAlternative reports whether a retry that has been pending since a time would wait for this worker.
func (n *naive) isAlternative(j *naiveJob, s *naiveSession, since int64) bool {
	lanes, opened := n.lanesFor(j, s), int64(0)
	for _, id := range n.gatesOf(j.spec) {
		opened = max(opened, n.flow.gates[id].changed)
	}
	hasRoom := slices.ContainsFunc(lanes, func(lane uint32) bool {
		r := s.room(n.load(s), lane)
		return r.slots > 0 && r.fits(j)
	})
	ignores := hasRoom && n.lease-s.heard >= 2000 && n.wall-opened >= 2000 && n.isAdmitted(j)
	return len(lanes) > 0 && !n.isBackedOff(j, s) && (hasRoom && n.wall-since < 2000 || !n.isUnresponsive(s) && !ignores)
}

// isLate reports whether a probe had been due for this long at the last full second.
func (n *naive) isLate(t *naiveTrack, ms int64) bool {
	return n.highest >= 9 && n.lease/1000*1000-t.probe >= ms
}

func (n *naive) affinityWait(j *naiveJob) int64 {
	return n.setting(j.spec.GetQueue(), 30_000, n.settings.AffinityWaitMs, func(s *logv1.QueueSettings) *int64 { return s.AffinityWaitMs })
}

// overdue returns the cold job of a line that was passed first, if that is this long ago.
func (n *naive) overdue(s *naiveSession, line string, may []*naiveJob, wait int64) (first *naiveJob) {
	for _, j := range may {
		at, passed := n.overtaken[j]
		if passed && n.lease-at >= wait && (line == "*" || j.spec.GetQueue() == line) && !slices.Contains(s.loaded, j.affinity) &&
			(first == nil || at < n.overtaken[first]) {
			first = j
		}
	}
	return first
}

// naiveHoldID has no limit for max_running_per_user.
type naiveHoldID struct{ limit, queue, user, key, wider string }

type naiveHold struct {
	job                   *naiveJob
	seen, ends, cost, due int64
	doublings             int
	stops                 bool
}

// limitsOf returns a job's limits per cluster, user and key, and that key.
func (j *naiveJob) limitsOf() (names []string, key string) {
	text, key, _ := strings.Cut(cmp.Or(j.spec.GetLimits().GetLimitedBy(), "\n\n"), ":")
	return strings.Split(text, "\n"), key
}

func (id naiveHoldID) covers(j *naiveJob) bool {
	names, key := j.limitsOf()
	return id.user == j.spec.GetUser() && (id.queue == "" || id.queue == j.spec.GetQueue()) && (id.limit == "" || slices.Contains(names, id.limit)) &&
		(id.key == "" || id.key == key)
}

func (id naiveHoldID) stops(j *naiveJob) bool {
	names, _ := j.limitsOf()
	return id.covers(j) && !slices.Contains(names, id.wider)
}

func (id naiveHoldID) gate() naiveGateID { return naiveGateID{id.limit, id.user, id.key} }

// isStopped reports whether a hold on a key, or one on anything else, stops a job.
func (n *naive) isStopped(j *naiveJob, byKey bool) bool {
	for id, h := range n.limitHolds {
		if h.stops && (id.key != "") == byKey && id.stops(j) {
			return true
		}
	}
	return false
}

// isInLine reports whether neither its coordinator nor its key keeps a job back.
func (n *naive) isInLine(j *naiveJob) bool {
	names, key := j.limitsOf()
	return j.state == logv1.State_STATE_PENDING && n.coordinatorLets(j) && n.isFirstOfKey(j) &&
		(key == "" || !n.flow.gates[naiveGateID{names[2], j.spec.GetUser(), key}].closed && !n.isStopped(j, true))
}

// firsts lists the first job of each sort under a held limit, in order.
func (n *naive) firsts(id naiveHoldID) (list []*naiveJob) {
	for _, j := range n.jobs {
		if j.state == logv1.State_STATE_PENDING && id.covers(j) && (n.isInLine(j) || id.key != "" && n.coordinatorLets(j)) {
			list = append(list, j)
		}
	}
	slices.SortFunc(list, func(a, b *naiveJob) int { return int(count(b.goesBefore(a)) - count(a.goesBefore(b))) })
	seen := map[string]bool{}
	return slices.DeleteFunc(list, func(j *naiveJob) bool {
		sort := j.part() + strings.Repeat(j.spec.GetKind(), int(count(id.key != "")))
		defer func() { seen[sort] = true }()
		return seen[sort]
	})
}

func (n *naive) wouldClose(id naiveHoldID, cost int64) bool {
	most, running := n.settings.GetMaxRunningPerUser(), int64(1)
	for _, c := range n.claims {
		running += count(id.covers(c.job))
	}
	if id.queue != "" {
		most = n.queues[id.queue].settings.GetMaxRunningPerUser()
	}
	if g := n.flow.gates[id.gate()]; g != nil {
		if most = g.maxRunning; g.paused > n.wall || g.buckets[0].waitAfter(1)+g.buckets[1].waitAfter(cost) > 0 {
			return true
		}
	}
	return most > 0 && running >= most
}

func (b naiveBucket) waitAfter(units int64) int64 {
	b.add(-units * b.period)
	return b.wait()
}

// awaited returns the narrowest closed limit of a job that is wider than the held one.
func (n *naive) awaited(id naiveHoldID, j *naiveJob) string {
	names, _ := j.limitsOf()
	for _, id.wider = range []string{names[1], names[0]} {
		if id.wider != "" && id.wider != id.limit && n.widerGate(id).closed {
			return id.wider
		}
	}
	return ""
}

func (n *naive) widerGate(id naiveHoldID) *naiveGate {
	return cmp.Or(n.flow.gates[naiveGateID{id.wider, id.user, ""}], n.flow.gates[idOf(id.wider, nil)])
}

func (n *naive) mayHoldLimit(id naiveHoldID, j *naiveJob) bool {
	return n.isServed(j) && n.holdAfter(j) > 0 && n.isInLine(j) && !n.isStopped(j, false) &&
		!slices.ContainsFunc(n.gatesOf(j.spec), func(id naiveGateID) bool { return n.flow.gates[id].paused > n.wall }) &&
		!slices.ContainsFunc(n.firsts(id), func(o *naiveJob) bool { return id.stops(o) && o.goesBefore(j) && n.isAdmitted(o) && n.isServed(o) })
}

func (n *naive) isServed(j *naiveJob) bool {
	return !n.queues[j.spec.GetQueue()].paused &&
		slices.ContainsFunc(slices.Collect(maps.Values(n.sessions)), func(s *naiveSession) bool { return len(n.lanesFor(j, s)) > 0 && !n.isUnresponsive(s) })
}

// holdsLimitInstead notes which earlier jobs a pick would keep from a limit, and reports whether one holds it.
func (n *naive) holdsLimitInstead(p naivePick) bool {
	if n.highest < 9 || p.bypass == logv1.Bypass_BYPASS_HOLD {
		return false
	}
	names, key := p.job.limitsOf()
	user, cost := p.job.spec.GetUser(), costOf(p.job.spec)
	for i, id := range []naiveHoldID{{user: user}, {user: user, queue: p.job.spec.GetQueue()}, {user: user, limit: names[1]}, {user: user, limit: names[2], key: key}} {
		if i >= 2 && id.limit == "" || !n.wouldClose(id, cost) {
			continue
		}
		done := map[string]bool{"": true}
		for _, j := range n.firsts(id) {
			if id.wider = n.awaited(id, j); done[id.wider] || !j.goesBefore(p.job) || !id.stops(p.job) || !n.mayHoldLimit(id, j) {
				continue
			}
			if done[id.wider] = true; n.pass(id, j, cost) {
				return true
			}
		}
	}
	return false
}

func (n *naive) pass(id naiveHoldID, j *naiveJob, cost int64) (stopped bool) {
	h, g := cmp.Or(n.limitHolds[id], &naiveHold{seen: n.wall}), n.widerGate(id)
	if n.limitHolds[id], h.job, h.cost = h, j, cost; h.ends == 0 && g.changed > h.seen {
		length := n.holdAfter(j) << h.doublings
		if h.seen = g.changed; max(g.buckets[0].wait(), g.buckets[1].wait()) <= length {
			h.ends = n.lease + length
		} else {
			h.doublings = min(h.doublings+1, 5)
		}
	}
	h.stops = h.ends > n.lease
	n.setDue(id, h)
	return h.stops
}

func (n *naive) setDue(id naiveHoldID, h *naiveHold) {
	if h.due = h.ends; !h.stops {
		return
	}
	h.due = min(h.due, n.lease/1000*1000+1000)
	if g := n.flow.gates[id.gate()]; g != nil && g.buckets[0].burst != 1 && (g.buckets[1].amount == 0 || g.buckets[1].burst > h.cost) {
		if wait := max(g.buckets[0].waitAfter(1), g.buckets[1].waitAfter(h.cost)); wait > 0 {
			h.due = min(h.due, n.lease+wait)
		}
	}
}

// reviewLimitHolds reviews some of the holds, in the order of the machine: one can keep a job from another.
func (n *naive) reviewLimitHolds(byDue bool, selects func(naiveHoldID, *naiveHold) bool) {
	rank := func(id naiveHoldID) int64 {
		if byDue {
			return n.limitHolds[id].due
		}
		return count(id.limit != "") + count(id.key != "")
	}
	for _, id := range slices.SortedFunc(maps.Keys(n.limitHolds), func(a, b naiveHoldID) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), slices.Compare([]string{a.limit, a.queue, a.user, a.key, a.wider}, []string{b.limit, b.queue, b.user, b.key, b.wider}))
	}) {
		h := n.limitHolds[id]
		if !selects(id, h) {
			continue
		}
		if h.ends <= n.lease {
			rest := n.holdAfter(h.job) << h.doublings
			h.doublings = min(h.doublings+int(count(n.widerGate(id).changed == h.seen)), 5)
			h.ends, h.stops, h.seen = 0, false, n.wall+rest
		}
		h.stops = h.stops && n.wouldClose(id, h.cost) && n.mayHoldLimit(id, h.job)
		n.setDue(id, h)
	}
}

// leftLine is told of a job that is no longer pending, or is about to get another place.
func (n *naive) leftLine(j *naiveJob) {
	delete(n.overtaken, j)
	state := j.state
	j.state = logv1.State_STATE_UNSPECIFIED
	for _, id := range slices.SortedFunc(maps.Keys(n.limitHolds), func(a, b naiveHoldID) int { return cmp.Compare(a.key, b.key) }) {
		if h := n.limitHolds[id]; h.job == j {
			next := slices.DeleteFunc(n.firsts(id), id.stops)
			if delete(n.limitHolds, id); len(next) > 0 {
				n.limitHolds[id] = &naiveHold{job: next[0], seen: max(h.seen, n.wall), doublings: h.doublings}
			}
		}
	}
	j.state = state
}

// scarceFloor adds to the floor of a limit's line each user's part of the time that it has stood unused.
func (n *naive) scarceFloor(line naiveLine, starting *naiveJob) int64 {
	g, users := n.flow.gates[idOf(line.limit, nil)], map[string]bool{}
	for _, j := range n.jobs {
		if names, _ := j.limitsOf(); names[0] == line.limit && j != starting && (j.state == logv1.State_STATE_PENDING || n.claimOf(j) != nil) {
			users[j.spec.GetUser()] = true
		}
	}
	return n.floors[line] + count(n.highest >= 9)*(n.wall-max(g.changed, g.taken))*1000*1024/int64(max(len(users), 1))
}
