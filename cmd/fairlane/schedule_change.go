package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/clierr"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

func newScheduleDeleteCmd(a *app) *cobra.Command {
	del := &cobra.Command{Use: "delete SCHEDULE", Short: "Delete a schedule, its history and its waiting fire times; existing jobs still run", Args: cobra.ExactArgs(1)}
	yes := del.Flags().Bool("yes", false, "skip the confirmation prompt")
	del.RunE = func(cmd *cobra.Command, args []string) error {
		if err := a.confirmDelete(cmd, *yes, "schedule "+args[0]+" with its history"); err != nil {
			return err
		}
		return a.change(cmd, func(ctx context.Context, c *fairlane.Client) error {
			if err := c.DeleteSchedule(ctx, args[0]); err != nil {
				return err
			}
			return a.print(&fairlanev1.DeleteScheduleResponse{}, func(w io.Writer) { row(w, "deleted "+args[0]) })
		})
	}
	return del
}

// nextText is how a line goes on that tells of a schedule.
func nextText(s *fairlanev1.ScheduleStatus) string {
	switch {
	case s == nil || s.GetPaused():
		return ""
	case s.GetNextMs() == 0:
		return ": no further fire times"
	}
	// An answer that a repeated call gets again is without the text.
	return ": next " + cmp.Or(s.GetNext(), instant(s.GetNextMs()))
}

func newScheduleTriggerCmd(a *app) *cobra.Command {
	trigger := &cobra.Command{Use: "trigger SCHEDULE", Short: "Run a schedule now, even if it is paused, and print the job ID", Args: cobra.ExactArgs(1)}
	wait := trigger.Flags().Bool("wait", false, "wait for the job to finish, and exit with the same status as job wait")
	trigger.RunE = func(cmd *cobra.Command, args []string) error {
		var id uint64
		err := a.change(cmd, func(ctx context.Context, c *fairlane.Client) error {
			job, err := c.TriggerSchedule(ctx, args[0])
			if err == nil {
				id = uint64(job.ID)
			}
			return err
		})
		switch {
		case err != nil:
			return err
		case *wait:
			return a.waitForJob(cmd, id, 0)
		}
		return a.print(&fairlanev1.TriggerScheduleResponse{Job: id}, func(w io.Writer) { row(w, id) })
	}
	return trigger
}

// scheduleSwitch is pause or resume, of one schedule, of several, or of a group.
type scheduleSwitch struct {
	do   func(*fairlane.Client, context.Context, string) (*fairlane.ScheduleInfo, error)
	done func(*fairlanev1.ScheduleStatus) string
	// answer with -o json when one schedule is named.
	answer func(*fairlanev1.ScheduleStatus) proto.Message
}

func newSchedulePauseCmd(a *app) *cobra.Command {
	pause := &cobra.Command{Use: "pause (SCHEDULE... | --group GROUP)", Short: "Pause schedules; existing jobs, waiting fire times and manual triggers still run",
		Example: `  fairlane schedule pause nightly
  fairlane schedule pause --group billing     # the whole group, for example before maintenance`}
	return scheduleSwitch{
		do:     (*fairlane.Client).PauseSchedule,
		done:   func(s *fairlanev1.ScheduleStatus) string { return "paused " + s.GetSchedule().GetName() },
		answer: func(s *fairlanev1.ScheduleStatus) proto.Message { return &fairlanev1.PauseScheduleResponse{Status: s} },
	}.on(pause, a)
}

func newScheduleResumeCmd(a *app) *cobra.Command {
	resume := &cobra.Command{Use: "resume (SCHEDULE... | --group GROUP)", Short: "Resume paused schedules; fire times during the pause are recorded as skipped",
		Example: `  fairlane schedule resume nightly
  fairlane schedule resume --group billing    # the whole group, including schedules paused individually`}
	return scheduleSwitch{
		do:     (*fairlane.Client).ResumeSchedule,
		done:   func(s *fairlanev1.ScheduleStatus) string { return "resumed " + s.GetSchedule().GetName() + nextText(s) },
		answer: func(s *fairlanev1.ScheduleStatus) proto.Message { return &fairlanev1.ResumeScheduleResponse{Status: s} },
	}.on(resume, a)
}

