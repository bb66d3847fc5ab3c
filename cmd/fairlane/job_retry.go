package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/internal/notices"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

// retryCommand has the flags and the state of "job retry".
type retryCommand struct {
	app          *app
	cmd          *cobra.Command
	source, from string
	raw, fresh   bool
	hasPayload   bool
	payload      any
	confirmed    []string // the warnings that were shown in a prompt
}

func newJobRetryCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "retry ID... | --all-matching", Short: "Retry failed, timed-out or cancelled jobs as new jobs", Args: cobra.ArbitraryArgs,
		Long: `Retry failed, timed-out or cancelled jobs, either by ID or, with --all-matching, by filter. Each
retry is a new job. The command prints the new job IDs or, with --all-matching, their number.

In a chain or batch, the retry takes the original's place, and retrying again prints the same ID
unless that job is unsuccessful too. To also retry the jobs that it needs, and those that its failure
cancelled, use "fairlane job repair". See docs/features/repair.md.

The command warns if a job was retried before, or would run without a prerequisite that did not
succeed. At a terminal it then asks for confirmation, unless you pass --yes. --dry-run shows what
would run again.

A retry keeps the job's saved steps, cursors, children and signals. --from forgets one step or signal
and what came after it, and --fresh and --payload forget all of them. See
docs/features/resumable-jobs.md#manual-retries.

With --all-matching, jobs that were already retried are skipped, and prerequisites go first. The
command shows the number of matching jobs and asks for confirmation. If stdin is not a terminal,
--yes is required. --dry-run only counts the jobs. A filter flag with an empty value is rejected.`,
		Example: `  fairlane job retry 12
  fairlane job retry 13 --payload @parameters.json
  fairlane job retry --all-matching --state failed --since 2h --yes`,
	}
	r, f := &retryCommand{app: a, cmd: cmd}, cmd.Flags()
	f.StringVar(&r.source, "payload", "", "retry one job with this payload instead of its own: `JSON`, @FILE or - for stdin, as in fairlane enqueue")
	f.BoolVar(&r.raw, "raw", false, "send --payload as raw bytes, without checking for JSON")
	f.BoolVar(&r.fresh, "fresh", false, "start without the job's checkpoints, and cancel its unfinished children")
	f.StringVar(&r.from, "from", "", "forget the step or signal with this `name` and what was saved after it, and use new step keys")
	jobChange{verb: "retry", done: "retried", one: r.one, plan: r.show, step: r.step, prepare: r.prepare, alwaysAsks: true}.on(cmd, a)
	f.Lookup("dry-run").Usage = "show what would be retried, without changing anything"
	return cmd
}

func (r *retryCommand) prepare(ids []uint64) error {
	f := r.cmd.Flags()
	switch r.hasPayload = f.Changed("payload"); {
	case f.Changed("from") && r.from == "":
		return usagef(`--from is empty: name a step or a signal; "fairlane job checkpoints ID" lists them`)
	case r.from != "" && (r.fresh || r.hasPayload):
		return usagef("--from cannot be used with --fresh or --payload, which forget every step")
	case r.from != "" && ids == nil:
		return usagef("--from requires job IDs")
	case r.raw && !r.hasPayload:
		return usagef("--raw requires --payload")
	case r.hasPayload && len(ids) != 1:
		return usagef("--payload requires exactly one job ID")
	}
	if r.hasPayload {
		var err error
		if r.payload, err = r.app.payload(r.source, r.raw); err != nil {
			return err
		}
		if data, isRaw := r.payload.(fairlane.Raw); isRaw && len(data) == 0 && !r.raw {
			return usagef("--payload is empty: omit it to keep the job's payload, or add --raw to send an empty one")
		}
	}
	yes, _ := f.GetBool("yes")
	if dryRun, _ := f.GetBool("dry-run"); yes || dryRun || !r.app.terminal || r.source == "-" {
		return nil
	}
	return r.confirm(ids)
}

// confirm asks once if any of the retries has a warning. The retry itself reports an error of its dry
// run, and an older cluster has none.
func (r *retryCommand) confirm(ids []uint64) error {
	for _, id := range ids {
		plan, err := r.plan(r.cmd.Context(), id)
		if err != nil && describe(err).Reason != "UNKNOWN_JOB" && describe(err).Reason != "WRONG_STATE" {
			break
		}
		r.confirmed = append(r.confirmed, plan.GetWarnings()...)
	}
	if r.app.warnAll(r.confirmed); len(r.confirmed) > 0 && !r.app.ask("retry anyway?") {
		return &exitError{exitFailed, errors.New("nothing was retried")}
	}
	return nil
}

