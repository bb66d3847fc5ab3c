package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/schedulefile"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/terminal"
	"github.com/fairlane-scheduler/fairlane/internal/options"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

func newScheduleCmd(a *app) *cobra.Command {
	schedule := &cobra.Command{Use: "schedule", Short: "Create and manage schedules for recurring jobs"}
	named := []*cobra.Command{newScheduleGetCmd(a), newScheduleDeleteCmd(a), newSchedulePauseCmd(a), newScheduleResumeCmd(a), newScheduleTriggerCmd(a),
		newScheduleSetCmd(a), newScheduleBackfillCmd(a), newScheduleHistoryCmd(a), newScheduleNextCmd(a)}
	a.suggest("UNKNOWN_SCHEDULE", "schedule", a.scheduleNames, named...)
	schedule.AddCommand(newScheduleListCmd(a), newSchedulePutCmd(a))
	schedule.AddCommand(named...)
	return schedule
}

func newScheduleListCmd(a *app) *cobra.Command {
	list := &cobra.Command{Use: "list", Short: "List schedules by name or by next fire time", Args: cobra.NoArgs,
		Example: `  fairlane schedule list --group reports
  fairlane schedule list --prefix reports/
  fairlane schedule list --by next --limit 10     # soonest first; paused and ended schedules last
  fairlane schedule list --group reports -o toml  # export a file that schedule put accepts`}
	f := list.Flags()
	prefix := f.String("prefix", "", "show only schedules whose name starts with this prefix")
	group := f.String("group", "", "show only schedules in this group")
	by := f.String("by", "name", "sort `order`: name, or next for the next fire time")
	limit := f.Int("limit", 1000, "maximum number of schedules to show, 1 to 100000; -o toml exports all unless this is set")
	after := f.String("after", "", "show only schedules whose name sorts after this one, to get the next page")
	list.RunE = func(cmd *cobra.Command, _ []string) error {
		most := *limit
		switch {
		case *limit < 1 || *limit > mostListed:
			return usagef("--limit %d: expected 1 to %d", *limit, mostListed)
		case *by == "next" && *after != "":
			return usagef("--after pages by name and cannot be used with --by next")
		case *by == "next":
			most = mostListed // the first ones by time may be the last ones by name
		case *by == "name" && a.output == outputTOML && !cmd.Flags().Changed("limit"):
			most = mostListed // a file that is cut is of no use
		case *by != "name":
			return usagef("--by %q: expected name or next", *by)
		}
		all, err := a.listSchedules(cmd.Context(), &fairlanev1.ListSchedulesRequest{Prefix: *prefix, Group: *group, AfterName: *after}, most)
		if err != nil {
			return err
		}
		if *by == "next" {
			slices.SortStableFunc(all.Schedules, func(x, y *fairlanev1.ScheduleStatus) int { return cmp.Compare(firesAt(x), firesAt(y)) })
			all.Schedules, all.NextAfterName = all.Schedules[:min(*limit, len(all.Schedules))], ""
		}
		if a.output == outputTOML {
			return a.listAsTOML(cmd.Context(), all, *group == "" && cmd.Flags().Changed("group"))
		}
		return a.printPage(all, pageAfterName(all.GetNextAfterName()), func(w io.Writer) { scheduleRows(w, all.GetSchedules()) })
	}
	return hasTOML(list)
}

// listSchedules asks for page after page until it has most.
func (a *app) listSchedules(ctx context.Context, req *fairlanev1.ListSchedulesRequest, most int) (*fairlanev1.ListSchedulesResponse, error) {
	all := &fairlanev1.ListSchedulesResponse{}
	err := eachPage(req.GetAfterName(), func(after string) (next string, more bool, err error) {
		req.AfterName, req.Limit = after, int32(min(pageSize, most-len(all.GetSchedules())))
		page, err := call(ctx, a, schedulesOf, fairlanev1connect.ScheduleServiceClient.ListSchedules, req)
		all.Schedules = append(all.Schedules, page.GetSchedules()...)
		all.NextAfterName, all.Index = page.GetNextAfterName(), page.GetIndex()
		return page.GetNextAfterName(), len(all.GetSchedules()) < most, err
	})
	return all, err
}

// firesAt is when a schedule really fires next; paused ones come after all others, and those that are over at the end.
func firesAt(s *fairlanev1.ScheduleStatus) int64 {
	switch {
	case s.GetNextMs() == 0:
		return math.MaxInt64
	case s.GetPaused():
		return math.MaxInt64 - 1
	}
	return s.GetNextMs() + s.GetOffsetMs()
}

