package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/simulate"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/trace"
)

type simulateFlags struct {
	settings, queues, lanes, workers []string
	users, memory, resources         []string
	list                             jobListFlags
	limits, warm, counts             []string
	file                             string
	without, again                   bool
	run, until                       time.Duration
	order                            int
}

func newSimulateCmd(a *app) *cobra.Command {
	var f simulateFlags
	cmd := &cobra.Command{
		Use: "simulate FILE", Short: "Simulate a job list or a trace with different settings or workers", Args: cobra.ExactArgs(1),
		Long: `Report how long jobs would wait with the given workers and settings. The cluster's own state machine
makes every decision, offline. See docs/simulate.md for what the model leaves out.

FILE can be a job list in CSV or JSON Lines, such as another scheduler's export; - is stdin. It needs
an arrival and a run time for each job, as in the header arrival_s,user,run_s,gpus. Use --field for
other column names: the fields are arrival, run (or start and end), user, needs, needs.RESOURCE,
memory, cost, queue and affinity. Describe the workers with --worker, --count and --resources. The
report shows the waits by user and by size, beside first come, first served (the mode fifo).

FILE can be a trace (see "fairlane trace"). Without changes, the report shows what was recorded.
With changes, it compares two simulations of the recorded jobs: one without them and one with them.

FILE can also be a backup from "fairlane snapshot save", to simulate its backlog. A backup has no
run times, so pass --run. A change to a worker, queue or user that is not in FILE causes a warning,
and a change to an unknown limit is rejected.`,
		Example: `  fairlane simulate jobs.csv --worker 'pool=*:8' --count pool=44 --resources pool=gpu=8 --set default_mode=share
  fairlane simulate calls.jsonl --worker 'api=*:200' --set-limit llm:cost_rate=600000/1m --set-queue default:limited_by=llm
  fairlane simulate friday.trace
  fairlane simulate friday.trace --lanes 'w1=fast_lane:1 manual>*:8' --set-queue manual:max_running_per_user=2
  fairlane simulate friday.trace --without-recorded --worker 'a=*:4' --worker 'b=*:4' --order 20
  fairlane simulate friday.trace --memory '*=24GiB' --resources '*=gpu=2' --set hold_after=10s
  fairlane simulate friday.trace --set-limit llm:rate=1000/1m --set default_mode=share --warm '*=2'`,
	}
	flags := cmd.Flags()
	flags.StringArrayVar(&f.settings, "set", nil, "override a cluster setting with `key=value`, such as default_mode=fifo; may be repeated")
	flags.StringArrayVar(&f.queues, "set-queue", nil, "override a queue setting with `queue:key=value`, such as manual:max_running=3; may be repeated")
	flags.StringArrayVar(&f.lanes, "lanes", nil, "replace a recorded worker's lanes with `name=lanes`; the name * matches all other workers; may be repeated")
	flags.StringArrayVar(&f.workers, "worker", nil, "add a worker for the whole simulation with `name=lanes`; may be repeated")
	flags.StringArrayVar(&f.counts, "count", nil, "make an added worker a pool of identical workers with `name=number`; the name * matches all other added workers; may be repeated")
	flags.StringArrayVar(&f.users, "set-user", nil, "override a user's quota or weight with `user:key=value`, such as ana:max_jobs=100 or ana:weight=4; may be repeated")
	flags.StringArrayVar(&f.memory, "memory", nil, "set the memory budget of a recorded or added worker with `name=size`; 0 means no limit; the name * matches all other workers; may be repeated")
	flags.StringArrayVar(&f.resources, "resources", nil, "replace the counted resources of a recorded or added worker with `name=resources`, such as w1=gpu=2,nic=1; the name * matches all other workers; may be repeated")
	flags.StringArrayVar(&f.limits, "set-limit", nil, "override a limit's setting with `limit:key=value`, such as llm:rate=500/1m or llm:max_running=8; may be repeated")
	flags.StringArrayVar(&f.warm, "warm", nil, "set how many affinities a recorded or added worker keeps loaded with `name=number`; the name * matches all other workers; may be repeated")
	flags.BoolVar(&f.without, "without-recorded", false, "exclude the recorded workers")
	flags.StringVar(&f.file, "changes", "", "TOML `file` of changes; see docs/simulate.md")
	flags.BoolVar(&f.again, "resimulate", false, "simulate even without changes, to see how closely the model matches the recording")
	flags.DurationVar(&f.run, "run", 0, "run time to assume for job kinds that never finish in the trace")
	flags.DurationVar(&f.until, "until", 0, "stop after this much simulated time (default: when no work is left)")
	flags.IntVar(&f.order, "order", 0, "list the first `N` claims")
	f.list.addTo(flags)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		o, err := f.options()
		if err != nil {
			return &exitError{exitUsage, err}
		}
		o.Progress = a.simulationProgress()
		isList, err := f.list.isList(args[0], len(o.Changes.Workers) > 0)
		switch {
		case err != nil:
		case isList:
			err = a.simulateList(cmd.Context(), args[0], &f.list, o)
		default:
			err = a.simulateRecording(cmd.Context(), args[0], o)
		}
		if errors.As(err, new(*simulate.NoServiceTimeError)) || errors.As(err, new(*simulate.RefusedError)) {
			return &exitError{exitUsage, err}
		}
		return err
	}
	return cmd
}

