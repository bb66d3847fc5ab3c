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
	use     *workerUse
	holds   bool  // the lane holds room for the job
	from    int64 // wall clock from which on the worker may have the job
	changes []Change
	// after the changes:
	offer     scheduler.Offer
	ended     []*logv1.Job // of the oldest claims that are in the way, as few as are enough
	raises    []Change     // of limits that bind all the same
	ahead     uint64
	estimated bool
}

// lookAtLanes walks the lanes of all live workers that serve the job, by session and lane, notes what binds each of the first, and keeps
// those that could take it.
func (q *inquiry) lookAtLanes() {
	if q.fleet == nil {
		q.fleet = q.liveWorkers()
	}
	q.uses = usesOf(q.job)
	q.bindHold()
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
			if q.uses.Resumes && !s.resumable {
				q.outdated = true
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
	switch q.strange, q.outdated = q.strange && !served, q.outdated && !served; {
	case q.outdated:
		q.bind(Constraint{Kind: BoundNoResumingWorker, Queue: q.job.Queue, User: q.job.User, JobKind: q.job.Kind})
	case q.strange:
		q.bind(Constraint{Kind: BoundNoHandler, Queue: q.job.Queue, User: q.job.User, JobKind: q.job.Kind})
	case !served:
		q.bind(Constraint{Kind: BoundNoLane, Queue: q.job.Queue, User: q.job.User})
	}
}

// fleet is the live workers, and what they serve together.
type fleet struct {
	workers  []*session
	byName   map[string]*session
	cover    map[coverKey]int
	scopes   map[scheduler.ScopeID]*scheduler.Scope // of the workers in cover
	holds    map[uint64]*hold                       // by session
	backoffs map[uint64][]backoff                   // by session
}

func (i *insight) liveWorkers() *fleet {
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
	f.holds, f.backoffs = i.liveHolds(), i.liveBackoffs()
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

// othersServe is what machine.othersServe says at a time.
func (q *inquiry) othersServe(rec *jobRec, wall int64) bool {
	var scopes []*scheduler.Scope
	for _, scope := range q.scopes { // only summed up
		if scope.Has(rec.Job.Queue, rec.Job.User, rec.Job.Kind) {
			scopes = append(scopes, scope)
		}
	}
	isActive := func(x *logv1.ExclusionRecord) bool {
		if rec.Job.State == scheduled {
			return later(q.due, q.m.windowOf(q.job)) > wall
		}
		return x.GetUntilMs() > wall
	}
	if q.rules >= formatBounds {
		return anyCouldRun(q.servers, scopes, rec.Job, func(s *session) bool {
			awaited := !q.isUnresponsive(s.id)
			if rec.Job.State == pending {
				awaited = q.m.isAwaited(s, q.use.of(s), rec)
			}
			return !slices.ContainsFunc(rec.Exclusions, func(x *logv1.ExclusionRecord) bool { return x.GetWorker() == s.name && isActive(x) }) &&
				awaited && q.m.backoffFrom(q.backoffs[s.id], rec.Job) == nil
		})
	}
	n := servedBy(q.cover, scopes, rec.Job)
	for _, x := range rec.Exclusions {
		if s := q.byName[x.GetWorker()]; isActive(x) && s != nil && s.serves(rec.Job) {
			n--
		}
	}
	return n > 0
}

// bindsLane lists what keeps a lane from taking the job.
func (q *inquiry) bindsLane(name *LaneName, s *session, until int64) (list []Constraint) {
	use := q.use.of(s).lane(name.Lane)
	if s.draining {
		list = append(list, Constraint{Kind: BoundWorkerDraining, Lane: name})
	}
	if until > 0 {
		list = append(list, Constraint{Kind: BoundWorkerExcluded, Lane: name, UntilMs: until})
	}
	if use.slots >= name.Spec.GetSlots() {
		list = append(list, Constraint{Kind: BoundLaneFull, Lane: name, Value: int64(use.slots), Most: int64(name.Spec.GetSlots())})
	}
	list = append(list, q.lacks(name, s, q.use.of(s))...)
	if q.isHeldForOther(s, q.use.of(s), name.Lane) && len(list) == 0 {
		list = append(list, Constraint{Kind: BoundHeldForOther, Lane: name, Head: q.holds[s.id].job.ID})
	}
	if b := q.m.backoffFrom(q.backoffs[s.id], q.job); b != nil {
		list = append(list, Constraint{Kind: BoundWorkerBackoff, Lane: name, Queue: b.Queue, JobKind: b.Kind, Value: int64(b.Failures),
			UntilMs: q.probeTime(b.track)})
	}
	return append(list, q.bindsAffinity(name)...)
}

// consider keeps a lane that could take the job, with the changes that it needs. A worker that is backed off from the job is left
// out: another one can run it.
func (q *inquiry) consider(name *LaneName, s *session, until int64) {
	if s.draining || !s.fits(&idleWorker, name.Lane, &q.uses) || q.m.backoffFrom(q.backoffs[s.id], q.job) != nil {
		return
	}
	c := &candidate{name: name, session: s, use: q.then.of(s), from: max(q.due, until)}
	if h := q.holds[s.id]; h != nil {
		c.holds = uint64(h.job.ID) == q.job.Id && h.lane == name.Lane
	}
	if until > 0 {
		c.changes = append(c.changes, Change{Kind: ChangeWait, UntilMs: until})
	}
	if slots := c.use.lane(name.Lane).slots; slots >= name.Spec.GetSlots() {
		c.changes = append(c.changes, Change{Kind: ChangeFreeSlot, Value: int64(slots-name.Spec.GetSlots()) + 1})
	}
	for _, lack := range q.lacks(name, s, c.use) {
		change := Change{Kind: ChangeFreeResource, Resource: lack.Resource, Value: lack.Value - lack.Most}
		if lack.Kind == BoundLaneMemory {
			change.Kind = ChangeFreeMemory
		}
		c.changes = append(c.changes, change)
	}
	if q.isHeldForOther(s, c.use, name.Lane) {
		c.changes = append(c.changes, Change{Kind: ChangeHoldEnds})
	}
	q.lanes = append(q.lanes, c)
}

// alike are lanes of which the first stands for all when claims ahead are compared.
type alike struct {
	chain, user string
	budget      uint64
	scope       scheduler.ScopeID
	exclusions  string // of the worker; "": none
	memory      uint64 // of the worker
	resources   string
	holds       bool
	resumable   bool
}

// shortList returns the lanes with the fewest changes, the first of those that are alike, at most eight.
func (q *inquiry) shortList() (list []*candidate) {
	if at := slices.IndexFunc(q.lanes, func(c *candidate) bool { return c.holds }); at > 0 { // before others that need as many changes
		holder := q.lanes[at]
		q.lanes = slices.Insert(slices.Delete(q.lanes, at, at+1), 0, holder)
	}
	slices.SortStableFunc(q.lanes, func(a, b *candidate) int { return cmp.Compare(len(a.changes), len(b.changes)) })
	known := map[alike]bool{}
	for _, c := range q.lanes {
		if len(c.changes) > len(q.lanes[0].changes) || len(list) == mostLanesCompared {
			break
		}
		c.offer = scheduler.Offer{Chain: c.name.Spec.GetChain(), User: c.session.user, OnlyUser: c.session.user != "",
			Excluded: q.excludedFrom(c.session, c.from), Scope: c.session.scope}
		kind := alike{chain: strings.Join(c.offer.Chain, ">"), user: c.offer.User, budget: c.name.Spec.GetMemoryBytes(), scope: c.offer.Scope.ID(),
			memory: c.session.memory, resources: c.session.declared, holds: c.holds, resumable: c.session.resumable}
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

// endOldest lets the oldest claims that are in each lane's way end, as few as are enough, and so completes its offer.
func (q *inquiry) endOldest(list []*candidate) {
	lacking := slices.DeleteFunc(slices.Clone(list), q.takes)
	if len(lacking) > 0 {
		q.claims.Scan(func(fence uint64, cl claim) bool {
			for _, c := range lacking {
				if cl.session != c.session.id || fence == q.busy {
					continue
				}
				j := q.m.claimed(cl).Job
				if uses := usesOf(j); cl.lane == c.name.Lane || q.isInTheWay(c, cl.lane, &uses) {
					c.ended, c.use = append(c.ended, j), c.use.with(c.session, cl.lane, &uses, -1)
				}
			}
			lacking = slices.DeleteFunc(lacking, q.takes)
			return len(lacking) > 0
		})
	}
	for _, c := range list {
		c.session.measure(&c.offer, c.use, c.name.Lane)
	}
}

// takes: the lane has a free slot, and the job fits.
func (q *inquiry) takes(c *candidate) bool {
	return c.session.hasSlot(c.use, c.name.Lane) && c.session.fits(c.use, c.name.Lane, &q.uses)
}

// excludedFrom is what machine.excludedFrom says at a time.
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

type userIn struct{ queue, user string }

// usage is what the live claims take, counted from them: of lanes, and of limits if there are any.
type usage struct {
	workers map[uint64]*workerUse // by session; see of
	queues  map[string]int64
	users   map[string]int64
	in      map[userIn]int64
	gates   map[gateID]int64
}

// usage counts all live claims but one (0: all) once. The jobs behind them are looked up only where a lane or worker has a budget, or limits
// count them.
func (i *insight) usage(without uint64) *usage {
	u := &usage{workers: map[uint64]*workerUse{}, queues: map[string]int64{}, users: map[string]int64{}, in: map[userIn]int64{}, gates: map[gateID]int64{}}
	m, limited := i.reader(), i.limited()
	i.claims.Scan(func(fence uint64, c claim) bool {
		if fence == without {
			return true
		}
		var uses scheduler.Shape
		s, live := i.sessions.Get(c.session)
		if limited || live && (s.isShared() || s.lanes[c.lane].GetMemoryBytes() > 0) {
			j := m.claimed(c).Job
			uses = usesOf(j)
			u.queues[j.Queue]++
			u.users[j.User]++
			u.in[userIn{j.Queue, j.User}]++
			for _, id := range namedIn(j).gates(j.User) {
				u.gates[id]++
			}
		}
		if live {
			if u.workers[s.id] == nil {
				u.workers[s.id] = idleWorker.clone(s)
			}
			u.workers[s.id].count(&s.capacity, c.lane, &uses, 1)
		}
		return true
	})
	return u
}

// of returns what the claims of a worker take. It must not be changed.
func (u *usage) of(s *session) *workerUse { return cmp.Or(u.workers[s.id], &idleWorker) }

// limited: some limit counts live claims.
func (f *facts) limited() bool {
	limited := f.settings.GetMaxRunningPerUser() > 0 || f.limitDefs.Len() > 0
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
func (g *gates) assumption() scheduler.Assumption {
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
	}
}
