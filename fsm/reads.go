package fsm

import (
	"slices"

	"github.com/tidwall/btree"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// Insight is the state of one index for questions that take longer than Apply may wait. It may be used on another goroutine while the
// machine goes on, by one caller at a time.
type Insight struct {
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

// Pace makes searches, counts and Usage call f at short intervals, so that f can delay them. Once f
// returns false, they all return early, with results that must be discarded.
func (i *Insight) Pace(f func() (more bool)) { i.pace = f }

// Looks is the work that searches, counts and Usage have done so far, in jobs read.
func (i *Insight) Looks() int { return i.looks }

// spend counts work, and reports whether to continue.
func (i *Insight) spend(looks int) bool {
	if i.looks += looks; i.looks >= i.pacedAt+looksPerPace && i.pace != nil && !i.abandoned {
		i.pacedAt, i.abandoned = i.looks, !i.pace()
	}
	return !i.abandoned
}

// Insight returns a copy-on-write view of the state, which takes microseconds. It must not run
// concurrently with Apply, Snapshot or another Insight.
func (m *Machine) Insight() *Insight {
	return &Insight{facts: m.Snapshot().facts, roll: m.board.Roll(), excluded: m.excluded.Copy(), servers: m.servers.Copy(),
		coordinators: m.coordinators.Copy(), history: m.history.Copy(), keptByTime: m.keptByTime.Copy(), limits: m.Limits()}
}

// Index is the log index of the insight.
func (i *Insight) Index() uint64 { return i.index }

// Clock is the machine's wall clock, in Unix ms.
func (i *Insight) Clock() int64 { return i.wall }

// Epoch of the machine.
func (i *Insight) Epoch() uint32 { return i.epoch }

// Ended visits the final jobs that ended at or after an instant and before another one, in the order of their ends. A message has no payload, is valid
// during the visit alone, and must not be changed.
func (i *Insight) Ended(fromMs, beforeMs int64, visit func(*logv1.Job)) {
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
func (i *Insight) reader() *Machine { return &Machine{facts: i.facts} }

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

// Peek says whether a claim of this lane would find something now. It changes nothing.
func (m *Machine) Peek(id SessionID, lane uint32) Peek {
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

// Offer is the most that a lane can take now, for parking its claim. A hold or a back-off can leave it less. False: it cannot claim.
func (m *Machine) Offer(id SessionID, lane uint32) (scheduler.Offer, bool) {
	s, live, ok := m.claimable(LaneRef{id, lane})
	if !ok {
		return scheduler.Offer{}, false
	}
	o := m.offerWith(s, live, &live.workerUse, lane)
	o.Filter = nil // it reads the machine, and the caller keeps the offer
	return o, true
}

// Job returns a job. The message must not be changed.
func (m *Machine) Job(id JobID) (*logv1.Job, bool) {
	rec, ok := m.jobs.Find(uint64(id))
	if !ok {
		return nil, false
	}
	return m.jobs.Whole(rec), true
}

// Queue returns a queue with its counts.
func (m *Machine) Queue(name string) (*logv1.Queue, bool) {
	rec, ok := m.queue(name)
	if !ok {
		return nil, false
	}
	return m.queueView(rec), true
}

// Queues lists all queues by name.
func (m *Machine) Queues() []*logv1.Queue {
	out := make([]*logv1.Queue, 0, m.queuesThere())
	m.queues.Scan(func(_ string, rec *logv1.QueueRecord) bool {
		if !rec.GetDeleted() {
			out = append(out, m.queueView(rec))
		}
		return true
	})
	return out
}

// Settings of the cluster; those that came after the first release are unset until they are changed. The message must not be changed.
func (m *Machine) Settings() *logv1.Settings { return m.settings }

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

// Workers lists live workers with session numbers above after.
func (m *Machine) Workers(after SessionID, limit int) []WorkerView {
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

// Rules is the highest of all batches so far.
func (m *Machine) Rules() uint32 { return m.rules }

// Totals counts what the state holds.
type Totals struct {
	Jobs, Final, Claims, Sessions, Queues, Users, Keys int
	Bytes                                              int64
	Workers                                            int
	// Enqueued jobs (those run again by hand included), Claimed and Finished claims: since the cluster began, Claimed since the last restore or
	// recovery. Finished counts the finishes that were accepted.
	Enqueued, Claimed, Finished uint64
}

// Totals counts what the state holds.
func (m *Machine) Totals() Totals {
	return Totals{Jobs: m.jobs.Active, Final: m.jobs.Final, Claims: m.claims.Len(), Sessions: m.sessions.Len(), Queues: int(m.queuesThere()),
		Users: m.users.Len(), Keys: m.keys.Len(), Bytes: m.bytes,
		Workers: len(m.byName), Enqueued: m.lastJob - m.skippedJobs, Claimed: m.lastClaim, Finished: m.finished}
}

// LastFence is the highest fence of this epoch so far.
func (m *Machine) LastFence() Fence { return Fence(uint64(m.epoch)<<fenceBits | m.lastClaim) }

// Nodes lists the recorded nodes by id.
func (m *Machine) Nodes() []*logv1.SetNode { return m.nodes.Values() }

// HasSessions: a session lives, so the lease clock must go on.
func (m *Machine) HasSessions() bool { return m.sessions.Len() > 0 }

// Line that gave a job its live or last claim: that of its queue, or "*"; empty: it is not known, or there was none.
func (i *Insight) Line(j *logv1.Job) string {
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

// Job returns a job. The message must not be changed.
func (i *Insight) Job(id JobID) (*logv1.Job, bool) {
	rec, ok := i.jobs.Find(uint64(id))
	if !ok {
		return nil, false
	}
	return i.jobs.Whole(rec), true
}

// Steps of a job's past, oldest first; without one: none were kept, or there is no such job.
func (i *Insight) Steps(id JobID) *logv1.Steps {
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

// PastTurns gives the newest claims through the line of a queue, at most n, oldest first, as far as they are kept.
func (m *Machine) PastTurns(queue string, n int) (list []*logv1.DecisionRecord) {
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
