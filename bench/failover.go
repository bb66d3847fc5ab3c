package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"
)

const failoverCommand = "failover"

// trial is one kind of failure, measured on every build.
type trial struct {
	name   string
	nodes  int
	tls    bool
	serial bool           // the probe waits for each response
	signal syscall.Signal // for the leader
	share  int            // percent of --kills
	alone  bool           // it needs the machine, so the builds run one at a time
	run    func(*failover, context.Context, trial, []*contender) error
}

var trials = []trial{
	{name: "kill", nodes: 3, signal: syscall.SIGKILL, share: 100, run: (*failover).strike},
	{name: "kill-5", nodes: 5, signal: syscall.SIGKILL, share: 100, run: (*failover).strike},
	{name: "kill-tls", nodes: 3, tls: true, signal: syscall.SIGKILL, share: 20, run: (*failover).strike},
	{name: "kill-load", nodes: 3, signal: syscall.SIGKILL, share: 10, alone: true, run: (*failover).strikeUnderLoad},
	{name: "freeze", nodes: 3, serial: true, signal: syscall.SIGSTOP, share: 20, run: (*failover).strike},
	{name: "rolling", nodes: 3, run: (*failover).roll},
	{name: "kill-sdk", nodes: 3, signal: syscall.SIGKILL, share: 10, alone: true, run: (*failover).strikeWithSDKs},
	{name: "freeze-sdk", nodes: 3, signal: syscall.SIGSTOP, share: 5, alone: true, run: (*failover).strikeWithSDKs},
	{name: "busy", nodes: 3, run: (*failover).countElections},
}

// failover is one run of the failover command.
type failover struct {
	options
	kills      int
	away, busy time.Duration
	trials     *regexp.Regexp
	builds     []build

	progress io.Writer
	begin    time.Time
	rate     int // jobs/s, half of the first build's peak; 0 until it is measured
	table    strings.Builder
	notes    []string
}

type build struct{ name, binary string }

// contender is the cluster of one build in one trial.
type contender struct {
	subject
	name  string
	nodes *fairlaneNodes
}

func parseFailover(args []string, stderr io.Writer) (*failover, error) {
	f := &failover{progress: stderr, begin: time.Now()}
	names := make([]string, len(trials))
	for i, t := range trials {
		names[i] = t.name
	}
	flags := flag.NewFlagSet("bench failover", flag.ContinueOnError)
	flags.SetOutput(stderr)
	flags.StringVar(&f.fairlane, "fairlane", "../bin/fairlane", "the binary to measure")
	flags.Func("baseline", "an earlier version to measure too: a `commit` of this repository, or the path of a binary; may be repeated", func(text string) error {
		f.baselines = append(f.baselines, text)
		return nil
	})
	flags.IntVar(&f.kills, "kills", 100, "leader kills in the trials kill and kill-5; the other trials have 5 to 20% as many faults")
	flags.DurationVar(&f.away, "away", 15*time.Second, "how long each node is down in the trial rolling")
	flags.DurationVar(&f.busy, "busy", 10*time.Minute, "the duration of the trial busy")
	flags.StringVar(&f.python, "python", systemPython, "the Python `interpreter`")
	flags.StringVar(&f.dir, "dir", "", "where to store the servers' data (default: the system's temporary directory)")
	pattern := flags.String("trials", ".*", "run only the trials whose whole name matches: "+strings.Join(names, ", "))
	err := flags.Parse(args)
	if err != nil {
		return nil, err
	}
	if flags.NArg() > 0 || f.kills < 1 || f.away <= 0 || f.busy <= 0 {
		return nil, errors.New("want only flags, at least one kill, and positive durations")
	}
	if f.trials, err = regexp.Compile("^(" + *pattern + ")$"); err != nil {
		return nil, err
	}
	for _, name := range names {
		if f.trials.MatchString(name) {
			return f, nil
		}
	}
	return nil, fmt.Errorf("--trials %q matches none of %s", *pattern, strings.Join(names, ", "))
}

