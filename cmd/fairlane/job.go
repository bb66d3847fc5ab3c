package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"math"
	"slices"
	"sort"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

func newJobCmd(a *app) *cobra.Command {
	job := &cobra.Command{Use: "job", Short: "Inspect, change, retry and delete jobs"}
	job.AddCommand(newJobListCmd(a), newJobGetCmd(a), newJobWhyCmd(a), newJobLogsCmd(a), newJobWaitCmd(a), newJobCancelCmd(a), newJobRetryCmd(a), newJobRepairCmd(a), newJobFailuresCmd(a))
	job.AddCommand(newJobAttemptsCmd(a), newJobRunNowCmd(a), newJobUpdateCmd(a), newJobDeleteCmd(a), newJobSealCmd(a), newJobResultsCmd(a))
	job.AddCommand(newJobSignalCmd(a), newJobCheckpointsCmd(a))
	return job
}

func newJobListCmd(a *app) *cobra.Command {
	list := &cobra.Command{Use: "list", Short: "List jobs, newest first", Args: cobra.NoArgs,
		Example: `  fairlane job list --state failed,timed_out --since 2h
  fairlane job list --queue manual --label team=voice --limit 5000
  fairlane job list --state failed --not-retried
  fairlane job list --signal approved
  fairlane job list --retrying --error timeout
  fairlane job list --state succeeded --export csv
  fairlane job list --finished-since 2h --finished-until 1h --export jsonl`}
	filter := filterFlags(list)
	limit := list.Flags().Int("limit", 100, "maximum number of jobs to show, 1 to 100000")
	before := list.Flags().Uint64("before", 0, "show only jobs with an ID lower than this, to get the next page")
	maxScan := list.Flags().Int32("max-scan", 0, "stop with a partial result if a page is not full after scanning this many jobs, at most 1000000 (default: search all jobs)")
	export := list.Flags().String("export", "", "print the jobs with their payloads and results in this `format`: csv, csv-full (with costs and parents) or jsonl; exports all matching jobs unless you pass --limit")
	failOnGap := list.Flags().Bool("fail-on-gap", false, "with --export and --finished-since, exit with status 8 after the export if jobs of that range may have been deleted")
	list.RunE = func(cmd *cobra.Command, _ []string) error {
		if *limit < 1 || *limit > mostListed {
			return usagef("--limit %d: expected 1 to %d", *limit, mostListed)
		}
		if *maxScan < 0 || *maxScan > 1_000_000 {
			return usagef("--max-scan %d: expected 1 to 1000000", *maxScan)
		}
		req := &fairlanev1.ListRequest{BeforeId: *before, MaxLooked: *maxScan}
		var err error
		if req.Filter, err = filter(); err != nil {
			return err
		}
		if *failOnGap && !cmd.Flags().Changed("export") {
			return usagef("--fail-on-gap needs --export")
		}
		if cmd.Flags().Changed("export") {
			if !cmd.Flags().Changed("limit") {
				*limit = math.MaxInt
			}
			return a.exportJobs(cmd.Context(), *export, req, *limit, *failOnGap)
		}
		all, err := a.listJobs(cmd.Context(), req, *limit)
		if err != nil {
			return err
		}
		if all.GetPartial() {
			a.note("partial result: the search reached --max-scan, and jobs with an ID below %d were not searched", all.GetNextBeforeId())
		}
		withErrors := req.GetFilter().GetRetrying() || req.GetFilter().GetErrorContains() != ""
		return a.printPage(all, pageAfter("--before", all.GetNextBeforeId()), func(w io.Writer) { jobTable(w, all, withErrors) })
	}
	return list
}

