package main

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"math"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/clierr"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

func newJobSealCmd(a *app) *cobra.Command {
	return explainUnknown(&cobra.Command{
		Use: "seal ID...", Short: "Seal batches, so that they run when their members have finished", Args: cobra.MinimumNArgs(1),
		Long: `Seal batches that were created with "fairlane enqueue --open". A sealed batch becomes pending when all
of its members have finished, or immediately if it has none. Until then, jobs can still join it. A
batch that is not sealed within 24 hours times out, and its members are cancelled.

Sealing a batch again is not an error. If a batch has failed, timed out or been cancelled, the
command records the seal for a later repair, still seals the others, and exits with status 1.`,
		Example: `  id=$(fairlane enqueue zip --open) && fairlane enqueue draw --batch "$id" && fairlane job seal "$id"`,
		RunE: func(cmd *cobra.Command, args []string) error {
			ids, err := parseIDs(args)
			if err != nil {
				return err
			}
			return a.changeEach(cmd, ids, a.seal)
		},
	})
}

func (a *app) seal(ctx context.Context, c *fairlane.Client, id uint64) error {
	res, err := c.SealBatch(ctx, fairlane.JobID(id))
	if err != nil {
		return err
	}
	state := stateName(res.GetState())
	if !res.GetSealed() && fairlane.Final(res.GetState()) && res.GetState() != fairlane.StateSucceeded {
		return &fairlane.Error{Reason: fairlane.ErrWrongState, Code: "FL1203", Message: fmt.Sprintf(
			"batch %[1]d has already finished in the state %[2]s, so it does not run unless you repair it. For the cause, run fairlane job why %[1]d.", id, state)}
	}
	return a.print(res, func(w io.Writer) {
		if !res.GetSealed() {
			row(w, fmt.Sprintf("batch %d was already sealed; its state is %s", id, state))
			return
		}
		row(w, fmt.Sprintf("sealed batch %d; its state is %s", id, state))
	})
}

func newJobResultsCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "results ID", Short: "List a job's prerequisites or a batch's members, with their results", Args: cobra.ExactArgs(1),
		Long: `List the jobs that a job waits for, oldest first, with their results and errors: those in its --after
option and, for a batch, its members. A retry that the job counts is listed in the place of its
original. The table shortens long values; --export prints them in full.

The job's owner can run this command, and so can the worker that is running the job. A callback under
"fairlane work" reads its job's outcome with: fairlane job results "$FAIRLANE_JOB_ID" --export jsonl

If some of the jobs have been deleted, the command prints the others and exits with status 1, unless
you pass --allow-missing.`,
		Example: `  id=$(fairlane enqueue publish --after 11,12) && fairlane job results "$id" --export jsonl`,
	}
	f := cmd.Flags()
	limit := f.Int("limit", 100, "maximum number of jobs to show, 1 to 100000")
	from := f.Uint64("after", 0, "show the next page: pass the `number` that the previous page printed")
	export := f.String("export", "", "print the jobs as job list --export does, but without payloads, in this `format`: csv, csv-full or jsonl; exports all jobs unless you pass --limit")
	allowMissing := f.Bool("allow-missing", false, "exit with status 0 even if some of the jobs have been deleted")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		id, err := parseID(args[0])
		if err != nil {
			return err
		}
		if *limit < 1 || *limit > mostListed {
			return usagef("--limit %d: expected 1 to %d", *limit, mostListed)
		}
		r := &resultReader{app: a, id: id, next: *from, left: *limit}
		if f.Changed("export") {
			if !f.Changed("limit") {
				r.left = math.MaxInt
			}
			err = r.export(cmd.Context(), *export)
		} else {
			err = r.list(cmd.Context())
		}
		if err != nil || r.missing == 0 {
			return err
		}
		text := fmt.Sprintf("the list is incomplete: job %d waited for %s that the cluster has since deleted", id, jobsText(r.missing))
		if !*allowMissing {
			return &exitError{exitFailed, fmt.Errorf("%s. Pass --allow-missing to accept that, and raise the queue's retention to prevent it", text)}
		}
		a.note("%s", text)
		return nil
	}
	return explainUnknown(cmd)
}

// resultReader pages through the prerequisites of a job.
type resultReader struct {
	app                      *app
	id, next, missing, index uint64
	left                     int // jobs that are still wanted
}