// runFailover runs the trials and prints their table. A trial that fails does not stop the others.
func runFailover(ctx context.Context, args []string, stdout, stderr io.Writer) (failed error) {
	f, err := parseFailover(args, stderr)
	if err != nil {
		return err
	}
	if f.dir, err = os.MkdirTemp(f.dir, "fairlane-failover-"); err != nil {
		return err
	}
	defer os.RemoveAll(f.dir)
	machine, err := lookAtMachine(f.dir)
	if err != nil {
		return err
	}
	if err := f.findBuilds(ctx); err != nil {
		return err
	}
	for _, t := range trials {
		if !f.trials.MatchString(t.name) || ctx.Err() != nil {
			continue
		}
		groups := [][]build{f.builds}
		if t.alone {
			groups = nil
			for _, b := range f.builds {
				groups = append(groups, []build{b})
			}
		}
		for _, builds := range groups {
			if err := f.runTrial(ctx, t, builds); err != nil {
				f.say("%s failed: %v", t.name, err)
				failed = errors.Join(failed, fmt.Errorf("%s: %w", t.name, err))
			}
		}
	}
	_, err = fmt.Fprintf(stdout, "%s\n\n| Trial | Measurement | Build | Samples | Median, ms | p99, ms | Maximum, ms |\n|---|---|---|---|---|---|---|\n%s\n%s",
		machine, &f.table, strings.Join(f.notes, ""))
	return errors.Join(failed, err, ctx.Err())
}

func (f *failover) findBuilds(ctx context.Context) (err error) {
	if f.fairlane, err = filepath.Abs(f.fairlane); err != nil {
		return err
	}
	f.builds = []build{{"this build", f.fairlane}}
	for _, baseline := range f.baselines {
		binary, err := baselineBinary(ctx, baseline, f.dir)
		if err != nil {
			return err
		}
		f.builds = append(f.builds, build{filepath.Base(baseline), binary})
	}
	return nil
}

// runTrial runs a trial on a fresh cluster of each build, and checks that no job was lost.
func (f *failover) runTrial(ctx context.Context, t trial, builds []build) error {
	var all []*contender
	for _, b := range builds {
		dir, err := os.MkdirTemp(f.dir, t.name+"-")
		if err != nil {
			return err
		}
		defer os.RemoveAll(dir)
		nodes := &fairlaneNodes{binary: b.binary, store: storeWAL, dir: dir, count: t.nodes, tls: t.tls}
		defer nodes.stop()
		all = append(all, &contender{name: b.name, nodes: nodes, subject: subject{cluster: nodes}})
	}
	if t.name == "kill-load" { // before the clusters start, which would take a share of the machine
		if err := f.measurePeak(ctx); err != nil {
			return err
		}
	}
	if err := together(all, func(c *contender) error { return c.nodes.form(ctx) }); err != nil {
		return err
	}
	for _, c := range all {
		c.probe = startProbe(ctx, c.nodes, t.serial)
		defer c.probe.stop()
	}
	if err := t.run(f, ctx, t, all); err != nil {
		return err
	}
	for _, c := range all {
		jobs, err := c.probe.verify(ctx, c.nodes)
		if err != nil {
			return fmt.Errorf("%s: %w", c.name, err)
		}
		f.note("%s, %s: none of the probe's %s acknowledged jobs was lost.", t.name, c.name, number(float64(jobs), 0))
	}
	return nil
}

func (f *failover) say(format string, args ...any) {
	fmt.Fprintf(f.progress, "%s %s\n", time.Since(f.begin).Round(time.Second), fmt.Sprintf(format, args...))
}

func (f *failover) note(format string, args ...any) {
	f.say(format, args...)
	f.notes = append(f.notes, "- "+fmt.Sprintf(format, args...)+"\n")
}

// row adds a line to the table. It also goes to the progress output, for a run that is cut short.
func (f *failover) row(t trial, what string, c *contender, times []time.Duration) {
	line := fmt.Sprintf("| %s | %s | %s | %d |", t.name, what, c.name, len(times))
	for _, p := range []float64{0.5, 0.99, 1} {
		line += " " + number(percentileMS(times, p), 0) + " |"
	}
	f.say("%s", line)
	f.table.WriteString(line + "\n")
}
