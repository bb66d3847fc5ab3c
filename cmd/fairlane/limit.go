package main

import (
	"context"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

func newLimitCmd(a *app) *cobra.Command {
	limit := &cobra.Command{Use: "limit", Short: "Manage concurrency limits and rate limits"}
	named := []*cobra.Command{newLimitSetCmd(a), newLimitGetCmd(a), newLimitPauseCmd(a), newLimitResumeCmd(a), newLimitDeleteCmd(a)}
	a.suggest("UNKNOWN_LIMIT", "limit", a.limitNames, named...)
	for _, cmd := range append(named, newLimitListCmd(a)) {
		limit.AddCommand(explainUnknown(cmd))
	}
	return limit
}

func (a *app) limitNames(ctx context.Context) (names []string, err error) {
	res, err := call(ctx, a, limitsOf, fairlanev1connect.LimitServiceClient.ListLimits, &fairlanev1.ListLimitsRequest{})
	for _, l := range res.GetLimits() {
		names = append(names, l.GetName())
	}
	return names, err
}

// targetFlags adds --user and --key. The returned function reads them, and gives nil for the whole limit.
func targetFlags(cmd *cobra.Command, action string) func() (*fairlanev1.LimitTarget, error) {
	flags := cmd.Flags()
	user := flags.String("user", "", action+" this `user` of a limit per user or key; \"\" is the default user (default: the whole limit)")
	key := flags.String("key", "", "with --user: "+action+" this `key` of that user")
	return func() (*fairlanev1.LimitTarget, error) {
		switch {
		case flags.Changed("key") && *key == "": // probably an unset variable, which would select too much
			return nil, usagef("--key is empty: specify a key, or omit the flag")
		case flags.Changed("key") && !flags.Changed("user"):
			return nil, usagef(`--key requires --user, because each user has their own keys; the default user is --user ""`)
		case !flags.Changed("user"):
			return nil, nil
		}
		return &fairlanev1.LimitTarget{User: *user, Key: *key}, nil
	}
}

func newLimitSetCmd(a *app) *cobra.Command {
	set := &cobra.Command{
		Use: "set LIMIT", Short: "Change a limit's settings, creating the limit if needed", Args: cobra.ExactArgs(1),
		Long: `Change the given settings of a limit, and create the limit if it does not exist. Other settings keep
their values. Changes apply immediately, and running jobs continue.

A job names its limits with --limit, and waits until all of them admit it. A limit admits a job if it
is not paused, fewer than --max-running of its jobs run, and each rate has at least one unit left.
The job is then charged one start and its whole --cost, which can leave a debt. In any time t, a rate
therefore admits at most its burst + rate * t, plus the cost of one job for a cost rate.

With --steps, the rates and pauses also apply inside running jobs: a step that reports a cost counts
as a start, and a job waits before its next step. See docs/features/step-limits.md.

With --user, and optionally --key, the command overrides --max-running, the rates and the bursts for
that user or key. See docs/features/rate-limits.md.`,
		Example: `  fairlane limit set llm --max-running 50 --rate 500/1m --cost-rate 60000/1m --steps
  fairlane limit set site --per key --max-running 2
  fairlane limit set site --user ana --key example.org --max-running 8`,
	}
	flags := set.Flags()
	flags.String("per", "", "`scope` that is counted separately: cluster, user or key (default: cluster)")
	flags.Int64("max-running", 0, "maximum number of running jobs; 0 means no limit")
	flags.String("rate", "", "maximum `rate` of job starts, such as 500/1m or 10/s; 0 means no limit")
	flags.Int64("burst", 0, "number of starts that can be saved up; 0 means a sixth of the rate's amount, at least 1")
	flags.String("cost-rate", "", "maximum `rate` of the jobs' costs, such as 60000/1m; 0 means no limit")
	flags.Int64("cost-burst", 0, "cost that can be saved up; 0 means a sixth of the cost rate's amount, at least 1")
	flags.Bool("steps", false, "apply the rates and pauses to the steps of running jobs too; --steps=false turns this off")
	flags.Duration("max-pause", 0, "longest pause that a worker can request; with 0, a worker delays only its own job (default: 1h)")
	flags.Int64("max-cost", 0, "highest cost that a job can declare or be charged, for each step with --steps; 0 means no limit")
	flags.Int64("max-keys", 0, "maximum number of keys that each user can have in use (default: 100000)")
	flags.StringArray("queue", nil, "allow only jobs in this `queue` to name the limit; can be repeated; \"\" allows every queue (default: every queue)")
	readTarget := targetFlags(set, "override the numbers for")
	set.RunE = func(cmd *cobra.Command, args []string) error {
		target, err := readTarget()
		if err != nil {
			return err
		}
		settings, err := limitSettingsOf(flags, target != nil)
		if err != nil {
			return err
		}
		return show(cmd, a, limitsOf, fairlanev1connect.LimitServiceClient.SetLimit, &fairlanev1.SetLimitRequest{Name: args[0], Settings: settings, Target: target},
			func(w io.Writer, res *fairlanev1.SetLimitResponse) {
				row(w, "limit", targetText(args[0], target))
				if target != nil {
					numberRows(w, res.GetSettings().GetNumbers(), inherited)
					return
				}
				limitSettingRows(w, res.GetSettings())
			})
	}
	return set
}

// limitSettingsOf returns the settings whose flags were given. The cluster checks their bounds.
func limitSettingsOf(flags *pflag.FlagSet, override bool) (*fairlanev1.LimitSettings, error) {
	if override {
		if at := slices.IndexFunc(wholeLimitFlags, flags.Changed); at >= 0 {
			return nil, usagef("--%s applies to the whole limit, and cannot be used with --user", wholeLimitFlags[at])
		}
	}
	number := func(name string) *int64 {
		if n, _ := flags.GetInt64(name); flags.Changed(name) {
			return &n
		}
		return nil
	}
	numbers := &fairlanev1.LimitNumbers{MaxRunning: number("max-running"), Burst: number("burst"), CostBurst: number("cost-burst")}
	s := &fairlanev1.LimitSettings{Numbers: numbers, MaxCost: number("max-cost"), MaxKeys: number("max-keys")}
	var err error
	if numbers.Rate, err = rateFlag(flags, "rate"); err != nil {
		return nil, err
	}
	if numbers.CostRate, err = rateFlag(flags, "cost-rate"); err != nil {
		return nil, err
	}
	if per, _ := flags.GetString("per"); flags.Changed("per") {
		at := slices.Index([]string{"cluster", "user", "key"}, per)
		if at < 0 {
			return nil, usagef("--per %q: expected cluster, user or key", per)
		}
		s.Per = fairlanev1.LimitPer(at + 1).Enum()
	}
	if steps, _ := flags.GetBool("steps"); flags.Changed("steps") {
		s.Steps = &steps
	}
	if pause, _ := flags.GetDuration("max-pause"); flags.Changed("max-pause") {
		s.MaxPauseMs = new(pause.Milliseconds())
	}
	if queues, _ := flags.GetStringArray("queue"); flags.Changed("queue") {
		s.Queues = &fairlanev1.LimitQueues{Names: slices.DeleteFunc(queues, func(name string) bool { return name == "" })}
	}
	return s, nil
}

// wholeLimitFlags set what cannot be overridden for a user or key.
var wholeLimitFlags = []string{"per", "steps", "max-pause", "max-cost", "max-keys", "queue"}

func rateFlag(flags *pflag.FlagSet, name string) (*fairlanev1.Rate, error) {
	if !flags.Changed(name) {
		return nil, nil
	}
	text, _ := flags.GetString(name)
	amount, periodMs, err := input.Rate(text)
	if err != nil {
		return nil, usagef("--%s %q: %w", name, text, err)
	}
	return &fairlanev1.Rate{Amount: amount, PeriodMs: periodMs}, nil
}

func newLimitGetCmd(a *app) *cobra.Command {
	get := &cobra.Command{
		Use: "get LIMIT", Short: "Show a limit's settings, its use, and who waits for it", Args: cobra.ExactArgs(1),
		Long: `Show a limit's settings, its running and pending jobs, what is left of its rates, when it opens, and
the users who wait for it. A negative balance is a debt. For a limit per user or key, the command
also lists the users or keys, closed ones first, and the overrides.`,
		Example: `  fairlane limit get llm
  fairlane limit get site --user ana`,
	}
	n := get.Flags().Int32P("number", "n", 20, "number of users, keys and overrides to show, 1 to 1000")
	readTarget := targetFlags(get, "list only")
	get.RunE = func(cmd *cobra.Command, args []string) error {
		if *n < 1 || *n > pageSize {
			return usagef("-n %d: expected 1 to %d", *n, pageSize)
		}
		target, err := readTarget()
		if err != nil {
			return err
		}
		return show(cmd, a, limitsOf, fairlanev1connect.LimitServiceClient.GetLimit, &fairlanev1.GetLimitRequest{Name: args[0], Target: target, Limit: *n}, limitDetails)
	}
	return get
}

func newLimitListCmd(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List limits with their use", Args: cobra.NoArgs,
		Long: `List limits with their running and pending jobs. For a limit per user or key, the maximum and the
rates apply to each user or key, and the state is that of the whole limit; "fairlane limit get" shows
which users or keys are closed.`,
		Example: "  fairlane limit list",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return show(cmd, a, limitsOf, fairlanev1connect.LimitServiceClient.ListLimits, &fairlanev1.ListLimitsRequest{},
				func(w io.Writer, res *fairlanev1.ListLimitsResponse) {
					limitTable(w, res.GetLimits(), res.GetClockMs())
				})
		},
	}
}