func (r *resultReader) each(ctx context.Context, take func(*fairlanev1.Job) error) error {
	return eachPage(r.next, func(from uint64) (uint64, bool, error) {
		page, err := withinRateLimit(ctx, r.app.timeout, func() (*fairlanev1.ListPrerequisitesResponse, error) {
			return call(ctx, r.app, dependenciesOf, fairlanev1connect.DependencyServiceClient.ListPrerequisites,
				&fairlanev1.ListPrerequisitesRequest{Id: r.id, AfterId: from, Limit: int32(min(pageSize, r.left)), Results: true})
		})
		if err != nil {
			return 0, false, err
		}
		r.next, r.missing, r.index = page.GetNextAfterId(), max(r.missing, page.GetMissing()), page.GetIndex()
		for _, job := range page.GetJobs() {
			if err := take(job); err != nil {
				return 0, false, err
			}
			r.left--
		}
		return r.next, r.left > 0, nil
	})
}

func (r *resultReader) list(ctx context.Context) error {
	var jobs []*fairlanev1.Job
	err := r.each(ctx, func(j *fairlanev1.Job) error {
		jobs = append(jobs, j)
		return nil
	})
	if err != nil {
		return err
	}
	all := &fairlanev1.ListPrerequisitesResponse{Jobs: jobs, NextAfterId: r.next, Missing: r.missing, Index: r.index}
	return r.app.printPage(all, pageAfter("--after", r.next), func(w io.Writer) {
		row(w, "ID", "KIND", "STATE", "RESULT", "ERROR")
		for _, j := range jobs {
			row(w, j.GetId(), j.GetKind(), stateName(j.GetState()), ownerText(j.GetRedacted(), printable(j.GetResult())), printable([]byte(j.GetError())))
		}
	})
}

func (r *resultReader) export(ctx context.Context, format string) error {
	stdout, flush := r.app.streamOut()
	out := bufio.NewWriter(stdout)
	write, err := beginExport(out, format)
	if err != nil {
		return err
	}
	omitted := 0
	err = r.each(ctx, func(j *fairlanev1.Job) error {
		if j.GetRedacted() {
			omitted++
			return nil
		}
		return write(out, exportValues(j))
	})
	if err := cmp.Or(err, out.Flush(), flush()); err != nil {
		return clierr.WithHint(err, "\nThe export is incomplete.")
	}
	if omitted > 0 {
		r.app.note("omitted %s that this API key may not read", jobsText(uint64(omitted)))
	}
	return nil
}

// prerequisiteRows is the part of "job get" that says what a job waits for.
func prerequisiteRows(w io.Writer, j *fairlanev1.Job) {
	if batch := j.GetOptions().GetBatch(); batch != 0 {
		row(w, "member of", fmt.Sprintf("batch %d", batch))
	}
	if o := j.GetOptions(); o.GetCallback() && len(o.GetAfter()) > 0 {
		row(w, "callback of", fmt.Sprintf("job %d", o.GetAfter()[0]))
	}
	p := j.GetPrerequisites()
	if p == nil {
		return
	}
	switch {
	case !p.GetIsBatch() || p.GetSource() != 0:
	case p.GetSealByMs() != 0:
		row(w, "batch", "open; times out unless it is sealed by "+instant(p.GetSealByMs()))
	case p.GetOpen():
		row(w, "batch", "never sealed")
	default:
		row(w, "batch", "sealed")
	}
	counts := countsText(p)
	if p.GetSource() != 0 {
		counts += fmt.Sprintf(", copied from job %d", p.GetSource())
	}
	row(w, "prerequisites", counts)
	if p.GetCause() != 0 {
		row(w, "cause", fmt.Sprintf("job %d did not succeed", p.GetCause()))
	}
}

// countsText returns, for example, "3 of 5 finished (2 succeeded, 1 failed)".
func countsText(p *fairlanev1.Prerequisites) string {
	var outcomes []string
	for i, count := range []uint64{p.GetSucceeded(), p.GetFailed(), p.GetTimedOut(), p.GetCancelled()} {
		if count > 0 {
			outcomes = append(outcomes, fmt.Sprint(count, " ", []string{"succeeded", "failed", "timed out", "cancelled"}[i]))
		}
	}
	text := fmt.Sprintf("%d of %d finished", p.GetTotal()-p.GetUnfinished(), p.GetTotal())
	if len(outcomes) > 0 {
		text += " (" + strings.Join(outcomes, ", ") + ")"
	}
	return text
}

// dueText says when a scheduled job becomes pending.
func dueText(j *fairlanev1.Job) string {
	if j.GetSuspension() != nil {
		return resumesText(j)
	}
	p, due := j.GetPrerequisites(), instant(j.GetDueMs())
	if !p.GetBlocked() {
		return due
	}
	text := "when its prerequisites have finished"
	if p.GetOpen() {
		text = "when it is sealed and its prerequisites have finished"
	}
	if due != "" {
		text += ", but not before " + due
	}
	return text
}
