package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/terminal"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

// topRows of each table are shown: those that matter most.
const topRows = 15

func newTopCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "top", Short: "Show alerts, active queues and workers", Args: cobra.NoArgs,
		Long: `Show alerts, most severe first, followed by the queues that have unfinished jobs, the limits that are
closed or have pending jobs, and the workers. In a terminal, the display refreshes until you press
Ctrl-C. Otherwise, and with -o json, it is printed once.`,
	}
	every := cmd.Flags().Duration("every", 2*time.Second, "refresh interval")
	once := cmd.Flags().Bool("once", false, "print once and exit")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if *every < 100*time.Millisecond {
			return usagef("--every %v: expected at least 100ms", *every)
		}
		if *once || a.output == outputJSON || a.out != os.Stdout || !isTerminal(os.Stdout) {
			now, err := a.overview(cmd.Context())
			if err != nil {
				return err
			}
			if a.output == outputJSON {
				return now.printJSON(a.out)
			}
			return a.printTable(now.table)
		}
		for {
			now, err := a.overview(cmd.Context())
			if cmd.Context().Err() != nil {
				return nil
			}
			screen := &bytes.Buffer{}
			if err != nil { // what was shown before would look like the present
				terminal.Printf(screen, "%s  %v\n", time.Now().Format(time.TimeOnly), err)
			} else if err := (&app{out: screen}).printTable(now.table); err != nil {
				return err
			}
			fmt.Fprint(a.out, "\x1b[H\x1b[2J", screen) // to the corner, and clear
			if pause(cmd.Context(), *every) != nil {
				return nil
			}
		}
	}
	return cmd
}

// overview is what a node knows at one time.
type overview struct {
	status  *fairlanev1.StatusResponse
	alerts  *fairlanev1.ListAlertsResponse
	queues  *fairlanev1.ListQueuesResponse
	workers *fairlanev1.ListWorkersResponse // the first page
	// workerCount covers all pages. For a key with a prefix it is less than the cluster's total.
	workerCount int
	limits      *fairlanev1.ListLimitsResponse // nil: the node is of an older release
}

func (a *app) overview(ctx context.Context) (o overview, err error) {
	if o.status, err = call(ctx, a, clusterOf, fairlanev1connect.ClusterServiceClient.Status, &fairlanev1.StatusRequest{}); err != nil {
		return o, err
	}
	if o.alerts, err = call(ctx, a, clusterOf, fairlanev1connect.ClusterServiceClient.ListAlerts, &fairlanev1.ListAlertsRequest{}); err != nil {
		return o, err
	}
	if o.queues, err = call(ctx, a, queuesOf, fairlanev1connect.QueueServiceClient.ListQueues, &fairlanev1.ListQueuesRequest{Reasons: true, ByWait: true}); err != nil {
		return o, err
	}
	if o.limits, err = ifSupported(call(ctx, a, limitsOf, fairlanev1connect.LimitServiceClient.ListLimits, &fairlanev1.ListLimitsRequest{})); err != nil {
		return o, err
	}
	o.workers, err = call(ctx, a, workersOf, fairlanev1connect.WorkerServiceClient.ListWorkers, &fairlanev1.ListWorkersRequest{})
	if o.workerCount = len(o.workers.GetWorkers()); o.workers.GetNextAfterSession() == 0 {
		return o, err
	}
	counted, err := call(ctx, a, workersOf, fairlanev1connect.WorkerServiceClient.ListWorkers, &fairlanev1.ListWorkersRequest{Limit: 1, Jobs: true})
	o.workerCount = int(cmp.Or(counted.GetTotals().GetWorkers(), o.status.GetTotals().GetWorkers()))
	return o, err
}

