package cluster

import (
	"context"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/fairlane-scheduler/fairlane/calendar"
	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/beat"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

const (
	// fireDues and fireWeight bound one Fire, whichever comes first, so that claims and enqueues find
	// room beside it in every batch. With 10,000 schedules due at once, 64 make the last of them two to
	// three times as late; 1,024 make the jobs of others wait six times as long, and save nothing.
	fireDues   = 256
	fireWeight = packCommands / 4
	// fireLook is the longest time between two looks at the clock: it may have been set forward.
	fireLook = time.Second
)

// firing connects the leader's loop that fires schedules with the proposer. One Fire is in flight at a
// time, because the next one depends on its result.
type firing struct {
	ctx  context.Context
	stop context.CancelFunc
	done chan struct{} // closed when the duty has ended; only if it has begun
	// earlier has room for one signal: a schedule may be due before the duty looks again.
	earlier chan struct{}
	// next is the Fire that waits for the next batch. Guarded by leadership.mu.
	next *pending
}

func newFiring(ctx context.Context) firing {
	f := firing{done: make(chan struct{}), earlier: make(chan struct{}, 1)}
	f.ctx, f.stop = context.WithCancel(ctx)
	return f
}

// stopFiring ends the duty and waits for its end: no Fire goes into a batch after this. It may be repeated.
func (l *leadership) stopFiring() {
	l.fires.stop()
	<-l.fires.done
}

// keepFiring says which schedules are due, when they are, until the leadership ends or the node shuts down. What is due is always read from
// the state anew, so an answer that was lost, a change meanwhile and a leader before this one need no care: a Fire that is not of the
// state as it is changes nothing.
func (l *leadership) keepFiring() {
	defer close(l.fires.done)
	d := newDueBook(l.node.log)
	for l.fires.ctx.Err() == nil && !l.node.isClosing() {
		fire, wait := l.nextFire(d)
		if fire == nil {
			l.awaitFire(min(wait, beat.Until(fireLook)))
			continue
		}
		result, err := l.submitFire(fire)
		if err != nil || !d.answered(fire.command.GetFire(), result.GetFire()) {
			l.awaitFire(refusedPause) // nothing came of it: not at once again
		}
	}
}

// nextFire reads what is due now. nil: nothing is, for so long.
func (l *leadership) nextFire(d *dueBook) (fire *pending, wait time.Duration) {
	own := l.node.config.Clock.WallMillis()
	var now int64
	var views []fsm.ScheduleView
	limit := fireDues + len(d.aside) + 1 // those aside leave room for a whole Fire
	l.node.View(func(m *fsm.Machine) {
		replicated, _ := m.Clocks()
		now = max(own, replicated)
		if at, ok := m.NextFire(); ok && at <= later(now, fireLook) {
			views = m.DueSchedules(later(now, fireLook), limit)
		}
	})
	p := d.plan(views, len(views) < limit, now)
	switch {
	case len(p.dues) > 0:
		return newPending(&logv1.Command{Op: &logv1.Command_Fire{Fire: &logv1.Fire{Dues: p.dues}}}), 0
	case !p.whole: // all that were read are aside now, and others may be due behind them
		return nil, 0
	}
	return nil, time.Duration(min(p.next-now, fireLook.Milliseconds())) * time.Millisecond
}

func later(at int64, d time.Duration) int64 { return at + min(d.Milliseconds(), math.MaxInt64-at) }

// awaitFire waits, until something may be due earlier at the most.
func (l *leadership) awaitFire(d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-l.fires.earlier:
	case <-timer.C:
	case <-l.fires.ctx.Done():
	}
}

// submitFire puts a Fire into the next batch and waits for its answer. It has a place of its own there, so a full queue of commands never
// keeps schedules from firing.
func (l *leadership) submitFire(p *pending) (*logv1.Result, error) {
	l.mu.Lock()
	err := l.closed
	if err == nil {
		l.fires.next = p
		poke(l.work)
	}
	l.mu.Unlock()
	if err != nil {
		return nil, err
	}
	select {
	case <-p.answered:
		return p.outcome.result, p.outcome.err
	case <-l.fires.ctx.Done():
		a := l.abandon(p, l.fires.ctx.Err())
		return a.result, a.err
	}
}

// takeFire adds the Fire that waits, at the front, where it leaves a large command alone. The machine runs it after the finishes of the batch
// and before its claims, those of finishes too. While the node shuts down none goes out.
func (l *leadership) takeFire(b *batch) {
	p := l.fires.next
	l.fires.next = nil
	switch {
	case p == nil || p.where == isAnswered:
	case l.node.isClosing():
		l.answer(p, answer{err: ErrShutdown})
	default:
		b.add(p)
		b.riders++
	}
}

