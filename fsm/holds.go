package fsm

import (
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// Holds keep small jobs from passing a large one forever. A claim also asks which job its lane would
// get if the worker were idle. If that job does not fit now, it is stamped as passed. The first worker
// that would pass it hold_after later holds room for it instead: it acts as if the job were already
// running, and gives it the lane as soon as it fits. A job has at most one hold, and so has a worker.

// bypass says that a pending job was passed.
type bypass struct {
	passed  int64  // lease clock of the first time in this wait
	session uint64 // that holds room for it; 0: none
	lane    uint32
	forRate bool // the job fitted, but a rate was spent; such a stamp ends with its hold
}

// hold is derived from the bypass that names a session.
type hold struct {
	job  scheduler.Job
	lane uint32
}

func (f *facts) holdAfter(q *logv1.QueueRecord) int64 {
	return inherited(DefaultHoldAfterMs, q.GetSettings().HoldAfterMs, f.settings.HoldAfterMs)
}

// holdOf returns the hold of a worker, or nil if it has none or the hold is about to end.
func (m *machine) holdOf(s *session, live *sessionLive) *hold {
	if live.hold == nil || !m.mayHold(s, live, &live.hold.job) {
		return nil
	}
	return live.hold
}

// mayHold reports whether the worker could take the job if it were idle. The queue's max_running is
// left out: other users' jobs keep it reached, and would end the hold again and again.
func (m *machine) mayHold(s *session, live *sessionLive, j *scheduler.Job) bool {
	q := m.liveQueue(j.Queue)
	if s.draining || m.isUnresponsive(s.id) || !m.board.Stands(j.ID) || q.rec.GetPaused() || m.holdAfter(q.rec) == 0 ||
		m.userLive[j.User].closed || q.users[j.User].shut || slices.Contains(m.excludedFrom(s), j.ID) || m.limitEndsHold(j, m.holdAfter(q.rec)) {
		return false
	}
	if !live.suspect {
		return true
	}
	rec, _ := m.jobs.FindActive(uint64(j.ID))
	return m.backoffFrom(m.backoffsOf(live.tracks, live.fences), rec.Job) == nil
}

// limitEndsHold reports whether a job waits too long for a limit to keep other jobs from its room. A
// busy limit per cluster closes after almost every claim, so a hold outlasts that for hold_after.
func (m *machine) limitEndsHold(j *scheduler.Job, holdAfter int64) bool {
	for per, id := range namedBy(j).gates(j.User) {
		if g := m.gateLive[id].rec; m.board.IsClosed(id) && (per != scheduler.PerCluster || g.paused > m.wall || m.wall-g.changed >= holdAfter) {
			return true
		}
	}
	return false
}

// setAside narrows the offer of a lane to what the hold leaves, and reports whether that includes a
// slot. Another lane can still use its own reservation.
func (h *hold) setAside(o *scheduler.Offer, s *session, u *workerUse, lane uint32) bool {
	uses := h.job.Uses()
	after := u.with(s, h.lane, &uses, 1)
	s.measure(o, after, lane)
	if reserved, used := s.lanes[lane].GetReservedBytes(), u.lane(lane).memory; lane != h.lane && reserved > used {
		o.FreeBytes = max(o.FreeBytes, reserved-used)
	}
	return s.hasSlot(after, lane)
}

// fits reports whether this lane can start the held job, as far as the worker is concerned.
func (h *hold) fits(o *scheduler.Offer, lane uint32) bool {
	uses := h.job.Uses()
	return lane == h.lane && o.Fits(&uses)
}

// startsHeld reports whether this lane can start the held job now.
func (m *machine) startsHeld(h *hold, o *scheduler.Offer, lane uint32) bool {
	return h.fits(o, lane) && !m.queueLive[h.job.Queue].closed && m.isAdmitted(&h.job)
}

func (h *hold) pick(chain []string) choice {
	at := lineFor(chain, h.job.Queue)
	return choice{Pick: scheduler.Pick{Job: h.job, Line: chain[at], Position: at}, bypass: logv1.Bypass_BYPASS_HOLD}
}

// holdsInstead stamps the jobs that a claim would pass by starting its pick, and reports whether
// the worker now holds room for one of them. The claim must then pick again.
func (m *machine) holdsInstead(s *session, live *sessionLive, lane uint32, pick *scheduler.Job) bool {
	h := m.holdOf(s, live)
	if h != nil && h.job.ID == pick.ID {
		return false
	}
	var oldest bypass
	var job JobID
	for i := range s.lanes {
		passed, found := m.passedIn(s, live, uint32(i), lane, pick)
		if !found {
			continue
		}
		b, known := m.passed.Get(uint64(passed.ID))
		if !known {
			m.passed.Set(uint64(passed.ID), bypass{passed: m.lease})
			continue
		}
		after := m.holdAfter(m.queueLive[passed.Queue].rec)
		if h == nil && after > 0 && m.lease-b.passed >= after && (job == 0 || b.passed < oldest.passed) && !m.isHeld(b) {
			job, oldest = passed.ID, bypass{passed: b.passed, session: s.id, lane: uint32(i)}
		}
	}
	if job == 0 {
		return false
	}
	m.beginHold(job, oldest)
	return true
}

// beginHold replaces the holds of a job and of the session that b names.
func (m *machine) beginHold(job JobID, b bypass) {
	before, _ := m.passed.Get(uint64(job))
	m.endHold(before.session)
	m.endHold(b.session)
	m.passed.Set(uint64(job), b)
	m.enlistHold(uint64(job), b)
	m.reoffer(b.session) // the job may fit already, if it waits in another lane
}

// passedIn returns the job of one lane that a claim in the same or another lane passes with its pick.
func (m *machine) passedIn(s *session, live *sessionLive, lane, claiming uint32, pick *scheduler.Job) (scheduler.Job, bool) {
	taken, use := pick.Uses(), &live.workerUse
	takesMemory := false
	if lane != claiming {
		takesMemory = s.memory > 0 && taken.MemoryBytes > 0 &&
			use.lane(claiming).memory+taken.MemoryBytes > s.lanes[claiming].GetReservedBytes()
		if !takesMemory && len(taken.Needs) == 0 || !s.hasSlot(use, lane) {
			return scheduler.Job{}, false
		}
		use = use.with(s, claiming, &taken, 1)
	}
	idle := m.offerWith(s, live, &idleWorker, lane)
	first, found := m.board.Next(idle)
	if b, _ := m.passed.Get(uint64(first.Job.ID)); first.Passed != 0 && m.isHeld(b) {
		idle.IgnoresKept = true // a kept turn stays first until its job starts, and would prevent every other hold
		first, found = m.board.Next(idle)
	}
	uses := first.Job.Uses()
	if !found || first.Job.ID == pick.ID || s.fits(use, lane, &uses) {
		return scheduler.Job{}, false
	}
	competes := takesMemory && uses.MemoryBytes > 0 || slices.ContainsFunc(taken.Needs, func(need scheduler.Amount) bool {
		return scheduler.CountOf(uses.Needs, need.Name) > 0
	})
	return first.Job, lane == claiming || competes
}

func (m *machine) isHeld(b bypass) bool {
	s, live := m.sessions.Get(b.session)
	return live && m.holdOf(s, m.live[s.id]) != nil
}

func (m *machine) enlistHold(job uint64, b bypass) {
	rec, _ := m.jobs.FindActive(job)
	m.live[b.session].hold = &hold{job: boardJob(rec.Job), lane: b.lane}
	m.holders.Insert(b.session)
}

// endHold ends the hold of a session, if it has one. A job that did not fit keeps its stamp.
func (m *machine) endHold(session uint64) {
	live := m.live[session]
	if live == nil || live.hold == nil {
		return
	}
	job := uint64(live.hold.job.ID)
	b, _ := m.passed.Get(job)
	if b.forRate {
		m.passed.Delete(job)
	} else {
		m.passed.Set(job, bypass{passed: b.passed})
	}
	live.hold = nil
	m.holders.Delete(session)
	m.reoffer(session)
}

// forgetBypass is for a job that is no longer pending.
func (m *machine) forgetBypass(job uint64) {
	if b, known := m.passed.Get(job); known {
		m.endHold(b.session)
		m.passed.Delete(job)
	}
}

// reviewHolds ends the holds that mayHold no longer allows. It runs at the end of each batch.
func (m *machine) reviewHolds() {
	if m.holders.Len() == 0 {
		return
	}
	for _, id := range m.holders.Keys() {
		if s, _ := m.sessions.Get(id); m.holdOf(s, m.live[id]) == nil {
			m.endHold(id)
		}
	}
}

// PassedJob is a pending job that later jobs have passed because it did not fit.
type PassedJob struct {
	// Job has no payload, and must not be changed.
	Job *logv1.Job
	// PassedMs is how long ago that first happened.
	PassedMs int64
	// Holder is the worker that holds room for it; empty: none.
	Holder string
}

func (m *machine) Passed(limit int) (list []PassedJob) {
	m.passed.Scan(func(id uint64, b bypass) bool {
		if len(list) == limit {
			return false
		}
		if b.forRate {
			return true
		}
		rec, _ := m.jobs.FindActive(id)
		p := PassedJob{Job: rec.Job, PassedMs: m.lease - b.passed}
		if s, held := m.sessions.Get(b.session); held {
			p.Holder = s.name
		}
		list = append(list, p)
		return true
	})
	return list
}
