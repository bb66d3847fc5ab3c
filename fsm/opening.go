package fsm

import (
	"maps"
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// The leader uses these reads to choose the parked claims that go into a batch. They decide no outcome.

// Opening is what the end of one claim frees for other lanes.
type Opening struct {
	// Lane has the claim.
	Lane LaneRef
	// Queues are those in which a job waits for a limit that opens, in any order.
	Queues []string
	// Shared is true if the claim holds memory or resources that the worker's other lanes can use.
	Shared bool
	// Holders are the lanes that keep a slot free for a rate that opens. They go first.
	Holders []LaneRef

	lift scheduler.Lift
	uses scheduler.Shape
}

func (m *machine) Contended() bool { return m.shutGates > 0 || m.sharing > 0 }

func (m *machine) Opens(session SessionID, fence Fence) (Opening, bool) {
	c, rec, ok := m.held(uint64(session), uint64(fence))
	s, live := m.sessions.Get(c.session)
	if !ok || !live {
		return Opening{}, false
	}
	j := rec.Job
	q := m.liveQueue(j.Queue)
	o := Opening{Lane: LaneRef{session, c.lane}, uses: usesOf(j), lift: scheduler.Lift{
		Queue: j.Queue, User: j.User, OpensQueue: q.closed && !q.rec.GetPaused(),
		OpensUser: m.userLive[j.User].closed, OpensUserIn: q.users[j.User].shut, Gates: m.gatesFreedBy(j),
	}}
	o.Queues = m.board.QueuesOf(o.lift)
	for _, id := range o.lift.Gates {
		if id.Whole {
			o.Queues = slices.AppendSeq(o.Queues, maps.Keys(m.limitLive[id.Limit].pending))
		}
	}
	o.Shared = len(s.lanes) > 1 && (s.memory > 0 && o.uses.MemoryBytes > 0 || len(o.uses.Needs) > 0)
	return o, o.Shared || len(o.Queues) > 0
}

func (m *machine) CouldUse(o *Opening, ref LaneRef) bool {
	s, live, ok := m.claimable(ref)
	if !ok {
		return false
	}
	use, own := &live.workerUse, ref.Session == o.Lane.Session
	if own {
		use = use.with(s, o.Lane.Lane, &o.uses, -1)
	}
	offer := m.offerWith(s, live, use, ref.Lane)
	if h := m.holdOf(s, live); h != nil {
		if h.fits(&offer, ref.Lane) && (!m.queueLive[h.job.Queue].closed || o.lift.OpensQueue && o.lift.Queue == h.job.Queue) &&
			(m.isAdmitted(&h.job) || slices.Contains(o.lift.Gates, wholeGate(namedBy(&h.job).limits[scheduler.PerCluster]))) {
			return true
		}
		if !h.setAside(&offer, s, use, ref.Lane) {
			return false
		}
	}
	if own && o.Shared {
		if _, found := m.board.Next(offer); found {
			return true
		}
	}
	return m.board.FindsAfter(offer, o.lift)
}

func (m *machine) Refuses(ref LaneRef, n *logv1.NewJob) bool {
	s, live, ok := m.claimable(ref)
	if !ok {
		return false
	}
	if live.suspect {
		j := &logv1.Job{Queue: queueName(n), User: n.GetUser(), Kind: n.GetKind(), MemoryBytes: n.GetMemoryBytes(), Rounding: exact, Limits: n.GetLimits()}
		if m.backoffFrom(m.backoffsOf(live.tracks, live.fences), j) != nil {
			return true
		}
	}
	var offer scheduler.Offer
	s.measure(&offer, &live.workerUse, ref.Lane)
	if h := m.holdOf(s, live); h != nil && !h.setAside(&offer, s, &live.workerUse, ref.Lane) {
		return true
	}
	uses := askedShape(n.GetMemoryBytes(), n.GetLimits()).uses()
	return !offer.Fits(&uses)
}

// claimable finds a lane that has a free slot and does not drain.
func (m *machine) claimable(ref LaneRef) (*session, *sessionLive, bool) {
	s, ok := m.sessions.Get(uint64(ref.Session))
	if !ok {
		return nil, nil, false
	}
	empty, refusal := m.lane(s, ref.Lane)
	return s, m.live[s.id], refusal == nil && empty == 0
}
