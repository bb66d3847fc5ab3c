package rpc

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"strings"

	"github.com/fairlane-scheduler/fairlane/calendar"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/explain"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/convert"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// listedWaiting ticks are shown at most.
const listedWaiting = 100

func checkListTicks(r *v1.ListTicksRequest) error {
	var f fields
	f.requiredLongName("name", r.GetName(), "schedule")
	f.between("limit", int64(r.GetLimit()), 0, maxPage, "ticks (0 means 20)")
	return f.result()
}

// listTicks shows a page of the history.
func (s *server) listTicks(ctx context.Context, r *v1.ListTicksRequest) (*v1.ListTicksResponse, error) {
	out := &v1.ListTicksResponse{}
	var view fsm.ScheduleView
	var ticks []*logv1.TickRecord
	var waiting []*logv1.WaitingTickRecord
	known := false
	s.node.View(func(m *fsm.Machine) {
		if view, known = m.Schedule(r.GetName()); !known || !ownSchedule(ctx, view.Record.GetSchedule()) {
			known = false
			return
		}
		ticks, out.NextBeforeNumber, _ = m.Ticks(r.GetName(), r.GetBeforeNumber(), cmp.Or(int(r.GetLimit()), 20))
		if r.GetBeforeNumber() == 0 {
			waiting = m.WaitingTicks(r.GetName(), listedWaiting)
		}
		out.Index = m.AppliedIndex()
	})
	if !known {
		return nil, rpcerr.New(rpcerr.UnknownSchedule, "schedule", r.GetName())
	}
	texts := explain.HistoryOf(view.Record)
	for _, tick := range ticks {
		out.Ticks = append(out.Ticks, convert.TickAnswer(tick, texts))
	}
	s.addJobStates(out.Ticks)
	for _, tick := range waiting {
		out.Waiting = append(out.Waiting, convert.WaitingTickAnswer(tick))
	}
	return out, nil
}

// addJobStates adds to each tick the state of its job, if that is still retained.
func (s *server) addJobStates(ticks []*v1.Tick) {
	s.node.View(func(m *fsm.Machine) {
		for _, tick := range ticks {
			tick.JobState = v1.JobState(m.JobState(fsm.JobID(tick.GetJob())))
		}
	})
}

func checkBackfill(r *v1.BackfillScheduleRequest) error {
	var f fields
	f.requiredLongName("name", r.GetName(), "schedule")
	for _, bound := range []struct {
		field string
		ms    int64
	}{{"from_ms", r.GetFromMs()}, {"to_ms", r.GetToMs()}} {
		f.check(bound.ms != 0, bound.field, "missing", "specify both ends of the range (inclusive), in ms since 1970")
		f.between(bound.field, bound.ms, 1, fsm.MaxInstantMs, "ms since 1970")
	}
	f.check(r.GetFromMs() <= r.GetToMs(), "to_ms", decimal(r.GetToMs())+" ("+utcText(r.GetToMs())+")",
		"specify a time that is not before from_ms, "+decimal(r.GetFromMs())+" ("+utcText(r.GetFromMs())+")")
	f.repeat("repeat", r.GetRepeat())
	return f.result()
}

func (s *server) backfillSchedule(ctx context.Context, r *v1.BackfillScheduleRequest) (*v1.BackfillScheduleResponse, error) {
	if r.GetDryRun() {
		return s.tryBackfill(ctx, r)
	}
	return s.backfill(ctx, r)
}