// listJobs reads pages until it has limit jobs. With req.MaxLooked, it stops at a partial page.
func (a *app) listJobs(ctx context.Context, req *fairlanev1.ListRequest, limit int) (*fairlanev1.ListResponse, error) {
	if err := a.checkFilter(ctx, req.GetFilter()); err != nil {
		return nil, err
	}
	all := &fairlanev1.ListResponse{}
	for {
		req.Limit = int32(min(pageSize, limit-len(all.GetJobs())))
		page, err := call(ctx, a, jobsOf, fairlanev1connect.JobServiceClient.List, req)
		if err != nil {
			return nil, err
		}
		next := page.GetNextBeforeId()
		all.Jobs = append(all.Jobs, page.GetJobs()...)
		all.NextBeforeId, all.Index, all.Partial = next, page.GetIndex(), page.GetPartial() && req.GetMaxLooked() != 0
		// The id only falls, so that a confused node cannot keep us here.
		if next == 0 || req.BeforeId != 0 && next >= req.BeforeId || len(all.GetJobs()) >= limit || all.GetPartial() {
			return all, nil
		}
		req.BeforeId = next
	}
}

func jobTable(w io.Writer, all *fairlanev1.ListResponse, withErrors bool) {
	withRetries := slices.ContainsFunc(all.GetJobs(), func(j *fairlanev1.Job) bool { return j.GetRetriedAs() != 0 })
	line := func(retried, problem string, cells ...any) {
		if withRetries {
			cells = append(cells, retried)
		}
		if withErrors {
			cells = append(cells, problem)
		}
		row(w, cells...)
	}
	line("RETRIED AS", "ERROR", "ID", "KIND", "QUEUE", "USER", "PRIORITY", "STATE", "ATTEMPT", "WORKER", "ENQUEUED")
	for _, j := range all.GetJobs() {
		if j.GetRedacted() {
			line("", "", j.GetId(), "", j.GetQueue(), somebodyElse, "", stateName(j.GetState()), "", "", instant(j.GetEnqueuedMs()))
			continue
		}
		line(retriedText(j), printable([]byte(j.GetError())), j.GetId(), j.GetKind(), j.GetQueue(), j.GetUser(), j.GetPriority(),
			stateName(j.GetState()), attemptsText(j), j.GetWorker(), instant(j.GetEnqueuedMs()))
	}
}

func newJobGetCmd(a *app) *cobra.Command {
	get := &cobra.Command{
		Use: "get ID", Short: "Show a job with its payload, progress and result", Args: cobra.ExactArgs(1),
		Long: `Show a job with its payload, progress and result.

The row "limits" has the options that the job was enqueued with, and "effective" the values that the
current settings give it. A row "adjusted" appears for each value that a queue's ceiling or another
option changed. A running attempt keeps the lease and timeout that it started with.

If a nearly full cluster has dropped the job's payload and result, the table says so. With -o json the
command then fails, so that a script never reads an empty result.`,
	}
	jobID := a.currentFlag(get)
	get.RunE = func(cmd *cobra.Command, args []string) error {
		id, err := jobID(args[0])
		if err != nil {
			return err
		}
		return show(cmd, a, jobsOf, fairlanev1connect.JobServiceClient.Get, &fairlanev1.GetRequest{Id: id, AllowDropped: a.output != outputJSON},
			func(w io.Writer, res *fairlanev1.GetResponse) { jobDetails(w, res) })
	}
	return get
}