// simulationProgress shows a bar on a terminal, and otherwise an occasional line.
func (a *app) simulationProgress() func(side string, done, total int) {
	bar, shown := newProgressBar(a), time.Now()
	return func(side string, done, total int) {
		switch since := time.Since(shown); {
		case bar.visible() && since >= barInterval:
			bar.erase()
			bar.draw(uint64(done), uint64(total), " "+side)
		case since >= lineInterval:
			a.note("%s: %d%% done", side, 100*done/max(total, 1))
		default:
			return
		}
		shown = time.Now()
	}
}

func (a *app) simulateRecording(ctx context.Context, path string, o simulate.Options) error {
	report, err := simulate.Run(ctx, path, o)
	newProgressBar(a).erase()
	if trace.IsOtherFile(err) {
		return fmt.Errorf("%s is neither a trace nor a backup, or it is compressed. If it is a job list, add workers, as in %s, and for a pipe also --format", path, poolExample)
	}
	if err != nil {
		return err
	}
	for _, warning := range report.Warnings {
		a.note("warning: %s", warning)
	}
	return a.printJSON(report, func(w io.Writer) { simulateTable(w, report) })
}

// options of the flags and the file; what a flag says comes after what the file says.
func (f simulateFlags) options() (o simulate.Options, err error) {
	if f.order < 0 || f.run < 0 || f.until < 0 {
		return o, errors.New("--order, --run and --until cannot be negative")
	}
	o = simulate.Options{Resimulate: f.again, RunMs: f.run.Milliseconds(), UntilMs: f.until.Milliseconds(), Order: f.order}
	if f.file != "" {
		if err := o.Changes.ReadFile(f.file); err != nil {
			return o, err
		}
	}
	each := func(flag, want string, list []string, take func(name, value string) error) error {
		for _, text := range list {
			name, value, ok := strings.Cut(text, "=")
			if !ok {
				return fmt.Errorf("--%s %q: expected %s", flag, text, want)
			}
			if err := take(name, value); err != nil {
				return fmt.Errorf("--%s %q: %w", flag, text, err)
			}
		}
		return nil
	}
	o.Changes.WithoutRecorded = o.Changes.WithoutRecorded || f.without
	return o, errors.Join(
		each("set", "key=value", f.settings, o.Changes.Set),
		each("set-queue", "queue:key=value", f.queues, func(name, value string) error {
			queue, key, ok := strings.Cut(name, ":")
			if !ok {
				return errors.New("expected queue:key=value")
			}
			return o.Changes.SetQueue(queue, key, value)
		}),
		each("set-user", "user:key=value", f.users, func(name, value string) error {
			colon := strings.LastIndexByte(name, ':') // a user's name can have one too
			if colon < 0 {
				return errors.New("expected user:key=value")
			}
			return o.Changes.SetUser(name[:colon], name[colon+1:], value)
		}),
		each("set-limit", "limit:key=value", f.limits, func(name, value string) error {
			limit, key, ok := strings.Cut(name, ":")
			if !ok {
				return errors.New("expected limit:key=value")
			}
			return o.Changes.SetLimit(limit, key, value)
		}),
		each("warm", "name=number", f.warm, o.Changes.SetWarm),
		each("memory", "name=size", f.memory, o.Changes.SetMemory),
		each("resources", "name=resources", f.resources, o.Changes.SetResources),
		each("lanes", "name=lanes", f.lanes, o.Changes.SetLanes),
		each("worker", "name=lanes", f.workers, o.Changes.AddWorker),
		each("count", "name=number", f.counts, o.Changes.SetCount),
	)
}

