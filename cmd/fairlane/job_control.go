package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/internal/compat"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

const bulkHelp = `

With --all-matching, the command shows the number of matching jobs and asks for confirmation. If
stdin is not a terminal, --yes is required. --dry-run only counts the jobs. A filter flag with an
empty value is rejected.`

func newJobRunNowCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "run-now ID... | --all-matching", Short: "Run scheduled jobs without waiting for their delay or backoff", Args: cobra.ArbitraryArgs,
		Long: `End the delay or backoff of scheduled jobs, so that they become pending. They still wait for a worker,
their limits and their coordinator. A job that is already pending keeps its place. A job with
unfinished prerequisites, or a batch that is not sealed, stays scheduled and keeps waiting. A job that
is suspended for its children or a signal is rejected.` + bulkHelp,
		Example: `  fairlane job run-now 11
  fairlane job run-now --all-matching --retrying --error "connection refused" --yes`,
	}
	change := a.updateChange(&fairlanev1.JobUpdate{Start: &fairlanev1.JobUpdate_RunNow{RunNow: true}})
	change.verb, change.done = "run", "made pending"
	change.finish = a.noteBlocked
	return explainUnknown(change.on(cmd, a))
}

// noteBlocked says if run-now left matching jobs waiting. The change has succeeded, so a failure to
// find out is not an error.
func (a *app) noteBlocked(ctx context.Context, filter *fairlanev1.JobFilter) {
	filter.States = []fairlanev1.JobState{fairlane.StateScheduled}
	res, _ := call(ctx, a, jobsOf, fairlanev1connect.JobServiceClient.List, &fairlanev1.ListRequest{Filter: filter})
	for _, job := range res.GetJobs() {
		if job.GetPrerequisites().GetBlocked() {
			a.note("some matching jobs have no delay, but still wait for their prerequisites; see fairlane job why %d", job.GetId())
			return
		}
	}
}

func newJobUpdateCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "update ID... | --all-matching", Short: "Change the priority or start time of waiting jobs, or add a limit", Args: cobra.ArbitraryArgs,
		Long: `Change the priority or start time of scheduled or pending jobs. A priority above the queue's
priority_ceiling is lowered to it. A pending job that is postponed loses its place in line, and a
start at or after the job's start_within deadline is rejected.

--add-limit adds a limit that the job would have been allowed at its enqueue. The job keeps its
place in line. A job that cannot take the limit, such as one with another limit of the same type, is
reported and left unchanged. If an operator changes nothing else, running jobs get the limit too.` + bulkHelp,
		Example: `  fairlane job update 11 --priority 5
  fairlane job update --all-matching --queue bulk --delay 2h --yes`,
	}
	f := cmd.Flags()
	priority := f.Int32("priority", 0, "new priority; higher values run first (default: unchanged)")
	delay := f.Duration("delay", 0, "how long from now to wait before the job can run (default: unchanged)")
	at := f.String("at", "", "earliest `time` at which the job can run: 2026-11-24T18:00:00Z, or \"2026-11-24T18:00 Europe/Berlin\"")
	limits := f.StringArray("add-limit", nil, "`limit` to add to the job, as name or, for a limit per key, name:key")
	update := &fairlanev1.JobUpdate{}
	change := a.updateChange(update)
	change.finish = func(ctx context.Context, filter *fairlanev1.JobFilter) {
		if update.AddLimit != nil {
			a.noteRunningWithout(ctx, filter, update.GetAddLimit())
		}
	}
	change.prepare = func([]uint64) (err error) {
		if f.Changed("priority") {
			update.Priority = priority
		}
		if len(*limits) == 1 {
			update.AddLimit = &(*limits)[0]
		}
		switch {
		case len(*limits) > 1 || slices.Contains(*limits, ""):
			return usagef("--add-limit: expected one limit, as name or name:key; run the command once for each limit")
		case f.Changed("delay") && f.Changed("at"):
			return usagef("--delay and --at cannot be used together")
		case *delay < 0:
			return usagef("--delay %v: expected a duration of 0 or more", *delay)
		case f.Changed("delay"):
			update.Start = &fairlanev1.JobUpdate_DelayMs{DelayMs: delay.Milliseconds()}
		case f.Changed("at"):
			update.Start, err = parseStart(*at)
		case update.Priority == nil && update.AddLimit == nil:
			return usagef("%s: specify --priority, --delay, --at or --add-limit", cmd.CommandPath())
		}
		return err
	}
	return explainUnknown(change.on(cmd, a))
}