func (s scheduleSwitch) on(cmd *cobra.Command, a *app) *cobra.Command {
	group := cmd.Flags().String("group", "", "select all schedules in this `group`")
	cmd.RunE = func(cmd *cobra.Command, names []string) error {
		if err := refuseEmpty(cmd, "group"); err != nil {
			return err
		}
		if (len(names) == 0) == (*group == "") {
			return usagef("%s: specify either schedule names or --group", cmd.CommandPath())
		}
		client, err := a.connect(cmd.Context())
		if err != nil {
			return err
		}
		defer client.Close()
		if *group != "" {
			if names, err = a.namesOfGroup(cmd.Context(), client, *group); err != nil {
				return err
			}
		}
		return s.run(cmd.Context(), a, client, names, *group == "" && len(names) == 1)
	}
	return cmd
}

// run tells of each as soon as it is done, and stops at the first that is refused.
func (s scheduleSwitch) run(ctx context.Context, a *app, client *fairlane.Client, names []string, alone bool) error {
	all := &fairlanev1.ListSchedulesResponse{}
	for i, name := range names {
		status, err := s.one(ctx, a, client, name)
		if err != nil {
			return clierr.After(fmt.Sprintf("after %d of %d schedules, at %s: ", i, len(names), name), err, alone)
		}
		status.Schedule = &fairlanev1.Schedule{Name: name}
		all.Schedules = append(all.Schedules, status)
		if a.output != outputJSON {
			row(a.out, s.done(status))
		}
	}
	switch {
	case a.output != outputJSON:
		return nil
	case alone:
		return a.print(s.answer(all.Schedules[0]), func(io.Writer) {})
	}
	return a.print(all, func(io.Writer) {})
}

func (s scheduleSwitch) one(ctx context.Context, a *app, client *fairlane.Client, name string) (*fairlanev1.ScheduleStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	status, err := s.do(client, ctx, name)
	if status == nil {
		status = &fairlanev1.ScheduleStatus{}
	}
	return status, err
}

func (a *app) namesOfGroup(ctx context.Context, client *fairlane.Client, group string) (names []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	for s, err := range client.Schedules(ctx, fairlane.ScheduleFilter{Group: group}) {
		if err != nil {
			return nil, err
		}
		names = append(names, s.GetSchedule().GetName())
	}
	if len(names) == 0 {
		return nil, &exitError{exitFailed, fmt.Errorf("group %s has no schedules. See fairlane schedule list", group)}
	}
	return names, nil
}

// mostUnasked runs of a backfill are started without a question.
const mostUnasked = 10

type scheduleBackfill struct {
	name, from, to string
	dryRun, yes    bool
}

func newScheduleBackfillCmd(a *app) *cobra.Command {
	var f scheduleBackfill
	backfill := &cobra.Command{Use: "backfill SCHEDULE --from TIME --to TIME", Short: "Run a schedule for each fire time in a range, up to 1,000", Args: cobra.ExactArgs(1),
		Long: `Run a schedule once for each of its fire times from --from to --to, inclusive, up to 1,000. The runs
happen one at a time, in addition to the schedule's regular runs, and each job receives the fire
time that it represents. Fire times that have already run are run again.

--dry-run only counts the fire times. For more than 10, the command asks for confirmation; if stdin
is not a terminal, --yes is required.

A time without a UTC offset is in the schedule's time zone. If a clock change makes it ambiguous,
--from uses the first occurrence and --to the last. A date without a time covers the whole day.`,
		Example: `  fairlane schedule backfill nightly --from 2026-11-01 --to 2026-11-07 --dry-run
  fairlane schedule backfill nightly --from 2026-11-01T18:00 --to 2026-11-01T20:00:00Z
  fairlane schedule backfill nightly --from 48h --to 24h`}
	flags := backfill.Flags()
	flags.StringVar(&f.from, "from", "", "start `time` of the range: 2026-11-01, 2026-11-01T18:00, 2026-11-01T18:00:00Z, or a duration ago such as 48h (required)")
	flags.StringVar(&f.to, "to", "", "end `time` of the range, in the same formats as --from (required)")
	flags.BoolVar(&f.dryRun, "dry-run", false, "count the fire times without running them")
	flags.BoolVar(&f.yes, "yes", false, "skip the confirmation prompt")
	backfill.RunE = func(cmd *cobra.Command, args []string) error {
		f.name = args[0]
		return f.run(cmd, a)
	}
	return backfill
}

