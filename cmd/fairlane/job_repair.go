package main

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/client"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

func newJobRepairCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "repair ID... | --all-matching", Short: "Retry a job, the jobs that it needs, and those that its failure cancelled", Args: cobra.ArbitraryArgs,
		Long: `Repair a chain or batch: retry a job, the unsuccessful prerequisites and members that it needs, and
the jobs that its failure cancelled. Nothing that succeeded runs again, and a job that was cancelled
on purpose is retried only if you name it. See docs/features/repair.md.

The command prints the ID of the current job in each named job's place, and the number of retried
jobs on stderr. --dry-run lists the jobs that would run again, without checking quotas. If a job
cannot be retried, the others still are, and the command exits with status 1 and the cause. Repeat
it to continue. A large repair continues in the cluster after the command has returned.

With --all-matching, the command repairs every failed, timed-out or cancelled job that matches the
filter. It shows how many jobs that retries, and asks for confirmation. If stdin is not a terminal,
--yes is required. A filter flag with an empty value is rejected.`,
		Example: `  fairlane job repair 12 --dry-run
  fairlane job repair 12
  fairlane job repair --all-matching --state failed --since 2h --yes`,
	}
	one := func(ctx context.Context, c *fairlane.Client, id uint64) error {
		job, refused := c.Repair(ctx, fairlane.JobID(id))
		if job == nil {
			return refused
		}
		res := &fairlanev1.RetryResponse{Id: uint64(job.ID), Deduplicated: job.Deduplicated, Repair: job.Repaired}
		if err := a.print(res, func(w io.Writer) { row(w, res.GetId()) }); err != nil {
			return err
		}
		a.note("%s retried", jobsText(job.Repaired.GetRetried()))
		a.noteInProgress(job.Repaired)
		return refused
	}
	plan := func(ctx context.Context, c *fairlane.Client, id uint64) error {
		report, err := c.PlanRepair(ctx, fairlane.JobID(id))
		if err != nil {
			return err
		}
		if err := a.print(&fairlanev1.RetryResponse{Repair: report}, func(w io.Writer) { planTable(w, report) }); err != nil {
			return err
		}
		return planRefusal(report)
	}
	jobChange{verb: "repair", done: "retried", one: one, plan: plan, step: repairStep}.on(cmd, a)
	cmd.Flags().Lookup("dry-run").Usage = "list the jobs that would be retried, without changing anything"
	return cmd
}

func repairStep(ctx context.Context, a *app, filter *fairlanev1.JobFilter, dryRun bool, before uint64) (*fairlanev1.RetryManyResponse, error) {
	if before == 0 { // the first step
		if err := a.requireRepair(ctx, "a repair"); err != nil {
			return nil, err
		}
	}
	return call(ctx, a, jobsOf, fairlanev1connect.JobServiceClient.RetryMany,
		&fairlanev1.RetryManyRequest{Filter: filter, DryRun: dryRun, BeforeId: before, Repair: true})
}

// addReport adds the report of one step of a bulk repair to the total.
func addReport(total *fairlanev1.RetryManyResponse, step *fairlanev1.RepairReport) {
	if step != nil {
		total.Repair = &fairlanev1.RepairReport{
			Retried: total.GetChanged(), Refused: total.GetRefused(), InProgress: total.GetRepair().GetInProgress() || step.GetInProgress(),
		}
	}
}

func (a *app) noteInProgress(report *fairlanev1.RepairReport) {
	if report.GetInProgress() {
		a.note("the repair is still in progress, and the cluster will retry more jobs. To see what remains, run the command again with --dry-run")
	}
}

// planTable lists the jobs of a dry run.
func planTable(w io.Writer, report *fairlanev1.RepairReport) {
	jobs := report.GetJobs()
	if len(jobs) > 0 {
		row(w, "ID", "KIND", "QUEUE", "STATE", "ERROR")
	}
	for _, j := range jobs {
		row(w, j.GetId(), j.GetKind(), j.GetQueue(), stateName(j.GetState()), printable([]byte(j.GetError())))
	}
	text := plannedText(report) + " would be retried"
	if len(jobs) > 0 && uint64(len(jobs)) < report.GetRetried() {
		text += fmt.Sprintf("; %d are listed", len(jobs))
	}
	row(w, text)
	for _, j := range report.GetChildren() {
		row(w, fmt.Sprintf("job %d would be retried when job %d enqueues its child %q again", j.GetId(), j.GetParent(), j.GetChildName()))
	}
	if more := report.GetChildCount() - uint64(len(report.GetChildren())); more > 0 {
		row(w, fmt.Sprintf("%d more children would be retried", more))
	}
}

func plannedText(report *fairlanev1.RepairReport) string {
	if report.GetInProgress() {
		return "at least " + jobsText(report.GetRetried())
	}
	return jobsText(report.GetRetried())
}

// planRefusal returns the error for a job that a repair could not retry, or nil.
func planRefusal(report *fairlanev1.RepairReport) error {
	refused := report.GetRefused()
	if refused == nil {
		return nil
	}
	return &fairlane.Error{Reason: fairlane.Reason(refused.GetReason()), Code: refused.GetCode(), Metadata: refused.GetMetadata(),
		Message: "the repair would be incomplete: " + refused.GetMessage()}
}
