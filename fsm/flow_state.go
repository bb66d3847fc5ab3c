package fsm

import (
	"errors"
	"fmt"

	"github.com/tidwall/btree"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// This file has the state of flow control, and how a snapshot holds it.

type flowFacts struct {
	limitDefs *btree.Map[string, *logv1.LimitRecord]
	overrides *btree.BTreeG[*override]
	gates     *btree.BTreeG[*gate]
	lines     *btree.BTreeG[lineState]
	accounts  *btree.BTreeG[account]
	warmths   *btree.Map[uint64, *warmth] // by session

	overtaken  *btree.Map[uint64, int64] // by pending job: when on the lease clock that first happened
	limitHolds *btree.BTreeG[limitHold]
	refusals   *btree.BTreeG[refusals]
}

func emptyFlowFacts() flowFacts {
	return flowFacts{new(btree.Map[string, *logv1.LimitRecord]), newTree(overrideLess), newTree(gateLess), newTree(lineLess),
		newTree(accountLess), new(btree.Map[uint64, *warmth]), new(btree.Map[uint64, int64]), newTree(limitHoldLess), newTree(refusalsLess)}
}

func (f *flowFacts) copy() flowFacts {
	return flowFacts{f.limitDefs.Copy(), f.overrides.Copy(), f.gates.Copy(), f.lines.Copy(), f.accounts.Copy(), f.warmths.Copy(),
		f.overtaken.Copy(), f.limitHolds.Copy(), f.refusals.Copy()}
}

type flowDerived struct {
	gateLive    map[gateID]*gateLive
	limitLive   map[string]*limitLive
	keyUse      keyUse
	gateDues    *btree.BTreeG[*gate]
	staleLimits *btree.Set[string] // those with gates that may have former numbers
	warmWorkers *btree.BTreeG[warmWorker]

	overtakenOrder *btree.BTreeG[overtakenJob]
	limitHoldDues  *btree.BTreeG[limitHold]
	waiters        stepWaiters
}

func emptyFlowDerived() flowDerived {
	return flowDerived{map[gateID]*gateLive{}, map[string]*limitLive{}, newKeyUse(), newTree(gateDueLess), new(btree.Set[string]),
		newTree(warmWorkerLess), newTree(overtakenJobLess), newTree(limitHoldDueLess), newStepWaiters()}
}

func (f *flowFacts) write(e *encoder) {
	f.limitDefs.Scan(func(_ string, def *logv1.LimitRecord) bool { return e.frame(kindLimit, def) })
	f.overrides.Scan(func(o *override) bool { return e.frame(kindOverride, o) })
	f.gates.Scan(func(g *gate) bool {
		pausedBy, pausedByJob := g.pausedBy()
		return e.frame(kindGate, &logv1.GateRecord{Limit: g.Limit, Target: targetOf(g.gateID), By: g.by, MaxRunning: g.maxRunning,
			Starts: g.starts.record(), Cost: g.cost.record(), FilledMs: g.filled, PausedUntilMs: g.paused, Closed: g.closed, ChangedMs: g.changed,
			StepsDueMs: g.steps.due, StepsQueue: g.steps.queue, StepsPassed: g.steps.passed, TakerSession: uint64(g.taker.Session), TakerLane: g.taker.Lane,
			ForgivenStarts: g.forgivenStarts, ForgivenCost: g.forgivenCost,
			DueMs: g.due, TotalStarts: g.totalStarts, TotalCost: g.totalCost, TakenMs: g.taken, PausedBy: pausedBy, PausedByJob: pausedByJob})
	})
	f.lines.Scan(func(l lineState) bool {
		return e.frame(kindLine, &logv1.LineRecord{Line: l.line.Name, Limit: l.line.Limit, Floor: l.floor, Turn: l.turn})
	})
	f.accounts.Scan(func(a account) bool {
		return e.frame(kindAccount, &logv1.AccountRecord{User: a.user, Line: a.line.Name, Limit: a.line.Limit, Used: a.used, Pending: a.pending,
			Remainder: a.remainder, EstimateMs: a.estimate, Window: a.window, WindowMs: a.windowMs, PreviousMs: a.previousMs})
	})
	f.warmths.Scan(func(_ uint64, w *warmth) bool { return e.frame(kindWarm, w) })
}

// writeWaits writes the records of format version 9, which follow those of dependencies.
func (f *flowFacts) writeWaits(e *encoder) {
	f.overtaken.Scan(func(job uint64, at int64) bool {
		return e.frame(kindOvertaken, &logv1.OvertakenRecord{Job: job, PassedMs: at})
	})
	f.limitHolds.Scan(func(h limitHold) bool { return e.frame(kindLimitHold, h.record()) })
}

func (b *bucket) record() *logv1.BucketRecord {
	if b.amount == 0 {
		return nil
	}
	return &logv1.BucketRecord{Amount: b.amount, PeriodMs: b.period, Burst: b.burst, Units: b.units, Fraction: b.fraction}
}

func bucketOf(r *logv1.BucketRecord) bucket {
	return bucket{amount: r.GetAmount(), period: r.GetPeriodMs(), burst: r.GetBurst(), units: r.GetUnits(), fraction: r.GetFraction()}
}

// loadFlow stores one record of flow control.
func (f *flowFacts) loadFlow(k kind, body []byte) error {
	switch k {
	case kindLimit:
		r, err := decode(body, &logv1.LimitRecord{})
		f.limitDefs.Load(r.GetName(), r)
		return err
	case kindOverride:
		r, err := decode(body, &override{})
		f.overrides.Load(r)
		return err
	case kindGate:
		r, err := decode(body, &logv1.GateRecord{})
		f.gates.Load(&gate{gateID: targetGate(r.GetLimit(), r.GetTarget()), by: r.GetBy(), maxRunning: r.GetMaxRunning(),
			starts: bucketOf(r.GetStarts()), cost: bucketOf(r.GetCost()), filled: r.GetFilledMs(), paused: r.GetPausedUntilMs(),
			steps:  stepTurns{r.GetStepsDueMs(), r.GetStepsQueue(), r.GetStepsPassed()},
			closed: r.GetClosed(), changed: r.GetChangedMs(), due: r.GetDueMs(), totalStarts: r.GetTotalStarts(), totalCost: r.GetTotalCost(),
			forgivenStarts: r.GetForgivenStarts(), forgivenCost: r.GetForgivenCost(),
			taken: r.GetTakenMs(), pauser: pauserOf(r.GetPausedBy(), r.GetPausedByJob()), taker: LaneRef{SessionID(r.GetTakerSession()), r.GetTakerLane()}})
		return err
	case kindLine:
		r, err := decode(body, &logv1.LineRecord{})
		f.lines.Load(lineState{line: scheduler.Line{Name: r.GetLine(), Limit: r.GetLimit()}, floor: r.GetFloor(), turn: r.GetTurn()})
		return err
	case kindAccount:
		r, err := decode(body, &logv1.AccountRecord{})
		f.accounts.Load(account{user: r.GetUser(), line: scheduler.Line{Name: r.GetLine(), Limit: r.GetLimit()}, used: r.GetUsed(),
			pending: r.GetPending(), remainder: r.GetRemainder(), estimate: r.GetEstimateMs(), window: r.GetWindow(), windowMs: r.GetWindowMs(),
			previousMs: r.GetPreviousMs()})
		return err
	case kindWarm:
		r, err := decode(body, &warmth{})
		f.warmths.Load(r.GetSession(), r)
		return err
	case kindOvertaken:
		r, err := decode(body, &logv1.OvertakenRecord{})
		f.overtaken.Load(r.GetJob(), r.GetPassedMs())
		return err
	case kindRefusals:
		r, err := decode(body, &logv1.RefusalsRecord{})
		f.refusals.Load(refusalsOf(r))
		return err
	case kindLimitHold:
		r, err := decode(body, &logv1.LimitHoldRecord{})
		f.limitHolds.Load(limitHoldOf(r))
		return err
	}
	return fmt.Errorf("a record has the unknown kind %d", k)
}

// rebuildFlow makes what is derived of limits and warm workers. Sessions are there, and jobs come later.
func (m *machine) rebuildFlow() (err error) {
	for _, def := range m.limitDefs.Values() {
		if def.Stale != nil {
			m.staleLimits.Insert(def.GetName())
		}
	}
	m.gates.Scan(func(g *gate) bool {
		if !g.Whole && m.limitLive[g.Limit] == nil {
			err = fmt.Errorf("the limit %q has a key but no state", g.Limit)
			return false
		}
		m.enlistGate(g)
		return true
	})
	m.rebuildTurns()
	m.overtaken.Scan(func(job uint64, at int64) bool { m.enlistOvertaken(job, at); return true })
	m.limitHolds.Scan(func(h limitHold) bool {
		if m.board.SetHold(h.Hold, h.stops); h.due != 0 {
			m.limitHoldDues.Set(h)
		}
		return true
	})
	for _, w := range m.warmths.Values() {
		if m.live[w.GetSession()] == nil {
			return errors.New("a worker with affinities has no session")
		}
		m.setWarmth(w.GetSession(), w)
	}
	return err
}

// checkGatesOf refuses an unfinished job whose limits were not stored as withLimits returns them, or lack a gate.
func (m *machine) checkGatesOf(j *logv1.Job) error {
	n, gates := namedIn(j), 0
	for per, id := range n.gates(j.User) {
		if gates++; m.gateLive[id] == nil || m.settingsOfLimit(id.Limit).GetPer() != perCluster+logv1.LimitPer(per) {
			return fmt.Errorf("job %d names the limit %q, which has no such state", j.Id, id.Limit)
		}
	}
	if gates == 0 || (n.key == "") != (n.limits[scheduler.PerKey] == "") {
		return fmt.Errorf("the limits of job %d cannot be read", j.Id)
	}
	return nil
}