func scheduleRows(w io.Writer, list []*fairlanev1.ScheduleStatus) {
	row(w, "SCHEDULE", "SPEC", "ZONE", "STATE", "NEXT", "RUNNING", "WAITING", "LAST_START", "LAST_END", "LAST_STATE", "FAILED_IN_A_ROW")
	for _, s := range list {
		d := s.GetSchedule()
		row(w, d.GetName(), d.GetSpec(), zoneText(d), scheduleState(s), s.GetNext(), s.GetInstances(), s.GetWaiting(),
			instant(s.GetLastStartMs()), instant(s.GetLastEndMs()), lastState(s), s.GetFailedInARow())
	}
}

func scheduleState(s *fairlanev1.ScheduleStatus) string {
	switch {
	case s.GetPaused():
		return "paused"
	case s.GetNextMs() == 0:
		return "over"
	}
	return "on"
}

func lastState(s *fairlanev1.ScheduleStatus) string {
	if s.GetLastState() == fairlanev1.JobState_JOB_STATE_UNSPECIFIED {
		return ""
	}
	return stateName(s.GetLastState())
}

func zoneText(d *fairlanev1.Schedule) string {
	if d.GetZone() == "" {
		return "UTC"
	}
	return d.GetZone()
}

func newScheduleGetCmd(a *app) *cobra.Command {
	return hasTOML(&cobra.Command{
		Use: "get SCHEDULE", Short: "Show a schedule's definition, statistics and unfinished jobs", Args: cobra.ExactArgs(1),
		Long: `Show a schedule's definition, the job that it enqueues, totals for the outcomes of its fire times,
and its unfinished jobs. With -o toml, print a file that "fairlane schedule put" accepts.`,
		Example: "  fairlane schedule get nightly -o toml > nightly.toml",
		RunE: func(cmd *cobra.Command, args []string) error {
			res, err := call(cmd.Context(), a, schedulesOf, fairlanev1connect.ScheduleServiceClient.GetSchedule,
				&fairlanev1.GetScheduleRequest{Name: args[0], Instances: shownInstances})
			if err != nil {
				return err
			}
			if a.output == outputTOML {
				return a.printTOML([]*fairlanev1.ScheduleStatus{res.GetStatus()})
			}
			return a.print(res, func(w io.Writer) {
				scheduleDetails(w, res.GetStatus())
				instanceRows(w, res)
			})
		},
	})
}

// shownInstances of a schedule, at most.
const shownInstances = 20

// instanceRows are the jobs that keep a schedule from starting more than max_instances.
func instanceRows(w io.Writer, res *fairlanev1.GetScheduleResponse) {
	if len(res.GetInstances()) == 0 {
		return
	}
	row(w)
	row(w, "INSTANCE", "STATE", "ATTEMPT", "WORKER", "SINCE", "CAUSE", "FIRE_TIME")
	for _, j := range res.GetInstances() {
		row(w, j.GetId(), stateName(j.GetState()), fmt.Sprintf("%d/%d", j.GetAttempt(), j.GetMaxAttempts()), j.GetWorker(),
			instant(cmp.Or(j.GetStartedMs(), j.GetEnqueuedMs())), j.GetFireCause(), instant(j.GetFireMs()))
	}
	if more := int(res.GetStatus().GetInstances()) - len(res.GetInstances()); more > 0 {
		row(w, fmt.Sprintf("and %d more", more))
	}
}