// sideRow pairs the rows of two sides; one is nil if only the other side has it.
type sideRow[T any] struct{ before, after *T }

func simulateTable(w io.Writer, r *simulate.Report) {
	row(w, "replay", fmt.Sprintf("index %d to %d, %d batches, %s", r.Replay.FromIndex, r.Replay.ToIndex, r.Replay.Batches, digestText(r.Replay.DigestEqual != nil)))
	switch {
	case r.Baseline != nil:
		row(w, "baseline", "the same simulation without the changes")
		if r.Baseline.Waiting+r.Simulated.Waiting > 0 {
			row(w, "note", "jobs that are still pending count with their wait so far")
		}
		if r.Baseline.Refused != r.Simulated.Refused || r.Baseline.Expired != r.Simulated.Expired {
			row(w, "note", "the sides ran different jobs: the waits leave out those that were rejected or expired")
		}
		sideTables(w, []any{"BASELINE", "SIMULATED"}, r.Baseline, r.Simulated)
	case r.Resimulated != nil:
		sideTables(w, []any{"RECORDED", "SIMULATED"}, &r.Recorded, r.Resimulated)
		if r.Simulated.Claims != r.Resimulated.Claims || r.Simulated.Running != r.Resimulated.Running {
			sideTables(w, []any{"SIMULATED FOR " + seconds(r.Simulated.ToMs-r.Simulated.FromMs)}, r.Simulated)
		}
	case r.Simulated != nil:
		sideTables(w, []any{"SIMULATED"}, r.Simulated)
	default:
		sideTables(w, []any{"RECORDED"}, &r.Recorded)
	}
}

// sideTables prints one side, or two that cover the same period.
func sideTables(w io.Writer, names []any, sides ...*simulate.Side) {
	row(w)
	row(w, append([]any{"TOTAL"}, names...)...)
	total := func(name string, value func(*simulate.Side) string) {
		cells := []any{name}
		for _, s := range sides {
			cells = append(cells, value(s))
		}
		row(w, cells...)
	}
	total("makespan", func(s *simulate.Side) string {
		if len(sides) > 1 && s.Waiting+s.Running > 0 {
			return ">" + seconds(s.MakespanMs)
		}
		return seconds(s.MakespanMs)
	})
	total("jobs", func(s *simulate.Side) string { return fmt.Sprint(s.Jobs) })
	total("claims", func(s *simulate.Side) string { return fmt.Sprint(s.Claims) })
	total("mean wait", func(s *simulate.Side) string { return seconds(s.Wait.MeanMs) })
	total("longest wait", func(s *simulate.Side) string { return seconds(s.Wait.MaxMs) })
	total("still waiting", func(s *simulate.Side) string { return fmt.Sprint(s.Waiting) })
	total("still running", func(s *simulate.Side) string { return fmt.Sprint(s.Running) })
	if slices.ContainsFunc(sides, func(s *simulate.Side) bool { return s.Refused > 0 }) {
		total("rejected", func(s *simulate.Side) string { return fmt.Sprint(s.Refused) })
	}
	if slices.ContainsFunc(sides, func(s *simulate.Side) bool { return s.Expired > 0 }) {
		total("expired", func(s *simulate.Side) string { return fmt.Sprint(s.Expired) })
	}
	if slices.ContainsFunc(sides, func(s *simulate.Side) bool { return s.Loads > 0 }) {
		total("affinity loads", func(s *simulate.Side) string { return fmt.Sprint(s.Loads) })
	}
	var after simulate.Side
	if len(sides) > 1 {
		after = *sides[1]
	}
	waitTable(w, "QUEUE", sides[0].Queues, after.Queues)
	waitTable(w, "USER", sides[0].Users, after.Users)
	laneTable(w, "UTILIZATION", sides[0].Lanes, after.Lanes)
	for i, s := range sides {
		orderTable(w, fmt.Sprint(names[i]), s)
	}
}