func (r *retryCommand) plan(ctx context.Context, id uint64) (*fairlanev1.RetryResponse, error) {
	if err := r.app.requireTimeline(ctx, "the dry run of a retry"); err != nil {
		return nil, err
	}
	return call(ctx, r.app, jobsOf, fairlanev1connect.JobServiceClient.Retry,
		&fairlanev1.RetryRequest{Id: id, DryRun: true, Fresh: r.fresh || r.hasPayload, FromStep: r.from})
}

func (r *retryCommand) show(ctx context.Context, _ *fairlane.Client, id uint64) error {
	plan, err := r.plan(ctx, id)
	if err != nil {
		return err
	}
	r.app.warnAll(plan.GetWarnings())
	return r.app.print(plan, func(w io.Writer) {
		planTable(w, plan.GetRepair())
		for _, c := range plan.GetForgotten() {
			row(w, fmt.Sprintf("would forget the %s %q", c.GetType(), c.GetName()))
		}
		if more := int(plan.GetForgottenCount()) - len(plan.GetForgotten()); more > 0 {
			row(w, fmt.Sprintf("would forget %d more checkpoints", more))
		}
	})
}

func (r *retryCommand) one(ctx context.Context, c *fairlane.Client, id uint64) error {
	res := &fairlanev1.RetryResponse{}
	job, err := r.send(notices.With(ctx, func(warning string) { res.Warnings = append(res.Warnings, warning) }), c, fairlane.JobID(id))
	if err != nil {
		return err
	}
	if res.Id, res.Deduplicated = uint64(job.ID), job.Deduplicated; job.Deduplicated {
		r.app.note("job %d was already retried as job %d; no new job was enqueued", id, job.ID)
	}
	r.app.warnAll(slices.DeleteFunc(slices.Clone(res.GetWarnings()), func(warning string) bool { return slices.Contains(r.confirmed, warning) }))
	return r.app.print(res, func(w io.Writer) { row(w, res.GetId()) })
}

func (r *retryCommand) send(ctx context.Context, c *fairlane.Client, id fairlane.JobID) (*fairlane.Handle, error) {
	switch {
	case r.hasPayload:
		return c.RetryWith(ctx, id, r.payload)
	case r.fresh:
		return c.RetryFresh(ctx, id)
	case r.from != "":
		return c.RetryFrom(ctx, id, r.from)
	}
	return c.Retry(ctx, id)
}

func (r *retryCommand) step(ctx context.Context, a *app, filter *fairlanev1.JobFilter, dryRun bool, before uint64) (*fairlanev1.RetryManyResponse, error) {
	if r.fresh && before == 0 { // the first step
		if err := a.requireRepair(ctx, "a fresh retry"); err != nil {
			return nil, err
		}
	}
	res, err := call(ctx, a, jobsOf, fairlanev1connect.JobServiceClient.RetryMany,
		&fairlanev1.RetryManyRequest{Filter: filter, DryRun: dryRun, BeforeId: before, Fresh: r.fresh})
	a.warnAll(slices.DeleteFunc(slices.Clone(res.GetWarnings()), func(warning string) bool { return slices.Contains(r.confirmed, warning) }))
	if dryRun {
		r.confirmed = res.GetWarnings()
	}
	return res, err
}

// warnAll prints the cluster's warnings about a request.
func (a *app) warnAll(warnings []string) {
	for _, warning := range warnings {
		a.note("warning: %s", warning)
	}
}

// currentFlag adds --current. The returned function parses a job ID, and follows it if the flag is set.
func (a *app) currentFlag(cmd *cobra.Command) func(argument string) (uint64, error) {
	current := cmd.Flags().Bool("current", false, "use the job's latest retry, if it has been retried or repaired")
	return func(argument string) (uint64, error) {
		id, err := parseID(argument)
		if err != nil || !*current {
			return id, err
		}
		err = a.change(cmd, func(ctx context.Context, c *fairlane.Client) error {
			job, err := c.Job(fairlane.JobID(id)).Current(ctx)
			if err == nil {
				id = uint64(job.ID)
			}
			return err
		})
		return id, err
	}
}

// retriedText names a job's latest retry with its state, or is empty.
func retriedText(j *fairlanev1.Job) string {
	if j.GetCurrentJob() != 0 {
		return fmt.Sprintf("%d (%s)", j.GetCurrentJob(), stateName(j.GetCurrentState()))
	}
	if j.GetRetriedAs() != 0 {
		return fmt.Sprint(j.GetRetriedAs())
	}
	return ""
}

// attemptsText is a job's attempt, and the last one that it can reach. Suspensions, releases and renewals
// move that, because they do not count toward max_attempts.
func attemptsText(j *fairlanev1.Job) string {
	counted := j.GetCharged()
	if state := j.GetState(); state == fairlane.StateRunning || state == fairlane.StateSucceeded || state == fairlane.StateCancelled && j.GetFence() != 0 {
		counted++
	}
	return fmt.Sprintf("%d/%d", j.GetAttempt(), j.GetMaxAttempts()+max(j.GetAttempt()-counted, 0))
}
