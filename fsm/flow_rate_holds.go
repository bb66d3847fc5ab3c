package fsm

import "github.com/fairlane-scheduler/fairlane/scheduler"

// A spent rate opens for an instant, and an idle worker takes the start. A lane that always finds
// other work is never free at that instant. So if a start goes to a lane that would not run the busy
// lane's job, the busy lane holds its last slot for that job, as in holds.go, and the leader wakes it
// first. The buckets are not involved: no rate is wasted, and their bounds stand.
//
// After a held job has started, no such hold begins until another job has. Otherwise busy lanes could
// shut out the idle ones.

// noteTaker remembers the lane that a start or a step under a limit per cluster went to.
func (m *machine) noteTaker(limit string, lane LaneRef, held bool) {
	if limit == "" || !m.keepsTurns() {
		return
	}
	live := m.gateLive[wholeGate(limit)]
	if held || live.rec.starts.amount == 0 && live.rec.cost.amount == 0 {
		lane = LaneRef{}
	}
	if live.rec.taker != lane {
		g := *live.rec
		g.taker = lane
		m.replaceGate(live, &g)
	}
}

// holdsForRate reports whether a lane now holds room for the job that it would have picked if a
// rate were not spent. The claim must then pick again.
func (m *machine) holdsForRate(s *session, live *sessionLive, lane uint32, o scheduler.Offer, pick *scheduler.Job) bool {
	if m.limitDefs.Len() == 0 || !m.keepsTurns() || m.holdOf(s, live) != nil {
		return false
	}
	first, found := m.firstBehindRate(o, LaneRef{SessionID(s.id), lane})
	if !found {
		return false
	}
	job := &first.Job
	g := m.gateLive[wholeGate(namedBy(job).limits[scheduler.PerCluster])].rec
	taken, uses := pick.Uses(), job.Uses()
	after := live.with(s, lane, &taken, 1)
	b, passed := m.passed.Get(uint64(job.ID))
	switch {
	case s.hasSlot(after, lane) && s.fits(after, lane, &uses), m.wouldRun(g.taker, &first.Pick), m.isHeld(b): // it needs no hold
		return false
	case !m.mayHold(s, live, job), g.admitsAt()-g.changed >= m.holdAfter(m.queueLive[job.Queue].rec): // a hold would end too early
		return false
	case m.isBehindSteps(job, g):
		return false
	}
	if !passed {
		b = bypass{passed: m.lease, forRate: true}
	}
	b.session, b.lane = s.id, lane
	m.beginHold(job.ID, b)
	return true
}

// firstBehindRate returns the job that a lane would get if another lane had not spent its rate.
func (m *machine) firstBehindRate(o scheduler.Offer, lane LaneRef) (choice, bool) {
	o.Opens = func(limit string) bool {
		g := m.gateLive[wholeGate(limit)]
		return g.rec.taker != LaneRef{} && g.rec.taker != lane && g.rec.paused <= m.wall && !reached(g.rec.maxRunning, g.running)
	}
	first, found := m.fairChoice(o)
	return first, found && !m.isAdmitted(&first.Job)
}

// isBehindSteps reports whether the steps of running jobs in its queue go before a job. That can last
// for as long as they run.
func (m *machine) isBehindSteps(job *scheduler.Job, g *gate) bool {
	if m.gateLive[g.gateID].waiters == 0 {
		return false
	}
	w := m.firstWaiter(g)
	return w.Queue == job.Queue && !m.startsBefore(job, g, &w)
}

// wouldRun reports whether a lane could run another lane's pick, and has its queue no later in its chain.
func (m *machine) wouldRun(ref LaneRef, p *scheduler.Pick) bool {
	s, live := m.sessions.Get(uint64(ref.Session))
	if !live || int(ref.Lane) >= len(s.lanes) {
		return false
	}
	uses, position := p.Job.Uses(), lineFor(s.lanes[ref.Lane].GetChain(), p.Job.Queue)
	return position >= 0 && position <= p.Position && s.fits(&idleWorker, ref.Lane, &uses) &&
		s.couldRun(p.Job.Queue, p.Job.User, m.kindOf(p.Job.ID), &uses)
}

// holdersFor lists the lanes that hold room for a job with this limit per cluster.
func (m *machine) holdersFor(limit string) (lanes []LaneRef) {
	m.holders.Scan(func(session uint64) bool {
		if h := m.live[session].hold; namedBy(&h.job).limits[scheduler.PerCluster] == limit {
			lanes = append(lanes, LaneRef{SessionID(session), h.lane})
		}
		return len(lanes) < maxDueLooks
	})
	return lanes
}