func scheduleDetails(w io.Writer, s *fairlanev1.ScheduleStatus) {
	d, j, t := s.GetSchedule(), s.GetSchedule().GetJob(), s.GetTotals()
	row(w, "schedule", d.GetName())
	optional(w, "description", printable([]byte(d.GetDescription())))
	optional(w, "group", d.GetGroup())
	row(w, "state", scheduleState(s))
	row(w, "spec", d.GetSpec())
	row(w, "zone", zoneText(d))
	optional(w, "start", instant(d.GetStartMs()))
	optional(w, "end", instant(d.GetEndMs()))
	row(w, "next", s.GetNext())
	if s.GetOffsetMs() != 0 {
		row(w, "offset", input.DurationText(s.GetOffsetMs())+" later")
	}
	if d.GetJitterMs() != 0 {
		row(w, "jitter", input.DurationText(d.GetJitterMs()))
	}
	if d.GetSpread() {
		row(w, "spread", "by name")
	}
	row(w, "misfire grace", graceText(d))
	row(w, "catch up", input.Word(d.GetCatchUp(), "latest"))
	row(w, "instances", fmt.Sprintf("%d of %d", s.GetInstances(), max(d.GetMaxInstances(), 1)))
	row(w, "overlap", input.Word(d.GetOverlap(), "skip"))
	row(w, "waiting", s.GetWaiting())
	if d.GetMinIntervalMs() != 0 {
		row(w, "min interval", input.DurationText(d.GetMinIntervalMs()))
	}
	row(w, "kind", j.GetKind())
	row(w, "queue", j.GetQueue())
	row(w, "user", j.GetUser())
	row(w, "priority", j.GetPriority())
	optional(w, "coordinator", j.GetCoordinator())
	payload := []byte(j.GetJson())
	if len(payload) == 0 {
		payload = j.GetData()
	}
	row(w, "payload", printable(payload))
	optional(w, "labels", labelsText(j.GetLabels()))
	if j.GetMemoryBytes() != 0 {
		row(w, "memory", input.SizeText(j.GetMemoryBytes()))
	}
	optional(w, "limits", limitsText(j.GetLimits(), j.GetOptions()))
	if s.GetLastStartMs() != 0 {
		row(w, "last start", fmt.Sprintf("%s, job %d", instant(s.GetLastStartMs()), s.GetLastJob()))
	}
	if s.GetLastEndMs() != 0 {
		row(w, "last end", fmt.Sprintf("%s, %s", instant(s.GetLastEndMs()), lastState(s)))
	}
	if s.GetFailedInARow() > 0 {
		row(w, "failed in a row", s.GetFailedInARow())
	}
	row(w, "fire times", fmt.Sprintf("%d fired, %d missed, %d skipped, %d coalesced", t.GetFired(), t.GetMissed(), t.GetSkipped(), t.GetCoalesced()))
	row(w, "manual runs", fmt.Sprintf("%d triggered, %d backfilled", t.GetTriggered(), t.GetBackfilled()))
	if t.GetFired() != 0 {
		row(w, "lateness", fmt.Sprintf("last %s, mean %s, max %s", input.DurationText(t.GetLastLateMs()), input.DurationText(t.GetMeanLateMs()), input.DurationText(t.GetMostLateMs())))
	}
	row(w, "changed", fmt.Sprintf("%s, revision %d", instant(s.GetChangedMs()), s.GetRevision()))
}

func labelsText(labels map[string]string) string {
	var out []string
	for _, name := range slices.Sorted(maps.Keys(labels)) {
		out = append(out, printable([]byte(name+"="+labels[name])))
	}
	return strings.Join(out, " ")
}

// limitsText has the nested options of a job that are set, under the names that they have in a file.
func limitsText(limits *fairlanev1.JobLimits, more *fairlanev1.JobOptions) string {
	var out []string
	job := &fairlanev1.NewJob{Limits: limits, Options: more}
	for _, o := range options.In(options.Job) {
		if value := input.OptionValue(o, job); value != nil {
			out = append(out, o.Name+" "+printable(fmt.Append(nil, value)))
		}
	}
	return strings.Join(out, ", ")
}

// optional is a row that is left out when it says nothing.
func optional(w io.Writer, name, value string) {
	if value != "" {
		row(w, name, value)
	}
}

func graceText(d *fairlanev1.Schedule) string {
	switch {
	case d.MisfireGraceMs == nil:
		return "the larger of 1m and one period"
	case d.GetMisfireGraceMs() < 0:
		return "unlimited"
	}
	return input.DurationText(d.GetMisfireGraceMs())
}

func newScheduleHistoryCmd(a *app) *cobra.Command {
	history := &cobra.Command{Use: "history SCHEDULE", Short: "Show the outcomes of a schedule's last 64 fire times, newest first", Args: cobra.ExactArgs(1)}
	limit := history.Flags().IntP("number", "n", 20, "maximum number of rows in each table (waiting fire times and history), 1 to 1000")
	before := history.Flags().Uint64("before", 0, "show only rows with a NUMBER lower than this, to get the next page")
	history.RunE = func(cmd *cobra.Command, args []string) error {
		if *limit < 1 || *limit > pageSize {
			return usagef("-n %d: expected 1 to %d", *limit, pageSize)
		}
		res, err := call(cmd.Context(), a, schedulesOf, fairlanev1connect.ScheduleServiceClient.ListTicks,
			&fairlanev1.ListTicksRequest{Name: args[0], BeforeNumber: *before, Limit: int32(*limit)})
		if err != nil {
			return err
		}
		return a.printPage(res, pageAfter("--before", res.GetNextBeforeNumber()), func(w io.Writer) { historyTable(w, res, *limit) })
	}
	return history
}