func jobDetails(w io.Writer, res *fairlanev1.GetResponse) {
	j := res.GetJob()
	row(w, "job", j.GetId())
	if j.GetRedacted() {
		row(w, "user", somebodyElse)
		row(w, "queue", j.GetQueue())
		row(w, "state", stateName(j.GetState()))
		row(w, "enqueued", instant(j.GetEnqueuedMs()))
		row(w, "started", instant(j.GetStartedMs()))
		row(w, "finished", instant(j.GetFinishedMs()))
		return
	}
	row(w, "kind", j.GetKind())
	row(w, "queue", j.GetQueue())
	row(w, "user", j.GetUser())
	row(w, "priority", j.GetPriority())
	row(w, "state", stateName(j.GetState()))
	row(w, "attempt", fmt.Sprintf("%d (%d of %d counted toward max_attempts)", j.GetAttempt(), j.GetCharged(), j.GetMaxAttempts()))
	row(w, "enqueued", instant(j.GetEnqueuedMs()))
	row(w, "due", dueText(j))
	optional(w, "start by", instant(j.GetStartByMs()))
	row(w, "started", instant(j.GetStartedMs()))
	row(w, "finished", instant(j.GetFinishedMs()))
	if j.GetBy() != "" {
		row(w, "enqueued by", j.GetBy())
	}
	if j.GetCancelledBy() != "" {
		row(w, "cancelled by", j.GetCancelledBy())
	}
	if j.GetFence() != 0 {
		row(w, "claim", fmt.Sprintf("fence %d, worker %s, lane %d", j.GetFence(), j.GetWorker(), j.GetLane()))
	}
	if j.GetCoordinator() != "" {
		row(w, "coordinator", j.GetCoordinator())
	}
	if j.GetSchedule() != "" {
		row(w, "schedule", j.GetSchedule())
		row(w, "fire time", fmt.Sprintf("%s (%s)", instant(j.GetFireMs()), j.GetFireCause()))
	}
	prerequisiteRows(w, j)
	resumeRows(w, j)
	if p := j.GetProgress(); p != nil {
		row(w, "progress", progressText(p))
	}
	if j.GetMemoryBytes() != 0 {
		row(w, "memory", input.SizeText(j.GetMemoryBytes()))
	}
	if j.GetReservedBytes() != 0 {
		row(w, "reserves", input.SizeText(j.GetReservedBytes())+" (rounded up; see docs/limits.md)")
	}
	optional(w, "limits", limitsText(j.GetLimits(), j.GetOptions()))
	optional(w, "effective", limitsText(res.GetEffectiveLimits(), nil))
	for _, adjustment := range res.GetAdjustments() {
		row(w, "adjusted", adjustment.GetText())
	}
	if j.GetAffinityIgnored() {
		row(w, "affinity", "ignored, because too many job shapes were in use; see docs/limits.md")
	}
	if j.GetRetryOf() != 0 {
		row(w, "retry of", j.GetRetryOf())
	}
	if j.GetRetriedAs() != 0 {
		row(w, "retried as", j.GetRetriedAs())
	}
	if j.GetCurrentJob() != 0 {
		row(w, "current job", retriedText(j))
	}
	if j.GetOrigin() != 0 {
		row(w, "origin", j.GetOrigin())
	}
	if j.GetSupersededBy() != 0 {
		row(w, "superseded by", j.GetSupersededBy())
	}
	names := make([]string, 0, len(j.GetLabels()))
	for name := range j.GetLabels() {
		names = append(names, name)
	}
	sort.Strings(names)
	for _, name := range names {
		row(w, "label", name+"="+j.GetLabels()[name])
	}
	optional(w, "traceparent", j.GetTrace().GetTraceparent())
	optional(w, "tracestate", j.GetTrace().GetTracestate())
	if j.GetFailedStep() != "" {
		row(w, "failed step", strconv.Quote(j.GetFailedStep()))
	}
	if j.GetError() != "" {
		row(w, "error", strconv.Quote(j.GetError()))
	}
	if j.GetValuesDropped() {
		row(w, "dropped", "the payload, result and output, because the cluster was nearly full")
		return
	}
	payload := []byte(j.GetJson())
	if len(payload) == 0 {
		payload = j.GetData()
	}
	row(w, "payload", printable(payload))
	row(w, "result", printable(j.GetResult()))
}

// progressText floors, so that 100 % is all of it; the cluster keeps millionths.
func progressText(p *fairlanev1.Progress) string {
	text := fmt.Sprintf("%d %%", int(p.GetFraction()*1e6+0.5)/10_000)
	if p.GetMessage() != "" {
		text += " " + strconv.Quote(p.GetMessage())
	}
	return text + ", " + instant(p.GetAtMs())
}

// printable shows bytes on one line: text as it is, anything else quoted, and long ones cut.
func printable(b []byte) string {
	const longest = 400
	cut := ""
	if len(b) > longest {
		cut = fmt.Sprintf("... (%d bytes)", len(b))
		b = b[:longest]
	}
	text := string(b)
	for _, r := range text {
		if r == utf8.RuneError || !strconv.IsPrint(r) {
			return strconv.Quote(text) + cut
		}
	}
	return text + cut
}

