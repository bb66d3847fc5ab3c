package rpc

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"math"
	"math/big"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/calendar"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/explain"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/convert"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// computeAttempts: how often a command is computed anew because the schedule changed or fired between the look at it and the command.
const computeAttempts = 10

// look at a schedule in this node's own state.
func (s *server) look(name string) (view fsm.ScheduleView, known bool) {
	s.node.View(func(m *fsm.Machine) { view, known = m.Schedule(name) })
	return view, known
}

// computedCall is a command of which the leader computes a part, from the clock and from the schedule as it is.
type computedCall struct {
	name   string
	repeat *v1.Repeat
	// expected revision that the caller named; 0: any.
	expected uint64
	// compute the command from what is there; nil: no such schedule.
	compute func(*logv1.ScheduleRecord) (*logv1.Command, error)
	// bare command without the computed part: enough for a call that was answered before.
	bare func() *logv1.Command
}

// proposeComputed proposes on this node, which leads. If the schedule is another one by the time when the command is applied, it is computed
// again.
func (s *server) proposeComputed(ctx context.Context, c computedCall) (*logv1.Result, error) {
	for attempt := 1; ; attempt++ {
		var old *logv1.ScheduleRecord
		answered := false
		s.node.View(func(m *fsm.Machine) {
			if view, known := m.Schedule(c.name); known {
				old = view.Record
			}
			answered = c.repeat.GetNumber() != 0 && m.Answered(fsm.SessionID(c.repeat.GetSession()), c.repeat.GetNumber())
		})
		if err := mayChange(ctx, c.name, old.GetSchedule()); err != nil {
			return nil, err
		}
		var cmd *logv1.Command
		if answered {
			cmd = c.bare()
		} else {
			var err error
			if cmd, err = c.compute(old); err != nil {
				return nil, err
			}
		}
		cmd.Repeat = convert.RepeatFrom(c.repeat)
		result, _, err := s.submit(ctx, cmd, 0)
		switch {
		case err != nil:
			return nil, err
		case result.GetRefusal() == nil:
			return result, nil
		case attempt == computeAttempts || answered || !s.overtaken(c, result):
			return nil, refused(cmd, result, "schedule", c.name)
		}
	}
}

// overtaken tells whether a command was refused because the schedule changed or fired since it was computed, and not because of what the
// caller expected.
func (s *server) overtaken(c computedCall, result *logv1.Result) bool {
	if result.GetRefusal().GetReason() != logv1.Reason_REASON_STALE_REVISION {
		return false
	}
	view, _ := s.look(c.name)
	return c.expected == 0 || c.expected == view.Record.GetRevision()
}

// checkPutSchedule checks all that needs no clock and no grid; spec and zone are read on the leader.
func checkPutSchedule(r *v1.PutScheduleRequest) error {
	var f fields
	schedule := r.GetSchedule()
	f.check(schedule != nil, "schedule", "missing", `specify the schedule, at least {"schedule":{"name":"...","spec":"@hourly","job":{"kind":"..."}}}`)
	f.requiredLongName("schedule.name", schedule.GetName(), "schedule")
	f.check(schedule.GetSpec() != "", "schedule.spec", "missing", `specify when it fires, for example "0 2 * * mon-fri", "@every 90s" or "@at 2027-01-31T09:00:00+01:00"`)
	f.schedule("schedule", schedule)
	f.check(schedule.GetJob() != nil, "schedule.job", "missing", `specify the job to enqueue at each fire time, at least {"kind":"..."}`)
	f.requiredText("schedule.job.kind", schedule.GetJob().GetKind(), fsm.MaxTextBytes, "it selects the handler that runs the job")
	f.template("schedule.job", schedule.GetJob())
	f.check(!r.GetCreateOnly() || r.GetExpectedRevision() == 0, "create_only", "set together with expected_revision", "specify only one of them: a new schedule has no revision")
	f.repeat("repeat", r.GetRepeat())
	return f.result()
}