// dueBook is what the duty knows of schedules beside the state. Its goroutine alone.
type dueBook struct {
	log   hclog.Logger
	grids grids
	// aside are schedules that cannot be fired as they are; they must not hold up the others. By id.
	aside map[uint64]aside
	// stale are dues that the machine did not take, until the state is read again. By schedule.
	stale map[uint64]*logv1.Due
}

// aside is why a schedule is left, for as long as it has the revision: for ever, or until again.
type aside struct {
	revision uint64
	again    time.Time // zero: never
}

func newDueBook(log hclog.Logger) *dueBook {
	return &dueBook{log: log, grids: make(grids), aside: make(map[uint64]aside), stale: make(map[uint64]*logv1.Due)}
}

// plan is what comes of the schedules that are due.
type plan struct {
	dues []*logv1.Due
	// next is the time of the first schedule that is not due yet; MaxInt64: none is known.
	next int64
	// whole: every schedule that is due was looked at.
	whole bool
}

// plan one Fire from schedules in the order of their times, by which those that do not fit wait for the next. all: there are no others whose time comes
// as soon.
func (d *dueBook) plan(views []fsm.ScheduleView, all bool, now int64) plan {
	p := plan{next: math.MaxInt64, whole: all}
	seen := make(map[uint64]bool, len(d.aside))
	var planned []calendar.Planned
	weight := 0
	for _, v := range views {
		s := v.Record
		if at := s.GetNextMs() + s.GetOffsetMs(); at > now {
			p.next, p.whole = at, true
			break
		}
		seen[s.GetId()] = true
		if d.isAside(s) {
			continue
		}
		due := d.due(s, now)
		if due == nil {
			continue
		}
		weight += weightOf(due)
		if full := len(planned) == fireDues || weight > fireWeight; full && len(planned) > 0 {
			p.whole = false
			break
		}
		planned = append(planned, calendar.Planned{Schedule: s, Due: due})
	}
	slices.SortFunc(planned, calendar.Planned.Compare)
	for _, one := range planned {
		p.dues = append(p.dues, one.Due)
	}
	clear(d.stale)
	if p.whole {
		d.forget(seen)
	}
	return p
}

// forget the schedules aside that are not due any more.
func (d *dueBook) forget(due map[uint64]bool) {
	for id := range d.aside {
		if !due[id] {
			delete(d.aside, id)
		}
	}
}

// isAside: the schedule is left as it is for now.
func (d *dueBook) isAside(s *logv1.ScheduleRecord) bool {
	left, ok := d.aside[s.GetId()]
	return ok && left.revision == s.GetRevision() && (left.again.IsZero() || time.Now().Before(left.again))
}

// due of a schedule whose time has come; nil: it was put aside.
func (d *dueBook) due(s *logv1.ScheduleRecord, now int64) *logv1.Due {
	if old := d.stale[s.GetId()]; old != nil && old.GetRevision() == s.GetRevision() && old.GetFirstMs() == s.GetNextMs() {
		d.leave(s, time.Now().Add(fireLook), "the state machine rejected its due ticks")
		return nil
	}
	grid, err := d.grids.of(s)
	if err != nil {
		d.leave(s, time.Time{}, "this version cannot parse its spec: "+err.Error())
		return nil
	}
	due := calendar.Plan(s, grid, now)
	if due == nil {
		d.leave(s, time.Now().Add(fireLook), "it is due, but its spec has no matching fire time")
	}
	return due
}

// leave a schedule aside. It is said once for each revision.
func (d *dueBook) leave(s *logv1.ScheduleRecord, again time.Time, why string) {
	if left, known := d.aside[s.GetId()]; !known || left.revision != s.GetRevision() {
		d.log.Error("a schedule cannot fire", "schedule", s.GetSchedule().GetName(), "revision", s.GetRevision(), "why", why)
	}
	d.aside[s.GetId()] = aside{revision: s.GetRevision(), again: again}
}

// answered notes what the machine did not take; false: it took nothing.
func (d *dueBook) answered(fire *logv1.Fire, result *logv1.FireResult) (some bool) {
	for i, due := range fire.GetDues() {
		status := logv1.FireStatus_FIRE_STATUS_UNSPECIFIED
		if i < len(result.GetStatuses()) {
			status = result.GetStatuses()[i]
		}
		switch status {
		case logv1.FireStatus_FIRE_STATUS_OK:
			some = true
		case logv1.FireStatus_FIRE_STATUS_STALE:
			d.stale[due.GetSchedule()] = due
		}
	}
	return some
}

