// Bench measures Fairlane beside what bounds it and beside other queues, all on one machine and in one run, and prints the table.
//
//	go run . [--aims | --million] [--baseline COMMIT] [--rounds 5] [--seconds 3s] [--only ROWS] [--json] [--quick]
//	go run . failover [--baseline COMMIT] [--trials NAMES] [--kills 100]
//	go run . gateway [--parts NAMES] [--quick]
//
// It starts every server as a process of its own, in a temporary directory, and stops it. README.md says what is compared, with which
// settings, and what each figure means.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"regexp"
	"runtime/debug"
	"syscall"
	"time"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// loadGC is what the load of `fairlane bench` has too: a small heap that is collected less often leaves the processor to the servers.
const loadGC = 400

// options of a run.
type options struct {
	rounds         int
	seconds        time.Duration
	limit          time.Duration // 0: none
	slowFsync      time.Duration // added to every fsync of the run
	endpoints      string        // of a running cluster, separated by commas; empty: start one for each measurement
	quick, json    bool
	aims           bool
	systems, steps *regexp.Regexp
	only           *regexp.Regexp // rows
	fairlane, dir  string
	medians        string // file; empty: none
	baselines      []string
	python         string    // interpreter of the Python programs
	pythonSDKs     []program // other versions of the Python SDK
	typeScriptSDKs []program // other versions of the TypeScript SDK
	disk           *slowDisk // nil: disks can't be made slower here
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	if len(args) > 0 { // this program is the server of some references too
		switch args[0] {
		case raftNodeCommand:
			return runRaftNode(ctx, args[1:], os.Stdin, stdout)
		case failoverCommand:
			return runFailover(ctx, args[1:], stdout, stderr)
		case gatewayCommand:
			return runGateway(ctx, args[1:], stdout, stderr)
		case echoCommand:
			return runEchoServer(os.Stdin, stdout)
		}
	}
	o, err := parse(args, stderr)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp(o.dir, "fairlane-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	r := &report{Rounds: o.rounds, Seconds: o.seconds.Seconds(), figures: make(figures)}
	var noDisk error
	if o.wantsSlowDisk() {
		if o.disk, noDisk = newSlowDisk(); noDisk == nil {
			defer o.disk.close()
		}
	}
	prepare := func() {
		if r.Machine, err = lookAtMachine(dir); err == nil {
			r.Systems, r.Notes = findSystems(ctx, o, dir, stderr)
		}
	}
	switch {
	case o.slowFsync == 0:
		prepare()
	case noDisk != nil:
		return fmt.Errorf("--slow-fsync needs Linux 5.19 or later: %w", noDisk)
	default: // also delays the machine's fsync probe, and the servers that are kept between measurements
		o.disk.run(o.slowFsync, prepare)
		r.Notes = append(r.Notes, fmt.Sprintf("Every fsync was delayed by %v.", o.slowFsync))
	}
	if err != nil {
		return err
	}
	if noDisk != nil {
		r.Notes = append(r.Notes, fmt.Sprintf("Slow disks were left out: %v.", noDisk))
	}
	defer debug.SetGCPercent(debug.SetGCPercent(loadGC))
	defer func() {
		for _, s := range r.Systems {
			if s.close != nil {
				s.close()
			}
		}
	}()
	failed := measureAll(ctx, o, r, dir, stderr)
	r.figures.derive()
	write := r.writeMarkdown
	if o.json {
		write = r.writeJSON
	}
	if err := write(stdout); err != nil {
		return err
	}
	if o.medians != "" {
		file, err := os.Create(o.medians)
		if err == nil {
			err = errors.Join(r.writeMedians(file), file.Close())
		}
		if err != nil {
			return err
		}
	}
	if failed > 0 {
		return fmt.Errorf("%d measurements failed; the table's last lines say which", failed)
	}
	return ctx.Err()
}

func parse(args []string, stderr io.Writer) (options, error) {
	o := options{}
	flags := flag.NewFlagSet("bench", flag.ContinueOnError)
	flags.SetOutput(stderr)
	flags.IntVar(&o.rounds, "rounds", 5, "how often everything is measured")
	flags.DurationVar(&o.seconds, "seconds", 3*time.Second, "how long each measurement takes, beside starting and filling")
	flags.DurationVar(&o.limit, "limit", 0, "begin nothing more after this time, and print what there is (default: no limit)")
	flags.DurationVar(&o.slowFsync, "slow-fsync", 0, "delay every fsync of all servers by this `duration`, such as 2ms (Linux 5.19 or later)")
	flags.StringVar(&o.endpoints, "endpoints", "", "measure only this running Fairlane cluster: the API `addresses` of all its nodes, as host:port separated by commas")
	flags.BoolVar(&o.quick, "quick", false, "one round of a second each, without what needs many waiting jobs: does it run?")
	flags.BoolVar(&o.json, "json", false, "print one JSON object with every round instead of the table")
	flags.BoolVar(&o.aims, "aims", false, "only what the aims need: Fairlane, the peers that keep each job on several machines, and the references")
	million := flags.Bool("million", false, "only a million jobs of 100,000 users, in one round: memory, claims, an archive, restarts of servers")
	flags.Func("baseline", "a former version to measure too: a `commit` of this repository, or the path of a binary; may be repeated", func(text string) error {
		o.baselines = append(o.baselines, text)
		return nil
	})
	flags.StringVar(&o.python, "python", systemPython, "the `interpreter` of all Python programs: an absolute path, or a name in PATH")
	flags.Func("python-sdk", "another version of the Python SDK to measure too, as `NAME=DIR` with its sdk/python; may be repeated", func(text string) error {
		p, err := otherPythonSDK(text)
		o.pythonSDKs = append(o.pythonSDKs, p)
		return err
	})
	flags.Func("typescript-sdk", "another version of the TypeScript SDK to measure too, as `NAME=DIR` with its built sdk/js; may be repeated", func(text string) error {
		p, err := otherTypeScriptSDK(text)
		o.typeScriptSDKs = append(o.typeScriptSDKs, p)
		return err
	})
	systems := flags.String("systems", "", "only the systems whose names match, without regard to case")
	steps := flags.String("steps", "", "only the measurements whose names match: "+stepNames())
	flags.StringVar(&o.medians, "medians", "", "a `file` that gets the table of docs/performance.md, too: medians alone")
	only := flags.String("only", "", "only the measurements that give these rows of the table, such as 'memory|idle'")
	flags.StringVar(&o.fairlane, "fairlane", "../bin/fairlane", "the binary to measure")
	flags.StringVar(&o.dir, "dir", "", "where the servers' data lie, on the disk to measure (default: the system's temporary directory)")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	if o.quick {
		o.rounds, o.seconds = 1, time.Second
	}
	if *million {
		o.rounds, *steps = 1, "^claim 1M$"
		if *systems == "" {
			*systems = "^" + fairlaneWAL + "$"
		}
	}
	if o.slowFsync < 0 {
		return o, errors.New("--slow-fsync is negative: give a delay such as 2ms")
	}
	if o.endpoints != "" {
		if o.slowFsync > 0 || len(o.baselines) > 0 || *systems != "" {
			return o, errors.New("--endpoints measures only a running cluster: omit --slow-fsync, --baseline and --systems")
		}
		*systems = "^" + fairlaneWAL + "$"
	}
	if o.aims && *systems == "" {
		*systems = aimSystems
	}
	if flags.NArg() > 0 || o.rounds < 1 || o.seconds <= 0 {
		return o, fmt.Errorf("want only flags, at least one round, and some time for it")
	}
	var err error
	if o.systems, err = regexp.Compile("(?i)" + *systems); err != nil {
		return o, err
	}
	if o.steps, err = regexp.Compile("(?i)" + *steps); err != nil {
		return o, err
	}
	o.only, err = regexp.Compile("(?i)" + *only)
	return o, err
}