// putSchedule makes or changes a schedule. What follows from the clock and the zone data is computed on the leader and goes with the command;
// the machine refuses it if the schedule is not the one of which it was computed.
func (s *server) putSchedule(ctx context.Context, r *v1.PutScheduleRequest) (*v1.PutScheduleResponse, error) {
	normal := convert.ScheduleFrom(r.GetSchedule())
	if user := impliedUser(ctx); normal.GetTemplate().GetUser() == "" { // as the machine would: else the same definition would differ from what is stored
		normal.Template.User = user
	}
	if r.GetDryRun() {
		return s.tryPut(ctx, normal, r)
	}
	return s.put(ctx, normal, r)
}

// put on this node, which leads.
func (s *server) put(ctx context.Context, normal *logv1.Schedule, r *v1.PutScheduleRequest) (*v1.PutScheduleResponse, error) {
	var old *logv1.ScheduleRecord
	var grid *calendar.Grid
	result, err := s.proposeComputed(ctx, computedCall{
		name: normal.GetName(), repeat: r.GetRepeat(), expected: r.GetExpectedRevision(),
		compute: func(record *logv1.ScheduleRecord) (cmd *logv1.Command, err error) {
			if err := checkNew(r, normal, record); err != nil {
				return nil, err
			}
			old = record
			var op *logv1.PutSchedule
			if op, grid, err = s.computePut(normal, record); err != nil {
				return nil, err
			}
			op.ExpectedRevision = r.GetExpectedRevision()
			return &logv1.Command{Op: &logv1.Command_PutSchedule{PutSchedule: op}}, nil
		},
		bare: func() *logv1.Command {
			op := &logv1.PutSchedule{Schedule: normal, ExpectedRevision: r.GetExpectedRevision()}
			return &logv1.Command{Op: &logv1.Command_PutSchedule{PutSchedule: op}}
		},
	})
	if err != nil {
		return nil, err
	}
	out := convert.StoredPut(normal, result)
	if r.GetRepeat().GetNumber() != 0 {
		return out, nil
	}
	if view, known := s.look(normal.GetName()); known {
		out.Status = convert.StatusAnswer(view, make(explain.Zones))
	}
	out.Differences = explain.Differences(old.GetSchedule(), normal)
	out.Warnings = s.warnings(old.GetSchedule(), normal, grid)
	return out, nil
}

// warnings about a definition. former is nil for a new one; grid may be nil.
func (s *server) warnings(former, d *logv1.Schedule, grid *calendar.Grid) []string {
	served, handled := false, false
	s.node.View(func(m *fsm.Machine) {
		if queue, _ := m.QueueStatus(d.GetTemplate().GetQueue()); queue.Queue.GetSettings().GetColdStartMs() > 0 {
			served, handled = true, true // its workers start on demand
			return
		}
		served, handled = isServed(m, d.GetTemplate())
	})
	return explain.Warnings(former, d, grid, s.node.Now(), served, handled)
}

// isServed: a live worker that is not draining has a lane that takes the job. handled: one of these handles its kind.
func isServed(m *fsm.Machine, job *logv1.NewJob) (served, handled bool) {
	for _, worker := range m.Workers(0, math.MaxInt) {
		if worker.Draining || !mayGet(worker, job) {
			continue
		}
		for _, view := range worker.Lanes {
			enough := view.Lane.GetMemoryBytes() == 0 || view.Lane.GetMemoryBytes() >= job.GetMemoryBytes()
			if enough && (slices.Contains(view.Lane.GetChain(), job.GetQueue()) || slices.Contains(view.Lane.GetChain(), scheduler.Any)) {
				served = true
				handled = handled || len(worker.Kinds) == 0 || slices.Contains(worker.Kinds, job.GetKind())
			}
		}
	}
	return served, handled
}

// mayGet reports whether a job is within a worker's key, memory budget and resources.
func mayGet(worker fsm.WorkerView, job *logv1.NewJob) bool {
	allows := func(names []string, name string) bool {
		return strings.HasPrefix(name, worker.Prefix) && (len(names) == 0 || slices.Contains(names, name))
	}
	needs, _ := scheduler.ParseAmounts(job.GetLimits().GetNeeds()) // checked before
	lacks := func(need scheduler.Amount) bool {
		return !slices.ContainsFunc(worker.Resources, func(has fsm.ResourceView) bool { return has.Name == need.Name && has.Total >= need.Count })
	}
	return (worker.User == "" || worker.User == job.GetUser()) && allows(worker.Users, job.GetUser()) && allows(worker.Queues, job.GetQueue()) &&
		(worker.MemoryBytes == 0 || worker.MemoryBytes >= job.GetMemoryBytes()) && !slices.ContainsFunc(needs, lacks)
}

