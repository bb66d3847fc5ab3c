package fsm

import (
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// WhyAnswer explains the state of a job at one index.
type WhyAnswer struct {
	Job     *logv1.Job
	Index   uint64
	ClockMs int64
	// Lines in which a pending job stands: its queue's and "*". Empty when something keeps it out of the lines.
	Lines []LinePlace
	// Constraints that bind a waiting job, or the next step of a running one, now.
	Constraints []Constraint
	// Start is the smallest change after which the job is the next one that Lane gets. Empty: it is that already, or it does not wait.
	Start []Change
	// Lane that Start is about; nil: no lane takes the job.
	Lane *LaneName
	// Steps of the past.
	Steps *logv1.Steps
	// Estimated: a hold, a back-off or an exclusion on the worker of Lane, a limit, an affinity, prerequisites or the mode share can change Start and the claims ahead.
	Estimated bool
	// Awaited are the jobs in the option after for which a blocked job still waits.
	Awaited []JobID
	// BlockedBy is the job that holds up one that is blocked or waits for its children, at any depth, without its payload; nil: none does.
	BlockedBy *logv1.Job
	// NeedsRetry are some of the jobs, at any depth, that must be retried before a job that a prerequisite cancelled can run.
	NeedsRetry []JobID
	// MustName are those of them, or their batches, that a repair retries only if it names them. Unrepairable is true if
	// no repair retries one of them, for example because it was deleted.
	MustName     []JobID
	Unrepairable bool
	// LatestRetry is as Insight.LatestRetry returns it.
	LatestRetry *logv1.Job
}

// LaneName names a lane of a live worker.
type LaneName struct {
	Session SessionID
	Worker  string
	Lane    uint32
	Spec    *logv1.Lane
}

// LinePlace is where a job stands in a line, for a lane without a memory limit that takes from this line alone.
type LinePlace struct {
	Line string
	Mode scheduler.Mode
	// UserPosition among the user's own jobs in the line, from 1; UserWaiting is how many they are.
	UserPosition, UserWaiting uint64
	// Ahead claims through this line come first if nothing else happens; Waiting jobs stand in it.
	Ahead, Waiting uint64
	// UsersAhead have jobs that go first; Users are the ten with most of them, then by name.
	UsersAhead uint64
	Users      []UserAhead
	// Estimated: Ahead and Users depend on run times, limits or affinities.
	Estimated bool
}

// UserAhead is a user with jobs that go first.
type UserAhead struct {
	User string
	Jobs uint64
}

// ConstraintKind says what binds. The numbers are those of the API.
type ConstraintKind uint8

// The kinds of constraints.
const (
	BoundScheduled ConstraintKind = iota + 1
	BoundQueuePaused
	BoundQueueLimit
	BoundUserQueueLimit
	BoundUserLimit
	BoundNoLane
	BoundLaneFull
	BoundLaneMemory
	BoundWorkerExcluded
	BoundWorkerDraining
	BoundBehind
	BoundCoordinator
	BoundNoHandler
	BoundWorkerResource
	BoundHeldForOther
	BoundWorkerBackoff
	BoundHold
	BoundLimitRunning
	BoundLimitRate
	BoundLimitPaused
	BoundAffinity
	BoundDependency
	BoundLimitHeld
	BoundChildren
	BoundSignal
	BoundNoResumingWorker
)

// Constraint binds a waiting job now. Value and Most are the numbers of a limit: live claims of the limit, taken slots of the slots, needed
// bytes of the free ones, jobs that go first: in a lane, or of the coordinator, at most 1,000 of them; More says that there are others.
type Constraint struct {
	Kind        ConstraintKind
	Queue, User string
	Lane        *LaneName
	Value, Most int64
	UntilMs     int64
	Coordinator string
	JobKind     string
	Busy, Head  JobID // of the coordinator: the job whose claim lives, the first that waits before this one; 0: none. Head is also the job of a hold
	More        bool
	Resource    string // of which the job needs Value and can get Most; scheduler.Memory is the worker's budget
	Idle        int64  // of that resource, which the lane could get if the worker were idle
	// Limit binds as a whole, or with PerUser for User or their LimitKey. For a rate, Resource is "starts" or "cost", Value is the
	// balance, and Most is the amount per PeriodMs. UntilMs is 0 for a pause without an end.
	Limit, LimitKey string
	PerUser         bool
	PeriodMs        int64
	Affinity        string // of the job
	Signal          string // that it waits for until UntilMs
}

// ChangeKind says what would have to change. The numbers are those of the API.
type ChangeKind uint8

// The kinds of changes.
const (
	ChangeWait ChangeKind = iota + 1
	ChangeResumeQueue
	ChangeRaiseQueueLimit
	ChangeRaiseUserQueueLimit
	ChangeRaiseUserLimit
	ChangeAddLane
	ChangeFreeSlot
	ChangeFreeMemory
	ChangeClaimsAhead
	ChangeCoordinator
	ChangeAddHandler
	ChangeFreeResource
	ChangeHoldEnds
	ChangeRaiseLimit
	ChangeResumeLimit
	ChangePrerequisites
	ChangeSealBatch
	ChangeChildren
	ChangeSignal
	ChangeAddResumingWorker
)

// Change is a part of the smallest change that would start a job. Value is the new limit, the slots or bytes to free, the claims ahead, or the
// jobs of the coordinator that must end first, of those that wait at most 1,000; More says that there are others.
type Change struct {
	Kind        ChangeKind
	Queue, User string
	Value       int64
	UntilMs     int64
	Coordinator string
	JobKind     string
	More        bool
	Resource    string // of which Value more must become free
	// Limit, LimitKey and PerUser are as in Constraint. A ChangeWait for a limit has them too.
	Limit, LimitKey string
	PerUser         bool
	Signal          string
}

func (i *insight) Why(id JobID) (*WhyAnswer, bool) {
	m := i.reader()
	rec, ok := m.jobs.Find(uint64(id))
	if !ok {
		return nil, false
	}
	a := &WhyAnswer{Job: i.jobs.Whole(rec), Index: i.index, ClockMs: i.wall, Steps: i.Steps(id), LatestRetry: i.LatestRetry(id)}
	i.followPrerequisites(a)
	if rec.Job.State == running {
		a.Constraints = i.bindsStep(rec.Job)
	}
	if rec.Job.State != pending && rec.Job.State != scheduled {
		return a, true
	}
	q := &inquiry{insight: i, m: m, rec: rec, job: rec.Job, answer: a, use: i.usage(0), due: i.wall}
	q.then = q.use
	q.bindGates()
	q.lookAtLanes()
	q.compareLanes()
	if IsBlocked(rec.Job) || IsSuspended(rec.Job) || i.mayHoldPlaces() { // the claims of its prerequisites and children take turns too
		a.Estimated = true
	}
	return a, true
}

// mostCounted is how many jobs of a coordinator an answer counts.
const mostCounted = 1000

// inquiry is one call of Why about a waiting job.
type inquiry struct {
	*insight
	m      *machine // reads facts alone
	rec    *jobRec
	job    *logv1.Job
	answer *WhyAnswer
	use    *usage
	then   *usage // once no claim of the job's coordinator lives
	busy   uint64 // fence of that claim; 0: none
	held   bool   // by its coordinator or a limit
	uses   scheduler.Shape
	due    int64 // wall clock from which on the job is pending
	*fleet
	strange  bool         // workers have lanes for the job, but none handles its kind
	outdated bool         // workers handle its kind, but none of them can resume it
	brief    bool         // only what binds is asked for
	lanes    []*candidate // that could take the job, by session and lane
}

// bindGates notes what keeps the job out of the lines.
func (q *inquiry) bindGates() {
	j := q.job
	rec, _ := q.queues.Get(j.Queue)
	s, g := rec.GetSettings(), gates{facts: &q.facts, use: q.use}
	if IsBlocked(j) {
		q.bindPrerequisites()
	}
	if IsSuspended(j) {
		q.bindSuspension()
	} else if j.State == scheduled && (!IsBlocked(j) || j.DueMs > q.wall) {
		q.due = max(q.wall, j.DueMs)
		q.bind(Constraint{Kind: BoundScheduled, UntilMs: j.DueMs})
		q.start(Change{Kind: ChangeWait, UntilMs: j.DueMs})
	}
	q.bindCoordinator()
	if rec.GetPaused() {
		q.bind(Constraint{Kind: BoundQueuePaused, Queue: j.Queue})
		q.start(Change{Kind: ChangeResumeQueue, Queue: j.Queue})
	}
	if limit, n := s.GetMaxRunning(), g.inQueue(j.Queue); reached(limit, n) {
		q.bind(Constraint{Kind: BoundQueueLimit, Queue: j.Queue, Value: n, Most: limit})
	}
	if limit, n := s.GetMaxRunningPerUser(), g.ofUserIn(j.Queue, j.User); reached(limit, n) {
		q.bind(Constraint{Kind: BoundUserQueueLimit, Queue: j.Queue, User: j.User, Value: n, Most: limit})
	}
	if limit, n := q.settings.GetMaxRunningPerUser(), g.ofUser(j.User); reached(limit, n) {
		q.bind(Constraint{Kind: BoundUserLimit, User: j.User, Value: n, Most: limit})
	}
	q.bindLimits()
	q.bindLimitHolds()
}

// bindCoordinator notes which jobs of its coordinator the job has to wait for: the one that runs, and those that wait and go first.
func (q *inquiry) bindCoordinator() {
	j := q.job
	if j.Coordinator == "" {
		return
	}
	c, _ := q.coordinators.Get(j.Coordinator)
	n, head := q.roll.Before(boardJob(j), mostCounted+1)
	if q.held = c.busy != 0 || n > 0; !q.held {
		return
	}
	more := n > mostCounted
	n = min(n, mostCounted)
	must, running := int64(n), JobID(0)
	if q.busy = c.busy; q.busy != 0 {
		cl, _ := q.claims.Get(q.busy)
		must, running = must+1, JobID(cl.job)
		if !q.brief {
			q.then = q.usage(q.busy)
		}
	}
	q.bind(Constraint{Kind: BoundCoordinator, Coordinator: j.Coordinator, Busy: running, Head: head, Value: int64(n), More: more})
	q.start(Change{Kind: ChangeCoordinator, Coordinator: j.Coordinator, Value: must, More: more})
}

// lift works out which limits must rise for the job once these claims have ended, and how everything is gated then.
func (q *inquiry) lift(ended []*logv1.Job) (g gates, changes []Change) {
	j := q.job
	rec, _ := q.queues.Get(j.Queue)
	g = gates{facts: &q.facts, use: q.then, lifted: j.Queue, ended: ended}
	if n := g.inQueue(j.Queue); reached(rec.GetSettings().GetMaxRunning(), n) {
		g.queueLimit = n + 1
		changes = append(changes, Change{Kind: ChangeRaiseQueueLimit, Queue: j.Queue, Value: n + 1})
	}
	if n := g.ofUserIn(j.Queue, j.User); reached(rec.GetSettings().GetMaxRunningPerUser(), n) {
		g.userQueueLimit = n + 1
		changes = append(changes, Change{Kind: ChangeRaiseUserQueueLimit, Queue: j.Queue, User: j.User, Value: n + 1})
	}
	if n := g.ofUser(j.User); reached(q.settings.GetMaxRunningPerUser(), n) {
		g.userLimit = n + 1
		changes = append(changes, Change{Kind: ChangeRaiseUserLimit, User: j.User, Value: n + 1})
	}
	return g, append(changes, q.raiseLimits(ended)...)
}

func (q *inquiry) bind(list ...Constraint) {
	q.answer.Constraints = append(q.answer.Constraints, list...)
}

func (q *inquiry) start(changes ...Change) {
	q.answer.Start = append(q.answer.Start, changes...)
}

// boardJob is the job as it will stand in the lines: a delayed one gets a new place, behind all others.
func (q *inquiry) boardJob() scheduler.Job {
	j := boardJob(q.job)
	if q.job.State == scheduled && !q.willKeepPlace(q.job) {
		j.Place = scheduler.Place(q.lastPlace + 1)
	}
	return j
}

// compareLanes takes the lane that needs the fewest changes, then the fewest claims ahead, and completes the answer with it.
func (q *inquiry) compareLanes() {
	list := q.shortList()
	var mayExclude []JobID
	for _, c := range list {
		mayExclude = append(mayExclude, c.offer.Excluded...)
	}
	tallies := map[scheduler.ScopeID]*scheduler.Tally{}
	tallyOf := func(scope *scheduler.Scope) *scheduler.Tally {
		t := tallies[scope.ID()]
		if t == nil {
			t = q.roll.Of(scope).Tally(q.boardJob(), mayExclude)
			tallies[scope.ID()] = t
		}
		return t
	}
	suggested := scheduler.Offer{Chain: []string{q.job.Queue}, Counted: true, Resources: usesOf(q.job).Needs}
	best := &candidate{offer: suggested, changes: []Change{{Kind: ChangeAddLane, Queue: q.job.Queue, User: q.job.User}}}
	if q.strange {
		best.changes = []Change{{Kind: ChangeAddHandler, Queue: q.job.Queue, User: q.job.User, JobKind: q.job.Kind}}
	}
	if q.outdated {
		best.changes = []Change{{Kind: ChangeAddResumingWorker, Queue: q.job.Queue, User: q.job.User, JobKind: q.job.Kind}}
	}
	if len(list) == 0 {
		list = append(list, best)
	}
	for i, c := range list {
		after, raises := q.lift(c.ended)
		s, stands := tallyOf(c.offer.Scope).Ahead(c.offer, q.withFlow(after.assumption(), c))
		if !stands {
			panic("broken invariant: a lane that could take the job never gets it")
		}
		if c.holds {
			s.Claims = 0
		}
		if c.ahead, c.raises, c.estimated = s.Claims, raises, s.Estimated; i == 0 || c.ahead < best.ahead {
			best = c
		}
	}
	q.standInLines(tallyOf(nil), best)
	q.answer.Lane, q.answer.Estimated = best.name, best.estimated || best.name != nil && q.isEstimate(best)
	q.start(best.raises...)
	q.start(best.changes...)
	if best.ahead > 0 {
		q.bind(Constraint{Kind: BoundBehind, Lane: best.name, Value: int64(best.ahead)})
		q.start(Change{Kind: ChangeClaimsAhead, Value: int64(best.ahead)})
	}
}

// standInLines says where the job stands, unless something keeps it out of the lines.
func (q *inquiry) standInLines(tally *scheduler.Tally, lane *candidate) {
	if q.job.State == scheduled || q.held {
		return
	}
	for _, line := range []string{q.job.Queue, scheduler.Any} {
		if s, stands := tally.Ahead(scheduler.Offer{Chain: []string{line}}, q.withFlow(scheduler.Assumption{}, lane)); stands {
			s.Estimated = s.Estimated || q.mayHoldPlaces()
			q.answer.Lines = append(q.answer.Lines, linePlace(s))
		}
	}
}

func linePlace(s scheduler.Standing) LinePlace {
	p := LinePlace{Line: s.Line, Mode: s.Mode, UserPosition: s.UserPosition, UserWaiting: s.UserWaiting, Ahead: s.Claims, Waiting: s.Waiting,
		UsersAhead: s.UsersAhead, Estimated: s.Estimated}
	for _, u := range s.Users {
		p.Users = append(p.Users, UserAhead{User: u.User, Jobs: u.Jobs})
	}
	return p
}
