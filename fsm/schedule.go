package fsm

import (
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// scheduleRec is a schedule as it is stored. Neither it nor what it points to is ever changed.
type scheduleRec struct {
	id       uint64
	def      *logv1.Schedule // as it was put
	revision uint64          // at least 1; every edit, pause and resume raises it
	paused   bool
	offset   int64 // of every fire from the grid
	anchor   int64 // of the grid; the machine only keeps it
	next     int64 // on the grid; 0: none is to come; else next > taken
	taken    int64 // newest grid time that is over; 0: none is
	created  int64
	changed  int64
	totals   scheduleTotals
	by       string // the viewer, client or worker key that put it last; empty before rules 8

	lastStart, lastEnd int64
	lastJob            uint64 // claimed last
	lastState          logv1.State
	failedInARow       uint64 // 0 before rules 8
}

// scheduleTotals since the schedule was made: fired + missed + skipped + coalesced + waiting ticks that are no backfill = grid times that
// are over. Lateness is that of the fired ones.
type scheduleTotals struct {
	fired, missed, skipped, coalesced uint64
	triggered, backfilled             uint64
	lastLate, sumLate, mostLate       int64
}

// scheduleLive is derived from the jobs, waiting ticks and tick records of a schedule.
type scheduleLive struct {
	rec       *scheduleRec      // the stored one
	instances int               // its jobs that are not over: not final, or with a claim that lives
	backlog   uint64            // the one of these that was caught up or backfilled; 0: none
	lines     [2]int            // waiting ticks by line
	ticks     int               // tick records
	newest    *logv1.TickRecord // of them; nil: none
	marked    bool              // the pump of this batch looks at it
	handed    bool              // the slot of a backlog job became free: the next of the backlog gets it
}

func (r *scheduleRec) name() string { return r.def.GetName() }

// fires is when the next fire is due; false: none is, or it is paused.
func (r *scheduleRec) fires() (at int64, ok bool) { return r.next + r.offset, r.next != 0 && !r.paused }

func (r *scheduleRec) most() int { return int(r.def.GetMaxInstances()) }

// room is how many instances more may start.
func (l *scheduleLive) room() int { return l.rec.most() - l.instances }

// record is what a snapshot holds, and what reads show.
func (r *scheduleRec) record() *logv1.ScheduleRecord {
	t := &r.totals
	return &logv1.ScheduleRecord{Id: r.id, Schedule: r.def, Revision: r.revision, Paused: r.paused, OffsetMs: r.offset, AnchorMs: r.anchor,
		NextMs: r.next, TakenMs: r.taken, CreatedMs: r.created, ChangedMs: r.changed, LastStartMs: r.lastStart, LastEndMs: r.lastEnd, LastJob: r.lastJob,
		By: r.by, FailedInARow: r.failedInARow, LastState: r.lastState, Totals: &logv1.ScheduleTotals{Fired: t.fired, Missed: t.missed, Skipped: t.skipped, Coalesced: t.coalesced,
			Triggered: t.triggered, Backfilled: t.backfilled, LastLateMs: t.lastLate, SumLateMs: t.sumLate, MostLateMs: t.mostLate}}
}

func scheduleOf(r *logv1.ScheduleRecord) *scheduleRec {
	t := r.GetTotals()
	return &scheduleRec{id: r.GetId(), def: r.GetSchedule(), revision: r.GetRevision(), paused: r.GetPaused(), offset: r.GetOffsetMs(),
		anchor: r.GetAnchorMs(), next: r.GetNextMs(), taken: r.GetTakenMs(), created: r.GetCreatedMs(), changed: r.GetChangedMs(), lastStart: r.GetLastStartMs(),
		lastEnd: r.GetLastEndMs(), lastJob: r.GetLastJob(), lastState: r.GetLastState(), by: r.GetBy(), failedInARow: r.GetFailedInARow(), totals: scheduleTotals{fired: t.GetFired(),
			missed: t.GetMissed(), skipped: t.GetSkipped(), coalesced: t.GetCoalesced(), triggered: t.GetTriggered(), backfilled: t.GetBackfilled(),
			lastLate: t.GetLastLateMs(), sumLate: t.GetSumLateMs(), mostLate: t.GetMostLateMs()}}
}

// size is what the schedule counts in the bytes of the state, without its ticks.
func (r *scheduleRec) size() int64 { return scheduleBytes(r.def) }

func scheduleBytes(s *logv1.Schedule) int64 {
	t := s.GetTemplate()
	return scheduleOverhead + jobstore.JobBytes(&logv1.Job{Kind: t.GetKind(), Queue: queueName(t), User: t.GetUser(), Payload: t.GetPayload(),
		Labels: t.GetLabels(), Limits: t.GetLimits()}) + int64(2*len(s.GetName())+len(s.GetSpec())+len(s.GetZone())+len(s.GetGroup())+
		len(s.GetDescription())+len(t.GetCoordinator()))
}

// storeSchedule puts the record in place of the old one (nil: a new schedule), and keeps the bytes and the indexes.
func (m *machine) storeSchedule(old, rec *scheduleRec) {
	m.schedules.Set(rec.name(), rec)
	if old == nil {
		m.enlistSchedule(rec)
		m.ledger.countSchedule(rec, 1)
		return
	}
	live := m.scheduleLive[rec.id]
	live.rec = rec
	m.countPaused(old, -1)
	m.countPaused(rec, 1)
	if old.next != rec.next || old.offset != rec.offset || old.paused != rec.paused {
		m.indexFire(old, false)
		m.indexFire(rec, true)
	}
	if old.def != rec.def {
		m.indexTemplate(old, false)
		m.indexTemplate(rec, true)
		m.bytes += rec.size() - old.size()
		m.ledger.countSchedule(old, -1)
		m.ledger.countSchedule(rec, 1)
	}
}

// enlistSchedule builds the derived parts of a schedule that has neither instances nor ticks.
func (m *machine) enlistSchedule(rec *scheduleRec) {
	m.scheduleLive[rec.id] = &scheduleLive{rec: rec}
	m.countPaused(rec, 1)
	m.indexFire(rec, true)
	m.indexTemplate(rec, true)
	m.bytes += rec.size()
}

func (m *machine) countPaused(rec *scheduleRec, by int) {
	if rec.paused {
		m.pausedSchedules += by
	}
}

func (m *machine) indexFire(rec *scheduleRec, in bool) {
	at, ok := rec.fires()
	switch {
	case !ok:
	case in:
		m.fires.Set(nameStamp{at, rec.name()})
	default:
		m.fires.Delete(nameStamp{at, rec.name()})
	}
}

// indexTemplate counts the schedule for the queue and the coordinator that its template names.
func (m *machine) indexTemplate(rec *scheduleRec, in bool) {
	queue, coordinator := queueName(rec.def.GetTemplate()), rec.def.GetTemplate().GetCoordinator()
	if in {
		m.schedulesOf[queue]++
		if coordinator != "" {
			m.addMember(coordinator, rec.name())
		}
		return
	}
	if m.schedulesOf[queue]--; m.schedulesOf[queue] == 0 {
		delete(m.schedulesOf, queue)
	}
	if coordinator != "" {
		m.removeMember(coordinator, rec.name())
	}
}

// dropSchedule forgets a schedule, its waiting ticks and its tick records: at most 1,164 of them. Its jobs stay.
func (m *machine) dropSchedule(rec *scheduleRec) {
	m.schedules.Delete(rec.name())
	m.countPaused(rec, -1)
	m.indexFire(rec, false)
	m.indexTemplate(rec, false)
	m.bytes -= rec.size()
	m.ledger.countSchedule(rec, -1)
	for line := range m.scheduleLive[rec.id].lines {
		for {
			t, ok := m.oldestWaiting(rec.id, line)
			if !ok {
				break
			}
			m.dropWaiting(t)
		}
	}
	for m.scheduleLive[rec.id].ticks > 0 {
		m.dropOldestTick(rec.id)
	}
	m.stalled.Delete(rec.id)
	delete(m.scheduleLive, rec.id)
}

// instanceBegins counts a job that a schedule made, if it still exists. The caller stores the job.
func (m *machine) instanceBegins(j *logv1.Job) {
	live := m.scheduleLive[j.ScheduleId]
	if live == nil {
		return
	}
	live.instances++
	if inBacklog(j.FireCause) {
		live.backlog = j.Id
	}
}

// instanceEnds follows when a job of a schedule is final and its claim has ended: the schedule may start another one.
func (m *machine) instanceEnds(j *logv1.Job) {
	live := m.scheduleLive[j.ScheduleId]
	if live == nil {
		return
	}
	live.instances--
	if live.backlog == j.Id {
		live.backlog, live.handed = 0, true
	}
	rec := *live.rec
	rec.lastEnd, rec.lastState = m.wall, j.State
	if j.State == succeeded {
		rec.failedInARow = 0
	} else if j.State != cancelled && m.rules >= 8 {
		rec.failedInARow++
	}
	m.storeSchedule(live.rec, &rec)
	m.markPump(live)
}

// instanceClaimed notes the start of a job of a schedule.
func (m *machine) instanceClaimed(j *logv1.Job) {
	live := m.scheduleLive[j.ScheduleId]
	if live == nil {
		return
	}
	rec := *live.rec
	rec.lastStart, rec.lastJob = m.wall, j.Id
	m.storeSchedule(live.rec, &rec)
}

// inBacklog: runs of this cause go one after another, and count as one instance together.
func inBacklog(c logv1.FireCause) bool {
	return c == logv1.FireCause_FIRE_CAUSE_CATCH_UP || c == logv1.FireCause_FIRE_CAUSE_BACKFILL
}

// ScheduleView is a schedule as it is now. Nothing that it points to must be changed.
type ScheduleView struct {
	// Record is what a snapshot holds of it.
	Record *logv1.ScheduleRecord
	// Instances are its jobs that are not over: not final, or with a claim that still lives.
	Instances int
	// Waiting ticks.
	Waiting int
}

func (l *scheduleLive) view() ScheduleView {
	return ScheduleView{Record: l.rec.record(), Instances: l.instances, Waiting: l.lines[lineBacklog] + l.lines[lineQueue]}
}

func (m *machine) Schedule(name string) (ScheduleView, bool) {
	rec, ok := m.schedules.Get(name)
	if !ok {
		return ScheduleView{}, false
	}
	return m.scheduleLive[rec.id].view(), true
}

func (i *insight) Instances(name string, limit int) (list []*logv1.Job) {
	schedule, ok := i.schedules.Get(name)
	if !ok || limit < 1 {
		return nil
	}
	claimed := make(map[uint64]bool)
	i.claims.Scan(func(_ uint64, c claim) bool {
		if rec, ok := i.jobs.Find(c.job); ok && rec.Job.ScheduleId == schedule.id {
			list, claimed[c.job] = append(list, i.jobs.Whole(rec)), true
		}
		return len(list) < limit
	})
	looked := 0
	i.jobs.Down(0, i.lastJob, true, false, func(rec *jobRec) bool {
		if looked++; len(list) >= limit || looked > mostScanned {
			return false
		}
		if rec.Job.ScheduleId == schedule.id && !claimed[rec.Job.Id] {
			mine, _ := i.jobs.Find(rec.Job.Id)
			list = append(list, i.jobs.Whole(mine))
		}
		return true
	})
	return list
}

func (m *machine) Schedules(prefix, group, after string, limit int) (list []ScheduleView, next string) {
	return m.OwnSchedules(nil, prefix, group, after, limit)
}

func (m *machine) OwnSchedules(owned func(user string) bool, prefix, group, after string, limit int) (list []ScheduleView, next string) {
	m.schedules.Ascend(max(prefix, after), func(name string, rec *scheduleRec) bool {
		switch {
		case name == after:
			return true
		case !strings.HasPrefix(name, prefix):
			return false
		case group != "" && rec.def.GetGroup() != group, owned != nil && !owned(rec.def.GetTemplate().GetUser()):
			return true
		case len(list) >= max(limit, 1):
			next = list[len(list)-1].Record.GetSchedule().GetName()
			return false
		}
		list = append(list, m.scheduleLive[rec.id].view())
		return true
	})
	return list, next
}

func (m *machine) Ticks(name string, before uint64, limit int) (list []*logv1.TickRecord, next uint64, known bool) {
	rec, ok := m.schedules.Get(name)
	if !ok {
		return nil, 0, false
	}
	m.ticks.Descend(&logv1.TickRecord{Schedule: rec.id, Number: before - 1}, func(t *logv1.TickRecord) bool { // 0 - 1 is the highest
		if t.Schedule != rec.id {
			return false
		}
		if len(list) >= max(limit, 1) {
			next = list[len(list)-1].Number
			return false
		}
		list = append(list, t)
		return true
	})
	return list, next, true
}

func (m *machine) WaitingTicks(name string, limit int) []*logv1.WaitingTickRecord {
	rec, ok := m.schedules.Get(name)
	if !ok {
		return nil
	}
	var lines [2][]waitingTick
	for line := range lines {
		m.waiting.Ascend(firstOfLine(rec.id, line), func(t waitingTick) bool {
			if t.schedule != rec.id || t.line() != line || len(lines[line]) >= limit {
				return false
			}
			lines[line] = append(lines[line], t)
			return true
		})
	}
	var out []*logv1.WaitingTickRecord
	for a, b := lines[lineBacklog], lines[lineQueue]; len(out) < limit && len(a)+len(b) > 0; {
		if len(b) == 0 || len(a) > 0 && a[0].number < b[0].number {
			out, a = append(out, a[0].record()), a[1:]
		} else {
			out, b = append(out, b[0].record()), b[1:]
		}
	}
	return out
}

func (m *machine) DueSchedules(nowMs int64, limit int) (list []ScheduleView) {
	m.fires.Scan(func(f nameStamp) bool {
		if f.at > nowMs || len(list) >= limit {
			return false
		}
		rec, _ := m.schedules.Get(f.name)
		list = append(list, m.scheduleLive[rec.id].view())
		return true
	})
	return list
}

func (m *machine) NextFire() (atMs int64, ok bool) {
	first, ok := m.fires.Min()
	return first.at, ok
}

func (m *machine) ScheduleCount() (schedules, paused int) {
	return m.schedules.Len(), m.pausedSchedules
}

func (m *machine) ScheduleSums() (totals *logv1.ScheduleTotals, schedules, paused int) {
	totals = &logv1.ScheduleTotals{}
	m.schedules.Scan(func(_ string, rec *scheduleRec) bool {
		t := &rec.totals
		totals.Fired += t.fired
		totals.Missed += t.missed
		totals.Skipped += t.skipped
		totals.Coalesced += t.coalesced
		totals.Triggered += t.triggered
		totals.Backfilled += t.backfilled
		totals.SumLateMs += t.sumLate
		totals.MostLateMs = max(totals.MostLateMs, t.mostLate)
		if rec.paused {
			paused++
		}
		return true
	})
	return totals, m.schedules.Len(), paused
}