// backfill on this node, which leads.
func (s *server) backfill(ctx context.Context, r *v1.BackfillScheduleRequest) (*v1.BackfillScheduleResponse, error) {
	bare := func() *logv1.Command {
		return &logv1.Command{Op: &logv1.Command_BackfillSchedule{BackfillSchedule: &logv1.BackfillSchedule{
			Name: r.GetName(), FromMs: r.GetFromMs(), ToMs: r.GetToMs()}}}
	}
	result, err := s.proposeComputed(ctx, computedCall{
		name: r.GetName(), repeat: r.GetRepeat(), bare: bare,
		compute: func(record *logv1.ScheduleRecord) (*logv1.Command, error) {
			times, grid, err := s.backfilled(r, record)
			if err != nil {
				return nil, err
			}
			if len(times) == 0 {
				return nil, noTimes(r, record, grid)
			}
			cmd := bare()
			cmd.GetBackfillSchedule().ComputedFrom, cmd.GetBackfillSchedule().TimesMs = record.GetRevision(), times
			return cmd, nil
		},
	})
	if reason, metadata, _ := rpcerr.ReasonOf(err); reason == rpcerr.StateFull && metadata["limit"] == "backlog" {
		return nil, rpcerr.New(rpcerr.BacklogFull, "schedule", r.GetName(), "value", metadata["value"], "most", metadata["most"])
	}
	if err != nil {
		return nil, err
	}
	return &v1.BackfillScheduleResponse{Ticks: result.GetSchedule().GetTicks(), Position: convert.PositionOf(result)}, nil
}

// tryBackfill counts, on this node, which leads.
func (s *server) tryBackfill(ctx context.Context, r *v1.BackfillScheduleRequest) (*v1.BackfillScheduleResponse, error) {
	if err := s.freshen(ctx); err != nil {
		return nil, err
	}
	view, _ := s.look(r.GetName())
	if err := mayChange(ctx, r.GetName(), view.Record.GetSchedule()); err != nil {
		return nil, err
	}
	times, _, err := s.backfilled(r, view.Record)
	if err != nil {
		return nil, err
	}
	return &v1.BackfillScheduleResponse{Ticks: int64(len(times))}, nil
}

// backfilled lists the fire times of the range.
func (s *server) backfilled(r *v1.BackfillScheduleRequest, record *logv1.ScheduleRecord) ([]int64, *calendar.Grid, error) {
	if record == nil {
		return nil, nil, rpcerr.New(rpcerr.UnknownSchedule, "schedule", r.GetName())
	}
	zone, in := record.GetSchedule().GetZone(), make(explain.Zones)
	if now := s.node.Now(); r.GetToMs() > now {
		return nil, nil, rpcerr.New(rpcerr.InvalidArgument, "field", "to_ms", "value", decimal(r.GetToMs())+" ("+in.Instant(zone, r.GetToMs())+"), which is in the future",
			"want", "specify a time in the past, at most "+decimal(now)+" ("+in.Instant(zone, now)+"): future times fire automatically")
	}
	grid, err := calendar.Parse(calendar.DefinitionOf(record.GetSchedule(), record.GetAnchorMs()))
	if err != nil {
		return nil, nil, badSpec(err)
	}
	times, more := grid.Times(r.GetFromMs(), r.GetToMs(), fsm.MaxCatchUp)
	if more {
		count := grid.Between(r.GetFromMs(), r.GetToMs())
		ticks := explain.Thousands(int(count.GetCount()))
		if count.GetMore() {
			ticks = "more than " + ticks
		}
		until := times[len(times)-1]
		return nil, nil, rpcerr.New(rpcerr.TooManyTicks, "schedule", r.GetName(), "ticks", ticks, "most", explain.Thousands(fsm.MaxCatchUp), "until", in.Instant(zone, until), "until_ms", decimal(until))
	}
	return times, grid, nil
}

// noTimes refuses a range without a fire time, and says where the nearest are.
func noTimes(r *v1.BackfillScheduleRequest, record *logv1.ScheduleRecord, grid *calendar.Grid) error {
	in, zone := make(explain.Zones), record.GetSchedule().GetZone()
	want := "specify a range that contains a fire time"
	if next, ok := grid.Next(r.GetToMs()); ok {
		want += "; the next one is " + in.Instant(zone, next)
	}
	if record.GetAnchorMs() > r.GetFromMs() {
		want += "; its interval is counted from " + in.Instant(zone, record.GetAnchorMs())
	}
	return rpcerr.New(rpcerr.InvalidArgument, "field", "from_ms to to_ms", "value", "a range ("+in.Instant(zone, r.GetFromMs())+" to "+in.Instant(zone, r.GetToMs())+
		") without a fire time of schedule "+r.GetName(), "want", want)
}

