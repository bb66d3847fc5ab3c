package fsm

import (
	"cmp"
	"strings"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// putSchedule makes a schedule or changes what it was put as. A change keeps pause, instances, waiting ticks, records and totals, and goes
// on where the leader says; its offset stays as long as what it was drawn for.
func (m *machine) putSchedule(p *logv1.PutSchedule, res *logv1.Result) {
	if res.Refusal = m.checkPut(p); res.Refusal != nil {
		return
	}
	def := m.ownTemplate(p.GetSchedule())
	if _, res.Refusal = m.withLimits(def.GetTemplate().GetLimits(), queueName(def.GetTemplate()), m.batch.key, false); res.Refusal != nil {
		return
	}
	old, ok := m.schedules.Get(def.GetName())
	if !ok {
		m.makeSchedule(p, def, res)
		return
	}
	if res.Refusal = old.expected(p.GetExpectedRevision()); res.Refusal != nil {
		return
	}
	if proto.Equal(old.def, def) {
		res.Value = scheduleAnswer(old, logv1.ScheduleChange_SCHEDULE_CHANGE_UNCHANGED)
		return
	}
	fits := old.follows(p.GetComputedNextMs(), p.GetNextMs(), p.GetPassed())
	if res.Refusal = old.computed(def.GetName(), p.GetComputedFrom(), fits); res.Refusal != nil {
		return
	}
	if more := scheduleBytes(def) - old.size(); more > 0 {
		if res.Refusal = m.roomFor(m.ownerOf(def), int(more)); res.Refusal != nil {
			return
		}
	}
	by := cmp.Or(m.putBy(), old.by)
	adds := holding{heldOtherBytes: max(scheduleBytes(def)-old.size(), 0)}
	if by != old.by { // it moves to this key
		adds = holding{heldSchedules: 1, heldOtherBytes: scheduleBytes(def)}
	}
	if res.Refusal = m.checkGrowth(m.ownerOf(def), &adds); res.Refusal != nil {
		return
	}
	s := m.step(m.scheduleLive[old.id])
	s.passed(p.GetPassed(), logv1.TickReason_TICK_REASON_EDITED)
	s.rec.by = by
	s.rec.def, s.rec.next, s.rec.anchor = def, p.GetNextMs(), p.GetAnchorMs()
	if !sameGrid(old.def, def) {
		s.rec.offset = p.GetOffsetMs()
	}
	m.changeSchedule(s)
	m.markPump(s.live)
	res.Value = scheduleAnswer(s.rec, logv1.ScheduleChange_SCHEDULE_CHANGE_UPDATED)
}

// putBy is the key against which a schedule that is put now counts; empty: none.
func (m *machine) putBy() string {
	if m.rules < 8 {
		return ""
	}
	return m.batch.key.GetName()
}

// ownerOf a schedule that the sender changes.
func (m *machine) ownerOf(def *logv1.Schedule) party {
	return m.partyOf(nil, m.batch.by, def.GetTemplate().GetUser())
}

// ownTemplate is the definition with the user that the sender's key stands for. The command stays as it is.
func (m *machine) ownTemplate(s *logv1.Schedule) *logv1.Schedule {
	template := m.asUser(s.GetTemplate())
	if template == s.GetTemplate() {
		return s
	}
	s = proto.CloneOf(s)
	s.Template = template
	return s
}

func (m *machine) makeSchedule(p *logv1.PutSchedule, def *logv1.Schedule, res *logv1.Result) {
	if p.GetExpectedRevision() != 0 {
		res.Refusal = unknownSchedule(def.GetName())
		return
	}
	res.Refusal = firstOf((*scheduleRec)(nil).computed(def.GetName(), p.GetComputedFrom(), true),
		full("max_schedules", int64(m.schedules.Len()), m.maxSchedules()), m.roomFor(m.ownerOf(def), int(scheduleBytes(def))),
		m.checkGrowth(m.ownerOf(def), &holding{heldSchedules: 1, heldOtherBytes: scheduleBytes(def)}))
	if res.Refusal != nil {
		return
	}
	m.lastSchedule++
	// The first revision is above those of all deleted schedules, so who knows a revision of a name never takes another schedule for it.
	rec := &scheduleRec{id: m.lastSchedule, def: def, revision: m.deletedRev + 1, offset: p.GetOffsetMs(), anchor: p.GetAnchorMs(), next: p.GetNextMs(),
		created: m.wall, changed: m.wall, by: m.putBy()}
	m.storeSchedule(nil, rec)
	m.event(Event{Kind: ScheduleChanged, Schedule: rec.name(), User: rec.def.GetTemplate().GetUser()})
	res.Value = scheduleAnswer(rec, logv1.ScheduleChange_SCHEDULE_CHANGE_CREATED)
}

// follows: an edit or a resume was computed from the next fire time that the schedule still has, and goes on behind every time that is over. A fire does
// not raise the revision, so without this one that comes between would let a time fire twice, or be counted twice. The change takes effect at the
// instant at which the leader computed it: a next time that is due since then is simply due.
func (r *scheduleRec) follows(computedNext, next int64, passed *logv1.Passed) bool {
	n, first, last := passed.GetCount(), passed.GetFirstMs(), passed.GetLastMs()
	switch {
	case computedNext != r.next, n < 0:
		return false
	case n == 0:
		return next == 0 || next > r.taken
	}
	return first == r.next && first > 0 && last >= first && last <= mostMillis && n-1 <= last-first && (next == 0 || next > max(r.taken, last))
}

// sameGrid: the offset that was drawn for one definition holds for the other.
func sameGrid(a, b *logv1.Schedule) bool {
	return a.GetSpec() == b.GetSpec() && a.GetZone() == b.GetZone() && a.GetJitterMs() == b.GetJitterMs() && a.GetSpread() == b.GetSpread()
}

// changeSchedule stores an edit, a pause or a resume.
func (m *machine) changeSchedule(s *scheduleStep) {
	s.rec.revision++
	s.rec.changed = m.wall
	s.end()
	m.event(Event{Kind: ScheduleChanged, Schedule: s.rec.name(), User: s.rec.def.GetTemplate().GetUser()})
}

func (m *machine) maxSchedules() int64 {
	if m.settings.MaxSchedules != nil {
		return m.settings.GetMaxSchedules()
	}
	return DefaultSchedules
}

func scheduleAnswer(rec *scheduleRec, change logv1.ScheduleChange) *logv1.Result_Schedule {
	return &logv1.Result_Schedule{Schedule: &logv1.ScheduleResult{Schedule: rec.id, Revision: rec.revision, Change: change, NextMs: rec.next,
		OffsetMs: rec.offset}}
}

// deleteSchedule forgets a schedule. Its jobs stay and run; nothing counts them any more, also if the name is used again.
func (m *machine) deleteSchedule(d *logv1.DeleteSchedule, res *logv1.Result) {
	rec, ok := m.schedules.Get(d.GetName())
	if !ok {
		res.Refusal = unknownSchedule(d.GetName())
		return
	}
	if res.Refusal = rec.expected(d.GetExpectedRevision()); res.Refusal != nil {
		return
	}
	m.dropSchedule(rec)
	m.deletedRev = max(m.deletedRev, rec.revision)
	m.event(Event{Kind: ScheduleChanged, Schedule: rec.name(), User: rec.def.GetTemplate().GetUser()})
	res.Value = scheduleAnswer(rec, logv1.ScheduleChange_SCHEDULE_CHANGE_UNSPECIFIED)
}

// pauseSchedule stops fires alone. The next fire time stays: what goes by until the schedule is resumed is recorded then.
func (m *machine) pauseSchedule(p *logv1.PauseSchedule, res *logv1.Result) {
	rec, ok := m.schedules.Get(p.GetName())
	if !ok {
		res.Refusal = unknownSchedule(p.GetName())
		return
	}
	if rec.paused {
		res.Value = scheduleAnswer(rec, logv1.ScheduleChange_SCHEDULE_CHANGE_UNCHANGED)
		return
	}
	s := m.step(m.scheduleLive[rec.id])
	s.rec.paused = true
	m.changeSchedule(s)
	res.Value = scheduleAnswer(s.rec, logv1.ScheduleChange_SCHEDULE_CHANGE_UPDATED)
}

// resumeSchedule goes on at a fire time that the leader computed. Those that went by are skipped.
func (m *machine) resumeSchedule(p *logv1.ResumeSchedule, res *logv1.Result) {
	if res.Refusal = within("next_ms", &p.NextMs, 0, mostMillis); res.Refusal != nil {
		return
	}
	rec, ok := m.schedules.Get(p.GetName())
	if !ok {
		res.Refusal = unknownSchedule(p.GetName())
		return
	}
	if !rec.paused {
		res.Value = scheduleAnswer(rec, logv1.ScheduleChange_SCHEDULE_CHANGE_UNCHANGED)
		return
	}
	fits := rec.follows(p.GetComputedNextMs(), p.GetNextMs(), p.GetPassed())
	if res.Refusal = rec.computed(rec.name(), p.GetComputedFrom(), fits); res.Refusal != nil {
		return
	}
	s := m.step(m.scheduleLive[rec.id])
	s.passed(p.GetPassed(), logv1.TickReason_TICK_REASON_PAUSED)
	s.rec.paused, s.rec.next = false, p.GetNextMs()
	m.changeSchedule(s)
	res.Value = scheduleAnswer(s.rec, logv1.ScheduleChange_SCHEDULE_CHANGE_UPDATED)
}

// paramComputedFrom marks a refusal after which the leader computes again.
const paramComputedFrom = "computed_from"

// checkScheduleName holds for schedules, groups and coordinators.
func checkScheduleName(field, s string, least int) *logv1.Refusal {
	if len(s) < least || len(s) > MaxScheduleNameBytes || !onlyOf(s, ScheduleNameChars) {
		return invalid(field, s, "at most 128 letters, digits, _, -, . and /")
	}
	return nil
}

func onlyOf(s, chars string) bool {
	for i := range len(s) {
		if strings.IndexByte(chars, s[i]) < 0 {
			return false
		}
	}
	return true
}

// checkPut is everything about a PutSchedule that depends on no state but the format version.
func (m *machine) checkPut(p *logv1.PutSchedule) *logv1.Refusal {
	s := p.GetSchedule()
	if s == nil {
		return invalid("schedule", "none", "a schedule")
	}
	return firstOf(checkScheduleName("name", s.GetName(), 1), checkText("spec", s.GetSpec(), 1, MaxSpecBytes), checkText("zone", s.GetZone(), 0, MaxZoneBytes),
		checkBounds(s), checkScheduleEnums(s), checkScheduleName("group", s.GetGroup(), 0),
		checkText("description", s.GetDescription(), 0, MaxDescriptionBytes), m.checkTemplate(s.GetTemplate()), checkGrid(p))
}

func checkBounds(s *logv1.Schedule) *logv1.Refusal {
	start, end, grace, most := s.GetStartMs(), s.GetEndMs(), s.MisfireGraceMs, int64(s.GetMaxInstances())
	if r := firstOf(within("start_ms", &start, 0, mostMillis), within("end_ms", &end, 0, mostMillis)); r != nil {
		return r
	}
	if start > 0 && end > 0 && end < start {
		return invalid("end_ms", decimal(end), "not before start_ms")
	}
	if grace != nil && *grace != -1 {
		if r := within("misfire_grace_ms", grace, 1, mostMillis); r != nil {
			return invalid("misfire_grace_ms", decimal(*grace), "-1, or 1.."+decimal(mostMillis))
		}
	}
	jitter, interval := s.GetJitterMs(), s.GetMinIntervalMs()
	return firstOf(within("jitter_ms", &jitter, 0, mostMillis), within("max_instances", &most, 1, MaxInstances),
		within("min_interval_ms", &interval, 0, mostMillis))
}

func checkScheduleEnums(s *logv1.Schedule) *logv1.Refusal {
	if c := s.GetCatchUp(); c < 0 || c > logv1.CatchUp_CATCH_UP_SKIP {
		return invalid("catch_up", decimal(int64(c)), "latest, all or skip")
	}
	if o := s.GetOverlap(); o < 0 || o > logv1.Overlap_OVERLAP_QUEUE {
		return invalid("overlap", decimal(int64(o)), "skip or queue")
	}
	return nil
}

// checkTemplate: a new job, without what a schedule decides itself.
func (m *machine) checkTemplate(n *logv1.NewJob) *logv1.Refusal {
	const want = "nothing in a schedule"
	switch {
	case n.GetDelayMs() != 0:
		return invalid("delay_ms", decimal(n.GetDelayMs()), want)
	case n.GetRunAtMs() != 0:
		return invalid("run_at_ms", decimal(n.GetRunAtMs()), want)
	case n.GetIdempotencyKey() != "":
		return invalid("idempotency_key", n.GetIdempotencyKey(), want)
	case n.GetInsertFront():
		return invalid("insert_front", "true", want)
	case n.GetTrace() != nil:
		return invalid("trace", "set", want)
	case oneJobOption(n.GetLimits()) != "":
		return invalid(oneJobOption(n.GetLimits()), "set", want)
	}
	return firstOf(m.checkNewJob(n), checkScheduleName("coordinator", n.GetCoordinator(), 0))
}

// checkGrid checks what the leader computed. The offset of a spread schedule is below its period, which only the leader knows.
func checkGrid(p *logv1.PutSchedule) *logv1.Refusal {
	s, most := p.GetSchedule(), p.GetSchedule().GetJitterMs()
	if most == 0 && s.GetSpread() {
		most = mostMillis
	}
	return firstOf(within("offset_ms", &p.OffsetMs, 0, most), within("anchor_ms", &p.AnchorMs, 0, mostMillis),
		within("next_ms", &p.NextMs, 0, mostMillis))
}

func unknownSchedule(name string) *logv1.Refusal {
	return refuse(logv1.Reason_REASON_UNKNOWN_SCHEDULE, "schedule", name)
}

// expected refuses a command of a caller who has seen another revision.
func (r *scheduleRec) expected(revision uint64) *logv1.Refusal {
	if revision == 0 || revision == r.revision {
		return nil
	}
	return refuse(logv1.Reason_REASON_STALE_REVISION, "schedule", r.name(), "revision", number(r.revision), "expected", number(revision))
}

// computed refuses what the leader computed from something that is not there any more: it computes again. r is nil if there is none.
func (r *scheduleRec) computed(name string, from uint64, fits bool) *logv1.Refusal {
	var revision uint64
	if r != nil {
		revision = r.revision
	}
	if fits && from == revision {
		return nil
	}
	return refuse(logv1.Reason_REASON_STALE_REVISION, "schedule", name, "revision", number(revision), paramComputedFrom, number(from))
}