// checkNew refuses to write over another definition when a schedule shall only be made. If another put comes between this look and the command, the
// machine refuses what was computed for a new one, and it is looked again.
func checkNew(r *v1.PutScheduleRequest, normal *logv1.Schedule, record *logv1.ScheduleRecord) error {
	if !r.GetCreateOnly() || record == nil || proto.Equal(record.GetSchedule(), normal) {
		return nil
	}
	return rpcerr.New(rpcerr.StaleRevision, "schedule", normal.GetName(), "revision", number(record.GetRevision()))
}

// tryPut says what a put would do, as far as it can be known without one. On this node, which leads.
func (s *server) tryPut(ctx context.Context, normal *logv1.Schedule, r *v1.PutScheduleRequest) (*v1.PutScheduleResponse, error) {
	if err := s.freshen(ctx); err != nil {
		return nil, err
	}
	out := &v1.PutScheduleResponse{Change: v1.ScheduleChange_SCHEDULE_CHANGE_CREATED, Normal: convert.ScheduleAnswer(normal)}
	view, known := s.look(normal.GetName())
	if err := mayChange(ctx, normal.GetName(), view.Record.GetSchedule()); err != nil {
		return nil, err
	}
	if err := s.judge(ctx, &logv1.Command{Op: &logv1.Command_PutSchedule{PutSchedule: &logv1.PutSchedule{Schedule: normal}}}); err != nil {
		return nil, err
	}
	if known {
		out.Status = convert.StatusAnswer(view, make(explain.Zones))
		out.Change = v1.ScheduleChange_SCHEDULE_CHANGE_UPDATED
		if proto.Equal(view.Record.GetSchedule(), normal) {
			out.Change = v1.ScheduleChange_SCHEDULE_CHANGE_UNCHANGED
		}
	}
	if err := checkNew(r, normal, view.Record); err != nil {
		return nil, err
	}
	switch expected := r.GetExpectedRevision(); {
	case expected != 0 && !known:
		return nil, rpcerr.New(rpcerr.UnknownSchedule, "schedule", normal.GetName())
	case expected != 0 && expected != view.Record.GetRevision():
		return nil, rpcerr.New(rpcerr.StaleRevision, "schedule", normal.GetName(), "revision", number(view.Record.GetRevision()), "expected", number(expected))
	}
	if err := s.node.AwaitSpecRules(ctx, normal.GetSpec()); err != nil {
		return nil, err
	}
	_, grid, err := s.computePut(normal, view.Record)
	if err != nil {
		return nil, err
	}
	out.Differences = explain.Differences(view.Record.GetSchedule(), normal)
	out.Warnings = s.warnings(view.Record.GetSchedule(), normal, grid)
	return out, nil
}

// computePut is what the leader computes of the clock and of the schedule that is there (nil: none is). The grid is that of the new definition;
// nil for an unchanged one that cannot be read here.
func (s *server) computePut(normal *logv1.Schedule, old *logv1.ScheduleRecord) (*logv1.PutSchedule, *calendar.Grid, error) {
	now := s.node.Now()
	op, grid, err := calendar.Put(normal, old, now, draw)
	if never := (*calendar.NeverFiresError)(nil); errors.As(err, &never) {
		return nil, nil, neverFires(normal, never.FirstMs, now)
	}
	if err != nil {
		return nil, nil, badSpec(err)
	}
	return op, grid, nil
}

// draw a number in [0, n) that nobody can foretell.
func draw(n int64) int64 {
	if n <= 1 {
		return 0
	}
	out, err := rand.Int(rand.Reader, big.NewInt(n))
	if err != nil {
		panic("no randomness: " + err.Error()) // crypto/rand ends the process itself before that
	}
	return out.Int64()
}

// scheduleChange is a request that needs no more than the name of a schedule.
type scheduleChange interface {
	GetName() string
	GetRepeat() *v1.Repeat
}

