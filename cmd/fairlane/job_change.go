package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/clierr"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

func newJobCancelCmd(a *app) *cobra.Command {
	cancel := &cobra.Command{
		Use: "cancel ID... | --all-matching", Short: "Cancel scheduled, pending or running jobs", Args: cobra.ArbitraryArgs,
		Long: `Cancel scheduled, pending or running jobs, either by ID or, with --all-matching, by filter.

With --all-matching, the command shows the number of matching jobs and asks for confirmation. If
stdin is not a terminal, --yes is required. --dry-run only counts the jobs. A filter flag with an
empty value is rejected, so that an unset environment variable cannot widen the selection.
--worker on its own selects only running jobs; add --retrying or --state for those that it ran last.

Cancelling a batch also cancels its members. Cancelling a job that is already cancelled is not an
error. If a job has finished in another state, the command still cancels the other jobs and exits
with status 1.`,
		Example: `  fairlane job cancel 12 13
  fairlane job cancel --all-matching --queue bulk --user ana --dry-run`,
	}
	one := func(ctx context.Context, c *fairlane.Client, id uint64) error {
		did, err := c.Cancel(ctx, fairlane.JobID(id))
		if err != nil {
			return err
		}
		return a.print(&fairlanev1.CancelResponse{Cancelled: did, State: fairlane.StateCancelled}, func(w io.Writer) {
			if !did {
				row(w, fmt.Sprintf("job %d was already cancelled", id))
				return
			}
			row(w, fmt.Sprintf("cancelled job %d", id))
		})
	}
	return jobChange{verb: "cancel", done: "cancelled", one: one, step: cancelStep}.on(cancel, a)
}

// changeEach changes the jobs one after the other. A job that is refused for what it is does not keep the others from being changed: the refusal
// is reported at once, and the exit code is that of a failure.
func (a *app) changeEach(cmd *cobra.Command, ids []uint64, one func(context.Context, *fairlane.Client, uint64) error) error {
	return a.change(cmd, func(ctx context.Context, c *fairlane.Client) error {
		refused := 0
		for i, id := range ids {
			err := one(ctx, c, id)
			switch {
			case err == nil:
			case len(ids) > 1 && (errors.Is(err, fairlane.ErrUnknownJob) || errors.Is(err, fairlane.ErrWrongState)):
				a.report(err)
				refused++
			default:
				return clierr.After(fmt.Sprintf("after %d of %d jobs, at job %d: ", i, len(ids), id), err, len(ids) == 1)
			}
		}
		if refused > 0 {
			return &exitError{code: exitFailed}
		}
		return nil
	})
}

func cancelStep(ctx context.Context, a *app, filter *fairlanev1.JobFilter, dryRun bool, before uint64) (*fairlanev1.RetryManyResponse, error) {
	return asStep(call(ctx, a, jobsOf, fairlanev1connect.JobServiceClient.CancelMany,
		&fairlanev1.CancelManyRequest{Filter: filter, DryRun: dryRun, BeforeId: before}))
}

// bulkResponse is what the responses of all bulk changes share.
type bulkResponse interface {
	GetMatched() uint64
	GetChanged() uint64
	GetNextBeforeId() uint64
	GetIndex() uint64
	GetPosition() *fairlanev1.Position
}

func asStep(r bulkResponse, err error) (*fairlanev1.RetryManyResponse, error) {
	step := &fairlanev1.RetryManyResponse{
		Matched: r.GetMatched(), Changed: r.GetChanged(), NextBeforeId: r.GetNextBeforeId(), Index: r.GetIndex(), Position: r.GetPosition(),
	}
	if some, ok := r.(interface{ GetRefused() *fairlanev1.ErrorBody }); ok {
		step.Refused = some.GetRefused()
	}
	return step, err
}

// mostUnknown is how often in a row a step is repeated whose outcome is not known.
const mostUnknown = 20

// bulkProgressEvery is the interval between progress lines on a terminal.
const bulkProgressEvery = 2 * time.Second

// jobChange is a command that changes the jobs that are named, or all that a filter selects.
type jobChange struct {
	verb, done string // "cancel", "cancelled"
	one        func(ctx context.Context, c *fairlane.Client, id uint64) error
	// plan, if set, replaces one with --dry-run.
	plan func(ctx context.Context, c *fairlane.Client, id uint64) error
	// step changes as many of all as the cluster changes at once. It may be repeated: what was
	// changed before does not match any longer.
	step func(ctx context.Context, a *app, filter *fairlanev1.JobFilter, dryRun bool, before uint64) (*fairlanev1.RetryManyResponse, error)
	// prepare, if set, runs before anything is sent. ids is nil with --all-matching.
	prepare func(ids []uint64) error
	// finish, if set, runs after the last step of --all-matching.
	finish func(context.Context, *fairlanev1.JobFilter)
	// alwaysAsks allows --yes with job IDs too.
	alwaysAsks bool

	filter           func() (*fairlanev1.JobFilter, error)
	all, dryRun, yes bool
}