func newJobWaitCmd(a *app) *cobra.Command {
	wait := &cobra.Command{
		Use: "wait ID", Short: "Wait for a job to finish", Args: cobra.ExactArgs(1),
		Long: `Wait for a job to finish, then print it. The exit status is 0 if the job succeeded, 4 if it failed,
5 if it was cancelled, 6 if it timed out, and 1 if it did not finish within --for. A retry or repair
creates a new job: wait for the ID that it printed, or pass --current.

While a batch or another job waits for its prerequisites, stderr shows how many have finished: as a
progress bar on a terminal, and otherwise as at most one line every 10 seconds.`,
	}
	limit := wait.Flags().Duration("for", 0, "maximum time to wait (default: no limit)")
	jobID := a.currentFlag(wait)
	wait.RunE = func(cmd *cobra.Command, args []string) error {
		id, err := jobID(args[0])
		if err != nil {
			return err
		}
		return a.waitForJob(cmd, id, *limit)
	}
	return wait
}

// waitForJob waits, prints the job and turns its final state into the exit code.
func (a *app) waitForJob(cmd *cobra.Command, id uint64, limit time.Duration) error {
	const longestCall = time.Minute
	began := time.Now()
	progress := &waitProgress{app: a, bar: newProgressBar(a)}
	defer progress.erase()
	for wait := barInterval; ; { // the first response says whether there is progress to show
		if limit > 0 {
			wait = max(0, min(wait, limit-time.Since(began)))
		}
		res, err := callFor(cmd.Context(), a, a.timeout+wait, jobsOf, fairlanev1connect.JobServiceClient.Wait,
			&fairlanev1.WaitRequest{Id: id, WaitMs: wait.Milliseconds()})
		if err != nil {
			return err
		}
		over := limit > 0 && time.Since(began) >= limit
		code, final := codeOfState(res.GetJob().GetState())
		if !final && !over {
			wait = cmp.Or(progress.show(res.GetJob()), longestCall)
			continue
		}
		progress.erase()
		if err := a.print(res, func(w io.Writer) { jobDetails(w, &fairlanev1.GetResponse{Job: res.GetJob()}) }); err != nil {
			return err
		}
		switch {
		case !final:
			return &exitError{exitFailed, fmt.Errorf("job %d is still %s after %v", id, stateName(res.GetJob().GetState()), limit)}
		case code != exitOK:
			return &exitError{code: code}
		}
		return nil
	}
}

// codeOfState is the exit code that a final state becomes.
func codeOfState(s fairlanev1.JobState) (code int, final bool) {
	switch s {
	case fairlanev1.JobState_JOB_STATE_SUCCEEDED:
		return exitOK, true
	case fairlanev1.JobState_JOB_STATE_FAILED:
		return exitJobFailed, true
	case fairlanev1.JobState_JOB_STATE_CANCELLED:
		return exitJobCancelled, true
	case fairlanev1.JobState_JOB_STATE_TIMED_OUT:
		return exitJobTimedOut, true
	}
	return exitFailed, false
}

func newJobWhyCmd(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "why ID", Short: "Explain why a job is waiting, and show its history", Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			id, err := parseID(args[0])
			if err != nil {
				return err
			}
			return show(cmd, a, jobsOf, fairlanev1connect.JobServiceClient.Why, &fairlanev1.WhyRequest{Id: id},
				func(w io.Writer, res *fairlanev1.WhyResponse) { whyText(w, res) })
		},
	}
}