func checkScheduleChange[R scheduleChange](r R) error {
	var f fields
	f.requiredLongName("name", r.GetName(), "schedule")
	f.repeat("repeat", r.GetRepeat())
	return f.result()
}

func aboutSchedule[R scheduleChange](r R) []string { return []string{"schedule", r.GetName()} }

func deleteScheduleCommand(r *v1.DeleteScheduleRequest) *logv1.Command {
	op := &logv1.Command_DeleteSchedule{DeleteSchedule: &logv1.DeleteSchedule{Name: r.GetName(), ExpectedRevision: r.GetExpectedRevision()}}
	return &logv1.Command{Repeat: convert.RepeatFrom(r.GetRepeat()), Op: op}
}

func deleteScheduleResponse(_ *v1.DeleteScheduleRequest, result *logv1.Result) (*v1.DeleteScheduleResponse, error) {
	return &v1.DeleteScheduleResponse{Position: convert.PositionOf(result)}, nil
}

// changedStatus is the status in the answer to a change: what is stored, and for a call without a number all that is there now.
func (s *server) changedStatus(name string, repeat *v1.Repeat, result *logv1.Result) *v1.ScheduleStatus {
	if repeat.GetNumber() == 0 {
		if view, known := s.look(name); known {
			return convert.StatusAnswer(view, make(explain.Zones))
		}
	}
	return convert.StoredStatus(name, result.GetSchedule())
}

func (s *server) pauseSchedule(ctx context.Context, r *v1.PauseScheduleRequest) (*v1.PauseScheduleResponse, error) {
	op := &logv1.Command_PauseSchedule{PauseSchedule: &logv1.PauseSchedule{Name: r.GetName()}}
	result, err := s.propose(ctx, &logv1.Command{Repeat: convert.RepeatFrom(r.GetRepeat()), Op: op}, aboutSchedule(r)...)
	if err != nil {
		return nil, err
	}
	out := &v1.PauseScheduleResponse{Status: s.changedStatus(r.GetName(), r.GetRepeat(), result), Position: convert.PositionOf(result)}
	out.Status.Paused = true
	return out, nil
}

func (s *server) resumeSchedule(ctx context.Context, r *v1.ResumeScheduleRequest) (*v1.ResumeScheduleResponse, error) {
	bare := func() *logv1.Command {
		return &logv1.Command{Op: &logv1.Command_ResumeSchedule{ResumeSchedule: &logv1.ResumeSchedule{Name: r.GetName()}}}
	}
	result, err := s.proposeComputed(ctx, computedCall{
		name: r.GetName(), repeat: r.GetRepeat(), bare: bare,
		compute: func(record *logv1.ScheduleRecord) (*logv1.Command, error) {
			if record == nil { // the machine refuses it
				return bare(), nil
			}
			op, err := calendar.Resume(record, s.node.Now())
			if err != nil {
				return nil, badSpec(err)
			}
			return &logv1.Command{Op: &logv1.Command_ResumeSchedule{ResumeSchedule: op}}, nil
		},
	})
	if err != nil {
		return nil, err
	}
	return &v1.ResumeScheduleResponse{Status: s.changedStatus(r.GetName(), r.GetRepeat(), result), Position: convert.PositionOf(result)}, nil
}

func triggerScheduleCommand(r *v1.TriggerScheduleRequest) *logv1.Command {
	op := &logv1.Command_TriggerSchedule{TriggerSchedule: &logv1.TriggerSchedule{Name: r.GetName()}}
	return &logv1.Command{Repeat: convert.RepeatFrom(r.GetRepeat()), Op: op}
}

func triggerScheduleResponse(_ *v1.TriggerScheduleRequest, result *logv1.Result) (*v1.TriggerScheduleResponse, error) {
	return &v1.TriggerScheduleResponse{Job: result.GetSchedule().GetJob(), Position: convert.PositionOf(result)}, nil
}

func checkGetSchedule(r *v1.GetScheduleRequest) error {
	var f fields
	f.requiredLongName("name", r.GetName(), "schedule")
	f.between("instances", int64(r.GetInstances()), 0, maxShownInstances, "instances to show (0 means none)")
	return f.result()
}