// mostWaitingShown: an answer has so many ticks that wait, at most.
const mostWaitingShown = 100

func historyTable(w io.Writer, res *fairlanev1.ListTicksResponse, most int) {
	if waiting := res.GetWaiting(); len(waiting) > 0 {
		row(w, "WAITING", "FIRE_TIME", "CAUSE", "MISSED_AFTER")
		for i, tick := range waiting[:min(most, len(waiting))] {
			row(w, i+1, instant(tick.GetFireMs()), tick.GetCause(), instant(tick.GetDeadlineMs()))
		}
		switch more := len(waiting) - most; {
		case len(waiting) >= mostWaitingShown:
			row(w, "and possibly more; schedule get shows the total")
		case more > 0:
			row(w, fmt.Sprintf("and %d more", more))
		}
		row(w)
	}
	row(w, "NUMBER", "AT", "RESULT", "REASON", "FIRE_TIMES", "LATE", "JOB", "DETAILS")
	for _, tick := range res.GetTicks() {
		late, job := "", ""
		if tick.GetReason() == "on_time" || tick.GetReason() == "caught_up" { // what is run by hand is not late
			late = input.DurationText(tick.GetLateMs())
		}
		if tick.GetJob() != 0 {
			job = fmt.Sprint(tick.GetJob())
		}
		row(w, tick.GetNumber(), instant(tick.GetAtMs()), tick.GetResult(), tick.GetReason(),
			ticksText(tick.GetFirstFireMs(), tick.GetLastFireMs(), tick.GetCount(), tick.GetMore()), late, job, printable([]byte(tick.GetText())))
	}
}

// ticksText names one fire time, or how many and from when to when. more: the number is a least one.
func ticksText(first, last, count int64, more bool) string {
	if first == last && !more {
		return instant(first)
	}
	atLeast := ""
	if more {
		atLeast = "at least "
	}
	return fmt.Sprintf("%s%d from %s to %s", atLeast, count, instant(first), instant(last))
}

func newScheduleNextCmd(a *app) *cobra.Command {
	next := &cobra.Command{Use: "next (SCHEDULE | --spec SPEC)", Short: "Preview the next fire times of a schedule or a spec", Args: cobra.MaximumNArgs(1),
		Long: `Preview the next fire times of a schedule, or of a spec that you have not saved yet. Each time is
shown with its UTC offset, and with a note if a daylight saving time change affects it. --explain
also describes the spec in words. An invalid spec is rejected with a suggested correction.`,
		Example: `  fairlane schedule next nightly -n 10
  fairlane schedule next --spec "30 2 * * *" --zone Europe/Berlin --from 2027-03-27T00:00:00Z --explain`}
	f := next.Flags()
	number := f.IntP("number", "n", 5, "number of fire times to show, 1 to 1000")
	explain := f.Bool("explain", false, "describe the spec in words")
	from := f.String("from", "", "show fire times after this `time`: 2027-03-27 or 2027-03-27T18:00 in the schedule's time zone, or 2027-03-27T00:00:00Z (default: now)")
	definition := schedulefile.New("")
	for _, key := range []string{"spec", "zone", "start", "end"} {
		fieldFlag(next, key)
	}
	next.RunE = func(cmd *cobra.Command, args []string) error {
		if err := setFromFlags(cmd, definition); err != nil {
			return err
		}
		d := definition.Schedule
		given := cmd.Flags().Changed
		req := &fairlanev1.PreviewScheduleRequest{Limit: int32(*number)}
		switch {
		case *number < 1 || *number > pageSize:
			return usagef("-n %d: expected 1 to %d", *number, pageSize)
		case len(args) == 0 && d.Spec == "":
			return usagef("%s: specify a schedule or --spec", cmd.CommandPath())
		case len(args) == 1 && (given("spec") || given("zone") || given("start") || given("end")):
			return usagef("%s: specify a schedule or --spec, not both", cmd.CommandPath())
		case len(args) == 1:
			req.Name = args[0]
		default:
			req.Schedule = &fairlanev1.Schedule{Spec: d.Spec, Zone: d.Zone, StartMs: unixMilli(d.Start), EndMs: unixMilli(d.End)}
		}
		var err error
		if req.FromMs, err = a.nextFrom(cmd.Context(), *from, req); err != nil {
			return err
		}
		res, err := call(cmd.Context(), a, schedulesOf, fairlanev1connect.ScheduleServiceClient.PreviewSchedule, req)
		if err != nil {
			return err
		}
		if err := a.print(res, func(w io.Writer) { nextTable(w, res, *explain) }); err != nil {
			return err
		}
		if res.GetOver() {
			a.note("The schedule has no further fire times.")
		}
		if req.GetName() != "" && a.output != outputJSON {
			a.nextNotes(cmd.Context(), req.GetName())
		}
		return nil
	}
	return next
}