func checkPreviewSchedule(r *v1.PreviewScheduleRequest) error {
	var f fields
	f.longName("name", r.GetName())
	f.schedule("schedule", r.GetSchedule())
	f.check(r.GetName() != "" || r.GetSchedule() != nil, "schedule", "missing, and so is name", "specify a definition, or the name of a schedule")
	f.check(r.GetName() == "" || r.GetSchedule() == nil, "name", "set together with schedule", "specify only one of them")
	f.check(r.GetSchedule() == nil || r.GetSchedule().GetSpec() != "", "schedule.spec", "missing", `specify when it fires, for example "0 2 * * mon-fri"`)
	f.between("from_ms", r.GetFromMs(), 0, fsm.MaxInstantMs, "ms since 1970 (0 means now)")
	f.between("limit", int64(r.GetLimit()), 0, maxPage, "fire times (0 means 5)")
	return f.result()
}

var previewStored = fresh(nil, (*server).previewStored, (*peer).PreviewSchedule)

// previewSchedule says what a definition, or a schedule that exists, means.
func (s *server) previewSchedule(ctx context.Context, r *v1.PreviewScheduleRequest) (*v1.PreviewScheduleResponse, error) {
	if r.GetName() != "" {
		return previewStored.serve(ctx, s, r)
	}
	now := s.node.Now()
	return preview(calendar.DefinitionOf(convert.ScheduleFrom(r.GetSchedule()), now), cmp.Or(r.GetFromMs(), now), r.GetLimit())
}

func (s *server) previewStored(ctx context.Context, r *v1.PreviewScheduleRequest) (*v1.PreviewScheduleResponse, error) {
	view, known := s.look(r.GetName())
	if !known || !ownSchedule(ctx, view.Record.GetSchedule()) {
		return nil, rpcerr.New(rpcerr.UnknownSchedule, "schedule", r.GetName())
	}
	definition := calendar.DefinitionOf(view.Record.GetSchedule(), view.Record.GetAnchorMs())
	return preview(definition, cmp.Or(r.GetFromMs(), s.node.Now()), r.GetLimit())
}

// preview the times of a definition after an instant.
func preview(d calendar.Definition, after int64, limit int32) (*v1.PreviewScheduleResponse, error) {
	grid, err := calendar.Parse(d)
	if err != nil {
		return nil, badSpec(err)
	}
	out := &v1.PreviewScheduleResponse{Words: explain.Definition(d, grid)}
	for range cmp.Or(limit, 5) {
		next, ok := grid.Next(after)
		if !ok {
			out.Over = true
			return out, nil
		}
		out.Ticks = append(out.Ticks, &v1.PreviewedTick{FireMs: next, Local: grid.Local(next), Note: grid.Note(next)})
		after = next
	}
	_, more := grid.Next(after)
	out.Over = !more
	return out, nil
}

// specFields are calendar's fields as a definition has them.
var specFields = map[string]string{"start": "start_ms", "end": "end_ms"}

// badSpec is the error for what calendar could not read.
func badSpec(err error) error {
	var field *calendar.FieldError
	if !errors.As(err, &field) {
		return rpcerr.New(rpcerr.BadSpec, "field", "spec", "value", "not readable", "want", err.Error())
	}
	return rpcerr.New(rpcerr.BadSpec, "field", cmp.Or(specFields[field.Field], field.Field), "value", strconv.Quote(field.Value), "want", specAdvice(field.Want))
}

// specAdvice turns the Want of a calendar.FieldError, which may start with a cron field, into a clause.
func specAdvice(want string) string {
	name, rest, _ := strings.Cut(want, ": ")
	switch name {
	case "minute", "hour", "day of month", "month", "weekday":
		return "in the " + name + " field, expected " + rest
	}
	return "expected " + want
}

// neverFires says why no fire time comes. first would without the end; 0: none.
func neverFires(s *logv1.Schedule, first, now int64) error {
	in, zone := make(explain.Zones), s.GetZone()
	if first != 0 {
		return rpcerr.New(rpcerr.NeverFires, "why", "its first fire time would be "+in.Instant(zone, first)+", which is after its end time, "+in.Instant(zone, s.GetEndMs()))
	}
	return rpcerr.New(rpcerr.NeverFires, "why", "the spec "+strconv.Quote(s.GetSpec())+" has no fire times left; the current time is "+in.Instant(zone, now))
}
