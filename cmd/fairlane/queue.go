package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/internal/compat"
	"github.com/fairlane-scheduler/fairlane/internal/options"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

func newQueueCmd(a *app) *cobra.Command {
	queue := &cobra.Command{Use: "queue", Short: "Inspect and manage queues"}
	queue.AddCommand(newQueueListCmd(a), newQueueGetCmd(a), newQueueUsersCmd(a), newQueueOrderCmd(a), newQueueWatchCmd(a),
		newQueueSetCmd(a), newQueuePauseCmd(a), newQueueResumeCmd(a), newQueueDeleteCmd(a))
	return queue
}

func newQueueListCmd(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List queues with their job counts", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			res, err := allQueues(cmd.Context(), a)
			if err != nil {
				return err
			}
			return a.print(res, func(w io.Writer) { queueTable(w, res.GetQueues()...) })
		},
	}
}

// allQueues, page after page.
func allQueues(ctx context.Context, a *app) (*fairlanev1.ListQueuesResponse, error) {
	all := &fairlanev1.ListQueuesResponse{}
	err := eachPage("", func(after string) (next string, more bool, err error) {
		page, err := call(ctx, a, queuesOf, fairlanev1connect.QueueServiceClient.ListQueues, &fairlanev1.ListQueuesRequest{AfterName: after})
		for _, queue := range page.GetQueues() {
			if queue.GetName() > after { // a node of a former version gives all of them again
				all.Queues = append(all.Queues, queue)
			}
		}
		all.Index = page.GetIndex()
		return page.GetNextAfterName(), true, err
	})
	if err != nil {
		return nil, err
	}
	return all, nil
}

func newQueueGetCmd(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "get QUEUE", Short: "Show a queue's job counts, settings and how far back its history goes", Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return show(cmd, a, queuesOf, fairlanev1connect.QueueServiceClient.GetQueue, &fairlanev1.GetQueueRequest{Name: args[0]},
				func(w io.Writer, res *fairlanev1.GetQueueResponse) {
					queueTable(w, res.GetQueue())
					row(w)
					row(w, "live claims", res.GetQueue().GetLiveClaims())
					historyRows(w, res.GetQueue().GetHistory())
					queueSettings(w, res.GetQueue().GetSettings())
				})
		},
	}
}

// historyRows says how far back a queue's finished jobs are complete, once something was removed.
func historyRows(w io.Writer, h *fairlanev1.QueueHistory) {
	optional(w, "all jobs since", instant(h.GetJobsSinceMs()))
	optional(w, "all results since", instant(h.GetValuesSinceMs()))
	optional(w, "all failures since", instant(h.GetFailuresSinceMs()))
}

func newQueueSetCmd(a *app) *cobra.Command {
	set := &cobra.Command{
		Use: "set QUEUE", Short: "Change a queue's settings, creating the queue if needed", Args: cobra.ExactArgs(1),
		Long: `Change the given settings of a queue, and create the queue if it does not exist. Other settings keep
their values. Where a queue has no setting of its own, the cluster's applies. docs/options.md lists
every default. --unset removes a queue's own setting, so that it follows the cluster's again.

A --limit is copied only to new jobs. If existing jobs lack it, the command prints their number and
the command that adds the limit to them.`,
		Example: "  fairlane queue set bulk --max-running 20 --retention 1h\n  fairlane queue set bulk --unset retention",
	}
	input.AddOptionFlags(set.Flags(), options.Queue)
	unset := set.Flags().StringSlice("unset", nil, "remove these `settings` from the queue, such as retention,max-attempts; the cluster's value or the default then applies")
	set.RunE = func(cmd *cobra.Command, args []string) error {
		settings := &fairlanev1.QueueSettings{}
		if err := input.ReadOptionFlags(cmd.Flags(), options.Queue, settings); err != nil {
			return usageError(err)
		}
		if err := a.checkSupported(cmd.Context(), settings); err != nil {
			return err
		}
		if err := a.checkUnset(cmd.Context(), *unset); err != nil {
			return err
		}
		res, err := call(cmd.Context(), a, queuesOf, fairlanev1connect.QueueServiceClient.SetQueue, &fairlanev1.SetQueueRequest{Name: args[0], Settings: settings, Unset: *unset})
		if err != nil {
			return err
		}
		err = a.print(res, func(w io.Writer) {
			row(w, "queue", res.GetQueue().GetName())
			row(w, "mode", modeName(res.GetQueue().GetSettings().GetMode()))
			queueSettings(w, res.GetQueue().GetSettings())
		})
		a.noteUncovered(res.GetUncovered())
		a.noteIgnoredMode(cmd.Context(), settings.GetMode())
		return err
	}
	return set
}

