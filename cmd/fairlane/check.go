package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/check"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

// exit codes of check, which are those of Nagios and not those of the other verbs.
const exitUnknown = 3

func newCheckCmd(a *app) *cobra.Command {
	group := &cobra.Command{
		Use: "check", Short: "Run health checks for a monitoring system",
		Long: `Run a health check for a monitoring system. The exit status is 0 for OK, 1 for warning, 2 for
critical and 3 for unknown. Unknown means that the check could not run, for example because no node
responded within --timeout or the command line is invalid.

Use --format json for scripts, --format nagios for one line with performance data, or --format
prometheus for the node exporter's textfile collector.`,
	}
	group.AddCommand(newCheckAlertsCmd(a), newCheckClusterCmd(a), newCheckQueueCmd(a), newCheckWorkersCmd(a), newCheckLagCmd(a))
	return group
}

// codeOf a command line. A check that could not be made is unknown, whatever kept it from being made: 2 would be an alarm.
func codeOf(cmd *cobra.Command, err error) int {
	var own *exitError
	if cmd != nil && cmd.HasParent() && cmd.Parent().Name() == "check" && err != nil && !(errors.As(err, &own) && own.err == nil) {
		return exitUnknown
	}
	return exitCode(err)
}

// checkFlags are the limits and the format; what the limits count is the check's.
type checkFlags struct {
	warn, crit, format string
	ignored            []string // kinds of alerts
}

func (f *checkFlags) add(cmd *cobra.Command, warn, crit, unit string) {
	cmd.Flags().StringVar(&f.warn, "warn", warn, "warning `threshold`: "+unit)
	cmd.Flags().StringVar(&f.crit, "crit", crit, "critical `threshold`: "+unit)
	f.addFormat(cmd)
}

func (f *checkFlags) addFormat(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.format, "format", check.FormatText, "output `format`: text, json, nagios or prometheus; -o json implies json")
}

// run makes the check and ends with its code. Whatever keeps it from an answer is unknown, and still told in the format that was asked for.
func (f *checkFlags) run(cmd *cobra.Command, a *app, name string, parse check.Unit, do func(context.Context, check.Limits) (check.Result, error)) error {
	if a.output == outputJSON && !cmd.Flags().Changed("format") {
		f.format = check.FormatJSON
	}
	if !check.KnownFormat(f.format) {
		return &exitError{exitUnknown, fmt.Errorf("--format %q: expected text, json, nagios or prometheus", f.format)}
	}
	limits, err := check.ParseLimits(f.warn, f.crit, parse)
	if err = errors.Join(err, f.checkIgnored()); err != nil {
		return &exitError{exitUnknown, err}
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), a.timeout+5*time.Second)
	defer cancel()
	result, err := do(ctx, limits)
	if err != nil {
		result = check.Result{State: check.Unknown, Text: describe(err).Message}
	}
	result.Check = name
	if err := result.Print(a.out, f.format); err != nil {
		return err
	}
	if result.State == check.OK {
		return nil
	}
	return &exitError{code: int(result.State)}
}

func newCheckClusterCmd(a *app) *cobra.Command {
	var f checkFlags
	cmd := &cobra.Command{
		Use: "cluster", Short: "Check the leader, the nodes and the cluster's failure tolerance", Args: cobra.NoArgs,
		Long: `Check the leader, the nodes and the cluster's failure tolerance.

Failure tolerance is the number of additional voters that can fail before the cluster loses its
quorum: the voters that are reachable and ready, minus a majority of all voters. Three healthy
voters have a tolerance of 1. The check is critical if the tolerance is at or below --crit, and a
warning if it is at or below --warn. By default it warns when one more failure would lose the quorum
(0), and is critical once the quorum is lost (-1). A healthy cluster with a single voter is exempt
from both thresholds.

The check is also critical if there is no leader or a node's certificate has expired. It also warns
if a node is unreachable, not ready or not eligible to lead, or if its certificate expires within
--cert-days. A certificate expires as soon as any certificate authority (CA) in its chain does.

It reports the alerts disk_low, disk_slow and state_full at their own level. Alerts about jobs,
queues and workers are mentioned but do not change the exit status, so that one user's failing jobs
cannot hold up a rolling upgrade that waits for this check. To monitor those, use
fairlane check alerts.`,
	}
	f.add(cmd, "0", "-1", "at most this many more voters can fail without losing the quorum")
	f.addIgnore(cmd)
	days := cmd.Flags().Int("cert-days", 14, "warn if a node's certificate or a CA in its chain expires within this many days")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return f.run(cmd, a, "cluster", check.Count, func(ctx context.Context, l check.Limits) (check.Result, error) {
			s, nodes, err := clusterStatus(cmd, a, false)
			if err != nil {
				return check.Result{}, err
			}
			result := check.Cluster(s, nodes, l, *days, time.Now())
			if result.State >= check.Critical {
				return result, nil
			}
			if result, err = f.withAlerts(ctx, a, result, "cluster", ""); err != nil || result.State != check.OK {
				return result, err
			}
			others, err := listAlerts(ctx, a, &fairlanev1.ListAlertsRequest{Kinds: f.kinds("alerts")})
			result.MentionAlerts(others)
			return result, err
		})
	}
	return cmd
}

