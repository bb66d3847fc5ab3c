package fsm

import (
	"slices"

	"github.com/tidwall/btree"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// insight is the implementation of [Insight].
type insight struct {
	facts
	roll         *scheduler.Roll
	excluded     *btree.BTreeG[lapse]
	servers      *btree.BTreeG[server]
	coordinators *btree.Map[string, coordination]
	history      timeline
	keptByTime   timeline
	limits       []LimitUsage

	pace      func() bool // see Pace
	looks     int
	pacedAt   int // looks at the last call of pace
	abandoned bool
}

// looksPerPace is the work between two calls of the function given to Pace: about 0.2 ms.
const looksPerPace = 2048

func (i *insight) Pace(f func() (more bool)) { i.pace = f }

func (i *insight) Looks() int { return i.looks }

// spend counts work, and reports whether to continue.
func (i *insight) spend(looks int) bool {
	if i.looks += looks; i.looks >= i.pacedAt+looksPerPace && i.pace != nil && !i.abandoned {
		i.pacedAt, i.abandoned = i.looks, !i.pace()
	}
	return !i.abandoned
}

func (m *machine) Insight() *insight {
	return &insight{facts: m.Snapshot().facts, roll: m.board.Roll(), excluded: m.excluded.Copy(), servers: m.servers.Copy(),
		coordinators: m.coordinators.Copy(), history: m.history.Copy(), keptByTime: m.keptByTime.Copy(), limits: m.Limits()}
}

func (i *insight) Index() uint64 { return i.index }

func (i *insight) Clock() int64 { return i.wall }

func (i *insight) Epoch() uint32 { return i.epoch }

func (i *insight) Ended(fromMs, beforeMs int64, visit func(*logv1.Job)) {
	room := jobstore.NewRecord()
	for from := (stamp{at: fromMs}); ; {
		s, any := i.history.From(from)
		if kept, anyKept := i.keptByTime.From(from); anyKept && (!any || stampLess(kept, s)) {
			s, any = kept, true
		}
		if !any || s.at >= beforeMs {
			return
		}
		from = stamp{s.at, s.id + 1}
		if rec, ok := i.jobs.Look(s.id, room); ok {
			visit(rec.Job)
		}
	}
}

// reader is a machine without anything derived, for what needs facts alone.
func (i *insight) reader() *machine { return &machine{facts: i.facts} }

// Peek is what a claim would find now.
type Peek uint8

// The answers of Machine.Peek.
const (
	PeekNothing Peek = iota
	PeekJob
	PeekAtCapacity
	PeekDraining
	PeekRefused
)

// String is the answer in words.
func (p Peek) String() string {
	return [...]string{"nothing", "job", "at_capacity", "draining", "refused"}[p]
}

func (m *machine) Peek(id SessionID, lane uint32) Peek {
	s, ok := m.sessions.Get(uint64(id))
	if !ok {
		return PeekRefused
	}
	empty, refusal := m.lane(s, lane)
	switch {
	case refusal != nil:
		return PeekRefused
	case empty == logv1.Empty_EMPTY_DRAINING:
		return PeekDraining
	case empty == logv1.Empty_EMPTY_AT_CAPACITY:
		return PeekAtCapacity
	}
	if _, found := m.next(s, m.live[s.id], lane); found {
		return PeekJob
	}
	return PeekNothing
}

func (m *machine) Offer(id SessionID, lane uint32) (scheduler.Offer, bool) {
	s, live, ok := m.claimable(LaneRef{id, lane})
	if !ok {
		return scheduler.Offer{}, false
	}
	o := m.offerWith(s, live, &live.workerUse, lane)
	o.Filter = nil // it reads the machine, and the caller keeps the offer
	return o, true
}

func (m *machine) Job(id JobID) (*logv1.Job, bool) {
	rec, ok := m.jobs.Find(uint64(id))
	if !ok {
		return nil, false
	}
	return m.jobs.Whole(rec), true
}

func (m *machine) JobResult(id JobID) []byte {
	if rec, ok := m.jobs.Find(uint64(id)); ok {
		return m.jobs.Result(rec)
	}
	return nil
}

func (m *machine) Queue(name string) (*logv1.Queue, bool) {
	rec, ok := m.queue(name)
	if !ok {
		return nil, false
	}
	return m.queueView(rec), true
}

func (m *machine) Queues() []*logv1.Queue {
	out := make([]*logv1.Queue, 0, m.queuesThere())
	m.queues.Scan(func(_ string, rec *logv1.QueueRecord) bool {
		if !rec.GetDeleted() {
			out = append(out, m.queueView(rec))
		}
		return true
	})
	return out
}

func (m *machine) Settings() *logv1.Settings { return m.settings }

// LaneView is a lane and what is in use of it.
type LaneView struct {
	Lane         *logv1.Lane
	Running      uint32
	UsedMemory   uint64
	MemoryBudget uint64
	// HeldJob is the job for which the lane holds room; 0: none.
	HeldJob JobID
}

// WorkerView is a live worker.
type WorkerView struct {
	Session  SessionID
	Name     string
	User     string
	Kinds    []string // that it handles, in order; none: every kind. The list must not be changed.
	Draining bool
	Lanes    []LaneView
	Running  int
	HeardMs  int64 // lease clock of its last sign of life
	Fences   []uint64
	// By is who registered it, as Command.by. A key that did may bind it to queues and users, in order; none: every one.
	By            string
	Queues, Users []string
	Prefix        string
	// MemoryBytes is the budget of all lanes together; 0: none.
	MemoryBytes uint64
	Resources   []ResourceView
	Backoffs    []BackoffView
	// Warm is how many affinities it keeps; Affinities are those, the most recent first. The list must not be changed.
	Warm       int
	Affinities []string
	// Resumable is true if it gets jobs that have checkpoints.
	Resumable bool
}

func (m *machine) Workers(after SessionID, limit int) []WorkerView {
	var out []WorkerView
	m.sessions.Ascend(uint64(after)+1, func(id uint64, s *session) bool {
		if len(out) >= limit {
			return false
		}
		if !s.worker {
			return true
		}
		live := m.live[id]
		v := WorkerView{Session: SessionID(id), Name: s.name, User: s.user, Kinds: s.scope.Kinds(), Draining: s.draining, Running: len(live.fences), HeardMs: live.pulse.heard,
			Fences: slices.Clone(live.fences), By: s.by, Queues: s.scope.Queues(), Users: s.scope.Users(), Prefix: s.scope.Prefix(),
			MemoryBytes: s.memory, Resources: s.resourceViews(&live.workerUse), Backoffs: m.backoffViews(live),
			Warm: s.keepsWarm(), Affinities: live.warmth.GetAffinities(), Resumable: s.resumable}
		for i, l := range s.lanes {
			v.Lanes = append(v.Lanes, LaneView{Lane: l, Running: live.lanes[i].slots, UsedMemory: live.lanes[i].memory, MemoryBudget: l.GetMemoryBytes()})
		}
		if h := live.hold; h != nil {
			v.Lanes[h.lane].HeldJob = h.job.ID
		}
		out = append(out, v)
		return true
	})
	return out
}

func (m *machine) Rules() uint32 { return m.rules }

// Totals counts what the state holds.
type Totals struct {
	Jobs, Final, Claims, Sessions, Queues, Users, Keys int
	Bytes                                              int64
	Workers                                            int
	// Enqueued jobs (those run again by hand included), Claimed and Finished claims: since the cluster began, Claimed since the last restore or
	// recovery. Finished counts the finishes that were accepted.
	Enqueued, Claimed, Finished uint64
}

func (m *machine) Totals() Totals {
	return Totals{Jobs: m.jobs.Active, Final: m.jobs.Final, Claims: m.claims.Len(), Sessions: m.sessions.Len(), Queues: int(m.queuesThere()),
		Users: m.users.Len(), Keys: int(m.idempotencyKeys()), Bytes: m.bytes,
		Workers: len(m.byName), Enqueued: m.lastJob - m.skippedJobs, Claimed: m.lastClaim, Finished: m.finished}
}

func (m *machine) LastFence() Fence { return Fence(uint64(m.epoch)<<fenceBits | m.lastClaim) }

func (m *machine) Nodes() []*logv1.SetNode { return m.nodes.Values() }

func (m *machine) HasSessions() bool { return m.sessions.Len() > 0 }

func (i *insight) Line(j *logv1.Job) string {
	if j.GetFence() == 0 {
		return ""
	}
	if d, kept := i.decisions.Get(j.GetFence()); kept {
		return d.GetLine()
	}
	c, lives := i.claims.Get(j.GetFence())
	if !lives {
		return ""
	}
	// Both lines hold all jobs of the queue, so the job was found in the first of them in the lane's chain.
	s, lives := i.sessions.Get(c.session)
	if !lives { // a claim may outlive its session
		return ""
	}
	for _, line := range s.lanes[c.lane].GetChain() {
		if line == j.GetQueue() || line == scheduler.Any {
			return line
		}
	}
	return ""
}

func (i *insight) Job(id JobID) (*logv1.Job, bool) {
	rec, ok := i.jobs.Find(uint64(id))
	if !ok {
		return nil, false
	}
	return i.jobs.Whole(rec), true
}

func (i *insight) Steps(id JobID) *logv1.Steps {
	rec, ok := i.jobs.Find(uint64(id))
	if !ok {
		return &logv1.Steps{}
	}
	return decodeSteps(rec)
}

func decodeSteps(rec *jobRec) *logv1.Steps {
	out := &logv1.Steps{}
	if err := proto.Unmarshal(rec.Steps, out); err != nil {
		panic("broken invariant: the steps of a job cannot be read: " + err.Error())
	}
	return out
}

func (m *machine) PastTurns(queue string, n int) (list []*logv1.DecisionRecord) {
	m.decisions.Reverse(func(_ uint64, d *logv1.DecisionRecord) bool {
		if len(list) == n {
			return false
		}
		if d.GetLine() == queue {
			list = append(list, d)
		}
		return true
	})
	slices.Reverse(list)
	return list
}