// checkUnset fails if a node of an older release would ignore the names.
func (a *app) checkUnset(ctx context.Context, names []string) error {
	if len(names) == 0 {
		return nil
	}
	drops, err := compat.DropsUnset(ctx, func() (*fairlanev1.StatusResponse, error) {
		return call(ctx, a, clusterOf, fairlanev1connect.ClusterServiceClient.Status, &fairlanev1.StatusRequest{})
	})
	if drops {
		return &fairlane.Error{Reason: fairlane.ErrClusterTooOld, Code: "FL1109", Message: compat.UnsetTooOld}
	}
	return err
}

func (a *app) noteUncovered(list []*fairlanev1.UncoveredJobs) {
	for _, u := range list {
		a.note("the limit %s applies only to new jobs. Not covered: %s waiting, and %d running that can return for a retry. To add it to them, run:",
			u.GetLimit(), jobsText(u.GetWaiting()), u.GetRunning())
		a.note("  %s", u.GetCommand())
	}
}

// noteIgnoredMode says if single-user mode overrides the mode that a queue was given. The change has
// succeeded, so a failure to find out is not an error.
func (a *app) noteIgnoredMode(ctx context.Context, mode fairlanev1.QueueMode) {
	if mode == fairlanev1.QueueMode_QUEUE_MODE_UNSPECIFIED || mode == fairlanev1.QueueMode_QUEUE_MODE_FIFO {
		return
	}
	res, _ := call(ctx, a, clusterOf, fairlanev1connect.ClusterServiceClient.GetSettings, &fairlanev1.GetSettingsRequest{})
	if s := res.GetSettings(); s != nil && s.MultiUser != nil && !s.GetMultiUser() {
		a.note("the mode %s has no effect while the cluster setting multi_user is false, which makes every queue fifo", modeName(mode))
	}
}