func newLimitPauseCmd(a *app) *cobra.Command {
	pause := &cobra.Command{
		Use: "pause LIMIT", Short: "Stop starting a limit's jobs; running jobs continue", Args: cobra.ExactArgs(1),
		Long: `Stop starting a limit's jobs, for a time or until "fairlane limit resume". The pause replaces any
current one. To pause part of a limit, give --user for a limit per user, or --user and --key for a
limit per key.`,
		Example: "  fairlane limit pause llm --for 30s",
	}
	length := pause.Flags().Duration("for", 0, "length of the pause (default: until the limit is resumed)")
	readTarget := targetFlags(pause, "pause only")
	pause.RunE = func(cmd *cobra.Command, args []string) error {
		target, err := readTarget()
		if err != nil {
			return err
		}
		until := " until it is resumed"
		if cmd.Flags().Changed("for") {
			if *length < time.Millisecond {
				return usagef("--for %v: expected at least 1ms; omit --for to pause until the limit is resumed", *length)
			}
			until = " for " + input.DurationText(length.Milliseconds())
		}
		return show(cmd, a, limitsOf, fairlanev1connect.LimitServiceClient.PauseLimit, &fairlanev1.PauseLimitRequest{Name: args[0], Target: target, ForMs: length.Milliseconds()},
			func(w io.Writer, _ *fairlanev1.PauseLimitResponse) {
				row(w, "paused "+targetText(args[0], target)+until)
			})
	}
	return pause
}