func (f scheduleBackfill) run(cmd *cobra.Command, a *app) error {
	if f.from == "" || f.to == "" {
		return usagef("%s: both --from and --to are required", cmd.CommandPath())
	}
	first, last, err := f.between(cmd.Context(), a)
	if err != nil {
		return err
	}
	client, err := a.connect(cmd.Context())
	if err != nil {
		return err
	}
	defer client.Close()
	fill := func(options ...fairlane.ScheduleOption) (int64, error) {
		ctx, cancel := context.WithTimeout(cmd.Context(), a.timeout)
		defer cancel()
		return client.BackfillSchedule(ctx, f.name, time.UnixMilli(first), time.UnixMilli(last), options...)
	}
	done := "will run, one at a time"
	if f.dryRun || !f.yes {
		n, err := fill(fairlane.DryRun())
		if err != nil {
			return err
		}
		span, err := f.span(cmd.Context(), a, first, n)
		switch {
		case err != nil:
			return err
		case f.dryRun:
			return a.print(&fairlanev1.BackfillScheduleResponse{Ticks: n}, func(w io.Writer) { row(w, fireTimesText(n)+" of "+f.name+" would run"+span) })
		case n <= mostUnasked:
		case !a.terminal:
			return usagef("%s: %s%s: stdin is not a terminal, so pass --yes to confirm, or --dry-run to only count them", cmd.CommandPath(), fireTimesText(n), span)
		case !a.ask(fmt.Sprintf("run %s of %s%s?", fireTimesText(n), f.name, span)):
			return &exitError{exitFailed, fmt.Errorf("nothing was run")}
		}
	}
	n, err := fill()
	if err != nil {
		return err
	}
	return a.print(&fairlanev1.BackfillScheduleResponse{Ticks: n}, func(w io.Writer) { row(w, fireTimesText(n)+" of "+f.name+" "+done) })
}

// between the first and the last millisecond. The schedule is asked for its zone if one of them needs it.
func (f scheduleBackfill) between(ctx context.Context, a *app) (first, last int64, err error) {
	now := time.Now()
	from, err := ago("from", f.from, now)
	if err != nil {
		return 0, 0, err
	}
	to, err := ago("to", f.to, now)
	if err != nil {
		return 0, 0, err
	}
	zone := ""
	if from.NeedsZone() || to.NeedsZone() {
		if zone, err = a.zoneOf(ctx, f.name); err != nil {
			return 0, 0, err
		}
	}
	begin, err := from.In(zone, false)
	if err != nil {
		return 0, 0, usagef("--from %q: %w", f.from, err)
	}
	end, err := to.In(zone, true)
	switch {
	case err != nil:
		return 0, 0, usagef("--to %q: %w", f.to, err)
	case end.Before(begin):
		return 0, 0, usagef("--to %s is before --from %s", f.to, f.from)
	}
	return begin.UnixMilli(), end.UnixMilli(), nil
}

// span of n fire times, in words: the first and the last.
func (f scheduleBackfill) span(ctx context.Context, a *app, first, n int64) (string, error) {
	if n == 0 {
		return "", nil
	}
	res, err := call(ctx, a, schedulesOf, fairlanev1connect.ScheduleServiceClient.PreviewSchedule,
		&fairlanev1.PreviewScheduleRequest{Name: f.name, FromMs: max(first-1, 1), Limit: int32(n)})
	if err != nil {
		return "", err
	}
	times := res.GetTicks()
	switch {
	case len(times) == 0:
		return "", nil
	case n == 1:
		return ", " + times[0].GetLocal(), nil
	}
	return ", from " + times[0].GetLocal() + " to " + times[len(times)-1].GetLocal(), nil
}

// zoneOf a schedule.
func (a *app) zoneOf(ctx context.Context, name string) (string, error) {
	res, err := call(ctx, a, schedulesOf, fairlanev1connect.ScheduleServiceClient.GetSchedule, &fairlanev1.GetScheduleRequest{Name: name})
	return cmp.Or(res.GetStatus().GetSchedule().GetZone(), "UTC"), err
}

func fireTimesText(n int64) string {
	if n == 1 {
		return "1 fire time"
	}
	return fmt.Sprintf("%d fire times", n)
}