// nextFrom is the time after which fire times are asked for, by the clock of the schedule if nothing else is said; 0: now.
func (a *app) nextFrom(ctx context.Context, text string, req *fairlanev1.PreviewScheduleRequest) (int64, error) {
	if text == "" {
		return 0, nil
	}
	from, err := ago("from", text, time.Now())
	if err != nil {
		return 0, err
	}
	zone := cmp.Or(req.GetSchedule().GetZone(), "UTC")
	if from.NeedsZone() && req.GetName() != "" {
		if zone, err = a.zoneOf(ctx, req.GetName()); err != nil {
			return 0, err
		}
	}
	at, err := from.In(zone, false)
	return at.UnixMilli(), err
}

// nextNotes say what keeps a schedule from firing at the times of its grid. They are no part of the answer, so it is none without them.
func (a *app) nextNotes(ctx context.Context, name string) {
	res, err := call(ctx, a, schedulesOf, fairlanev1connect.ScheduleServiceClient.GetSchedule, &fairlanev1.GetScheduleRequest{Name: name})
	if err != nil {
		return
	}
	s := res.GetStatus()
	if s.GetPaused() {
		terminal.Printf(a.err, "%s is paused: it will not fire until it is resumed\n", name)
	}
	if s.GetOffsetMs() != 0 {
		terminal.Printf(a.err, "each run starts %s later because of the schedule's jitter or spread\n", input.DurationText(s.GetOffsetMs()))
	}
}

func nextTable(w io.Writer, res *fairlanev1.PreviewScheduleResponse, explain bool) {
	if explain {
		fmt.Fprintln(w, res.GetWords())
	}
	for _, tick := range res.GetTicks() {
		if tick.GetNote() == "" {
			fmt.Fprintln(w, tick.GetLocal())
			continue
		}
		row(w, tick.GetLocal(), tick.GetNote())
	}
}

// unixMilli is 0 for the zero time.
func unixMilli(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixMilli()
}

// outputTOML is for verbs that show schedules: the file that schedule put takes.
const outputTOML = "toml"

// hasTOML lets a verb have -o toml.
func hasTOML(cmd *cobra.Command) *cobra.Command {
	cmd.Annotations = map[string]string{outputTOML: "yes"}
	return cmd
}

// printTOML writes schedules as a file that schedule put takes.
func (a *app) printTOML(list []*fairlanev1.ScheduleStatus) error {
	var schedules []*fairlanev1.Schedule
	var groups []string
	for _, s := range list {
		schedules = append(schedules, s.GetSchedule())
		groups = append(groups, s.GetSchedule().GetGroup())
	}
	slices.Sort(groups)
	if groups = slices.Compact(groups); len(groups) > 1 {
		if groups[0] == "" {
			groups[0] = "none"
		}
		return usagef(`a file can contain only one group, but these schedules are in %s: select one with --group, or use --group "" for schedules without a group`, strings.Join(groups, ", "))
	}
	text, err := schedulefile.Write(strings.Join(groups, ""), schedules)
	if err != nil {
		return err
	}
	_, err = a.out.Write(text)
	return err
}

// listAsTOML gets the payloads that a list leaves out. --group "" means those without a group here: a file has one.
func (a *app) listAsTOML(ctx context.Context, all *fairlanev1.ListSchedulesResponse, ungrouped bool) error {
	if ungrouped {
		all.Schedules = slices.DeleteFunc(all.Schedules, func(s *fairlanev1.ScheduleStatus) bool { return s.GetSchedule().GetGroup() != "" })
	}
	for i, s := range all.GetSchedules() {
		if s.GetSchedule().GetJob().GetPayload() != nil {
			continue
		}
		res, err := call(ctx, a, schedulesOf, fairlanev1connect.ScheduleServiceClient.GetSchedule, &fairlanev1.GetScheduleRequest{Name: s.GetSchedule().GetName()})
		if err != nil {
			return fmt.Errorf("schedule %s: %w", s.GetSchedule().GetName(), err)
		}
		all.Schedules[i] = res.GetStatus()
	}
	if next := all.GetNextAfterName(); next != "" {
		terminal.Printf(a.err, "the output is incomplete; for the next page, use --after %s\n", next)
	}
	return a.printTOML(all.GetSchedules())
}