// on makes it what the verb does, and adds its flags.
func (b jobChange) on(cmd *cobra.Command, a *app) *cobra.Command {
	b.filter = filterFlags(cmd)
	cmd.Flags().BoolVar(&b.all, "all-matching", false, "select all jobs that match the filter flags; at least one filter is required")
	cmd.Flags().BoolVar(&b.dryRun, "dry-run", false, "with --all-matching: count the matching jobs without changing them")
	cmd.Flags().BoolVar(&b.yes, "yes", false, "with --all-matching: skip the confirmation prompt")
	if b.alwaysAsks {
		cmd.Flags().Lookup("yes").Usage = "skip the confirmation prompt"
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ids, err := b.ids(cmd, args)
		if err == nil && b.prepare != nil {
			err = b.prepare(ids)
		}
		switch {
		case err != nil:
			return err
		case ids == nil:
			return b.run(cmd, a)
		case b.dryRun:
			return a.changeEach(cmd, ids, b.plan)
		}
		return a.changeEach(cmd, ids, b.one)
	}
	return cmd
}

// ids that the command line names; nil: it selects by filter.
func (b *jobChange) ids(cmd *cobra.Command, args []string) ([]uint64, error) {
	switch {
	case b.all && len(args) > 0:
		return nil, usagef("%s: specify job IDs or --all-matching, not both", cmd.CommandPath())
	case b.all && !anyFilter(cmd):
		return nil, usagef("%s --all-matching: select jobs with at least one of --%s", cmd.CommandPath(), strings.Join(filterNames, ", --"))
	case b.all:
		return nil, refuseEmpty(cmd, filterNames...)
	case anyFilter(cmd) || b.dryRun && b.plan == nil || b.yes && !b.alwaysAsks:
		return nil, usagef("%s: pass --all-matching to change all jobs that match a filter", cmd.CommandPath())
	case len(args) == 0:
		return nil, usagef("%s: specify at least one job ID, or pass --all-matching", cmd.CommandPath())
	}
	return parseIDs(args)
}

func (b *jobChange) run(cmd *cobra.Command, a *app) error {
	filter, err := b.filter()
	if err != nil {
		return err
	}
	if !b.yes && !b.dryRun && !a.terminal {
		return usagef("%s --all-matching: stdin is not a terminal, so pass --yes to confirm, or --dry-run to count the jobs", cmd.CommandPath())
	}
	if err := a.checkFilter(cmd.Context(), filter); err != nil {
		return err
	}
	if b.dryRun || !b.yes {
		if err := b.preview(cmd.Context(), a, filter); err != nil || b.dryRun {
			return err
		}
	}
	total, atLeast, err := b.steps(cmd.Context(), a, filter)
	if err != nil {
		return fmt.Errorf("after %s%s: %w", atLeast, jobsText(total.GetChanged()), err)
	}
	if err := a.print(total, func(w io.Writer) { row(w, fmt.Sprintf("%s%s %s", atLeast, jobsText(total.GetChanged()), b.done)) }); err != nil {
		return err
	}
	a.noteInProgress(total.GetRepair())
	if b.finish != nil {
		b.finish(cmd.Context(), filter)
	}
	if refused := total.GetRefused(); refused != nil {
		return &exitError{exitFailed, fmt.Errorf("not all jobs were %s: %s (%s %s)", b.done, refused.GetMessage(), refused.GetReason(), refused.GetCode())}
	}
	return nil
}

// preview prints the result of a dry run, or asks for confirmation.
func (b *jobChange) preview(ctx context.Context, a *app, filter *fairlanev1.JobFilter) error {
	count, err := b.step(ctx, a, filter, true, 0)
	if err != nil {
		return err
	}
	question := fmt.Sprintf("%s %s?", b.verb, jobsText(count.GetMatched()))
	switch plan := count.GetRepair(); {
	case b.dryRun && plan != nil:
		return cmp.Or(a.print(count, func(w io.Writer) { planTable(w, plan) }), planRefusal(plan))
	case b.dryRun:
		return a.print(count, func(w io.Writer) { row(w, jobsText(count.GetMatched())+" would be "+b.done) })
	case plan != nil:
		question = fmt.Sprintf("repair %s, which retries %s?", jobsText(count.GetMatched()), plannedText(plan))
	}
	if !a.ask(question) {
		return &exitError{exitFailed, fmt.Errorf("nothing was %s", b.done)}
	}
	return nil
}