// weightOf returns what one due schedule adds to the weight of a Fire.
func weightOf(due *logv1.Due) int {
	fire := &logv1.Fire{Dues: []*logv1.Due{due}}
	weight, _, _, _ := fsm.Queueing(&logv1.Command{Op: &logv1.Command_Fire{Fire: fire}})
	return weight
}

// mostGrids that the leader keeps read.
const mostGrids = 32_768

// AwaitSpecRules returns the error that storing this spec would get because of the cluster's format
// version: a *RulesError, or ErrNotLeader.
func (n *Node) AwaitSpecRules(ctx context.Context, spec string) error {
	l := n.leading.Load()
	if l == nil {
		return ErrNotLeader
	}
	return l.awaitRules(ctx, calendar.FormatVersion(spec))
}

// grids that were read, by what they depend on.
type grids map[calendar.Definition]*calendar.Grid

func (g grids) of(s *logv1.ScheduleRecord) (*calendar.Grid, error) {
	d := calendar.DefinitionOf(s.GetSchedule(), s.GetAnchorMs())
	if grid := g[d]; grid != nil {
		return grid, nil
	}
	grid, err := calendar.Parse(d)
	if err != nil {
		return nil, err
	}
	if len(g) >= mostGrids {
		for old := range g { // any one
			delete(g, old)
			break
		}
	}
	g[d] = grid
	return grid, nil
}

// latenessBounds of the histogram, in milliseconds, inclusive. What is later is in one more bucket.
var latenessBounds = [...]int64{5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000, 30_000, 60_000, 300_000}

const (
	tickResults = int(logv1.TickResult_TICK_RESULT_COALESCED) + 1
	tickReasons = int(logv1.TickReason_TICK_REASON_NEWER) + 1
)

// ticks counts what became of the ticks of schedules in the batches that this node proposed. So over all nodes each counts once, but for the
// ones of a batch whose answer was lost with a leadership.
type ticks struct {
	counts   [tickResults][tickReasons]atomic.Uint64
	lateness [len(latenessBounds) + 1]atomic.Uint64
	lateMs   atomic.Int64
}

// TickCount is how many ticks had one outcome.
type TickCount struct {
	Result logv1.TickResult
	Reason logv1.TickReason
	Count  uint64
}

// TickStats is what this node saw, since it started, while it led.
type TickStats struct {
	// Counts of the outcomes that there were. A trigger and a backfill count too, under their reasons.
	Counts []TickCount
	// Late counts the fires of the grid by lateness: Late[i] was at most LateBounds[i] ms late and later than the bound before; the last of
	// Late has no bound.
	LateBounds []int64
	Late       []uint64
	// LateSumMs is the lateness of all of them together.
	LateSumMs int64
}

// TickStats of this node.
func (n *Node) TickStats() TickStats {
	s := TickStats{LateBounds: latenessBounds[:], LateSumMs: n.ticks.lateMs.Load()}
	for result := range n.ticks.counts {
		for reason := range n.ticks.counts[result] {
			if count := n.ticks.counts[result][reason].Load(); count > 0 {
				s.Counts = append(s.Counts, TickCount{logv1.TickResult(result), logv1.TickReason(reason), count})
			}
		}
	}
	for i := range n.ticks.lateness {
		s.Late = append(s.Late, n.ticks.lateness[i].Load())
	}
	return s
}

// watchTicks counts the ticks of an applied batch, and tells the duty to fire of changes that may bring one forward.
func (l *leadership) watchTicks(outcome *fsm.Outcome) {
	for i := range outcome.Events {
		switch e := &outcome.Events[i]; {
		case e.Kind == fsm.ScheduleChanged:
			poke(l.fires.earlier)
		case e.Tick != nil:
			l.node.ticks.count(e.Tick)
		}
	}
}

func (t *ticks) count(tick *logv1.TickRecord) {
	result, reason := int(tick.GetResult()), int(tick.GetReason())
	if result >= tickResults || reason >= tickReasons {
		return
	}
	t.counts[result][reason].Add(uint64(max(tick.GetCount(), 1)))
	switch tick.GetReason() {
	case logv1.TickReason_TICK_REASON_ON_TIME, logv1.TickReason_TICK_REASON_CAUGHT_UP:
		late := max(tick.GetLateMs(), 0)
		bucket := 0
		for bucket < len(latenessBounds) && late > latenessBounds[bucket] {
			bucket++
		}
		t.lateness[bucket].Add(1)
		t.lateMs.Add(late)
	}
}