// noteRunningWithout says if matching jobs are running without a limit that the others got. The
// change has succeeded, so a failure to find out is not an error.
func (a *app) noteRunningWithout(ctx context.Context, filter *fairlanev1.JobFilter, limit string) {
	filter.States = []fairlanev1.JobState{fairlane.StateRunning}
	res, _ := a.listJobs(ctx, &fairlanev1.ListRequest{Filter: filter}, mostListed)
	var without uint64
	for _, job := range res.GetJobs() {
		if !job.GetRedacted() && !slices.Contains(job.GetOptions().GetLimitedBy(), limit) {
			without++
		}
	}
	if without > 0 {
		a.note("still running without the limit: %s. Run this command again to cover those that return for a retry", jobsText(without))
	}
}

func parseStart(text string) (*fairlanev1.JobUpdate_RunAtMs, error) {
	var at time.Time
	local, err := input.ParseTime(text)
	if err == nil {
		at, err = local.In("", false)
	}
	if err != nil {
		return nil, usagef("--at %q: %w", text, err)
	}
	return &fairlanev1.JobUpdate_RunAtMs{RunAtMs: at.UnixMilli()}, nil
}

// updateChange reads u only when the command runs.
func (a *app) updateChange(u *fairlanev1.JobUpdate) jobChange {
	one := func(ctx context.Context, c *fairlane.Client, id uint64) error {
		update := fairlane.JobUpdate{Priority: u.Priority, Delay: time.Duration(u.GetDelayMs()) * time.Millisecond, AddLimit: u.GetAddLimit()}
		if u.GetRunAtMs() != 0 {
			update.RunAt = time.UnixMilli(u.GetRunAtMs())
		} else {
			update.RunNow = u.Start != nil && update.Delay == 0
		}
		res, err := c.Update(ctx, fairlane.JobID(id), update)
		if err != nil {
			return err
		}
		if u.Priority != nil && res.GetPriority() < u.GetPriority() {
			a.note("the priority of job %d is limited by its queue's priority_ceiling", id)
		}
		text := updatedText(id, res)
		if res.GetState() == fairlane.StateScheduled && (update.RunNow || res.GetDueMs() == 0) {
			text = fmt.Sprintf("job %d has priority %d and no delay, but still waits for its prerequisites; see fairlane job why %d", id, res.GetPriority(), id)
		}
		if u.AddLimit != nil && u.Priority == nil && u.Start == nil {
			text = fmt.Sprintf("job %d %s the limit %s", id, map[bool]string{true: "now has", false: "already has"}[res.GetChanged()], u.GetAddLimit())
		}
		return a.print(res, func(w io.Writer) { row(w, text) })
	}
	step := func(ctx context.Context, a *app, filter *fairlanev1.JobFilter, dryRun bool, before uint64) (*fairlanev1.RetryManyResponse, error) {
		res, err := call(ctx, a, jobControlOf, fairlanev1connect.JobControlServiceClient.UpdateMany,
			&fairlanev1.UpdateManyRequest{Filter: filter, DryRun: dryRun, BeforeId: before, Update: u})
		if compat.RejectsUpdate(describe(err).Metadata) {
			err = &fairlane.Error{Reason: fairlane.ErrClusterTooOld, Code: "FL1109", Message: compat.AddLimitTooOld}
		}
		return asStep(res, err)
	}
	return jobChange{verb: "update", done: "updated", one: one, step: step}
}

func updatedText(id uint64, res *fairlanev1.UpdateJobResponse) string {
	verb, state := "is now", stateName(res.GetState())
	if !res.GetChanged() {
		verb = "was already"
	}
	if res.GetDueMs() != 0 {
		state += " for " + instant(res.GetDueMs())
	}
	return fmt.Sprintf("job %d %s %s with priority %d", id, verb, state, res.GetPriority())
}

func newJobDeleteCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "delete ID... | --all-matching", Short: "Delete finished jobs with their payloads, results and output", Args: cobra.ArbitraryArgs,
		Long: `Delete finished jobs with their payloads, results and output. This cannot be undone. It does not erase
a job from the Raft log or from backups, and its idempotency key stays in use until it expires. A
cancelled job cannot be deleted while a worker still holds its claim, nor a member of a batch until
the batch has finished.

The command asks for confirmation. If stdin is not a terminal, --yes is required. With
--all-matching, --dry-run only counts the jobs, and a filter flag with an empty value is rejected.`,
		Example: "  fairlane job delete --all-matching --queue bulk --state succeeded --until 24h --yes",
	}
	one := func(ctx context.Context, c *fairlane.Client, id uint64) error {
		if err := c.Delete(ctx, fairlane.JobID(id)); err != nil {
			return err
		}
		return a.print(&fairlanev1.DeleteJobResponse{}, func(w io.Writer) { row(w, fmt.Sprintf("deleted job %d", id)) })
	}
	step := func(ctx context.Context, a *app, filter *fairlanev1.JobFilter, dryRun bool, before uint64) (*fairlanev1.RetryManyResponse, error) {
		return asStep(call(ctx, a, jobControlOf, fairlanev1connect.JobControlServiceClient.DeleteMany,
			&fairlanev1.DeleteManyRequest{Filter: filter, DryRun: dryRun, BeforeId: before}))
	}
	confirm := func(ids []uint64) error {
		a.note("Deleting a job does not erase it from the Raft log or from backups.")
		yes, err := cmd.Flags().GetBool("yes")
		if err != nil || ids == nil { // a bulk change asks once it has counted the jobs
			return err
		}
		return a.confirmDelete(cmd, yes, jobsText(uint64(len(ids))))
	}
	return explainUnknown(jobChange{verb: "delete", done: "deleted", one: one, step: step, prepare: confirm, alwaysAsks: true}.on(cmd, a))
}

func newJobAttemptsCmd(a *app) *cobra.Command {
	return explainUnknown(&cobra.Command{
		Use: "attempts ID", Short: "List a job's attempts with their workers, durations, costs and errors", Args: cobra.ExactArgs(1),
		Long: `List a job's attempts, oldest first. The table shortens long errors; -o json prints all that the
cluster keeps of them. docs/limits.md says how many attempts and errors are kept.`,
		Example: "  fairlane job attempts 12",
		RunE: func(cmd *cobra.Command, args []string) error {
			id, err := parseID(args[0])
			if err != nil {
				return err
			}
			return show(cmd, a, jobControlOf, fairlanev1connect.JobControlServiceClient.ListAttempts, &fairlanev1.ListAttemptsRequest{Id: id}, a.attemptTable)
		},
	})
}

func (a *app) attemptTable(w io.Writer, res *fairlanev1.ListAttemptsResponse) {
	if res.GetOmitted() > 0 {
		a.note("attempts before number %d are no longer retained", res.GetOmitted()+1)
	}
	withCosts := slices.ContainsFunc(res.GetAttempts(), func(one *fairlanev1.Attempt) bool { return one.Cost != nil })
	withSteps := slices.ContainsFunc(res.GetAttempts(), func(one *fairlanev1.Attempt) bool { return one.FailedStep != nil })
	line := func(cost, step, text string, cells ...any) {
		if withCosts {
			cells = append(cells, cost)
		}
		if withSteps {
			cells = append(cells, step)
		}
		row(w, append(cells, text)...)
	}
	line("COST", "STEP", "ERROR", "ATTEMPT", "WORKER", "STARTED", "DURATION", "OUTCOME")
	for _, one := range res.GetAttempts() {
		duration, text := "", printable([]byte(one.GetError()))
		if one.GetStartedMs() != 0 && one.GetEndedMs() != 0 {
			duration = (time.Duration(one.GetEndedMs()-one.GetStartedMs()) * time.Millisecond).String()
		}
		if one.GetErrorTruncated() && text == "" {
			text = "(not retained)"
		} else if one.GetErrorTruncated() {
			text += " (truncated)"
		}
		cost := ""
		if one.Cost != nil {
			cost = strconv.FormatInt(one.GetCost(), 10)
		}
		line(cost, one.GetFailedStep().GetName(), text, one.GetNumber(), one.GetWorker(), instant(one.GetStartedMs()), duration, one.GetOutcome())
	}
}