// steps until nothing is left, or the cluster is full. atLeast is a word for the total when the outcome of some step was not known.
func (b *jobChange) steps(ctx context.Context, a *app, filter *fairlanev1.JobFilter) (total *fairlanev1.RetryManyResponse, atLeast string, err error) {
	total = &fairlanev1.RetryManyResponse{}
	unknown, shown := 0, time.Now()
	for {
		if a.terminal && time.Since(shown) >= bulkProgressEvery {
			a.note("%s %s so far", jobsText(total.GetChanged()), b.done)
			shown = time.Now()
		}
		resent := a.resent.Load()
		step, err := b.step(ctx, a, filter, false, total.GetNextBeforeId())
		if a.resent.Load() > resent {
			atLeast = "at least "
		}
		if err != nil && describe(err).Reason == "UNKNOWN_OUTCOME" && unknown < mostUnknown {
			unknown++
			atLeast = "at least "
			if err := pause(ctx, pauseBeforeReconnect); err != nil {
				return total, atLeast, err
			}
			continue
		}
		if err != nil {
			return total, atLeast, err
		}
		unknown = 0
		total.Matched += step.GetMatched()
		total.Changed += step.GetChanged()
		total.Warnings = append(total.Warnings, step.GetWarnings()...)
		total.Index, total.Position = step.GetIndex(), step.GetPosition()
		if total.Refused == nil {
			total.Refused = step.GetRefused()
		}
		addReport(total, step.GetRepair())
		former := total.GetNextBeforeId()
		total.NextBeforeId = step.GetNextBeforeId()
		// The id only falls, so that a confused node cannot keep us here.
		if next := total.GetNextBeforeId(); next == 0 || former != 0 && next >= former || step.GetRefused().GetReason() == "STATE_FULL" {
			return total, atLeast, nil
		}
	}
}

func jobsText(n uint64) string {
	if n == 1 {
		return "1 job"
	}
	return fmt.Sprintf("%d jobs", n)
}

// filterNames are the flags of filterFlags.
var filterNames = []string{"queue", "user", "kind", "state", "label", "since", "until", "finished-since", "finished-until",
	"id-prefix", "schedule", "id", "idempotency-key", "worker", "error", "retrying", "batch", "parent", "suspended", "signal", "not-retried"}

// filterFlags adds the flags that select jobs. The function given back makes the filter of them.
func filterFlags(cmd *cobra.Command) func() (*fairlanev1.JobFilter, error) {
	f := cmd.Flags()
	filter := &fairlanev1.JobFilter{}
	f.StringVar(&filter.Queue, "queue", "", "select only jobs in this queue")
	f.StringVar(&filter.User, "user", "", "select only this user's jobs")
	f.StringVar(&filter.Kind, "kind", "", "select only jobs of this kind")
	f.StringVar(&filter.IdPrefix, "id-prefix", "", "select only jobs whose ID starts with these digits")
	f.StringVar(&filter.Schedule, "schedule", "", "select only jobs created by the schedule with this `name`")
	states := f.StringSlice("state", nil, "select only jobs in these `states`")
	f.StringToStringVar(&filter.Labels, "label", nil, "select only jobs with this `name=value` label; if repeated, all labels must match")
	since := f.String("since", "", "select only jobs enqueued since this `time`: a duration ago (2h), 2026-11-24T18:00:00Z, or \"2026-11-24T18:00 Europe/Berlin\"")
	until := f.String("until", "", "select only jobs enqueued before this `time`, in the same formats as --since")
	finishedSince := f.String("finished-since", "", "select only jobs that finished at or after this `time`, in the same formats as --since")
	finishedUntil := f.String("finished-until", "", "select only jobs that finished before this `time`, in the same formats as --since")
	ids := f.StringSlice("id", nil, "select only jobs with these `IDs`, at most 1000")
	f.StringVar(&filter.IdempotencyKey, "idempotency-key", "", "select only jobs that currently hold this idempotency `key`")
	f.StringVar(&filter.Worker, "worker", "", "select only jobs that the worker with this `name` is running or ran last")
	f.StringVar(&filter.ErrorContains, "error", "", "select only jobs whose last error contains this `text`, ignoring case")
	f.BoolVar(&filter.Retrying, "retrying", false, "select only scheduled jobs that have a failed attempt")
	f.BoolVar(&filter.Suspended, "suspended", false, "select only jobs that wait for their children, a signal or a sleep")
	f.StringVar(&filter.Signal, "signal", "", "select only suspended jobs that wait for the signal with this `name`")
	f.BoolVar(&filter.NotRetried, "not-retried", false, "select only jobs that have no manual retry, such as open failures")
	batch := f.String("batch", "", "select only the members of the batch with this `ID`")
	parent := f.String("parent", "", "select only the children of the job with this `ID`")
	return func() (_ *fairlanev1.JobFilter, err error) {
		if *parent != "" {
			if filter.Parent, err = parseID(*parent); err != nil {
				return nil, err
			}
		}
		if *batch != "" {
			if filter.Batch, err = parseID(*batch); err != nil {
				return nil, err
			}
		}
		for _, name := range []string{"retrying", "suspended", "not-retried"} {
			if set, _ := f.GetBool(name); f.Changed(name) && !set {
				return nil, usagef("--%s=false would not narrow the selection: omit the flag", name)
			}
			if name != "not-retried" && slices.Contains(*states, name) {
				return nil, usagef("--state %s: a %[1]s job is in the state scheduled; use --%[1]s", name)
			}
		}
		if filter.Ids, err = parseIDs(*ids); err != nil {
			return nil, err
		}
		if filter.States, err = parseStates(*states); err != nil {
			return nil, err
		}
		if filter.EnqueuedFromMs, err = agoMilli("since", *since); err != nil {
			return nil, err
		}
		if filter.EnqueuedBeforeMs, err = agoMilli("until", *until); err != nil {
			return nil, err
		}
		if filter.FinishedFromMs, err = finishMilli("finished-since", *finishedSince); err != nil {
			return nil, err
		}
		if filter.FinishedBeforeMs, err = finishMilli("finished-until", *finishedUntil); err != nil {
			return nil, err
		}
		for _, c := range filter.IdPrefix {
			if c < '0' || c > '9' {
				return nil, usagef("--id-prefix %q: expected the first digits of a job ID", filter.IdPrefix)
			}
		}
		return filter, nil
	}
}