func (s *server) getSchedule(ctx context.Context, r *v1.GetScheduleRequest) (*v1.GetScheduleResponse, error) {
	out := &v1.GetScheduleResponse{}
	var view fsm.ScheduleView
	known := false
	s.node.View(func(m *fsm.Machine) {
		view, known = m.Schedule(r.GetName())
		out.Index = m.AppliedIndex()
	})
	if !known || !ownSchedule(ctx, view.Record.GetSchedule()) {
		return nil, rpcerr.New(rpcerr.UnknownSchedule, "schedule", r.GetName())
	}
	out.Status = convert.StatusAnswer(view, make(explain.Zones))
	if most := min(int(r.GetInstances()), view.Instances); most > 0 {
		for _, job := range s.node.Insight().Instances(r.GetName(), most) {
			out.Instances = append(out.Instances, convert.JobSummary(job))
		}
		out = show(ctx, s, out)
		out.Instances = out.Instances[:fitting(out.Instances, sizeInJSON)]
	}
	return out, nil
}

func checkListSchedules(r *v1.ListSchedulesRequest) error {
	var f fields
	f.longName("prefix", r.GetPrefix())
	f.longName("group", r.GetGroup())
	f.longName("after_name", r.GetAfterName())
	f.page(r.GetLimit(), "schedules")
	f.between("ticks", int64(r.GetTicks()), 0, maxListedTicks, "ticks of each schedule")
	return f.result()
}

// maxListedTicks of each schedule in a list.
const maxListedTicks = 20

// ownSchedules returns a page of the caller's schedules. The page is as long, and says whether
// another follows, as if there were no others.
func ownSchedules(c *access.Caller, m *fsm.Machine, r *v1.ListSchedulesRequest) (list []fsm.ScheduleView, next string) {
	limit, prefix := cmp.Or(int(r.GetLimit()), usualPage), r.GetPrefix()
	if strings.HasPrefix(c.Prefix(), prefix) {
		prefix = c.Prefix()
	}
	for after := r.GetAfterName(); ; {
		var page []fsm.ScheduleView
		page, after = m.OwnSchedules(c.Owns, prefix, r.GetGroup(), after, limit+1)
		for _, view := range page {
			switch {
			case !c.CoversSchedule(view.Record.GetSchedule()):
			case len(list) == limit:
				return list, list[limit-1].Record.GetSchedule().GetName()
			default:
				list = append(list, view)
			}
		}
		if after == "" {
			return list, ""
		}
	}
}

func (s *server) listSchedules(ctx context.Context, r *v1.ListSchedulesRequest) (*v1.ListSchedulesResponse, error) {
	out := &v1.ListSchedulesResponse{}
	var views []fsm.ScheduleView
	var ticks [][]*logv1.TickRecord
	s.node.View(func(m *fsm.Machine) {
		views, out.NextAfterName = ownSchedules(access.From(ctx), m, r)
		for i := 0; r.GetTicks() > 0 && i < len(views); i++ {
			newest, _, _ := m.Ticks(views[i].Record.GetSchedule().GetName(), 0, int(r.GetTicks()))
			ticks = append(ticks, newest)
		}
		out.Index = m.AppliedIndex()
	})
	in := make(explain.Zones)
	for i, view := range views {
		status := convert.ListedStatus(view, in)
		if r.GetTicks() > 0 {
			definition := calendar.DefinitionOf(view.Record.GetSchedule(), view.Record.GetAnchorMs())
			if grid, err := calendar.Parse(definition); err == nil {
				status.Words = explain.Definition(definition, grid)
			}
			texts := explain.HistoryOf(view.Record)
			for _, tick := range ticks[i] {
				status.Ticks = append(status.Ticks, convert.TickAnswer(tick, texts))
			}
			s.addJobStates(status.Ticks)
		}
		out.Schedules = append(out.Schedules, status)
	}
	if n := fitting(out.Schedules, sizeInJSON); n < len(out.Schedules) {
		out.Schedules, out.NextAfterName = out.Schedules[:n], out.Schedules[n-1].GetSchedule().GetName()
	}
	return out, nil
}
