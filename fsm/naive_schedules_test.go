package fsm_test

import (
	"fmt"
	"slices"
	"sort"
	"strings"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// naiveSchedule is a schedule of the naive machine. Its instances are counted by looking at all jobs.
type naiveSchedule struct {
	id, revision         uint64
	def                  *logv1.Schedule
	by                   string
	paused               bool
	offset, anchor, next int64
	created, changed     int64
	totals               *logv1.ScheduleTotals
	lastStart, lastEnd   int64
	lastJob              uint64
	lastState            logv1.State
	failedInARow         uint64
	queue, backlog       []*naiveTick        // lines of waiting ticks: by overlap, and to be caught up or backfilled
	records              []*logv1.TickRecord // all of them
	run                  []*logv1.TickRecord // outcomes that follow each other, not told yet
	over, taken          int64               // grid times that are over: how many, and the newest
	fired                map[int64]bool      // grid times of which a job was made, backfills aside
	handed               bool                // in this batch a job of the backlog ended: its slot goes to the next of the backlog
}

// naiveTick waits for an instance to end. deadline 0: none.
type naiveTick struct {
	number         uint64
	fire, deadline int64
	cause          logv1.FireCause
}

const (
	byTick     = logv1.FireCause_FIRE_CAUSE_TICK
	byCatchUp  = logv1.FireCause_FIRE_CAUSE_CATCH_UP
	byBackfill = logv1.FireCause_FIRE_CAUSE_BACKFILL
	byTrigger  = logv1.FireCause_FIRE_CAUSE_TRIGGER
)

// scheduleResultText prints of an answer what the command is asked for.
func scheduleResultText(c *logv1.Command, r *logv1.ScheduleResult) string {
	state := fmt.Sprintf("schedule %d revision=%d next=%d offset=%d", r.GetSchedule(), r.GetRevision(), r.GetNextMs(), r.GetOffsetMs())
	switch c.GetOp().(type) {
	case *logv1.Command_PutSchedule:
		return state + " " + strings.ToLower(strings.TrimPrefix(r.GetChange().String(), "SCHEDULE_CHANGE_"))
	case *logv1.Command_PauseSchedule, *logv1.Command_ResumeSchedule:
		return state
	case *logv1.Command_TriggerSchedule:
		return fmt.Sprintf("triggered job %d", r.GetJob())
	case *logv1.Command_BackfillSchedule:
		return fmt.Sprintf("backfill ticks=%d", r.GetTicks())
	}
	return "done"
}

// answerText prints an answer of the machine as the naive one gives it.
func answerText(c *logv1.Command, res *logv1.Result) string {
	if res.GetRefusal() != nil {
		return refusalText(&logv1.Refusal{Reason: res.GetRefusal().GetReason()})
	}
	switch v := res.GetValue().(type) {
	case *logv1.Result_Key:
		if v.Key.GetKey() == nil {
			return "key revoked"
		}
		return "key"
	case *logv1.Result_Schedule:
		return scheduleResultText(c, v.Schedule)
	case *logv1.Result_Fire:
		out := "fire"
		for _, s := range v.Fire.GetStatuses() {
			out += " " + strings.ToLower(strings.TrimPrefix(s.String(), "FIRE_STATUS_"))
		}
		return out
	case *logv1.Result_Enqueue: // parameters may hold blanks
		bare := proto.Clone(v.Enqueue).(*logv1.EnqueueResult)
		for _, o := range bare.GetOutcomes() {
			if o.Refusal != nil {
				o.Refusal.Params = nil
			}
		}
		return describeEnqueue(bare)
	case *logv1.Result_Many:
		bare := proto.CloneOf(v.Many)
		for _, o := range bare.GetOutcomes() {
			if o.Refusal != nil {
				o.Refusal.Params = nil
			}
		}
		return describeMany(bare)
	}
	return withoutParams(describeValue(res))
}

// scheduleCommand answers what is about schedules; ok is false for other commands.
func (n *naive) scheduleCommand(c *logv1.Command) (text string, ok bool) {
	var r *logv1.ScheduleResult
	var refusal string
	switch op := c.GetOp().(type) {
	case *logv1.Command_PutSchedule:
		put := proto.Clone(op.PutSchedule).(*logv1.PutSchedule)
		if t := put.GetSchedule().GetTemplate(); t != nil {
			put.Schedule.Template = n.filled(t)
		}
		r, refusal = n.putSchedule(put)
	case *logv1.Command_DeleteSchedule:
		refusal = n.deleteSchedule(op.DeleteSchedule)
	case *logv1.Command_PauseSchedule:
		r, refusal = n.pauseSchedule(op.PauseSchedule.GetName())
	case *logv1.Command_ResumeSchedule:
		r, refusal = n.resumeSchedule(op.ResumeSchedule)
	case *logv1.Command_TriggerSchedule:
		r, refusal = n.triggerSchedule(op.TriggerSchedule.GetName())
	case *logv1.Command_BackfillSchedule:
		r, refusal = n.backfillSchedule(op.BackfillSchedule)
	case *logv1.Command_Fire:
		return n.fire(op.Fire), true
	default:
		return "", false
	}
	if refusal != "" {
		return "refused " + refusal, true
	}
	return scheduleResultText(c, r), true
}

func (n *naive) resultOf(s *naiveSchedule) *logv1.ScheduleResult {
	return &logv1.ScheduleResult{Schedule: s.id, Revision: s.revision, NextMs: s.next, OffsetMs: s.offset}
}

func (n *naive) putSchedule(p *logv1.PutSchedule) (*logv1.ScheduleResult, string) {
	if !validPut(p) {
		return nil, "invalid"
	}
	def := p.GetSchedule()
	s := n.schedules[def.GetName()]
	switch refusal := n.limit(proto.CloneOf(def.GetTemplate()), n.key, false); {
	case refusal != "":
		return nil, refusal
	case p.GetExpectedRevision() != 0 && s == nil:
		return nil, "unknown_schedule"
	case p.GetExpectedRevision() != 0 && s.revision != p.GetExpectedRevision():
		return nil, "stale_revision"
	case s != nil && proto.Equal(s.def, def):
		r := n.resultOf(s)
		r.Change = logv1.ScheduleChange_SCHEDULE_CHANGE_UNCHANGED
		return r, ""
	case s == nil && p.GetComputedFrom() == 0:
		return n.createSchedule(p)
	case s == nil || p.GetComputedFrom() != s.revision || s.isStale(p.GetComputedNextMs(), p.GetNextMs(), p.GetPassed()):
		n.unstored = true
		return nil, "stale_revision"
	}
	if n.key != nil && n.highest >= 8 && s.by != n.by {
		if refusal := n.admitSchedule(def); refusal != "" {
			return nil, refusal
		}
		s.by = n.by
	}
	before := s.def
	n.passed(s, p.GetPassed(), logv1.TickReason_TICK_REASON_EDITED)
	s.def, s.next, s.anchor, s.changed = proto.Clone(def).(*logv1.Schedule), p.GetNextMs(), p.GetAnchorMs(), n.wall
	if before.GetSpec() != def.GetSpec() || before.GetZone() != def.GetZone() || before.GetJitterMs() != def.GetJitterMs() ||
		before.GetSpread() != def.GetSpread() {
		s.offset = p.GetOffsetMs()
	}
	s.revision++
	n.mark(s)
	n.scheduleChanged(s)
	r := n.resultOf(s)
	r.Change = logv1.ScheduleChange_SCHEDULE_CHANGE_UPDATED
	return r, ""
}

func (n *naive) createSchedule(p *logv1.PutSchedule) (*logv1.ScheduleResult, string) {
	if most := n.settings.MaxSchedules; most != nil && int64(len(n.schedules)) >= *most {
		return nil, "state_full"
	}
	if refusal := n.admitSchedule(p.GetSchedule()); refusal != "" {
		return nil, refusal
	}
	n.nextSchedule++
	s := &naiveSchedule{id: n.nextSchedule, revision: n.deletedRev + 1, def: proto.Clone(p.GetSchedule()).(*logv1.Schedule),
		offset: p.GetOffsetMs(), anchor: p.GetAnchorMs(),
		next: p.GetNextMs(), created: n.wall, changed: n.wall, totals: &logv1.ScheduleTotals{}, fired: map[int64]bool{}}
	if n.highest >= 8 {
		s.by = n.key.GetName()
	}
	n.schedules[s.def.GetName()] = s
	n.scheduleChanged(s)
	r := n.resultOf(s)
	r.Change = logv1.ScheduleChange_SCHEDULE_CHANGE_CREATED
	return r, ""
}

func (n *naive) deleteSchedule(d *logv1.DeleteSchedule) string {
	s := n.schedules[d.GetName()]
	switch {
	case s == nil:
		return "unknown_schedule"
	case d.GetExpectedRevision() != 0 && d.GetExpectedRevision() != s.revision:
		return "stale_revision"
	}
	n.scheduleChanged(s)
	delete(n.schedules, d.GetName())
	n.deletedRev = max(n.deletedRev, s.revision)
	return ""
}

func (n *naive) pauseSchedule(name string) (*logv1.ScheduleResult, string) {
	s := n.schedules[name]
	if s == nil {
		return nil, "unknown_schedule"
	}
	if !s.paused {
		s.paused, s.changed = true, n.wall
		s.revision++
		n.scheduleChanged(s)
	}
	return n.resultOf(s), ""
}

func (n *naive) resumeSchedule(c *logv1.ResumeSchedule) (*logv1.ScheduleResult, string) {
	s := n.schedules[c.GetName()]
	switch {
	case s == nil:
		return nil, "unknown_schedule"
	case !s.paused:
		return n.resultOf(s), ""
	case c.GetComputedFrom() != s.revision || s.isStale(c.GetComputedNextMs(), c.GetNextMs(), c.GetPassed()):
		n.unstored = true
		return nil, "stale_revision"
	}
	n.passed(s, c.GetPassed(), logv1.TickReason_TICK_REASON_PAUSED)
	s.paused, s.next, s.changed = false, c.GetNextMs(), n.wall
	s.revision++
	n.scheduleChanged(s)
	return n.resultOf(s), ""
}

// isStale: the leader computed next and passed from another state than this one, so a time would fire twice or be forgotten.
func (s *naiveSchedule) isStale(before, next int64, p *logv1.Passed) bool {
	taken := s.taken
	if p.GetCount() != 0 {
		taken = max(taken, p.GetLastMs())
	}
	return before != s.next || next != 0 && next <= taken ||
		p.GetCount() != 0 && (p.GetFirstMs() != s.next || p.GetCount() < 0 || p.GetLastMs() < p.GetFirstMs() || p.GetCount() > p.GetLastMs()-p.GetFirstMs()+1)
}

// passed records grid times that went by without a fire.
func (n *naive) passed(s *naiveSchedule, p *logv1.Passed, why logv1.TickReason) {
	if p.GetCount() == 0 {
		return
	}
	s.over += p.GetCount()
	s.taken = p.GetLastMs()
	n.outcomes(s, &logv1.TickRecord{Result: logv1.TickResult_TICK_RESULT_SKIPPED, Reason: why, FirstMs: p.GetFirstMs(), LastMs: p.GetLastMs(),
		Count: p.GetCount(), More: p.GetMore()}, byTick)
	n.tell(s)
}

func (n *naive) triggerSchedule(name string) (*logv1.ScheduleResult, string) {
	s := n.schedules[name]
	switch {
	case s == nil:
		return nil, "unknown_schedule"
	case n.instances(s) >= int(s.def.GetMaxInstances()):
		return nil, "max_instances"
	}
	if refusal := n.start(s, n.wall, byTrigger, logv1.TickReason_TICK_REASON_TRIGGER); refusal != "" {
		return nil, refusal
	}
	r := n.resultOf(s)
	r.Job = n.nextJob
	return r, ""
}

func (n *naive) backfillSchedule(b *logv1.BackfillSchedule) (*logv1.ScheduleResult, string) {
	times := b.GetTimesMs()
	if len(times) < 1 || len(times) > 1000 || !rising(times) {
		return nil, "invalid"
	}
	s := n.schedules[b.GetName()]
	switch {
	case s == nil:
		return nil, "unknown_schedule"
	case b.GetComputedFrom() != s.revision:
		n.unstored = true
		return nil, "stale_revision"
	case len(s.backlog)+len(times) > 1000:
		return nil, "state_full"
	}
	for _, at := range times {
		n.lastTick++
		s.backlog = append(s.backlog, &naiveTick{number: n.lastTick, fire: at, cause: byBackfill})
	}
	n.mark(s)
	return &logv1.ScheduleResult{Ticks: int64(len(times))}, ""
}

func rising(times []int64) bool {
	for i := 1; i < len(times); i++ {
		if times[i] <= times[i-1] {
			return false
		}
	}
	return true
}

// instances are the jobs of the schedule that are not final, or have a claim that lives.
func (n *naive) instances(s *naiveSchedule) (count int) {
	for _, j := range n.jobs {
		if j.scheduleID == s.id && (!isFinal(j.state) || n.claimOf(j) != nil) {
			count++
		}
	}
	return count
}

func (n *naive) backlogIsActive(s *naiveSchedule) bool {
	for _, j := range n.jobs {
		if j.scheduleID == s.id && (j.cause == byCatchUp || j.cause == byBackfill) && (!isFinal(j.state) || n.claimOf(j) != nil) {
			return true
		}
	}
	return false
}

func (n *naive) scheduleByID(id uint64) *naiveSchedule {
	for _, s := range n.schedules {
		if s.id == id {
			return s
		}
	}
	return nil
}

func (n *naive) mark(s *naiveSchedule) {
	if !slices.Contains(n.marked, s.id) {
		n.marked = append(n.marked, s.id)
	}
}

func (n *naive) scheduleChanged(s *naiveSchedule) {
	n.events = append(n.events, "ScheduleChanged "+s.def.GetName())
}

// join puts an enqueued job under its coordinator.
func (n *naive) join(j *naiveJob, spec *logv1.NewJob) {
	j.coordinator, j.firstDue = spec.GetCoordinator(), n.wall
	switch {
	case spec.GetDelayMs() > 0:
		j.firstDue = n.wall + spec.GetDelayMs()
	case spec.GetRunAtMs() > 0:
		j.firstDue = spec.GetRunAtMs()
	}
	if line := n.lineUnder(j.coordinator); n.rules >= 6 && spec.GetInsertFront() && j.coordinator != "" {
		for _, other := range line {
			if other != j {
				j.firstDue = min(j.firstDue, other.firstDue-1)
				break
			}
		}
	}
}

// coordinatorLets: no job of its coordinator has a live claim, and it is the first of those that wait. A job without one is free.
func (n *naive) coordinatorLets(j *naiveJob) bool {
	return j.coordinator == "" || n.busyUnder(j.coordinator) == nil && n.lineUnder(j.coordinator)[0] == j
}

// busyUnder is the job of the coordinator whose claim lives; nil: none.
func (n *naive) busyUnder(coordinator string) (busy *naiveJob) {
	for _, c := range n.claims {
		if c.job.coordinator == coordinator {
			if busy != nil {
				n.broken = "two claims live under coordinator " + coordinator
			}
			busy = c.job
		}
	}
	return busy
}

// lineUnder is the coordinator's pending jobs by (first due time, id).
func (n *naive) lineUnder(coordinator string) (line []*naiveJob) {
	for _, id := range sortedKeys(n.jobs) {
		if j := n.jobs[id]; j.coordinator == coordinator && j.state == logv1.State_STATE_PENDING {
			line = append(line, j)
		}
	}
	sort.SliceStable(line, func(a, b int) bool { return line[a].firstDue < line[b].firstDue })
	return line
}

// coordinators are the names of jobs that are not over and of templates.
func (n *naive) coordinators() (names []string) {
	for _, j := range n.jobs {
		if j.coordinator != "" && (!isFinal(j.state) || n.claimOf(j) != nil) {
			names = append(names, j.coordinator)
		}
	}
	for _, s := range n.schedules {
		if c := s.def.GetTemplate().GetCoordinator(); c != "" {
			names = append(names, c)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (n *naive) membersOf(coordinator string) (names []string) {
	for name, s := range n.schedules {
		if s.def.GetTemplate().GetCoordinator() == coordinator {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// validName of a schedule, group or coordinator.
func validName(s string) bool {
	const letters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789_-./"
	return s != "" && len(s) <= 128 && strings.Trim(s, letters) == ""
}

// jobStarted, jobEnded and jobSettled tell the job's schedule what became of it.
func (n *naive) jobStarted(j *naiveJob) {
	if s := n.scheduleByID(j.scheduleID); s != nil {
		s.lastStart, s.lastJob = n.wall, j.id
	}
}

func (n *naive) jobEnded(j *naiveJob) {
	if n.claimOf(j) == nil {
		n.jobSettled(j)
	}
}

// reviewUnused reviews the gates that a job has left, if no other job has them.
func (n *naive) reviewUnused(spec *logv1.NewJob) {
	for _, id := range n.gatesOf(spec) {
		if jobs, _, _ := n.under(id); jobs == 0 && id.user != "-" {
			n.review(id)
		}
	}
}

func (n *naive) jobSettled(j *naiveJob) {
	n.settleLinks(j)
	n.reviewUnused(j.spec)
	s := n.scheduleByID(j.scheduleID)
	if s == nil {
		return
	}
	s.lastEnd, s.lastState = n.wall, j.state
	switch j.state {
	case logv1.State_STATE_SUCCEEDED:
		s.failedInARow = 0
	case logv1.State_STATE_FAILED, logv1.State_STATE_TIMED_OUT:
		if n.rules >= 8 {
			s.failedInARow++
		}
	default:
	}
	s.handed = s.handed || j.cause == byCatchUp || j.cause == byBackfill
	n.mark(s)
}

func validPut(p *logv1.PutSchedule) bool {
	s, t := p.GetSchedule(), p.GetSchedule().GetTemplate()
	const most = int64(1) << 53
	within := func(v, least, most int64) bool { return v >= least && v <= most }
	offset := most
	if s.GetJitterMs() > 0 || !s.GetSpread() {
		offset = s.GetJitterMs()
	}
	return validName(s.GetName()) && (s.GetGroup() == "" || validName(s.GetGroup())) && (t.GetCoordinator() == "" || validName(t.GetCoordinator())) &&
		within(s.GetJitterMs(), 0, most) && within(int64(s.GetMaxInstances()), 1, 1000) && s.GetMinIntervalMs() >= 0 &&
		(s.MisfireGraceMs == nil || s.GetMisfireGraceMs() == -1 || within(s.GetMisfireGraceMs(), 1, most)) &&
		s.GetStartMs() >= 0 && s.GetEndMs() >= 0 && (s.GetStartMs() == 0 || s.GetEndMs() == 0 || s.GetEndMs() >= s.GetStartMs()) &&
		t.GetKind() != "" && t.GetDelayMs() == 0 && t.GetRunAtMs() == 0 && t.GetIdempotencyKey() == "" && !t.GetInsertFront() &&
		within(int64(len(s.GetSpec())), 1, 256) && len(s.GetZone()) <= 64 && len(s.GetDescription()) <= 1024 &&
		s.GetCatchUp() <= logv1.CatchUp_CATCH_UP_SKIP && s.GetOverlap() <= logv1.Overlap_OVERLAP_QUEUE && within(p.GetOffsetMs(), 0, offset)
}
