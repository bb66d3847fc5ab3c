package fsm

import (
	"cmp"
	"slices"
	"strings"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// A job with two busy limits would rarely find both open: other users take the limit per cluster, and
// its user's later jobs take the limit per user. So the job can hold the narrower limit while it waits
// for the wider one. Only its own user's later jobs pay for that, and only if they would close the held
// limit.
//
// A hold begins once the wider limit has gone to another job. It lasts for hold_after, and the held
// limit is then left alone for as long. If the wider limit never opened in that time, as with long
// jobs, the next hold is twice as long.

// limitHold is kept from the first time that a later job closes a limit which a waiting job needs, for
// as long as such a job is pending.
type limitHold struct {
	scheduler.Hold
	job       uint64 // the first that waits for both limits
	seen      int64  // wall clock; a hold begins only if the wider limit closes after it
	doublings uint32
	ends      int64 // lease clock at which the current hold is over; 0: there is none
	stops     bool  // the current hold keeps jobs from starting; it does not while the limit has room
	cost      int64 // of the last job that it stopped
	due       int64 // lease clock of the next review; 0: none
}

// limitHoldLess puts the holds on max_running_per_user first.
func limitHoldLess(a, b limitHold) bool {
	return cmp.Or(strings.Compare(a.Limit, b.Limit), strings.Compare(a.Queue, b.Queue), strings.Compare(a.User, b.User),
		strings.Compare(a.Key, b.Key), strings.Compare(a.For, b.For)) < 0
}

func limitHoldDueLess(a, b limitHold) bool {
	return a.due < b.due || a.due == b.due && limitHoldLess(a, b)
}

// holdable lists the limits of a job that belong to its user, without For.
func holdable(j *scheduler.Job) []scheduler.Hold {
	list, n := []scheduler.Hold{{User: j.User}, {User: j.User, Queue: j.Queue}}, namedBy(j)
	if name := n.limits[scheduler.PerUser]; name != "" {
		list = append(list, scheduler.Hold{User: j.User, Limit: name})
	}
	if name := n.limits[scheduler.PerKey]; name != "" {
		list = append(list, scheduler.Hold{User: j.User, Limit: name, Key: n.key})
	}
	return list
}

// holdsOn lists what is kept about the limits of a job.
func (f *facts) holdsOn(j *scheduler.Job) (list []limitHold) {
	for _, own := range holdable(j) {
		list = append(list, following(f.limitHolds, limitHold{Hold: own}, func(h limitHold) bool {
			h.For = ""
			return h.Hold == own
		})...)
	}
	return list
}

func heldGate(h *scheduler.Hold) gateID { return gateID{Limit: h.Limit, User: h.User, Key: h.Key} }

func (m *machine) widerGate(h *scheduler.Hold) *gate {
	if m.settingsOfLimit(h.For).GetPer() == perUser {
		return m.gateLive[gateID{Limit: h.For, User: h.User}].rec
	}
	return m.gateLive[wholeGate(h.For)].rec
}

// wouldClose reports whether a start with this cost would leave a limit of a user closed.
func (m *machine) wouldClose(h *scheduler.Hold, cost int64) bool {
	switch {
	case h.Limit != "":
		live := m.gateLive[heldGate(h)]
		g := m.refilled(live.rec, m.wall)
		g.spend(1, cost)
		return g.isShut(live.running + 1)
	case h.Queue != "":
		q := m.queueLive[h.Queue]
		return reached(q.rec.GetSettings().GetMaxRunningPerUser(), q.users[h.User].running+1)
	}
	return reached(m.settings.GetMaxRunningPerUser(), m.userLive[h.User].running+1)
}

// awaitedBy returns the closed limit of a job that is next wider than the held one; empty: there is none.
func (m *machine) awaitedBy(h *scheduler.Hold, j *scheduler.Job) string {
	n := namedBy(j)
	if name := n.limits[scheduler.PerUser]; name != "" && name != h.Limit && m.board.IsClosed(gateID{Limit: name, User: j.User}) {
		return name
	}
	if name := n.limits[scheduler.PerCluster]; name != "" && m.board.IsClosed(wholeGate(name)) {
		return name
	}
	return ""
}

// mayHoldLimit reports whether a hold could start a job, and would keep no earlier one from starting.
func (m *machine) mayHoldLimit(h *scheduler.Hold, job *scheduler.Job) bool {
	if m.holdAfter(m.queueLive[job.Queue].rec) == 0 || !m.board.Stands(job.ID) || m.board.IsHeld(job) || !m.isServed(job) {
		return false
	}
	for _, id := range namedBy(job).gates(job.User) {
		if m.gateLive[id].rec.paused > m.wall {
			return false
		}
	}
	for other := range m.board.Firsts(*h) {
		if h.Stops(&other) && other.Ahead(job) && m.isAdmitted(&other) && m.isServed(&other) {
			return false
		}
	}
	return true
}

// isServed reports whether a job's queue is not paused, and a responsive worker could run it.
func (m *machine) isServed(job *scheduler.Job) bool {
	rec, _ := m.jobs.FindActive(uint64(job.ID))
	j := rec.Job
	return !m.liveQueue(j.Queue).rec.GetPaused() &&
		anyCouldRun(m.servers, m.board.ScopesFor(j.Queue, j.User, j.Kind), j, func(s *session) bool { return !m.isUnresponsive(s.id) })
}

// holdsAgainst returns the records as they are after a claim has picked a job. If one of them stops
// it, the claim must pick again. It changes nothing.
func (m *machine) holdsAgainst(pick *choice) (list []limitHold) {
	if m.shutGates == 0 || m.rules < formatBounds || m.limitDefs.Len() == 0 || pick.bypass == logv1.Bypass_BYPASS_HOLD {
		return nil
	}
	for _, own := range holdable(&pick.Job) {
		if own.Limit == "" && !m.wouldClose(&own, 0) {
			continue
		}
		var earlier []scheduler.Job
		for j := range m.board.Firsts(own) {
			if own.For = m.awaitedBy(&own, &j); own.For != "" && j.Ahead(&pick.Job) && own.Stops(&pick.Job) {
				earlier = append(earlier, j)
			}
		}
		if len(earlier) == 0 {
			continue
		}
		rec, _ := m.jobs.FindActive(uint64(pick.Job.ID))
		cost := declaredCost(rec.Job.Limits)
		if !m.wouldClose(&own, cost) {
			continue
		}
		slices.SortFunc(earlier, compareJobs)
		for _, j := range earlier {
			own.For = m.awaitedBy(&own, &j)
			if !slices.ContainsFunc(list, func(h limitHold) bool { return h.Hold == own }) && m.mayHoldLimit(&own, &j) {
				h := m.passing(own, &j, cost)
				if list = append(list, h); h.stops {
					return list
				}
			}
		}
	}
	return list
}

func compareJobs(a, b scheduler.Job) int {
	if a.Ahead(&b) {
		return -1
	}
	return 1
}

// passing returns the record of a hold after a later job with this cost has asked to pass a job.
func (m *machine) passing(id scheduler.Hold, j *scheduler.Job, cost int64) limitHold {
	h, known := m.limitHolds.Get(limitHold{Hold: id})
	if !known {
		h = limitHold{Hold: id, seen: m.wall}
	}
	h.job, h.cost = uint64(j.ID), cost
	if wider := m.widerGate(&id); h.ends == 0 && wider.changed > h.seen {
		length := m.holdLength(&h, j)
		if h.seen = wider.changed; wider.admitsAt() <= later(m.wall, length) {
			h.ends = later(m.lease, length)
		} else { // a hold that is certain to fail is not worth its cost
			h.doublings = min(h.doublings+1, maxHoldDoublings)
		}
	}
	h.stops = h.ends > m.lease
	return h
}

func (m *machine) holdLength(h *limitHold, j *scheduler.Job) int64 {
	return m.holdAfter(m.liveQueue(j.Queue).rec) << h.doublings
}

// holdsLimitInstead reports whether an earlier job now holds a limit that a pick would close.
func (m *machine) holdsLimitInstead(pick *choice) (stopped bool) {
	for _, h := range m.holdsAgainst(pick) {
		m.storeLimitHold(h)
		stopped = h.stops
	}
	return stopped
}

// storeLimitHold stores a record, or deletes it if it has no job, and sets its timer.
func (m *machine) storeLimitHold(h limitHold) {
	old, _ := m.limitHolds.Delete(h)
	m.limitHoldDues.Delete(old)
	if h.due = h.ends; h.stops {
		h.due = min(h.ends, (m.lease/reviewMillis+1)*reviewMillis, later(m.lease, m.untilRoom(&h)))
	}
	if h.job != 0 {
		m.limitHolds.Set(h)
	}
	if h.due != 0 {
		m.limitHoldDues.Set(h)
	}
	if h.stops != old.stops {
		m.board.SetHold(h.Hold, h.stops)
	}
	if old.stops && !h.stops && m.batch.handsOut {
		var queues []string
		for j := range m.board.Firsts(h.Hold) {
			queues = append(queues, j.Queue)
		}
		slices.Sort(queues)
		m.batch.room = append(m.batch.room, slices.Compact(queues)...)
	}
}

// untilRoom returns how long the held limit's buckets take to admit both the stopped job and the
// holder, or far if time will not help.
func (m *machine) untilRoom(h *limitHold) int64 {
	if h.Limit == "" {
		return far
	}
	g := m.refilled(m.gateLive[heldGate(&h.Hold)].rec, m.wall)
	if g.starts.burst == 1 || g.cost.amount > 0 && g.cost.burst <= h.cost {
		return far
	}
	return cmp.Or(max(g.starts.until(2), g.cost.until(h.cost+1)), far)
}

// reviewLimitHold ends a hold that is over, and lets jobs start if it no longer needs to stop them.
func (m *machine) reviewLimitHold(h limitHold) {
	if h.ends <= m.lease {
		rec, _ := m.jobs.FindActive(h.job)
		job := boardJob(rec.Job)
		rest := m.holdLength(&h, &job)
		if wider := m.widerGate(&h.Hold); wider.changed == h.seen {
			h.doublings = min(h.doublings+1, maxHoldDoublings)
		}
		h.ends, h.stops, h.seen = 0, false, later(m.wall, rest)
	}
	h.stops = h.stops && m.keepsStopping(&h)
	m.storeLimitHold(h)
}

// keepsStopping reports whether a hold still has a reason to stop later jobs.
func (m *machine) keepsStopping(h *limitHold) bool {
	rec, _ := m.jobs.FindActive(h.job)
	job := boardJob(rec.Job)
	return m.wouldClose(&h.Hold, h.cost) && m.mayHoldLimit(&h.Hold, &job)
}

// reviewLimitHolds is for a claim that has ended.
func (m *machine) reviewLimitHolds(j *logv1.Job) {
	job := boardJob(j)
	for _, h := range m.holdsOn(&job) {
		if h.stops {
			m.reviewLimitHold(h)
		}
	}
}

// handOnLimitHolds ends the holds of a job that has left the board. The next job with the same two
// limits inherits the record, so that it need not be passed first.
func (m *machine) handOnLimitHolds(j *logv1.Job) {
	job := boardJob(j)
	for _, h := range m.holdsOn(&job) {
		if h.job != j.Id {
			continue
		}
		var next scheduler.Job
		for other := range m.board.Firsts(h.Hold) {
			if !h.Stops(&other) && (next.ID == 0 || other.Ahead(&next)) {
				next = other
			}
		}
		m.storeLimitHold(limitHold{Hold: h.Hold, job: uint64(next.ID), seen: max(h.seen, m.wall), doublings: h.doublings})
	}
}

// dropLimitHolds is for a wall clock that was set back, which leaves their times without meaning.
func (m *machine) dropLimitHolds() {
	for _, h := range m.limitHolds.Items() {
		m.storeLimitHold(limitHold{Hold: h.Hold})
	}
}

func (h *limitHold) record() *logv1.LimitHoldRecord {
	return &logv1.LimitHoldRecord{Limit: h.Limit, Queue: h.Queue, User: h.User, Key: h.Key, WiderLimit: h.For, Job: h.job, SeenMs: h.seen,
		Doublings: h.doublings, EndsMs: h.ends, Stops: h.stops, Cost: h.cost, DueMs: h.due}
}

func limitHoldOf(r *logv1.LimitHoldRecord) limitHold {
	return limitHold{Hold: scheduler.Hold{Limit: r.GetLimit(), Queue: r.GetQueue(), User: r.GetUser(), Key: r.GetKey(), For: r.GetWiderLimit()},
		job: r.GetJob(), seen: r.GetSeenMs(), doublings: r.GetDoublings(), ends: r.GetEndsMs(), stops: r.GetStops(), cost: r.GetCost(), due: r.GetDueMs()}
}