func parseStates(names []string) (states []fairlanev1.JobState, err error) {
	for _, name := range names {
		state, err := parseState(name)
		if err != nil {
			return nil, err
		}
		states = append(states, state)
	}
	return states, nil
}

// ago reads an instant, or how long ago it was.
func ago(flag, text string, now time.Time) (input.Time, error) {
	t, err := input.Ago(text, now)
	if err != nil {
		return t, usagef("--%s %q: %w", flag, text, err)
	}
	return t, nil
}

// agoMilli is ago as Unix milliseconds, for a flag that belongs to no schedule and so to no zone; empty: 0.
func agoMilli(flag, text string) (int64, error) {
	if text == "" {
		return 0, nil
	}
	t, err := ago(flag, text, time.Now())
	if err != nil {
		return 0, err
	}
	at, err := t.In("", false)
	if err != nil {
		return 0, usagef("--%s %q: %w", flag, text, err)
	}
	return at.UnixMilli(), nil
}

// finishMilli is agoMilli for a limit on the finish time. It never turns a time into 0, which the
// cluster reads as no limit.
func finishMilli(flag, text string) (int64, error) {
	ms, err := agoMilli(flag, text)
	if err != nil || text == "" {
		return 0, err
	}
	return max(ms, 1), nil
}

// refuseEmpty refuses a flag of a bulk change that was given an empty value, as an unset
// environment variable gives it. The filter would ignore the flag, and so select more.
func refuseEmpty(cmd *cobra.Command, names ...string) error {
	for _, name := range names {
		flag := cmd.Flags().Lookup(name)
		empty := flag.Value.String() == ""
		if list, ok := flag.Value.(pflag.SliceValue); ok {
			empty = len(list.GetSlice()) == 0
		}
		if flag.Changed && empty {
			return usagef("%s: --%s is empty, which would not narrow the selection. Nothing was changed. Specify a value, or omit the flag", cmd.CommandPath(), name)
		}
	}
	return nil
}

// anyFilter reports whether the command line selects jobs.
func anyFilter(cmd *cobra.Command) bool {
	for _, name := range filterNames {
		if cmd.Flags().Changed(name) {
			return true
		}
	}
	return false
}

func parseID(s string) (uint64, error) {
	id, err := strconv.ParseUint(s, 10, 64)
	if err != nil || id == 0 {
		return 0, usagef("%q is not a job ID: expected a positive integer", s)
	}
	return id, nil
}

func parseIDs(args []string) (ids []uint64, err error) {
	for _, arg := range args {
		id, err := parseID(arg)
		if err != nil {
			return nil, err
		}
		ids = append(ids, id)
	}
	return ids, nil
}
