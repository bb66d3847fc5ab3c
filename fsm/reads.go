package fsm

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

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
	coordinators *btree.Map[string, coordination]
	history      *btree.BTreeG[stamp]
	limits       []LimitUsage
}

// Insight copies every tree in O(1): a few microseconds, and afterwards each batch copies what it touches, once. It must not run at the
// same time as Apply, Snapshot or another Insight.
func (m *Machine) Insight() *Insight {
	return &Insight{facts: m.Snapshot().facts, roll: m.board.Roll(), excluded: m.excluded.Copy(), coordinators: m.coordinators.Copy(),
		history: m.history.Copy(), limits: m.Limits()}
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
	i.history.Ascend(stamp{at: fromMs}, func(s stamp) bool {
		if s.at >= beforeMs {
			return false
		}
		if rec, ok := i.jobs.Look(s.id, room); ok {
			visit(rec.Job)
		}
		return true
	})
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
		p, _ := m.pulses.Get(id)
		v := WorkerView{Session: SessionID(id), Name: s.name, User: s.user, Kinds: s.scope.Kinds(), Draining: s.draining, Running: len(live.fences), HeardMs: p.heard,
			Fences: slices.Clone(live.fences), By: s.by, Queues: s.scope.Queues(), Users: s.scope.Users(), Prefix: s.scope.Prefix(),
			MemoryBytes: s.memory, Resources: s.resourceViews(&live.workerUse), Backoffs: m.backoffViews(live),
			Warm: s.keepsWarm(), Affinities: live.warmth.GetAffinities()}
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

// JobFilter selects jobs. An empty field selects all.
type JobFilter struct {
	Queue, User, Kind string
	Owned             func(user string) bool              // only jobs of users for whom it is true; nil: all
	Visible           func(queue, user, kind string) bool // only jobs for which it is true; nil: all
	Schedule          string                              // that made them
	Worker            string                              // of the live claim, or the last one
	States            []logv1.State                       // any of them
	Labels            []*logv1.Label                      // all of them
	// EnqueuedFrom <= when the job was enqueued < EnqueuedBefore, milliseconds on the machine's wall clock; 0: no bound.
	EnqueuedFrom, EnqueuedBefore int64
	// IDPrefix: the job's number begins with these decimal digits.
	IDPrefix string
	Before   JobID // only lower numbers; 0: all
	Limit    int   // at most so many; 0: none. Count does not heed it
	// MaxLooked bounds the jobs that a page looks at; 0: 1,000,000. Count does not heed it.
	MaxLooked int
}

func (f *JobFilter) matches(j *logv1.Job) bool {
	if f.Queue != "" && f.Queue != j.Queue || f.User != "" && f.User != j.User || f.Kind != "" && f.Kind != j.Kind ||
		f.Schedule != "" && f.Schedule != j.Schedule || f.Worker != "" && f.Worker != j.Worker || len(f.States) > 0 && !slices.Contains(f.States, j.State) || f.EnqueuedFrom > 0 && j.EnqueuedMs < f.EnqueuedFrom ||
		f.EnqueuedBefore > 0 && j.EnqueuedMs >= f.EnqueuedBefore {
		return false
	}
	if f.Owned != nil && !f.Owned(j.User) || f.Visible != nil && !f.Visible(j.Queue, j.User, j.Kind) {
		return false
	}
	for _, want := range f.Labels {
		if !slices.ContainsFunc(j.Labels, func(l *logv1.Label) bool { return l.GetKey() == want.GetKey() && l.GetValue() == want.GetValue() }) {
			return false
		}
	}
	return true
}

// halves says whether a job that is not final can match, and whether one that is.
func (f *JobFilter) halves() (active, final bool) {
	for _, s := range f.States {
		active, final = active || !isFinal(s), final || isFinal(s)
	}
	return active || len(f.States) == 0, final || len(f.States) == 0
}

// idRange holds the numbers from least to most, both included.
type idRange struct{ least, most uint64 }

// ranges of the numbers that can match, highest first: one for each length that a number with the prefix can have. last: the highest
// number that there is.
func (f *JobFilter) ranges(last uint64) []idRange {
	top := last
	if f.Before > 0 {
		top = min(top, uint64(f.Before)-1)
	}
	if f.IDPrefix == "" {
		return []idRange{{0, top}}
	}
	least, err := strconv.ParseUint(f.IDPrefix, 10, 64)
	if err != nil || strings.Trim(f.IDPrefix, "0123456789") != "" || f.IDPrefix[0] == '0' {
		return nil
	}
	var out []idRange
	for most := least; least <= top; least, most = least*10, most*10+9 {
		out = append(out, idRange{least, min(most, top)})
		if most > ^uint64(0)/10-9 {
			break
		}
	}
	slices.Reverse(out)
	return out
}

// mostScanned is how many jobs a page looks at.
const mostScanned = 1_000_000

// Jobs lists matching jobs, the newest first, and from where the next page goes on (as JobFilter.Before; 0: there is none). It looks at
// 1,000,000 jobs at most, so a page can be short, or empty, and have a next one. The messages must not be changed.
func (i *Insight) Jobs(f JobFilter) (list []*logv1.Job, next JobID) {
	return i.page(f, min(cmp.Or(f.MaxLooked, mostScanned), mostScanned))
}

func (i *Insight) page(f JobFilter, most int) (list []*logv1.Job, next JobID) {
	looked, full := 0, false
	i.walk(&f, func(j *logv1.Job) bool {
		if full = len(list) >= f.Limit || looked >= most; full {
			return false
		}
		looked++
		next = JobID(j.Id)
		if f.matches(j) {
			rec, _ := i.jobs.Find(j.Id)
			list = append(list, i.jobs.Whole(rec))
		}
		return true
	})
	if !full {
		next = 0
	}
	return list, next
}

// Count counts the matching jobs, however many there are.
func (i *Insight) Count(f JobFilter) (n uint64) {
	i.walk(&f, func(j *logv1.Job) bool {
		if f.matches(j) {
			n++
		}
		return true
	})
	return n
}

// walk visits the jobs in the ranges of the filter, highest number first, until visit returns false. A message is valid during the visit alone.
func (i *Insight) walk(f *JobFilter, visit func(*logv1.Job) bool) {
	if len(f.States) == 1 && f.States[0] == running {
		i.walkRunning(f, visit)
		return
	}
	active, final := f.halves()
	for _, r := range f.ranges(i.lastJob) {
		if !i.jobs.Down(r.least, r.most, active, final, func(rec *jobRec) bool { return visit(rec.Job) }) {
			return
		}
	}
}

// walkRunning is walk for the running jobs alone, which the live claims name: there may be a million others.
func (i *Insight) walkRunning(f *JobFilter, visit func(*logv1.Job) bool) {
	ids := make([]uint64, 0, i.claims.Len())
	ranges := f.ranges(i.lastJob)
	i.claims.Scan(func(_ uint64, c claim) bool {
		if slices.ContainsFunc(ranges, func(r idRange) bool { return r.least <= c.job && c.job <= r.most }) {
			ids = append(ids, c.job)
		}
		return true
	})
	slices.Sort(ids)
	for _, id := range slices.Backward(ids) {
		if rec, ok := i.jobs.FindActive(id); ok && !visit(rec.Job) { // the others were cancelled
			return
		}
	}
}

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
	out := &logv1.Steps{}
	rec, ok := i.jobs.Find(uint64(id))
	if !ok {
		return out
	}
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
