package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/internal/notices"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

func newJobSignalCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "signal ID NAME [JSON | @FILE | -]", Short: "Send a signal to a job", Args: cobra.RangeArgs(2, 3),
		Long: `Send a signal to an unfinished job, before or while it waits for it. The optional value is JSON of at
most 256 KiB. A signal is set once: sending it again is not an error, but the job keeps the first value.
The command warns if the job is not waiting for that name. A job that has finished, or whose wait has
timed out, rejects the signal. See docs/features/children-and-signals.md#signals.`,
		Example: `  id=$(fairlane enqueue book) && fairlane job signal "$id" approved true`,
	}
	raw := cmd.Flags().Bool("raw", false, "send the value as raw bytes instead of JSON")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		id, err := parseID(args[0])
		if err != nil {
			return err
		}
		var value any
		if len(args) > 2 {
			if value, err = a.signalValue(args[2], *raw); err != nil {
				return err
			}
		}
		return a.change(cmd, func(ctx context.Context, c *fairlane.Client) error {
			stored, err := c.Signal(notices.With(ctx, func(warning string) { a.warnAll([]string{warning}) }), fairlane.JobID(id), args[1], value)
			if err != nil {
				return err
			}
			text := "sent the signal %[2]q to job %[1]d"
			if !stored {
				text = "job %[1]d already has the signal %[2]q, and keeps its first value"
			}
			return a.printJSON(map[string]bool{"stored": stored}, func(w io.Writer) { row(w, fmt.Sprintf(text, id, args[1])) })
		})
	}
	return cmd
}

// signalValue is stricter than a payload, because a signal that its job cannot decode cannot be
// sent again.
func (a *app) signalValue(argument string, raw bool) (any, error) {
	text, err := a.contents(argument)
	if err != nil || raw {
		return fairlane.Raw(text), err
	}
	if text, err = input.JSON(text); err != nil {
		return nil, usagef(`the signal's value is not valid JSON: %w. Quote a string, as in '"yes"', or pass --raw to send it unchanged`, err)
	}
	return json.RawMessage(text), nil
}

func newJobCheckpointsCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "checkpoints ID", Short: "List a job's saved steps, cursors, children and signals", Args: cobra.ExactArgs(1),
		Long: `List a job's checkpoints by type and name. The table shortens long values; -o json has them in full, in
base64. A job that has succeeded keeps their values only if its queue has keep_step_values. See docs/features/resumable-jobs.md.`,
		Example: "  fairlane job checkpoints 12",
		RunE: func(cmd *cobra.Command, args []string) error {
			id, err := parseID(args[0])
			if err != nil {
				return err
			}
			if err := a.requireRepair(cmd.Context(), "listing checkpoints"); err != nil {
				return err
			}
			all := &fairlanev1.ListCheckpointsResponse{}
			for req := (&fairlanev1.ListCheckpointsRequest{Id: id, Values: true, Kept: true, Limit: pageSize}); ; {
				page, err := withinRateLimit(cmd.Context(), a.timeout, func() (*fairlanev1.ListCheckpointsResponse, error) {
					return call(cmd.Context(), a, resumeOf, fairlanev1connect.ResumeServiceClient.ListCheckpoints, req)
				})
				if err != nil {
					return err
				}
				all.Checkpoints, all.Index = append(all.Checkpoints, page.GetCheckpoints()...), page.GetIndex()
				if page.GetNextAfter() == "" || page.GetNextAfter() == req.GetAfter() {
					return a.print(all, func(w io.Writer) { checkpointTable(w, all.GetCheckpoints()) })
				}
				req.After = page.GetNextAfter()
			}
		},
	}
	return cmd
}