func newQueuePauseCmd(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "pause QUEUE", Short: "Stop dispatching a queue's jobs; running jobs continue", Args: cobra.ExactArgs(1),
		Long: `Stop dispatching a queue's jobs. Running jobs continue, and new jobs are still accepted.

An operator can pause any queue. A client key with a prefix can pause its own queues if an admin
gave it --allow-pause. When an operator pauses a queue, even one that is already paused, only an
operator can resume it.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			return show(cmd, a, queuesOf, fairlanev1connect.QueueServiceClient.PauseQueue, &fairlanev1.PauseQueueRequest{Name: args[0]},
				func(w io.Writer, res *fairlanev1.PauseQueueResponse) { row(w, "paused "+args[0]) })
		},
	}
}

func newQueueResumeCmd(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "resume QUEUE", Short: "Resume dispatching a paused queue's jobs", Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return show(cmd, a, queuesOf, fairlanev1connect.QueueServiceClient.ResumeQueue, &fairlanev1.ResumeQueueRequest{Name: args[0]},
				func(w io.Writer, res *fairlanev1.ResumeQueueResponse) { row(w, "resumed "+args[0]) })
		},
	}
}

func newQueueDeleteCmd(a *app) *cobra.Command {
	del := &cobra.Command{
		Use: "delete QUEUE...", Short: "Delete queues that have no unfinished jobs", Args: cobra.MinimumNArgs(1),
		Long: `Delete queues and their settings. A queue cannot be deleted while it has scheduled, pending or
running jobs, or while a schedule uses it; the other queues that you list are still deleted.

The queue's finished jobs, with their results and output, are kept until their retention expires.
Enqueueing to a deleted queue creates it again with the cluster's defaults, unless the cluster
setting create_queues is false.`,
		Example: "  fairlane queue delete import_2025 import_2026 --yes",
	}
	yes := del.Flags().Bool("yes", false, "skip the confirmation prompt")
	del.RunE = func(cmd *cobra.Command, args []string) error {
		if err := a.confirmDelete(cmd, *yes, "queue "+strings.Join(args, ", ")); err != nil {
			return err
		}
		refused := 0
		for _, name := range args {
			res, err := call(cmd.Context(), a, queuesOf, fairlanev1connect.QueueServiceClient.DeleteQueue, &fairlanev1.DeleteQueueRequest{Name: name})
			if reason := describe(err).Reason; len(args) > 1 && (reason == "QUEUE_NOT_EMPTY" || reason == "UNKNOWN_QUEUE") {
				a.report(err)
				refused++
				continue
			}
			if err != nil {
				return err
			}
			if err := a.print(res, func(w io.Writer) { row(w, "deleted "+name) }); err != nil {
				return err
			}
		}
		if refused > 0 {
			return &exitError{code: exitFailed}
		}
		return nil
	}
	return del
}

func queueTable(w io.Writer, queues ...*fairlanev1.Queue) {
	row(w, "QUEUE", "MODE", "STATE", "SCHEDULED", "PENDING", "RUNNING", "USERS", "OLDEST_WAIT", "SUCCEEDED", "FAILED", "TIMED_OUT", "CANCELLED", "RETRYING", "DEMAND")
	for _, q := range queues {
		state, c := "open", q.GetCounts()
		if q.GetPaused() {
			state = "paused"
		}
		row(w, q.GetName(), modeName(q.GetSettings().GetMode()), state, ofAll(q.GetOwn(), c, (*fairlanev1.QueueCounts).GetScheduled),
			ofAll(q.GetOwn(), c, (*fairlanev1.QueueCounts).GetPending), ofAll(q.GetOwn(), c, (*fairlanev1.QueueCounts).GetRunning),
			q.GetUsers(), waitText(q.GetOldestWaitMs()), c.GetSucceeded(), c.GetFailed(), c.GetTimedOut(), c.GetCancelled(),
			ofAll(q.GetOwn(), c, (*fairlanev1.QueueCounts).GetRetrying), demandText(q))
	}
}

// demandText returns a queue's demand, or "-" if the response does not have it.
func demandText(q *fairlanev1.Queue) string {
	if q == nil || q.Demand == nil {
		return "-"
	}
	return fmt.Sprint(q.GetDemand())
}

// queueSettings shows those settings of a queue that are its own; the others are the cluster's.
func queueSettings(w io.Writer, s *fairlanev1.QueueSettings) {
	for _, o := range options.In(options.Queue) {
		value := input.OptionValue(o, s)
		switch number, _ := o.Get(s); {
		case value == nil || o.Name == "mode": // both commands show the mode above
		case o.OldName != "" && o.Unit == options.Duration: // its field has the old name
			row(w, o.Name, number.Int(), "ms")
		case o.Unit == options.Duration:
			row(w, strings.TrimSuffix(o.Field, "_ms"), number.Int(), "ms")
		case o.Name == "max_jobs":
			row(w, o.Name, value, "jobs")
		case o.Of == "jobs":
			row(w, strings.TrimSuffix(o.Field, "_jobs"), value, "jobs")
		default:
			row(w, o.Field, printable(fmt.Append(nil, value)))
		}
	}
}

func newQueueOrderCmd(a *app) *cobra.Command {
	order := &cobra.Command{
		Use: "order QUEUE | --worker WORKER --lane N", Short: "Preview the order in which jobs will be dispatched", Args: cobra.MaximumNArgs(1),
		Long: `Preview the order in which pending jobs will be dispatched, either to a lane that serves only QUEUE
or to one lane of a worker. The order is exact if each job finishes before the next is claimed and
nothing else changes.

A NOTE marks a job that later jobs have passed because it did not fit a worker, or for which a worker
holds room. Such a job starts when it fits, which can be later than its position suggests.

A ~ marks an estimated position. It depends on how long earlier jobs run, what they cost or when they
start, because of the mode share, a limit or an affinity. The first position is always exact.`,
	}
	n := order.Flags().Int32P("number", "n", 20, "number of jobs to show, 1 to 1000")
	worker := order.Flags().String("worker", "", "preview a lane of this worker instead of a queue")
	lane := order.Flags().Uint32("lane", 0, "with --worker: position of the lane in the worker's list of lanes (default 0, the first)")
	order.RunE = func(cmd *cobra.Command, args []string) error {
		req := &fairlanev1.PreviewOrderRequest{Worker: *worker, Lane: *lane, Limit: *n}
		if len(args) > 0 {
			req.Queue = args[0]
		}
		switch {
		case *n < 1 || *n > pageSize:
			return usagef("-n %d: expected 1 to %d", *n, pageSize)
		case (req.Queue == "") == (req.Worker == ""):
			return usagef("%s: specify either a queue or --worker", cmd.CommandPath())
		case req.Queue != "" && cmd.Flags().Changed("lane"):
			return usagef("%s: --lane requires --worker", cmd.CommandPath())
		}
		return show(cmd, a, queuesOf, fairlanev1connect.QueueServiceClient.PreviewOrder, req, previewTable)
	}
	return order
}

func previewTable(w io.Writer, res *fairlanev1.PreviewOrderResponse) {
	head := []any{"NEXT", "ID", "KIND", "QUEUE", "USER", "PRIORITY", "LINE", "WAIT"}
	withNotes := slices.ContainsFunc(res.GetJobs(), func(j *fairlanev1.PreviewedJob) bool { return bypassText(j) != "" })
	if withNotes {
		head = append(head, "NOTE")
	}
	row(w, head...)
	for i, j := range res.GetJobs() {
		next := fmt.Sprint(i + 1)
		if j.GetEstimated() {
			next = "~" + next
		}
		cells := []any{next, j.GetId(), j.GetKind(), j.GetQueue(), ownerText(j.GetRedacted(), j.GetUser()), j.GetPriority(),
			fmt.Sprintf("%s (%d)", j.GetLine(), j.GetPosition()), waitText(j.GetWaitMs()), bypassText(j)}
		row(w, cells[:len(head)]...)
	}
	if slices.ContainsFunc(res.GetJobs(), (*fairlanev1.PreviewedJob).GetEstimated) {
		row(w, "~ marks an estimated position")
	}
}

func bypassText(j *fairlanev1.PreviewedJob) string {
	switch {
	case j.GetHeld():
		return "a worker holds room for it"
	case j.GetPassed():
		return "passed by jobs that fit"
	}
	return ""
}

// waitText shows how long something has waited; -1: nothing waits.
func waitText(ms int64) string {
	if ms < 0 {
		return ""
	}
	return (time.Duration(ms) * time.Millisecond).Round(100 * time.Millisecond).String()
}

func newQueueWatchCmd(a *app) *cobra.Command {
	watch := &cobra.Command{
		Use: "watch QUEUE", Short: "Print a queue's job counts whenever they change", Args: cobra.ExactArgs(1),
		Long: `Print a line with a queue's job counts whenever they change, until interrupted. With -o json, print
one JSON object per line.`,
	}
	every := watch.Flags().Duration("every", 0, "minimum interval between lines (default: as often as the node allows)")
	watch.RunE = func(cmd *cobra.Command, args []string) error {
		if *every < 0 {
			return usagef("--every %v: expected a duration of 0 or more", *every)
		}
		if a.output != outputJSON {
			fmt.Fprintf(a.out, queueLine, "PENDING", "RUNNING", "USERS", "OLDEST_WAIT", "HAS_WORK", "SCHEDULED", "STATE", "RETRYING")
		}
		req := &fairlanev1.WatchQueueRequest{Name: args[0], LeastMs: every.Milliseconds()}
		err := follow(cmd.Context(), a, stream[fairlanev1connect.QueueServiceClient, fairlanev1.WatchQueueRequest, fairlanev1.WatchQueueResponse]{
			service: queuesOf, open: fairlanev1connect.QueueServiceClient.WatchQueue,
			// Each message is the whole queue, so there is nothing to go on after.
			request: func() *fairlanev1.WatchQueueRequest { return req },
			receive: func(m *fairlanev1.WatchQueueResponse) (bool, error) {
				if a.output == outputJSON {
					return false, printLine(a.out, m)
				}
				q := m.GetQueue()
				state := "open"
				if q.GetPaused() {
					state = "paused"
				}
				wait := waitText(q.GetOldestWaitMs())
				if wait == "" {
					wait = "-"
				}
				_, err := fmt.Fprintf(a.out, queueLine, fmt.Sprint(q.GetCounts().GetPending()), fmt.Sprint(q.GetCounts().GetRunning()),
					fmt.Sprint(q.GetUsers()), wait, yesNo(m.GetHasWork()), fmt.Sprint(q.GetCounts().GetScheduled()), state, fmt.Sprint(q.GetCounts().GetRetrying()))
				return false, err
			},
		})
		return endless(cmd.Context(), err)
	}
	return watch
}

// queueLine has fixed widths: what comes later is not known when a line is written.
const queueLine = "%-9s  %-9s  %-7s  %-11s  %-8s  %-9s  %-6s  %s\n"
