package fsm

import (
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// claim is a job in the hands of a lane. It is live as long as it is stored.
type claim struct {
	job, session uint64
	lane         uint32
	lease        int64          // length
	ends         int64          // lease clock
	runEnds      int64          // lease clock; 0: no limit
	charges      *logv1.Charges // immutable; nil: flow control does not concern it
}

// lane checks everything but the board: who asks, whether it may, whether the lane has a free slot. It changes nothing.
func (m *machine) lane(s *session, lane uint32) (logv1.Empty, *logv1.Refusal) {
	switch {
	case !s.worker:
		return 0, refuse(logv1.Reason_REASON_NOT_A_WORKER)
	case int64(lane) >= int64(len(s.lanes)):
		return 0, refuse(logv1.Reason_REASON_UNKNOWN_LANE, "lane", number(uint64(lane)), "lanes", number(uint64(len(s.lanes))))
	case s.draining:
		return logv1.Empty_EMPTY_DRAINING, nil
	case m.live[s.id].lanes[lane].slots >= s.lanes[lane].GetSlots():
		return logv1.Empty_EMPTY_AT_CAPACITY, nil
	}
	return 0, nil
}

// claim hands out at most one job, and fills in the answer unless it refuses.
func (m *machine) claim(id uint64, lane uint32, out *logv1.ClaimResult) *logv1.Refusal {
	live, refusal := m.hear(id)
	if refusal != nil {
		return refusal
	}
	s := live.session
	empty, refusal := m.lane(s, lane)
	if refusal != nil {
		return refusal
	}
	if out.Lane = lane; empty != 0 {
		out.Empty = empty
		return nil
	}
	if len(m.batch.unserved) > 0 {
		m.serveSteps()
	}
	mayPass := m.rules >= 8 && (s.isShared() || s.lanes[lane].GetMemoryBytes() > 0)
	for expired := 0; expired < maxExpiredInClaim; {
		o := m.offerWith(s, live, &live.workerUse, lane)
		pick, ok := m.nextFor(s, live, lane, &o)
		switch {
		case !ok:
			out.Empty = logv1.Empty_EMPTY_NOTHING
			return nil
		case m.isOverdue(pick.Job.ID):
			m.expire(uint64(pick.Job.ID))
			expired++
		case m.closesStale(&pick.Job), m.shutGates > 0 && m.holdsLimitInstead(&pick):
			expired++
		case pick.Job.Shape != nil && pick.Job.Shape.Resumes && m.rules >= formatFull && m.postponesResumed(pick.Job.ID):
			expired++
		case mayPass && m.holdsInstead(s, live, lane, &pick.Job):
		case m.shutGates > 0 && m.holdsForRate(s, live, lane, o, &pick.Job):
		default:
			m.take(s, live, lane, &o, &pick, out)
			return nil
		}
	}
	out.Empty, m.batch.out.More = logv1.Empty_EMPTY_NOTHING, true
	return nil
}

// next returns the job that a lane with a free slot gets now. It changes nothing.
func (m *machine) next(s *session, live *sessionLive, lane uint32) (choice, bool) {
	o := m.offerWith(s, live, &live.workerUse, lane)
	return m.nextFor(s, live, lane, &o)
}

// nextFor is next for a caller who has the lane's offer. A hold narrows that offer.
func (m *machine) nextFor(s *session, live *sessionLive, lane uint32, o *scheduler.Offer) (choice, bool) {
	if h := m.holdOf(s, live); h != nil {
		if m.startsHeld(h, o, lane) {
			return h.pick(o.Chain), true
		}
		if !h.setAside(o, s, &live.workerUse, lane) {
			return choice{}, false
		}
	}
	return m.choose(*o, live.warmth, lane)
}

// offerWith is what a lane could take if the worker had this use and no hold.
func (m *machine) offerWith(s *session, live *sessionLive, use *workerUse, lane uint32) scheduler.Offer {
	o := scheduler.Offer{Chain: s.lanes[lane].GetChain(), User: s.user, OnlyUser: s.user != "", Excluded: m.excludedFrom(s), Scope: s.scope}
	s.measure(&o, use, lane)
	if live.suspect {
		o.Filter = m.filterOf(m.backoffsOf(live.tracks, live.fences))
	}
	return o
}

func (m *machine) take(s *session, live *sessionLive, lane uint32, o *scheduler.Offer, pick *choice, out *logv1.ClaimResult) {
	old, ok := m.jobs.Look(uint64(pick.Job.ID), m.looked.Room())
	if !ok {
		panic("broken invariant: the board holds a job that is not waiting")
	}
	m.lastClaim++
	fence := uint64(m.LastFence())
	rec := old.Edit()
	j := m.jobs.Whole(rec)
	if rec.Finish != nil {
		m.retireFinish(rec)
	}
	j.State, j.Fence, j.Worker, j.Lane, j.StartedMs = running, fence, s.name, lane, m.wall
	j.DueMs, j.Progress = 0, nil
	m.endPostponement(j)
	if holdsKey(j) && !untilEnded(j.Limits) {
		delete(m.uniques, uniqueOf(j))
	}
	j.Attempt++
	l := m.limitsOf(j)
	j.MaxAttempts = l.maxAttempts()
	m.note(rec, logv1.StepKind_STEP_KIND_CLAIMED, 0)
	waiting, order := m.board.Waiting(), m.orderOf(&pick.Pick)
	lastTurn := m.spendTurns(o, pick, order, fence)
	if j.Coordinator != "" { // before its next job could take its place
		m.board.CloseCoordinator(j.Coordinator)
	}
	m.put(old, rec)
	c := claim{job: j.Id, session: s.id, lane: lane, lease: l.lease()}
	c.ends = later(m.lease, c.lease)
	if j.ScheduleId != 0 {
		m.instanceClaimed(j)
	}
	maxRun := l.maxRun()
	if maxRun > 0 {
		c.runEnds = later(m.lease, maxRun)
	}
	mode := m.modeOf(order)
	if isLimited(j) {
		m.passSteps(&pick.Job)
	}
	var aheadMs int64
	c.charges, aheadMs = m.chargeAccounts(pick, j, order, mode, s, lane)
	m.claims.Load(fence, c) // it is the highest: Load is Set for those
	m.enlistClaim(fence, c, j)
	if isLimited(j) {
		m.chargeGates(c.charges, j)
		m.startMeter(c, j)
		m.noteTaker(sharedLine(j).Limit, LaneRef{SessionID(s.id), lane}, pick.bypass == logv1.Bypass_BYPASS_HOLD)
	}
	if pick.bypass == logv1.Bypass_BYPASS_AFFINITY {
		m.stampOvertaken(pick.bypassed)
	}
	if pick.overtook != 0 {
		m.stampOvertaken(pick.overtook)
	}
	if w := m.warmthAfter(live.warmth, s, lane, pick); w != nil {
		m.setWarmth(s.id, w)
	}
	if c.lease > m.settings.GetLimits().GetLeaseMs() { // a shorter lease does not extend the session
		m.indexSession(live)
	}
	d := m.decide(s, pick, old.Job, j, lastTurn, waiting)
	d.Mode, d.AccountMs = mode, aheadMs
	m.jobEvent(JobClaimed, j)
	out.Fence, out.Job, out.LeaseMs, out.HeartbeatMs, out.MaxRunMs = fence, j, c.lease, l.heartbeat(), maxRun
	out.KeyOffset = m.keyOffsetOf(j)
}

// enlistClaim builds the derived parts of a live claim: slot, memory, limits, timer, coordinator.
func (m *machine) enlistClaim(fence uint64, c claim, j *logv1.Job) {
	m.leaseEnds.Set(stamp{c.end(), fence})
	if live := m.live[c.session]; live != nil {
		live.fences = append(live.fences, fence)
		uses := usesOf(j)
		live.count(live.capacity, c.lane, &uses, 1)
		live.leases = slices.Insert(live.leases, live.leasesUpTo(c.lease), c.lease)
	}
	m.countRunning(j.Queue, j.User, 1)
	m.occupy(fence, j)
	if isLimited(j) {
		m.countLimited(j, gateUse{running: 1})
		m.countWaiter(j, c.charges.GetMeter().GetWaitsAt(), 1)
	}
}

// drop ends a claim: slot, memory, limits and coordinator are free. The caller decides about the job.
func (m *machine) drop(fence uint64, c claim, j *logv1.Job) {
	m.claims.Delete(fence)
	m.leaseEnds.Delete(stamp{c.end(), fence})
	if live := m.live[c.session]; live != nil {
		at, ok := slices.BinarySearch(live.fences, fence)
		if !ok {
			panic("broken invariant: a live claim is not in the list of its session")
		}
		live.fences = slices.Delete(live.fences, at, at+1)
		uses := usesOf(j)
		live.count(live.capacity, c.lane, &uses, -1)
		if live.capacity.isShared() || live.hold != nil || live.suspect {
			m.reoffer(c.session)
		}
		at = live.leasesUpTo(c.lease) - 1
		live.leases = slices.Delete(live.leases, at, at+1)
		m.indexSession(live)
		m.freed(c.session, c.lane)
	}
	m.countRunning(j.Queue, j.User, -1)
	m.vacate(j)
	m.closeStream(j)
	if c.charges != nil {
		if c.charges.Meter != nil {
			c = m.editMeter(c, j).close()
		}
		m.releaseCharges(c.charges, j)
	}
	if m.limitHoldDues.Len() > 0 {
		m.reviewLimitHolds(j)
	}
}

// held finds a live claim of this session.
func (m *machine) held(session, fence uint64) (claim, *jobRec, bool) {
	c, ok := m.claims.Get(fence)
	if !ok || c.session != session {
		return claim{}, nil, false
	}
	return c, m.claimed(c), true
}

func (m *machine) claimed(c claim) *jobRec {
	rec, ok := m.jobs.Find(c.job)
	if !ok {
		panic("broken invariant: a live claim without its job")
	}
	return rec
}

// fences finds a job by a fence. Fences are drawn in order, so neighbours lie on one page: a map of the fences themselves would cost a step into cold
// memory for each. Job 0 is none.
type fences struct {
	pages map[uint64]*fencePage // by fence / pageFences; none is empty
	n     int
}

// pageFences is small, so that a page costs little even if only one is left on it.
const pageFences = 32

type fencePage struct {
	jobs [pageFences]uint64
	used int
}

func newFences() fences { return fences{pages: map[uint64]*fencePage{}} }

func (f *fences) get(fence uint64) (job uint64, ok bool) {
	if p := f.pages[fence/pageFences]; p != nil {
		job = p.jobs[fence%pageFences]
	}
	return job, job != 0
}

func (f *fences) set(fence, job uint64) {
	p := f.pages[fence/pageFences]
	if p == nil {
		p = &fencePage{}
		f.pages[fence/pageFences] = p
	}
	if p.jobs[fence%pageFences] == 0 {
		p.used++
		f.n++
	}
	p.jobs[fence%pageFences] = job
}

func (f *fences) drop(fence uint64) {
	p := f.pages[fence/pageFences]
	if p == nil || p.jobs[fence%pageFences] == 0 {
		return
	}
	p.jobs[fence%pageFences] = 0
	f.n--
	if p.used--; p.used == 0 {
		delete(f.pages, fence/pageFences)
	}
}