func newLimitResumeCmd(a *app) *cobra.Command {
	resume := &cobra.Command{
		Use: "resume LIMIT", Short: "Resume starting a paused limit's jobs", Args: cobra.ExactArgs(1),
		Long: `End a pause that an operator or a worker requested. The pause of the whole limit and the pauses of
its users or keys are independent, so resume each with the --user and --key that it has.`,
		Example: "  fairlane limit resume llm",
	}
	forgive := resume.Flags().Bool("forgive-debt", false, "also raise a negative cost balance to 0, for example after a worker reported a wrong cost")
	readTarget := targetFlags(resume, "resume only")
	resume.RunE = func(cmd *cobra.Command, args []string) error {
		target, err := readTarget()
		if err != nil {
			return err
		}
		return show(cmd, a, limitsOf, fairlanev1connect.LimitServiceClient.ResumeLimit, &fairlanev1.ResumeLimitRequest{Name: args[0], Target: target, ForgiveDebt: *forgive},
			func(w io.Writer, _ *fairlanev1.ResumeLimitResponse) { row(w, "resumed "+targetText(args[0], target)) })
	}
	return resume
}

func newLimitDeleteCmd(a *app) *cobra.Command {
	del := &cobra.Command{
		Use: "delete LIMIT", Short: "Delete a limit or one of its overrides", Args: cobra.ExactArgs(1),
		Long: `Delete a limit and its overrides. A limit cannot be deleted while an unfinished job, a queue or a
schedule names it. With --user, the command deletes only that override.`,
		Example: "  fairlane limit delete old_api --yes",
	}
	yes := del.Flags().Bool("yes", false, "skip the confirmation prompt")
	readTarget := targetFlags(del, "delete only the override for")
	del.RunE = func(cmd *cobra.Command, args []string) error {
		target, err := readTarget()
		if err != nil {
			return err
		}
		what := "limit " + targetText(args[0], target)
		if target != nil {
			what = "the override of " + what
		}
		if err := a.confirmDelete(cmd, *yes, what); err != nil {
			return err
		}
		return show(cmd, a, limitsOf, fairlanev1connect.LimitServiceClient.DeleteLimit, &fairlanev1.DeleteLimitRequest{Name: args[0], Target: target},
			func(w io.Writer, _ *fairlanev1.DeleteLimitResponse) { row(w, "deleted "+what) })
	}
	return del
}