func checkpointTable(w io.Writer, checkpoints []*fairlanev1.JobCheckpoint) {
	withCosts := slices.ContainsFunc(checkpoints, func(c *fairlanev1.JobCheckpoint) bool { return c.GetCost() != 0 })
	withSenders := slices.ContainsFunc(checkpoints, func(c *fairlanev1.JobCheckpoint) bool { return c.GetBy() != "" })
	line := func(cost any, by, value string, cells ...any) {
		if withCosts {
			cells = append(cells, cost)
		}
		if withSenders {
			cells = append(cells, by)
		}
		row(w, append(cells, value)...)
	}
	line("COST", "SENT BY", "VALUE", "TYPE", "NAME", "JOB", "ATTEMPT", "SAVED", "DURATION")
	for _, c := range checkpoints {
		duration, value := "", printable(c.GetValue())
		if c.GetValueDropped() {
			value = "(not kept)"
		}
		switch {
		case c.GetType() == fairlane.CheckpointStep:
			duration = (time.Duration(c.GetDurationMs()) * time.Millisecond).String()
		case c.GetNeedsRetry():
			value = fmt.Sprintf("job %d (%s), to be retried", c.GetChild(), c.GetKind())
		case c.GetChild() != 0:
			value = fmt.Sprintf("job %d (%s)", c.GetChild(), c.GetKind())
		case c.GetTimedOut():
			value = "(timed out)"
		}
		line(c.GetCost(), c.GetBy(), value, input.Word(c.GetType(), "unspecified"), c.GetName(), c.GetJob(), c.GetAttempt(), instant(c.GetSavedMs()), duration)
	}
}

// resumeRows is the part of "job get" about children, checkpoints and reported costs.
func resumeRows(w io.Writer, j *fairlanev1.Job) {
	if j.GetParent() != 0 {
		row(w, "child of", fmt.Sprintf("job %d, as %q", j.GetParent(), j.GetChildName()))
	}
	if s := j.GetSuspension(); s != nil {
		row(w, "suspended", "since "+instant(s.GetSinceMs()))
	}
	for _, step := range j.GetRunningSteps() {
		row(w, "running step", fmt.Sprintf("%q, since %s", step.GetName(), instant(step.GetStartedMs())))
	}
	if c := j.GetChildren(); c != nil {
		row(w, "children", countsText(childCounts(c)))
	}
	if j.GetFailedChild() != 0 {
		row(w, "failed child", fmt.Sprintf("job %d", j.GetFailedChild()))
	}
	if j.GetCheckpoints() != 0 {
		row(w, "checkpoints", j.GetCheckpoints())
	}
	if j.GetKeptCheckpoints() != 0 {
		row(w, "checkpoints", fmt.Sprintf("kept; see fairlane job checkpoints %d", j.GetId()))
	}
	if j != nil && j.TotalCost != nil {
		var attempts []string
		for _, n := range slices.Sorted(maps.Keys(j.GetAttemptCosts())) {
			attempts = append(attempts, fmt.Sprintf("attempt %d: %d", n, j.GetAttemptCosts()[n]))
		}
		text := strconv.FormatInt(j.GetTotalCost(), 10)
		if len(attempts) > 1 {
			text += " (" + strings.Join(attempts, ", ") + ")"
		}
		row(w, "total cost", text)
	}
}

func childCounts(c *fairlanev1.Children) *fairlanev1.Prerequisites {
	return &fairlanev1.Prerequisites{
		Total: c.GetTotal(), Unfinished: c.GetUnfinished(), Succeeded: c.GetSucceeded(), Failed: c.GetFailed(), TimedOut: c.GetTimedOut(), Cancelled: c.GetCancelled(),
	}
}

// resumesText says when a suspended job becomes pending.
func resumesText(j *fairlanev1.Job) string {
	switch s := j.GetSuspension(); {
	case s.GetSignal() != "":
		names := []string{strconv.Quote(s.GetSignal())}
		for _, name := range s.GetOtherSignals() {
			names = append(names, strconv.Quote(name))
		}
		return fmt.Sprintf("when it gets the signal %s, or at %s", strings.Join(names, " or "), instant(j.GetDueMs()))
	case s.GetQuota() != "":
		return "when the " + s.GetQuota() + " quota has room for its next child"
	case s.GetSleep() != "":
		return fmt.Sprintf("at %s, after the sleep %q", instant(j.GetDueMs()), s.GetSleep())
	}
	return "when its children have ended"
}
