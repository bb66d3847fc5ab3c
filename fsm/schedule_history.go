package fsm

import (
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

var droppedResults = [...]logv1.TickResult{
	logv1.TickReason_TICK_REASON_GRACE:         logv1.TickResult_TICK_RESULT_MISSED,
	logv1.TickReason_TICK_REASON_BACKLOG_FULL:  logv1.TickResult_TICK_RESULT_MISSED,
	logv1.TickReason_TICK_REASON_MAX_INSTANCES: logv1.TickResult_TICK_RESULT_SKIPPED,
	logv1.TickReason_TICK_REASON_LINE_FULL:     logv1.TickResult_TICK_RESULT_SKIPPED,
	logv1.TickReason_TICK_REASON_CATCH_UP_SKIP: logv1.TickResult_TICK_RESULT_SKIPPED,
	logv1.TickReason_TICK_REASON_PAUSED:        logv1.TickResult_TICK_RESULT_SKIPPED,
	logv1.TickReason_TICK_REASON_EDITED:        logv1.TickResult_TICK_RESULT_SKIPPED,
	logv1.TickReason_TICK_REASON_MIN_INTERVAL:  logv1.TickResult_TICK_RESULT_SKIPPED,
	logv1.TickReason_TICK_REASON_REFUSED:       logv1.TickResult_TICK_RESULT_SKIPPED,
	logv1.TickReason_TICK_REASON_NEWER:         logv1.TickResult_TICK_RESULT_COALESCED,
}

// TickResult is what became of a tick for this reason; unspecified if there is no such reason.
func TickResult(why logv1.TickReason) logv1.TickResult {
	switch {
	case why < logv1.TickReason_TICK_REASON_ON_TIME || why > logv1.TickReason_TICK_REASON_NEWER:
		return logv1.TickResult_TICK_RESULT_UNSPECIFIED
	case why <= logv1.TickReason_TICK_REASON_TRIGGER:
		return logv1.TickResult_TICK_RESULT_FIRED
	}
	return droppedResults[why]
}

// dropTick says that a tick does not run. One of a backfill is no tick of the grid, so only its record shows it.
func (s *scheduleStep) dropTick(t tick, why logv1.TickReason, refusal *logv1.Refusal) {
	if t.cause != logv1.FireCause_FIRE_CAUSE_BACKFILL {
		s.count(why, 1)
	}
	s.gather(&logv1.TickRecord{Result: droppedResults[why], Reason: why, FirstMs: t.fire, LastMs: t.fire, Count: 1, Refusal: refusal})
}

// dropTicks says that so many times of the grid do not run.
func (s *scheduleStep) dropTicks(why logv1.TickReason, first, last, count int64, more bool) {
	s.count(why, count)
	s.gather(&logv1.TickRecord{Result: droppedResults[why], Reason: why, FirstMs: first, LastMs: last, Count: count, More: more})
}

// passed are the times that an edit or a resume leaves behind.
func (s *scheduleStep) passed(p *logv1.Passed, why logv1.TickReason) {
	if p.GetCount() > 0 {
		s.dropTicks(why, p.GetFirstMs(), p.GetLastMs(), p.GetCount(), p.GetMore())
		s.rec.taken = p.GetLastMs()
	}
}

func (s *scheduleStep) count(why logv1.TickReason, n int64) {
	switch droppedResults[why] {
	case logv1.TickResult_TICK_RESULT_MISSED:
		s.rec.totals.missed += uint64(n)
	case logv1.TickResult_TICK_RESULT_SKIPPED:
		s.rec.totals.skipped += uint64(n)
	case logv1.TickResult_TICK_RESULT_COALESCED:
		s.rec.totals.coalesced += uint64(n)
	}
}

// gather joins the record with the open one, if they say the same.
func (s *scheduleStep) gather(t *logv1.TickRecord) {
	if o := s.open; o != nil && o.Result == t.Result && o.Reason == t.Reason {
		o.FirstMs, o.LastMs = min(o.FirstMs, t.FirstMs), max(o.LastMs, t.LastMs)
		o.Count += t.Count
		o.More = o.More || t.More
		return
	}
	s.flush()
	s.open = t
}

// flush writes the open record.
func (s *scheduleStep) flush() {
	if t := s.open; t != nil {
		s.open = nil
		t.LateMs = s.late(t.LastMs)
		s.write(t, nil)
	}
}

func (m *machine) keptTicks() int {
	if m.isPressed() {
		return fewTicks
	}
	return mostTicks
}

func tickLess(a, b *logv1.TickRecord) bool {
	return a.Schedule < b.Schedule || a.Schedule == b.Schedule && a.Number < b.Number
}

func tickBytes(t *logv1.TickRecord) int64 {
	n := tickOverhead
	for _, p := range t.GetRefusal().GetParams() {
		n += tickParamOverhead + len(p.GetKey()) + len(p.GetValue())
	}
	return int64(n)
}

var tickEvents = [...]EventKind{
	logv1.TickResult_TICK_RESULT_FIRED:     ScheduleFired,
	logv1.TickResult_TICK_RESULT_MISSED:    ScheduleMissed,
	logv1.TickResult_TICK_RESULT_SKIPPED:   ScheduleSkipped,
	logv1.TickResult_TICK_RESULT_COALESCED: ScheduleCoalesced,
}

// write completes a record, stores it and tells about it; j is the job of a fire. The record becomes the machine's own.
func (s *scheduleStep) write(t *logv1.TickRecord, j *logv1.Job) {
	m := s.m
	t.Schedule, t.AtMs, t.Index = s.rec.id, m.wall, m.index
	if last := s.live.newest; repeats(last, t) {
		t.Number = last.Number
		m.replaceTick(s.live, last, extended(last, t))
	} else {
		m.lastTick++
		t.Number = m.lastTick
		m.addTick(s.live, t)
	}
	e := Event{Kind: tickEvents[t.Result], Schedule: s.rec.name(), User: s.old.def.GetTemplate().GetUser(), Tick: t} // an edit may give the others to somebody else
	if j != nil {
		e.Job, e.Queue = JobID(t.Job), j.Queue
	}
	m.event(e)
}

// repeats: what a schedule that ticks often says again and again goes into the record that says it, else it would wash out the others. A time that
// is older than those of the record does not: its range would not show it.
func repeats(last, t *logv1.TickRecord) bool {
	if last == nil || last.Result != t.Result || last.Reason != t.Reason || t.FirstMs <= last.LastMs {
		return false
	}
	switch t.Reason {
	case logv1.TickReason_TICK_REASON_MIN_INTERVAL, logv1.TickReason_TICK_REASON_MAX_INSTANCES, logv1.TickReason_TICK_REASON_LINE_FULL:
		return true
	case logv1.TickReason_TICK_REASON_REFUSED:
		return last.GetRefusal().GetReason() == t.GetRefusal().GetReason()
	}
	return false
}

// extended is a record that holds both. A record is never changed, so it is a new one with the number of the first.
func extended(a, b *logv1.TickRecord) *logv1.TickRecord {
	return &logv1.TickRecord{Schedule: a.Schedule, Number: a.Number, Result: a.Result, Reason: a.Reason, FirstMs: min(a.FirstMs, b.FirstMs),
		LastMs: b.LastMs, Count: a.Count + b.Count, More: a.More || b.More, AtMs: b.AtMs, Index: b.Index, LateMs: b.LateMs,
		Refusal: b.Refusal}
}

// addTick keeps the number of records in its bound.
func (m *machine) addTick(live *scheduleLive, t *logv1.TickRecord) {
	m.ticks.Set(t)
	m.bytes += tickBytes(t)
	live.ticks++
	live.newest = t
	for live.ticks > m.keptTicks() {
		m.dropOldestTick(t.Schedule)
	}
}

func (m *machine) replaceTick(live *scheduleLive, old, t *logv1.TickRecord) {
	m.ticks.Set(t)
	m.bytes += tickBytes(t) - tickBytes(old)
	live.newest = t
}

// dropOldestTick forgets one record of a schedule that has some.
func (m *machine) dropOldestTick(schedule uint64) {
	var oldest *logv1.TickRecord
	m.ticks.Ascend(&logv1.TickRecord{Schedule: schedule}, func(t *logv1.TickRecord) bool {
		oldest = t
		return false
	})
	if oldest == nil || oldest.Schedule != schedule {
		panic("broken invariant: a schedule has fewer tick records than are counted")
	}
	m.ticks.Delete(oldest)
	m.bytes -= tickBytes(oldest)
	live := m.scheduleLive[schedule]
	if live.ticks--; live.ticks == 0 {
		live.newest = nil
	}
}

// MissedTimes of a schedule that is not paused.
type MissedTimes struct {
	Schedule *logv1.Schedule
	// Tick is the newest that was missed.
	Tick *logv1.TickRecord
	// Count of all times that were missed since the instant asked for, and at least those of Tick.
	Count int64
	// GoesOn: something else became of a newer time.
	GoesOn bool
}

func (i *insight) Missed(sinceMs int64, owned func(user string) bool) (list []MissedTimes) {
	i.schedules.Scan(func(_ string, rec *scheduleRec) bool {
		if rec.paused || rec.totals.missed == 0 || owned != nil && !owned(rec.def.GetTemplate().GetUser()) {
			return true
		}
		found := MissedTimes{Schedule: rec.def}
		i.ticks.Descend(&logv1.TickRecord{Schedule: rec.id, Number: ^uint64(0)}, func(t *logv1.TickRecord) bool {
			missed := t.Result == logv1.TickResult_TICK_RESULT_MISSED
			switch {
			case t.Schedule != rec.id || t.AtMs < sinceMs && (!missed || found.Tick != nil || found.GoesOn):
				return false
			case !missed:
				found.GoesOn = found.GoesOn || found.Tick == nil
				return true
			case found.Tick == nil:
				found.Tick = t
			}
			found.Count += t.Count
			return true
		})
		if found.Tick != nil {
			list = append(list, found)
		}
		return true
	})
	return list
}