func newCheckQueueCmd(a *app) *cobra.Command {
	var f checkFlags
	cmd := &cobra.Command{
		Use: "queue QUEUE", Short: "Check a queue's longest wait or its backlog", Args: cobra.ExactArgs(1),
		Long: `Check how long the oldest pending job in a queue has waited or, with --by jobs, how many jobs are
pending. The check is a warning or critical if the value is at or above --warn or --crit. A paused
queue with pending jobs is at least a warning. The check also reports the queue's alerts about
failing attempts, jobs and schedules, and about its quotas. A wait that is shorter than the queue's
cold_start is accepted, and so is any number of such jobs while none is running.`,
	}
	f.add(cmd, "5m", "30m", "a wait of at least this duration or, with --by jobs, at least this many pending jobs")
	f.addIgnore(cmd)
	by := cmd.Flags().String("by", "wait", "`measure` to check: wait (of the oldest pending job) or jobs (number pending; requires --warn and --crit)")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		unit := check.Duration
		switch *by {
		case "wait":
		case "jobs":
			unit = check.Count
			if !cmd.Flags().Changed("warn") || !cmd.Flags().Changed("crit") {
				return &exitError{exitUnknown, errors.New("--by jobs requires --warn and --crit, as numbers of pending jobs")}
			}
		default:
			return &exitError{exitUnknown, fmt.Errorf("--by %q: expected wait or jobs", *by)}
		}
		return f.run(cmd, a, "queue", unit, func(ctx context.Context, l check.Limits) (check.Result, error) {
			res, err := call(ctx, a, queuesOf, fairlanev1connect.QueueServiceClient.GetQueue, &fairlanev1.GetQueueRequest{Name: args[0]})
			if err != nil {
				return check.Result{}, err
			}
			return f.withAlerts(ctx, a, check.Queue(res.GetQueue(), *by == "jobs", l), "queue", args[0])
		})
	}
	return cmd
}

func newCheckWorkersCmd(a *app) *cobra.Command {
	var f checkFlags
	cmd := &cobra.Command{
		Use: "workers", Short: "Check the number of workers, and that every backlog has one", Args: cobra.NoArgs,
		Long: `Check the number of active workers; draining workers do not count. The check is a warning or
critical if the number is at or below --warn or --crit. It is at least a warning if a queue has
pending jobs and no active worker has a lane for it. It also reports the alerts about workers that
are backed off, and about jobs that no worker has a handler or the resources for.

A queue with a cold_start can lack a worker for that long, and for as long as its demand is 0. If
that applies to every queue, having no worker is OK, unless --warn or --crit is 1 or more.`,
	}
	f.add(cmd, "0", "0", "at most this many active workers")
	f.addIgnore(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return f.run(cmd, a, "workers", check.Count, func(ctx context.Context, l check.Limits) (check.Result, error) {
			workers, err := allWorkers(ctx, a)
			if err != nil {
				return check.Result{}, err
			}
			queues, err := allQueues(ctx, a)
			if err != nil {
				return check.Result{}, err
			}
			return f.withAlerts(ctx, a, check.Workers(workers.GetWorkers(), queues.GetQueues(), l), "workers", "")
		})
	}
	return cmd
}

func newCheckLagCmd(a *app) *cobra.Command {
	var f checkFlags
	cmd := &cobra.Command{
		Use: "lag", Short: "Check the replication lag of the slowest node", Args: cobra.NoArgs,
		Long: `Check how many committed log entries the slowest reachable node has not yet applied. The check is a
warning or critical if the lag is at or above --warn or --crit.`,
	}
	f.add(cmd, "2048", "10000", "a lag of at least this many log entries")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return f.run(cmd, a, "lag", check.Count, func(ctx context.Context, l check.Limits) (check.Result, error) {
			_, nodes, err := clusterStatus(cmd, a, false)
			if err != nil {
				return check.Result{}, err
			}
			return check.Lag(nodes, l), nil
		})
	}
	return cmd
}