// pair both sides by name, in the order of the names.
func pair[T any](before, after []T, key func(*T) string) (rows []sideRow[T]) {
	for len(before) > 0 || len(after) > 0 {
		switch {
		case len(after) == 0 || len(before) > 0 && key(&before[0]) < key(&after[0]):
			rows, before = append(rows, sideRow[T]{before: &before[0]}), before[1:]
		case len(before) == 0 || key(&after[0]) < key(&before[0]):
			rows, after = append(rows, sideRow[T]{after: &after[0]}), after[1:]
		default:
			rows = append(rows, sideRow[T]{&before[0], &after[0]})
			before, after = before[1:], after[1:]
		}
	}
	return rows
}

// both sides' values in one cell: the first, an arrow and the second.
func both[T any](r sideRow[T], value func(*T) string) string {
	switch {
	case r.after == nil:
		return value(r.before)
	case r.before == nil:
		return "-> " + value(r.after)
	}
	return value(r.before) + " -> " + value(r.after)
}

func waitTable(w io.Writer, what string, before, after []simulate.Waits) {
	row(w)
	row(w, what, "JOBS", "MEAN WAIT", "P50", "P95", "MAX")
	for _, r := range pair(before, after, func(x *simulate.Waits) string { return x.Name }) {
		name := ""
		if r.before != nil {
			name = r.before.Name
		} else {
			name = r.after.Name
		}
		cell := func(ms func(*simulate.Waits) int64) string {
			return both(r, func(x *simulate.Waits) string { return seconds(ms(x)) })
		}
		row(w, name, both(r, func(x *simulate.Waits) string { return fmt.Sprint(x.Jobs) }),
			cell(func(x *simulate.Waits) int64 { return x.MeanMs }), cell(func(x *simulate.Waits) int64 { return x.P50Ms }),
			cell(func(x *simulate.Waits) int64 { return x.P95Ms }), cell(func(x *simulate.Waits) int64 { return x.MaxMs }))
	}
}

func laneTable(w io.Writer, heading string, before, after []simulate.LaneUse) {
	row(w)
	row(w, "WORKER", "LANE", "CLAIMS", heading)
	for _, r := range pair(before, after, func(x *simulate.LaneUse) string { return x.Worker + "\x00" + x.Lane }) {
		one := r.before
		if one == nil {
			one = r.after
		}
		row(w, one.Worker, one.Lane, both(r, func(x *simulate.LaneUse) string { return fmt.Sprint(x.Claims) }),
			both(r, func(x *simulate.LaneUse) string { return fmt.Sprintf("%d.%d%%", x.UsedPermille/10, x.UsedPermille%10) }))
	}
}

func orderTable(w io.Writer, side string, s *simulate.Side) {
	if len(s.Order) == 0 {
		return
	}
	row(w)
	row(w, side)
	row(w, "AT", "JOB", "QUEUE", "USER", "WORKER", "LANE", "WAITED")
	for _, c := range s.Order {
		row(w, seconds(c.AtMs), c.Job, c.Queue, c.User, c.Worker, c.Lane, seconds(c.WaitMs))
	}
}

// seconds of milliseconds, exactly.
func seconds(ms int64) string { return fmt.Sprintf("%d.%03ds", ms/1000, ms%1000) }
