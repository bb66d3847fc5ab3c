package fsm

import (
	"cmp"
	"slices"
	"strings"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

const (
	mostLanesNamed    = 20 // in the constraints of an answer
	mostLanesCompared = 8  // by their claims ahead
)

// candidate is a lane that could take the job after changes of its own.
type candidate struct {
	name    *LaneName
	session *session
	use     laneUse
	from    int64 // wall clock from which on the worker may have the job
	changes []Change
	// after the changes:
	offer  scheduler.Offer
	ended  []*logv1.Job // of the lane's oldest claims, as few as are enough
	raises []Change     // of limits that bind all the same
	ahead  uint64
}

// lookAtLanes walks the lanes of all live workers that serve the job, by session and lane, notes what binds each of the first, and keeps
// those that could take it.
func (q *inquiry) lookAtLanes() {
	if q.fleet == nil {
		q.fleet = q.liveWorkers()
	}
	served, bound := false, 0
	for _, s := range q.workers {
		if s.user != "" && s.user != q.job.User || !s.scope.HasPlace(q.job.Queue, q.job.User) {
			continue
		}
		until := q.excludedUntil(s)
		for at, l := range s.lanes {
			if !slices.Contains(l.GetChain(), q.job.Queue) && !slices.Contains(l.GetChain(), scheduler.Any) {
				continue
			}
			if !s.scope.HasKind(q.job.Kind) {
				q.strange = true
				continue
			}
			served = true
			name := &LaneName{Session: SessionID(s.id), Worker: s.name, Lane: uint32(at), Spec: l}
			if list := q.bindsLane(name, s, until); len(list) > 0 && bound < mostLanesNamed {
				bound++
				q.bind(list...)
			}
			q.consider(name, s, until)
			if q.brief && len(q.lanes) == mostLanesNamed { // it has lanes, and what binds them is known
				return
			}
		}
	}
	switch q.strange = q.strange && !served; {
	case q.strange:
		q.bind(Constraint{Kind: BoundNoHandler, Queue: q.job.Queue, User: q.job.User, JobKind: q.job.Kind})
	case !served:
		q.bind(Constraint{Kind: BoundNoLane, Queue: q.job.Queue, User: q.job.User})
	}
}

// fleet is the live workers, and what they serve together.
type fleet struct {
	workers []*session
	byName  map[string]*session
	cover   map[coverKey]int
	scopes  map[scheduler.ScopeID]*scheduler.Scope // of the workers in cover
}

func (i *Insight) liveWorkers() *fleet {
	f := &fleet{byName: map[string]*session{}, cover: map[coverKey]int{}, scopes: map[scheduler.ScopeID]*scheduler.Scope{}}
	i.sessions.Scan(func(_ uint64, s *session) bool {
		if s.worker {
			f.workers = append(f.workers, s)
			f.byName[s.name] = s
			if !s.draining {
				for _, queue := range served(s) {
					f.cover[coverKey{queue, s.user, s.scope.ID()}]++
				}
				f.scopes[s.scope.ID()] = s.scope
			}
		}
		return true
	})
	return f
}

// excludedUntil says until when the worker does not get the job; 0: it may. A scheduled job's exclusions count from when it is pending.
func (q *inquiry) excludedUntil(s *session) int64 {
	for _, x := range q.rec.Exclusions {
		if x.GetWorker() != s.name {
			continue
		}
		until := x.GetUntilMs()
		if q.job.State == scheduled {
			until = later(q.due, q.m.windowOf(q.job))
		}
		if until > q.due && q.othersServe(q.rec, q.due) {
			return until
		}
	}
	return 0
}

// othersServe is what Machine.othersServe says at a time.
func (q *inquiry) othersServe(rec *jobRec, wall int64) bool {
	var scopes []*scheduler.Scope
	for _, scope := range q.scopes { // only summed up
		if scope.Has(rec.Job.Queue, rec.Job.User, rec.Job.Kind) {
			scopes = append(scopes, scope)
		}
	}
	n := servedBy(q.cover, scopes, rec.Job)
	for _, x := range rec.Exclusions {
		active := x.GetUntilMs() > wall
		if rec == q.rec && q.job.State == scheduled {
			active = later(q.due, q.m.windowOf(q.job)) > wall
		}
		if s := q.byName[x.GetWorker()]; active && s != nil && s.serves(rec.Job) {
			n--
		}
	}
	return n > 0
}

// bindsLane lists what keeps a lane from taking the job.
func (q *inquiry) bindsLane(name *LaneName, s *session, until int64) (list []Constraint) {
	use, need := q.use.lanes[laneKey{s.id, name.Lane}], scheduler.SizeOf(q.job.MemoryBytes).Bytes()
	if s.draining {
		list = append(list, Constraint{Kind: BoundWorkerDraining, Lane: name})
	}
	if until > 0 {
		list = append(list, Constraint{Kind: BoundWorkerExcluded, Lane: name, UntilMs: until})
	}
	if use.slots >= name.Spec.GetSlots() {
		list = append(list, Constraint{Kind: BoundLaneFull, Lane: name, Value: int64(use.slots), Most: int64(name.Spec.GetSlots())})
	}
	if budget := name.Spec.GetMemoryBytes(); budget > 0 && need > budget-use.memory {
		list = append(list, Constraint{Kind: BoundLaneMemory, Lane: name, Value: int64(need), Most: int64(budget - use.memory)})
	}
	return list
}

// consider keeps a lane that could take the job, with the changes that it needs.
func (q *inquiry) consider(name *LaneName, s *session, until int64) {
	budget, need := name.Spec.GetMemoryBytes(), scheduler.SizeOf(q.job.MemoryBytes).Bytes()
	if s.draining || budget > 0 && need > budget {
		return
	}
	c := &candidate{name: name, session: s, use: q.then.lanes[laneKey{s.id, name.Lane}], from: max(q.due, until)}
	if until > 0 {
		c.changes = append(c.changes, Change{Kind: ChangeWait, UntilMs: until})
	}
	if c.use.slots >= name.Spec.GetSlots() {
		c.changes = append(c.changes, Change{Kind: ChangeFreeSlot, Value: int64(c.use.slots-name.Spec.GetSlots()) + 1})
	}
	if free := budget - c.use.memory; budget > 0 && need > free {
		c.changes = append(c.changes, Change{Kind: ChangeFreeMemory, Value: int64(need - free)})
	}
	q.lanes = append(q.lanes, c)
}

// alike are lanes of which the first stands for all when claims ahead are compared.
type alike struct {
	chain, user string
	budget      uint64
	scope       scheduler.ScopeID
	exclusions  string // of the worker; "": none
}

// shortList returns the lanes with the fewest changes, the first of those that are alike, at most eight.
func (q *inquiry) shortList() (list []*candidate) {
	slices.SortStableFunc(q.lanes, func(a, b *candidate) int { return cmp.Compare(len(a.changes), len(b.changes)) })
	known := map[alike]bool{}
	for _, c := range q.lanes {
		if len(c.changes) > len(q.lanes[0].changes) || len(list) == mostLanesCompared {
			break
		}
		c.offer = scheduler.Offer{Chain: c.name.Spec.GetChain(), User: c.session.user, OnlyUser: c.session.user != "",
			Excluded: q.excludedFrom(c.session, c.from), Scope: c.session.scope}
		kind := alike{chain: strings.Join(c.offer.Chain, ">"), user: c.offer.User, budget: c.name.Spec.GetMemoryBytes(), scope: c.offer.Scope.ID()}
		if len(c.offer.Excluded) > 0 {
			kind.exclusions = c.session.name
		}
		if !known[kind] {
			known[kind] = true
			list = append(list, c)
		}
	}
	q.endOldest(list)
	return list
}

// endOldest lets the oldest claims of each lane end, as few as are enough, and so completes its offer.
func (q *inquiry) endOldest(list []*candidate) {
	need, lacking := scheduler.SizeOf(q.job.MemoryBytes).Bytes(), map[laneKey]*candidate{}
	for _, c := range list {
		if !c.takes(need) {
			lacking[laneKey{c.session.id, c.name.Lane}] = c
		}
	}
	if len(lacking) > 0 {
		q.claims.Scan(func(fence uint64, cl claim) bool {
			key := laneKey{cl.session, cl.lane}
			if c := lacking[key]; c != nil && fence != q.busy {
				j := q.m.claimed(cl).Job
				c.ended = append(c.ended, j)
				c.use.slots--
				c.use.memory -= scheduler.SizeOf(j.MemoryBytes).Bytes()
				if c.takes(need) {
					delete(lacking, key)
				}
			}
			return len(lacking) > 0
		})
	}
	for _, c := range list {
		if budget := c.name.Spec.GetMemoryBytes(); budget > 0 {
			c.offer.Limited, c.offer.FreeBytes = true, budget-c.use.memory
		}
	}
}

// takes: the lane has a free slot and that much memory.
func (c *candidate) takes(bytes uint64) bool {
	budget := c.name.Spec.GetMemoryBytes()
	return c.use.slots < c.name.Spec.GetSlots() && (budget == 0 || bytes <= budget-c.use.memory)
}

// excludedFrom is what Machine.excludedFrom says at a time.
func (q *inquiry) excludedFrom(s *session, wall int64) (out []JobID) {
	for _, x := range lapsesOf(q.excluded, s.name) {
		rec, ok := q.jobs.FindActive(x.job)
		if !ok || rec.Job.State != pending || !q.othersServe(rec, wall) {
			continue
		}
		for _, e := range rec.Exclusions {
			if e.GetWorker() == s.name && e.GetUntilMs() > wall {
				out = append(out, JobID(x.job))
			}
		}
	}
	return out
}

type laneKey struct {
	session uint64
	lane    uint32
}

type userIn struct{ queue, user string }

// usage is what the live claims take, counted from them: of lanes, and of limits if there are any.
type usage struct {
	lanes  map[laneKey]laneUse
	queues map[string]int64
	users  map[string]int64
	in     map[userIn]int64
}

// usage counts all live claims but one (0: all) once. The jobs behind them are looked up only where a lane has a memory budget, or limits
// count them.
func (i *Insight) usage(without uint64) *usage {
	u := &usage{lanes: map[laneKey]laneUse{}, queues: map[string]int64{}, users: map[string]int64{}, in: map[userIn]int64{}}
	m, limited := i.reader(), i.limited()
	i.claims.Scan(func(fence uint64, c claim) bool {
		if fence == without {
			return true
		}
		key := laneKey{c.session, c.lane}
		use := u.lanes[key]
		use.slots++
		s, live := i.sessions.Get(c.session)
		if limited || live && s.lanes[c.lane].GetMemoryBytes() > 0 {
			j := m.claimed(c).Job
			use.memory += scheduler.SizeOf(j.MemoryBytes).Bytes()
			u.queues[j.Queue]++
			u.users[j.User]++
			u.in[userIn{j.Queue, j.User}]++
		}
		u.lanes[key] = use
		return true
	})
	return u
}

// limited: some limit counts live claims.
func (f *facts) limited() bool {
	limited := f.settings.GetMaxRunningPerUser() > 0
	f.queues.Scan(func(_ string, q *logv1.QueueRecord) bool {
		limited = limited || q.GetSettings().GetMaxRunning() > 0 || q.GetSettings().GetMaxRunningPerUser() > 0
		return !limited
	})
	return limited
}

// gates are the limits and pauses as they are, or as they would be after changes for one job.
type gates struct {
	facts *facts
	use   *usage
	ended []*logv1.Job // their claims have ended
	// The lifted queue is not paused. Its limits, and that of every user, if they are above 0, replace those that are set.
	lifted                     string
	queueLimit, userQueueLimit int64
	userLimit                  int64
}

// The counts of live claims, without those that have ended.

func (g *gates) inQueue(queue string) int64 {
	return g.use.queues[queue] - g.endedOf(func(j *logv1.Job) bool { return j.Queue == queue })
}

func (g *gates) ofUserIn(queue, user string) int64 {
	return g.use.in[userIn{queue, user}] - g.endedOf(func(j *logv1.Job) bool { return j.Queue == queue && j.User == user })
}

func (g *gates) ofUser(user string) int64 {
	return g.use.users[user] - g.endedOf(func(j *logv1.Job) bool { return j.User == user })
}

func (g *gates) endedOf(matches func(*logv1.Job) bool) (n int64) {
	for _, j := range g.ended {
		if matches(j) {
			n++
		}
	}
	return n
}

// assumption is what the roll has to take for open.
func (g *gates) assumption(turns scheduler.Turns) scheduler.Assumption {
	settings := func(queue string) (*logv1.QueueSettings, bool) {
		rec, _ := g.facts.queues.Get(queue)
		return rec.GetSettings(), rec.GetPaused()
	}
	raised := func(queue string, limit, to int64) int64 {
		if to > 0 && (queue == g.lifted || queue == "") {
			return to
		}
		return limit
	}
	return scheduler.Assumption{
		OpenQueue: func(queue string) bool {
			s, paused := settings(queue)
			return (!paused || queue == g.lifted) && !reached(raised(queue, s.GetMaxRunning(), g.queueLimit), g.inQueue(queue))
		},
		OpenUserIn: func(queue, user string) bool {
			s, _ := settings(queue)
			return !reached(raised(queue, s.GetMaxRunningPerUser(), g.userQueueLimit), g.ofUserIn(queue, user))
		},
		OpenUser: func(user string) bool {
			return !reached(raised("", g.facts.settings.GetMaxRunningPerUser(), g.userLimit), g.ofUser(user))
		},
		Turns: turns,
	}
}
