package fsm

import (
	"slices"

	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// This file has the part of Why that concerns memory, resources, holds and back-offs.

// liveHolds returns the holds by session.
func (i *insight) liveHolds() map[uint64]*hold {
	holds := map[uint64]*hold{}
	i.passed.Scan(func(id uint64, b bypass) bool {
		if b.session != 0 {
			rec, _ := i.jobs.FindActive(id)
			holds[b.session] = &hold{job: boardJob(rec.Job), lane: b.lane}
		}
		return true
	})
	return holds
}

// liveBackoffs returns the back-offs by session.
func (i *insight) liveBackoffs() map[uint64][]backoff {
	tracks, fences := map[uint64][]*track{}, map[uint64][]uint64{}
	i.tracks.Scan(func(t *track) bool {
		if t.PauseMs > 0 {
			tracks[t.Session] = append(tracks[t.Session], t)
		}
		return true
	})
	if len(tracks) == 0 {
		return nil
	}
	i.claims.Scan(func(fence uint64, c claim) bool {
		if tracks[c.session] != nil {
			fences[c.session] = append(fences[c.session], fence)
		}
		return true
	})
	m, backoffs := i.reader(), map[uint64][]backoff{}
	for session, own := range tracks { // each alone, so the order does not show
		backoffs[session] = m.backoffsOf(own, fences[session])
	}
	return backoffs
}

// bindHold notes which lane holds room for the job.
func (q *inquiry) bindHold() {
	b, _ := q.passed.Get(q.job.Id)
	if s, held := q.sessions.Get(b.session); held {
		q.bind(Constraint{Kind: BoundHold, Lane: &LaneName{Session: SessionID(s.id), Worker: s.name, Lane: b.lane, Spec: s.lanes[b.lane]}})
	}
}

// lacks lists the memory and the resources that a lane has too little of for the job.
func (q *inquiry) lacks(name *LaneName, s *session, use *workerUse) (list []Constraint) {
	var o, idle scheduler.Offer
	s.measure(&o, use, name.Lane)
	s.measure(&idle, &idleWorker, name.Lane)
	if need := q.uses.MemoryBytes; o.Limited && need > o.FreeBytes {
		lack := Constraint{Kind: BoundLaneMemory, Lane: name, Value: int64(need), Most: int64(o.FreeBytes)}
		if limit := name.Spec.GetMemoryBytes(); limit == 0 || o.FreeBytes < limit-use.lane(name.Lane).memory {
			lack.Kind, lack.Resource, lack.Idle = BoundWorkerResource, scheduler.Memory, int64(idle.FreeBytes)
		}
		list = append(list, lack)
	}
	for _, need := range q.uses.Needs {
		if free := scheduler.CountOf(o.Resources, need.Name); need.Count > free {
			list = append(list, Constraint{Kind: BoundWorkerResource, Lane: name, Resource: need.Name, Value: need.Count, Most: free,
				Idle: scheduler.CountOf(idle.Resources, need.Name)})
		}
	}
	return list
}

// isHeldForOther reports whether the worker holds room for another job, and that leaves too little.
func (q *inquiry) isHeldForOther(s *session, use *workerUse, lane uint32) bool {
	h := q.holds[s.id]
	if h == nil || uint64(h.job.ID) == q.job.Id {
		return false
	}
	var o scheduler.Offer
	return !h.setAside(&o, s, use, lane) || !o.Fits(&q.uses)
}

// isInTheWay reports whether a claim in another lane of the worker holds something that the job lacks.
func (q *inquiry) isInTheWay(c *candidate, lane uint32, uses *scheduler.Shape) bool {
	return slices.ContainsFunc(q.lacks(c.name, c.session, c.use), func(lack Constraint) bool {
		if lack.Resource == scheduler.Memory {
			return uses.MemoryBytes > 0 && c.use.lane(lane).memory > c.session.lanes[lane].GetReservedBytes()
		}
		return scheduler.CountOf(uses.Needs, lack.Resource) > 0
	})
}

// isEstimate reports whether the worker of a lane may claim in another order than the lines say: it
// has a back-off, an exclusion that depends on other workers or another hold, or could begin a hold
// for an overdue job.
func (q *inquiry) isEstimate(c *candidate) (overdue bool) {
	s := c.session
	if c.holds {
		return false
	}
	if q.holds[s.id] != nil || len(q.backoffs[s.id]) > 0 || q.rules >= formatBounds && q.hasExclusions(s) {
		return true
	}
	if !s.isShared() && c.name.Spec.GetMemoryBytes() == 0 {
		return false
	}
	q.passed.Scan(func(id uint64, b bypass) bool {
		rec, _ := q.jobs.FindActive(id)
		j := rec.Job
		queue, _ := q.queues.Get(j.Queue)
		uses, after := usesOf(j), q.holdAfter(queue)
		overdue = after > 0 && q.lease+c.from-q.wall-b.passed >= after && s.couldRun(j.Queue, j.User, j.Kind, &uses)
		return !overdue
	})
	return overdue
}

// hasExclusions reports whether a worker has recently failed or lost this job, or another pending one.
func (q *inquiry) hasExclusions(s *session) bool {
	return slices.ContainsFunc(lapsesOf(q.excluded, s.name), func(x lapse) bool {
		rec, _ := q.jobs.FindActive(x.job)
		return rec.Job.State == pending && q.m.excludes(rec, s.name) || x.job == q.job.Id && q.job.State == scheduled
	})
}
