package fsm

import (
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// This file has the part of Why that concerns limits, shares and affinities.

// ownGate returns a gate of the job as it is now.
func (q *inquiry) ownGate(id gateID) *gate {
	g, _ := q.gates.Get(&gate{gateID: id})
	return q.refilled(g, q.wall)
}

// bindLimits notes which of its limits keep the job from starting.
func (q *inquiry) bindLimits() {
	for _, id := range namedIn(q.job).gates(q.job.User) {
		g := q.ownGate(id)
		bind := func(c Constraint) {
			c.Limit, c.User, c.LimitKey, c.PerUser = id.Limit, id.User, id.Key, !id.Whole
			q.bind(c)
			q.held = true
		}
		if g.paused > q.wall {
			bind(Constraint{Kind: BoundLimitPaused, UntilMs: g.paused % far})
		}
		if n := q.use.gates[id]; reached(g.maxRunning, n) {
			bind(Constraint{Kind: BoundLimitRunning, Value: n, Most: g.maxRunning})
		}
		for i, b := range [...]*bucket{&g.starts, &g.cost} {
			if wait := b.until(1); wait > 0 {
				bind(Constraint{Kind: BoundLimitRate, Resource: [...]string{"starts", "cost"}[i], Value: b.units, Most: b.amount, PeriodMs: b.period,
					UntilMs: min(later(q.wall, wait), MaxInstantMs)})
			}
		}
		if g.paused == far {
			q.start(limitChange(ChangeResumeLimit, id))
			g.paused = 0
		}
		if at := g.admitsAt(); at > q.due {
			wait := limitChange(ChangeWait, id)
			wait.UntilMs = min(at, MaxInstantMs)
			q.start(wait)
		}
	}
}

// StepWait is a running job and the limit for which its next step waits.
type StepWait struct {
	// Job must not be changed.
	Job   *logv1.Job
	Limit Constraint
}

func (i *insight) StepWaits() (list []StepWait) {
	i.claims.Scan(func(_ uint64, c claim) bool {
		if !waitsForStep(c.charges.GetMeter()) {
			return true
		}
		if rec, ok := i.jobs.FindActive(c.job); ok {
			for _, limit := range i.bindsStep(rec.Job) {
				list = append(list, StepWait{rec.Job, limit})
			}
		}
		return true
	})
	return list
}

// bindsStep returns the limit for which a step of a running job waits, if any.
func (f *facts) bindsStep(j *logv1.Job) []Constraint {
	c, _ := f.claims.Get(j.Fence)
	if !waitsForStep(c.charges.GetMeter()) {
		return nil
	}
	_, id := gateAt(j, c.charges.Meter.WaitsAt)
	g, _ := f.gates.Get(&gate{gateID: id})
	g = f.refilled(g, f.wall)
	bound := Constraint{Kind: BoundLimitPaused, Limit: id.Limit, User: id.User, LimitKey: id.Key, PerUser: !id.Whole, UntilMs: g.paused % far}
	if g.paused <= f.wall {
		b, resource := &g.starts, "starts"
		if g.cost.until(1) > b.until(1) || g.cost.amount > 0 && b.until(2) == 0 {
			b, resource = &g.cost, "cost"
		}
		bound.Kind, bound.Resource, bound.UntilMs = BoundLimitRate, resource, min(g.steps.due, MaxInstantMs)
		bound.Value, bound.Most, bound.PeriodMs = b.units, b.amount, b.period
	}
	return []Constraint{bound}
}

// bindLimitHolds notes which earlier jobs of its user hold a limit of the job.
func (q *inquiry) bindLimitHolds() {
	job := boardJob(q.job)
	for _, h := range q.holdsOn(&job) {
		if h.stops && h.Stops(&job) {
			until := min(later(q.wall, max(h.ends-q.lease, 0)), MaxInstantMs)
			q.bind(Constraint{Kind: BoundLimitHeld, Limit: h.Limit, Queue: h.Queue, User: h.User, LimitKey: h.Key, PerUser: h.Limit != "",
				Head: JobID(h.job), UntilMs: until})
			q.start(Change{Kind: ChangeWait, UntilMs: until})
			q.held = true
		}
	}
}

// mayHoldPlaces reports whether a hold on max_running_per_user can change the order of jobs without limits.
func (f *facts) mayHoldPlaces() bool {
	h, some := f.limitHolds.Min()
	return some && h.Limit == ""
}

func limitChange(kind ChangeKind, id gateID) Change {
	return Change{Kind: kind, Limit: id.Limit, User: id.User, LimitKey: id.Key, PerUser: !id.Whole}
}

// raiseLimits lists the limits whose max_running must rise for the job, once these claims have ended.
func (q *inquiry) raiseLimits(ended []*logv1.Job) (changes []Change) {
	for _, id := range namedIn(q.job).gates(q.job.User) {
		n := q.then.gates[id]
		for _, j := range ended {
			if hasGate(j, id) {
				n--
			}
		}
		if reached(q.ownGate(id).maxRunning, n) {
			raise := limitChange(ChangeRaiseLimit, id)
			raise.Value = n + 1
			changes = append(changes, raise)
		}
	}
	return changes
}

func hasGate(j *logv1.Job, id gateID) bool {
	for _, own := range namedIn(j).gates(j.User) {
		if own == id {
			return true
		}
	}
	return false
}

// withFlow completes an assumption: the job's own gates are open, and lines go by their accounts, as
// this lane would charge them.
func (q *inquiry) withFlow(as scheduler.Assumption, lane *candidate) scheduler.Assumption {
	as.Turns, as.Kept = turnsOf{q.m}, q.keptTurns
	if lane.session != nil && q.rules >= formatTurns {
		as.Sized = func(step int64, uses *scheduler.Shape) int64 {
			return slotMs(&logv1.Charges{MilliSlots: lane.session.displaced(lane.name.Lane, uses)}, step)
		}
	}
	as.OpenGate = func(id gateID) bool { return hasGate(q.job, id) }
	as.Share = func(name, user string) (account, floor, step int64) {
		line := scheduler.Line{Name: name}
		a, _ := q.accountOf(line, user)
		return a.used + a.pending, max(a.used+a.pending, q.stateOf(line).floor), q.weighted(user, a.estimate)
	}
	return as
}

// bindsAffinity says until when a lane that has begun to pass cold jobs can pass this one.
func (q *inquiry) bindsAffinity(name *LaneName) []Constraint {
	w, _ := q.warmths.Get(uint64(name.Session))
	affinity := shapeOf(q.job).affinity
	if !q.mayPass(w, affinity, q.job.Queue) {
		return nil
	}
	until := q.waitEnds(w.Bypassing, name.Lane, q.job.Queue)
	at, passed := q.overtaken.Get(q.job.Id)
	if passed {
		until = min(until, max(later(at, q.affinityWait(q.job.Queue)), q.waitEnds(w.Preferring, name.Lane, q.job.Queue)))
	}
	if until <= q.lease || w.Bypassing[name.Lane] == 0 && !passed {
		return nil
	}
	if b, _ := q.passed.Get(q.job.Id); b.session != 0 {
		return nil
	}
	return []Constraint{{Kind: BoundAffinity, Lane: name, Affinity: affinity, UntilMs: later(q.wall, until-q.lease)}}
}
