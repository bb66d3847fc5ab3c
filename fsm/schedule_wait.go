package fsm

import (
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// The lines in which ticks of a schedule wait for an instance of it to end.
const (
	lineBacklog = iota // ticks that are caught up or backfilled, one after another
	lineQueue          // ticks of overlap queue
)

// waitingTick is a tick that waits; the number orders those of a line. Stored by value.
type waitingTick struct {
	schedule, number uint64
	fire             int64
	deadline         int64 // on the wall clock; later than that it is missed; 0: none
	cause            logv1.FireCause
}

func (t waitingTick) line() int {
	if inBacklog(t.cause) {
		return lineBacklog
	}
	return lineQueue
}

// waitingLess orders by schedule, line, number.
func waitingLess(a, b waitingTick) bool {
	if a.schedule != b.schedule {
		return a.schedule < b.schedule
	}
	if a.line() != b.line() {
		return a.line() < b.line()
	}
	return a.number < b.number
}

func (t waitingTick) record() *logv1.WaitingTickRecord {
	return &logv1.WaitingTickRecord{Schedule: t.schedule, Number: t.number, FireMs: t.fire, Cause: t.cause, DeadlineMs: t.deadline}
}

func waitingOf(r *logv1.WaitingTickRecord) waitingTick {
	return waitingTick{schedule: r.GetSchedule(), number: r.GetNumber(), fire: r.GetFireMs(), deadline: r.GetDeadlineMs(), cause: r.GetCause()}
}

// isOver: the tick has waited past its grace.
func (m *machine) isOver(t waitingTick) bool { return t.deadline > 0 && m.wall > t.deadline }

// wait puts a tick at the end of its line, if the state has room for it. A backfill has no deadline.
func (s *scheduleStep) wait(t tick, period int64) {
	if refusal := s.roomToWait(t); refusal != nil {
		s.dropTick(t, logv1.TickReason_TICK_REASON_REFUSED, refusal)
		return
	}
	s.flush()
	w := waitingTick{schedule: s.rec.id, fire: t.fire, cause: t.cause}
	if t.cause != logv1.FireCause_FIRE_CAUSE_BACKFILL {
		w.deadline = s.deadline(t.fire, period)
	}
	s.m.lastTick++
	w.number = s.m.lastTick
	s.m.waiting.Set(w)
	s.m.bytes += waitingTickBytes
	s.live.lines[w.line()]++
}

// roomToWait in the state. What is caught up leaves the last eighth to others: it may be a thousand ticks of each schedule.
// A reserve does that instead, and only for large holders, so that they cannot make others skip runs.
func (s *scheduleStep) roomToWait(t tick) *logv1.Refusal {
	size, owner := int64(waitingTickBytes), s.m.partyOf(nil, s.rec.by, s.rec.def.GetTemplate().GetUser())
	if s.m.settings.GetReservePercent() > 0 {
		return firstOf(s.m.roomFor(owner, int(size)), s.m.checkReserves(owner, &holding{heldOtherBytes: size}))
	}
	if t.cause == logv1.FireCause_FIRE_CAUSE_CATCH_UP {
		size = max(size, s.m.settings.GetMaxStateBytes()/catchUpDivisor)
	}
	return s.m.roomFor(owner, int(size))
}

func (m *machine) dropWaiting(t waitingTick) {
	m.waiting.Delete(t)
	m.bytes -= waitingTickBytes
	m.scheduleLive[t.schedule].lines[t.line()]--
}

// oldestWaiting of a line.
func (m *machine) oldestWaiting(schedule uint64, line int) (oldest waitingTick, ok bool) {
	m.waiting.Ascend(firstOfLine(schedule, line), func(t waitingTick) bool {
		oldest, ok = t, t.schedule == schedule && t.line() == line
		return false
	})
	return oldest, ok
}

// firstOfLine stands before all ticks of a line.
func firstOfLine(schedule uint64, line int) waitingTick {
	if line == lineBacklog {
		return waitingTick{schedule: schedule, cause: logv1.FireCause_FIRE_CAUSE_CATCH_UP}
	}
	return waitingTick{schedule: schedule, cause: logv1.FireCause_FIRE_CAUSE_TICK}
}

// markPump lets the next pump look at a schedule: an instance of it ended, or ticks of it wait, or it was changed.
func (m *machine) markPump(live *scheduleLive) {
	if !live.marked {
		live.marked = true
		m.batch.pump = append(m.batch.pump, live.rec.id)
	}
}

// pumpSchedules starts waiting ticks for which there is room: of the schedules that former batches left over, then of those that were marked, in
// the order in which they were.
func (m *machine) pumpSchedules() {
	if len(m.batch.pump) == 0 && m.stalled.Len() == 0 {
		return
	}
	list := append(m.stalled.Keys(), m.batch.pump...)
	m.batch.pump = m.batch.pump[:0]
	for _, id := range list {
		live := m.scheduleLive[id]
		if live == nil { // deleted since
			continue
		}
		m.pumpSchedule(live)
		if live.startable() {
			m.stalled.Insert(id)
			m.batch.out.More = true
		} else {
			m.stalled.Delete(id)
		}
	}
}

// pumpSchedule starts waiting ticks of one schedule as long as there is room, and drops those that are too late or too soon.
func (m *machine) pumpSchedule(live *scheduleLive) {
	var s *scheduleStep
	for m.batch.pumped < mostPumped && live.startable() {
		if s == nil {
			s = m.step(live)
		}
		t := s.nextWaiting()
		m.dropWaiting(t)
		m.batch.pumped++
		if m.isOver(t) {
			s.dropTick(tick{t.fire, t.cause}, logv1.TickReason_TICK_REASON_GRACE, nil)
		} else {
			s.start(tick{t.fire, t.cause})
		}
	}
	if s != nil {
		s.end()
	}
	live.marked, live.handed = false, false
}

// startable: a waiting tick could start now. Only between a bounded pump and the next is it true at the end of a batch.
func (l *scheduleLive) startable() bool {
	return l.room() > 0 && (l.lines[lineQueue] > 0 || l.lines[lineBacklog] > 0 && l.backlog == 0)
}

// nextWaiting of a startable schedule: of the backlog, unless it runs already, then of the queue. If only one more instance may run, the older of
// both, but the slot that a job of the backlog left goes to the next of the backlog.
func (s *scheduleStep) nextWaiting() waitingTick {
	backlog, hasBacklog := s.m.oldestWaiting(s.rec.id, lineBacklog)
	queued, hasQueued := s.m.oldestWaiting(s.rec.id, lineQueue)
	hasBacklog = hasBacklog && s.live.backlog == 0
	switch {
	case !hasQueued, hasBacklog && (s.live.room() > 1 || s.live.handed || backlog.number < queued.number):
		return backlog
	}
	return queued
}