func (o overview) printJSON(out io.Writer) error {
	all := make(map[string]json.RawMessage)
	for name, encode := range map[string]func() ([]byte, error){
		"status": func() ([]byte, error) { return messageJSON(o.status) }, "alerts": func() ([]byte, error) { return messageJSON(o.alerts) },
		"queues": func() ([]byte, error) { return messageJSON(o.queues) }, "workers": func() ([]byte, error) { return messageJSON(o.workers) },
		"limits": func() ([]byte, error) { return messageJSON(o.limits) },
	} {
		text, err := encode()
		if err != nil {
			return err
		}
		all[name] = text
	}
	return printIndented(out, all)
}

func (o overview) table(w io.Writer) {
	jobs := o.status.GetTotals().GetJobs()
	fmt.Fprintf(w, "%d waiting, %d running, %d retrying, %d failed; %d workers; log index %d\n\n", jobs.GetPending()+jobs.GetScheduled()-jobs.GetRetrying(),
		jobs.GetRunning(), jobs.GetRetrying(), jobs.GetFailed()+jobs.GetTimedOut(), o.workerCount, o.alerts.GetIndex())
	if len(o.alerts.GetAlerts()) == 0 {
		fmt.Fprint(w, "No alerts.\n")
	}
	for _, alert := range o.alerts.GetAlerts() {
		mark := "WARNING "
		if alert.GetLevel() == fairlanev1.AlertLevel_ALERT_LEVEL_BAD {
			mark = "CRITICAL"
		}
		terminal.Printf(w, "%s  %s\n", mark, printable([]byte(alert.GetTitle()+" "+alert.GetDetail()))) // errors of jobs stand in it
	}
	if more := o.alerts.GetMore(); more > 0 {
		fmt.Fprintf(w, "and %d more\n", more)
	}

	queues := slices.DeleteFunc(slices.Clone(o.queues.GetQueues()), func(q *fairlanev1.Queue) bool {
		return q.GetCounts().GetPending()+q.GetCounts().GetRunning()+q.GetCounts().GetScheduled() == 0
	})
	fmt.Fprintln(w)
	row(w, "QUEUE", "PENDING", "RETRYING", "RUNNING", "USERS", "OLDEST_WAIT", "DEMAND", "WAITING_FOR")
	for _, q := range queues[:min(len(queues), topRows)] {
		row(w, q.GetName(), q.GetCounts().GetPending(), q.GetCounts().GetRetrying(), q.GetCounts().GetRunning(), q.GetUsers(), waitText(q.GetOldestWaitMs()),
			demandText(q), q.GetWaitReason())
	}
	if more := len(queues) - topRows; more > 0 {
		fmt.Fprintf(w, "and %d more\n", more)
	}

	o.busyLimits(w)

	workers := o.workers.GetWorkers()
	fmt.Fprintln(w)
	row(w, "WORKER", "LANES")
	for _, worker := range workers[:min(len(workers), topRows)] {
		var lanes []string
		for _, lane := range worker.GetLanes() {
			lanes = append(lanes, fmt.Sprintf("%s %d/%d", strings.Join(lane.GetLane().GetChain(), ">"), lane.GetRunning(), lane.GetLane().GetSlots()))
		}
		if worker.GetDraining() {
			lanes = append(lanes, "draining")
		}
		row(w, cmp.Or(worker.GetName(), somebodyElse), strings.Join(lanes, ", "))
	}
	if more := o.workerCount - min(len(workers), topRows); more > 0 {
		fmt.Fprintf(w, "and %d more: fairlane worker list\n", more)
	}
}

// busyLimits lists the closed limits, and then the open ones with pending jobs, whose users or keys may be closed.
func (o overview) busyLimits(w io.Writer) {
	var closed, open []*fairlanev1.Limit
	for _, l := range o.limits.GetLimits() {
		if !l.GetState().GetOpen() {
			closed = append(closed, l)
		} else if l.GetState().GetPending() > 0 {
			open = append(open, l)
		}
	}
	if busy := slices.Concat(closed, open); len(busy) > 0 {
		fmt.Fprintln(w)
		limitTable(w, busy[:min(len(busy), topRows)], o.limits.GetClockMs())
		andMore(w, int64(len(busy)-topRows))
	}
}