// whyText lays the answer out from the sentence that says it all down to the details.
func whyText(w io.Writer, r *fairlanev1.WhyResponse) {
	row(w, r.GetSummary())
	fmt.Fprintf(w, "%s, at log index %d, %s\n", stateName(r.GetState()), r.GetIndex(), instant(r.GetClockMs()))
	if len(r.GetLines()) > 0 {
		fmt.Fprint(w, "\nQueue position:\n")
		for _, line := range r.GetLines() {
			row(w, "  "+linePlaceText(line))
		}
	}
	if len(r.GetConstraints()) > 0 {
		fmt.Fprint(w, "\nBlocked by:\n")
		for _, c := range r.GetConstraints() {
			row(w, "  "+c.GetText())
		}
	}
	if len(r.GetStart()) > 0 {
		fmt.Fprintf(w, "\nSmallest change that would start it%s:\n", harmless(onLane(r.GetLane())))
		for _, c := range r.GetStart() {
			row(w, "  "+c.GetText())
		}
	}
	if r.GetEstimated() {
		fmt.Fprint(w, "\nThe position and the smallest change are estimates: a hold, a worker back-off, a limit, an affinity, a prerequisite or the mode share can change them.\n")
	}
	if len(r.GetSteps()) > 0 {
		fmt.Fprint(w, "\nHistory:\n")
		row(w, "  INDEX", "TIME", "RULE", "DETAILS")
		for i, s := range r.GetSteps() {
			text := s.GetText()
			if s.GetBy() != "" && !strings.Contains(text, s.GetBy()) {
				text += ", by " + s.GetBy()
			}
			row(w, fmt.Sprintf("  %d", s.GetIndex()), instant(s.GetAtMs()), s.GetRule(), text)
			if i == 0 && r.GetStepsDropped() > 0 {
				fmt.Fprintf(w, "  ...\t\t\t%d more steps are no longer retained\n", r.GetStepsDropped())
			}
		}
	}
}

func onLane(lane *fairlanev1.LaneRef) string {
	if lane == nil {
		return ""
	}
	return fmt.Sprintf(" on worker %s lane %d %s", lane.GetWorker(), lane.GetLane(), lane.GetText())
}

func linePlaceText(line *fairlanev1.LinePlace) string {
	text := fmt.Sprintf("%s (%s): %d of %d jobs are ahead; position %d among this user's %d", line.GetLine(), line.GetMode(), line.GetAhead(), line.GetWaiting(),
		line.GetUserPosition(), line.GetUserWaiting())
	if line.GetEstimated() {
		text += " (estimated)"
	}
	if len(line.GetUsers()) == 0 {
		return text
	}
	users := make([]string, len(line.GetUsers()))
	for i, u := range line.GetUsers() {
		name := u.GetUser()
		if name == "" {
			name = "-"
		}
		users[i] = fmt.Sprintf("%s %d", name, u.GetJobs())
	}
	if more := line.GetUsersAhead(); more > uint64(len(users)) {
		users = append(users, fmt.Sprintf("and %d more users", more-uint64(len(users))))
	}
	return text + "; ahead: " + strings.Join(users, ", ")
}

func newJobFailuresCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "failures", Short: "List recent job errors, most frequent first", Args: cobra.NoArgs,
		Long: `List recent job errors, most frequent first. Failed jobs are grouped by queue, kind and error
message. Numbers in a message are ignored for grouping and shown as #. The queried node counts
failures per hour and keeps at most one day of counts.`,
	}
	queue := cmd.Flags().String("queue", "", "show only failures in this queue")
	since := cmd.Flags().String("since", "1h", "show failures since this `time` or this long ago; counted in whole hours")
	limit := cmd.Flags().Int32("limit", 20, "maximum number of errors to show, 1 to 100")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		sinceMs, err := agoMilli("since", *since)
		if err != nil {
			return err
		}
		res, err := call(cmd.Context(), a, jobsOf, fairlanev1connect.JobServiceClient.ListFailures,
			&fairlanev1.ListFailuresRequest{Queue: *queue, SinceMs: sinceMs, Limit: *limit})
		if err != nil {
			return err
		}
		return a.print(res, func(w io.Writer) {
			row(w, "JOBS", "QUEUE", "KIND", "WORKER", "LAST", "JOB", "ERROR")
			for _, f := range res.GetFailures() {
				row(w, f.GetCount(), f.GetQueue(), f.GetKind(), f.GetWorker(), instant(f.GetLastMs()), f.GetJob(), printable([]byte(f.GetError())))
			}
		})
	}
	return cmd
}
