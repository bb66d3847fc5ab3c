package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/config"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/shell"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/terminal"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/upstream"
	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/apikey"
	"github.com/fairlane-scheduler/fairlane/internal/scripted"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

type workFlags struct {
	lanes, capacity string
	name, user      string
	kinds           []string
	memory          string
	resources       input.Amounts
	warm            uint32
	snooze          time.Duration
	grace, killWait time.Duration
	maxIdle         time.Duration
	releaseAfter    time.Duration
	formerGone      bool
	runThrough      bool
	stream          bool
	outputInterval  time.Duration
	passKey         bool
	isolateGPUs     bool
	enforceMemory   bool
	gpus            gpuNames // nil without isolateGPUs
	http            string
	httpKeyFile     string
}

func newWorkCmd(a *app) *cobra.Command {
	f := workFlags{resources: input.Amounts{}}
	cmd := &cobra.Command{
		Use: "work [flags] -- COMMAND [ARGUMENT]...", Short: "Run a command or call a model server for each job",
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 && cmd.Flags().Changed("http") { // a command overrides only the variable and the file
				return errors.New("--http replaces the command, so pass only one of them")
			}
			return nil
		},
		Long: `Start a worker that runs a command for each job. The command reads the job's payload on stdin, and
its stdout (at most 1 MiB) becomes the result. With --stream, clients can also read stdout while the
command runs. If the command fails, that is logged, and the end of its stderr becomes the job's error.

By default the worker takes jobs of every kind from every queue. On a shared cluster, restrict it
with --kind or --lanes.

With --http instead of a command, the worker forwards each job to an OpenAI-compatible model server,
while that server is ready. Its kinds are the server's models, unless --kind names them. See
docs/gateway.md.

The command's environment contains FAIRLANE_JOB_ID, FAIRLANE_FENCE (the fencing token),
FAIRLANE_KIND, FAIRLANE_QUEUE, FAIRLANE_USER, FAIRLANE_ATTEMPT, FAIRLANE_LANE and
FAIRLANE_COORDINATOR. For a job that a schedule created, FAIRLANE_SCHEDULE, FAIRLANE_FIRE_TIME and
FAIRLANE_FIRE_CAUSE are filled in too. FAIRLANE_MEMORY_BYTES is the job's memory (0 if it names
none), and FAIRLANE_NEEDS lists its counted resources, as in gpu=1,nic=2. For each of them, a variable
such as FAIRLANE_DEVICES_GPU=0,3 has the indexes that no other job on this worker has. For a job with a
W3C trace context, TRACEPARENT and TRACESTATE are set too. FAIRLANE_AFFINITY and FAIRLANE_COST are
the job's affinity and estimated cost, and FAIRLANE_LIMITED_BY lists its limits, one per line.
FAIRLANE_ORIGIN is the job's ID or, for a retry in a chain or batch, the ID of the first job in its
place. A callback reads its job's outcome with "fairlane job results", which can use the worker's API
key if you pass --pass-api-key.

FAIRLANE_REPORT names a file to which the command can append lines. cost=1250 reports the actual
cost of the attempt, and add_cost=1250 adds to it, which is what the command of a step should use.
rate_limited=llm and retry_after=30s pause that limit of the job for all
workers, and requeue the job without counting toward max_attempts, whatever the exit status is.
give_back=30s releases the job in the same way, and pauses only this slot.
See docs/command-workers.md for the format.

FAIRLANE_RUN names the socket through which "fairlane run" saves steps, enqueues children and waits for
them or for a signal. A wait that suspends the job decides the outcome, whatever the command does next.

Otherwise, the exit status decides the outcome. Status 0 means success. Status 100 fails the job
permanently, as does a result larger than 1 MiB. Status 75 postpones the job for --snooze and does
not count toward max_attempts. Any other status fails the attempt, and the job is retried if it has
attempts left.

If the job is cancelled, exceeds its time limit or loses its claim, the command and all its child
processes receive SIGTERM, and SIGKILL after --kill-after. Processes that the command leaves running
are killed when it exits. On Windows, Ctrl-Break replaces SIGTERM for commands, and Ctrl-C for the worker.

Commands are stopped in the same way after three quarters of a lease without a response from the
cluster, unless you pass --run-through-outages. Their jobs are then released without counting toward
max_attempts, even if they exit with status 0. A command that had already succeeded keeps its result.

SIGTERM starts a graceful shutdown: the worker stops claiming jobs, waits up to --grace for running
jobs to finish, and releases the rest back to their queues. A job is released sooner if it reaches
a step of "fairlane run" that has to run.

With --exit-when-idle, the worker exits with status 0 once it has had no job for that long and the
cluster confirms that no job is ready for it. This never interrupts a job. Delayed jobs, retries in
backoff and jobs that wait for a limit are not ready.

The worker removes its API key from the command's environment unless you pass --pass-api-key. A
command that runs as the same operating system user can still read that user's files, including the
key file, so run untrusted commands as a different user.`,
		Example: `  fairlane work --kind hello -- sh -c 'cat; sleep 1'
  fairlane work --lanes "fast_lane:1 manual>*:4" -- ./convert.sh
  fairlane work --stream --output-interval 0 -- ./convert.sh   # send every token immediately
  fairlane work --lanes llm:4 --http http://127.0.0.1:8080
  fairlane work --exit-when-idle 0 -- ./convert.sh   # run until no job is ready
  fairlane work --memory 24GiB --resource gpu=2 --lanes "fast:1@2GiB..4GiB images:4" -- ./convert.sh`,
		RunE: func(cmd *cobra.Command, args []string) error { return runWork(cmd, a, f, args) },
	}
	laneFlags(cmd, &f.lanes, &f.capacity)
	flags := cmd.Flags()
	flags.StringVar(&f.name, "worker-name", "", "`name` of this worker, which must be unique among live workers (default: derived from the API key's prefix, the host name and the process ID)")
	flags.StringSliceVar(&f.kinds, "kind", nil, "run only jobs of these `kinds`, separated by commas; can be repeated (default: all kinds)")
	flags.StringVar(&f.user, "only-user", "", "run only the jobs of this `user` (default: all users)")
	flags.StringVar(&f.memory, "memory", "", "memory budget of all lanes together, a `size` such as 24GiB (default: no limit)")
	flags.Var(f.resources, "resource", "a counted resource that this worker has, such as gpu=2; can be repeated")
	flags.BoolVar(&f.isolateGPUs, "isolate-gpus", false, "set CUDA_VISIBLE_DEVICES to each job's own GPUs of the resource gpu, chosen from the worker's value if it has one")
	flags.BoolVar(&f.enforceMemory, "enforce-memory", false, "kill a command whose processes use more than its job's declared memory, which fails the attempt")
	flags.Uint32Var(&f.warm, "warm", 1, "`number` of affinities, such as models, that this worker keeps loaded, 1 to 8; it prefers jobs with the ones that it ran last")
	flags.DurationVar(&f.snooze, "snooze", time.Minute, "how long to postpone a job whose command exits with status 75")
	flags.DurationVar(&f.grace, "grace", 30*time.Second, "how long running jobs may continue after the worker receives SIGTERM")
	flags.DurationVar(&f.killWait, "kill-after", 5*time.Second, "how long to wait between sending SIGTERM and SIGKILL to a command")
	flags.DurationVar(&f.maxIdle, "exit-when-idle", 0, "exit after this long without a job; 0 exits as soon as no job is ready (default: never)")
	flags.DurationVar(&f.releaseAfter, "release-after", 0, "release a job whose step has waited this long for a named limit; this frees its slot and coordinator, and repeats commands outside steps (default: never)")
	flags.BoolVar(&f.formerGone, "take-over", false, "take over --worker-name from a previous process that you know is dead, without waiting for its leases to expire")
	flags.BoolVar(&f.runThrough, "run-through-outages", false, "keep commands running while the cluster is unreachable; in a network partition, a job can then run on two workers concurrently")
	flags.BoolVar(&f.stream, "stream", false, "stream stdout as the job's output while the command runs; stdout is still also the result")
	flags.DurationVar(&f.outputInterval, "output-interval", 250*time.Millisecond, "how long streamed output can stay buffered, from 0 to 1m; 0 sends it as soon as the command writes it")
	flags.BoolVar(&f.passKey, "pass-api-key", false, "keep the API key in the command's environment, and let the command enqueue children with it; do not use this with untrusted commands")
	flags.StringVar(&f.http, "http", "", "`URL` of a model server to forward jobs to instead of running a command, such as http://127.0.0.1:8080")
	flags.StringVar(&f.httpKeyFile, "http-api-key-file", "", "`file` that contains the model server's key; alternatively, set "+httpKeyVariable+" to the key itself")
	return cmd
}

// laneFlags adds the two spellings of a worker's lanes. --workloops is the same as --lanes.
func laneFlags(cmd *cobra.Command, lanes, capacity *string) {
	cmd.Flags().StringVar(lanes, "lanes", config.DefaultLanes, "the worker's `lanes` (queues and their slots), such as \"fast_lane:1 manual>*:4\" (alias: --workloops)")
	cmd.Flags().StringVar(capacity, "capacity", "", "`number` of jobs to run concurrently; short for --lanes \"manual>*:N\", and cannot be used with --lanes")
}

// lanesOf decides and checks the lanes of a worker before it asks anybody.
func (a *app) lanesOf(cmd *cobra.Command, lanes, capacity string) (string, error) {
	file, err := a.file()
	if err != nil {
		return "", err
	}
	sources := config.LaneSources{Env: a.env, File: file}
	if cmd.Flags().Changed("lanes") {
		sources.LanesFlag = &lanes
	}
	if cmd.Flags().Changed("capacity") {
		sources.CapacityFlag = &capacity
	}
	text, err := config.Lanes(sources)
	if err != nil {
		return "", &exitError{exitUsage, err}
	}
	_, warnings, err := scheduler.ParseLanes(text)
	var bad *scheduler.LaneError
	if errors.As(err, &bad) {
		return "", usagef("lanes: %s: %s\n%s\n%s^", bad.Code, bad.Message, oneLine(text), strings.Repeat(" ", bad.Offset))
	}
	if err != nil {
		return "", usagef("lanes %q: %w", text, err)
	}
	for _, w := range warnings {
		terminal.Printf(a.err, "fairlane: lanes: %s: %s\n", w.Code, w.Message)
	}
	return text, nil
}

// oneLine keeps every byte in its column under which a caret may stand.
func oneLine(s string) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' {
			return ' '
		}
		return r
	}, s)
}

func runWork(cmd *cobra.Command, a *app, f workFlags, argv []string) error {
	if len(argv) == 0 && f.http == "" {
		return usagef("%s: expected a command, or --http URL; usage: %s", cmd.CommandPath(), cmd.UseLine())
	}
	lanes, err := a.lanesOf(cmd, f.lanes, f.capacity)
	if err != nil {
		return err
	}
	if f.warm < 1 || f.warm > fsm.MaxWarm {
		return usagef("--warm %d: expected 1 to %d", f.warm, fsm.MaxWarm)
	}
	if (fairlane.JobMeta{}).SetOutputInterval(f.outputInterval) != nil {
		return usagef("--output-interval %v: expected 0 to 1m", f.outputInterval)
	}
	kinds, err := workKinds(cmd, f.kinds)
	if err != nil {
		return err
	}
	var memory int64
	if cmd.Flags().Changed("memory") {
		if memory, err = input.Quota(f.memory); err != nil {
			return usagef("--memory %q: %w", f.memory, err)
		}
	}
	if f.gpus, err = a.checkIsolation(f, argv); err != nil {
		return err
	}
	ctx, stop := hearHangup(cmd.Context())
	defer stop()
	command := shell.Command{Argv: argv, Grace: f.killWait, Stderr: a.err, OnAbort: a.onAbort, KillDetached: f.isolateGPUs}
	var server *upstream.Server
	if len(argv) == 0 {
		server, err = a.modelServer(f)
	} else {
		err = checkCommand(cmd, command)
	}
	if err != nil {
		return err
	}
	a.firstContact = a.timeout // a worker often starts together with the nodes
	client, err := a.connectLogging(cmd.Context(), slog.LevelWarn)
	if err != nil {
		return err
	}
	defer client.Close()
	log := slog.New(slog.NewTextHandler(a.err, nil))
	options := []fairlane.WorkerOption{fairlane.Lanes(lanes), fairlane.Grace(f.grace), fairlane.StopWithin(f.killWait + killLimit),
		fairlane.WorkerLogger(log), fairlane.WorkerMemory(uint64(memory)), fairlane.WorkerResources(f.resources), fairlane.WorkerWarm(f.warm),
		fairlane.ReleaseAfter(f.releaseAfter)}
	if f.name != "" {
		options = append(options, fairlane.WorkerName(f.name))
	}
	if f.user != "" {
		options = append(options, fairlane.OnlyUser(f.user))
	}
	if f.runThrough {
		options = append(options, fairlane.RunThroughOutages())
	}
	if f.formerGone {
		options = append(options, fairlane.FormerGone())
	}
	if cmd.Flags().Changed("exit-when-idle") {
		options = append(options, fairlane.ExitWhenIdle(f.maxIdle))
	}
	fmt.Fprintf(a.err, "worker started with lanes %q\n", lanes)
	if server != nil {
		return a.forwardJobs(ctx, &upstream.Worker{Server: server, Client: client, Options: options, Models: kinds, Log: log})
	}
	return a.runCommands(ctx, fairlane.NewWorker(client, options...), f, kinds, command, log)
}

// checkIsolation checks --enforce-memory and --isolate-gpus, and returns the GPUs for the latter.
func (a *app) checkIsolation(f workFlags, argv []string) (gpuNames, error) {
	if len(argv) == 0 && (f.enforceMemory || f.isolateGPUs) {
		return nil, usagef("--enforce-memory and --isolate-gpus apply to a command, and --http runs none; remove them")
	}
	if err := shell.CheckMemory(); f.enforceMemory && err != nil {
		return nil, usagef("--enforce-memory does not work here: %w", err)
	}
	if !f.isolateGPUs {
		return nil, nil
	}
	visible, isSet := a.env(cudaVariable)
	return workerGPUs(f.resources[gpuResource], visible, isSet)
}

// runCommands runs a worker whose handler is a command.
func (a *app) runCommands(ctx context.Context, worker *fairlane.Worker, f workFlags, kinds []string, command shell.Command, log *slog.Logger) error {
	environment := os.Environ()
	if !f.passKey {
		environment = apikey.WithoutKeys(environment)
	}
	judge := &runJudge{flags: f, stopped: ctx.Done(), log: log}
	if a.keys != nil && !f.passKey {
		judge.noChildren = errKeyNotPassed
	}
	run := func(ctx context.Context, job *fairlane.RawJob) ([]byte, error) {
		command := command
		command.OnSuccess = func() { scripted.Complete(ctx) }
		if f.stream {
			command.Stdout = job.Output()
		}
		_ = job.SetOutputInterval(f.outputInterval) // checked above
		if f.enforceMemory {
			command.MemoryBytes = job.MemoryBytes
		}
		env := jobEnv(environment, job)
		if f.isolateGPUs {
			env = append(env, f.gpus.variable(job.Devices))
		}
		return judge.run(ctx, command, env, job)
	}
	for _, kind := range kinds {
		worker.HandleFunc(kind, run)
	}
	if len(kinds) == 0 {
		worker.HandleRest(run)
	}
	orphans, stopOrphans := context.WithCancel(context.Background())
	defer stopOrphans()
	go shell.CollectOrphans(orphans)
	return a.releaseOnAbort(func() error { return worker.Run(scripted.Mark(ctx)) })
}

// releaseOnAbort calls run, which runs a worker. After a second signal, it delays the exit until the
// worker has released its jobs. Whatever stops their handlers must be registered during run.
func (a *app) releaseOnAbort(run func() error) error {
	over := make(chan struct{})
	var aborted atomic.Bool
	defer a.onAbort(func() { // the last one: the handlers have been stopped
		aborted.Store(true)
		select {
		case <-over: // their jobs are given back
		case <-time.After(abortLimit):
		}
	})()
	err := run()
	close(over)
	if aborted.Load() {
		select {} // the process ends with the code of the signal
	}
	return err
}

// workKinds returns the distinct kinds of --kind. An unset shell variable must not select all kinds.
func workKinds(cmd *cobra.Command, given []string) ([]string, error) {
	var kinds []string
	for _, kind := range given {
		kinds = append(kinds, strings.TrimSpace(kind))
	}
	if slices.Contains(kinds, "") || len(kinds) == 0 && cmd.Flags().Changed("kind") {
		return nil, usagef("--kind has an empty value: name a kind, or omit the flag to run jobs of all kinds")
	}
	if slices.ContainsFunc(kinds, func(kind string) bool { return len(kind) > fsm.MaxTextBytes || !utf8.ValidString(kind) }) {
		return nil, usagef("--kind: a kind is at most %d bytes of UTF-8", fsm.MaxTextBytes)
	}
	slices.Sort(kinds)
	return slices.Compact(kinds), nil
}

// killLimit is how long a shutdown waits for commands after SIGKILL, before it releases their jobs.
const killLimit = 5 * time.Second

// abortLimit is how long a second signal waits for the cluster to take the jobs back.
const abortLimit = 2 * time.Second

// hearHangup also ends the context when the terminal closes, unless nohup said that this is not to matter. And a log that nobody reads any more, as
// when a pipe's reader heard the same Ctrl-C, must not end the worker before its jobs are given back.
func hearHangup(ctx context.Context) (context.Context, func()) {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // not ignored: the commands would inherit that
	if signal.Ignored(syscall.SIGHUP) {
		return ctx, func() {}
	}
	return signal.NotifyContext(ctx, syscall.SIGHUP)
}

// checkCommand finds a command that cannot be started before it costs a job an attempt.
func checkCommand(cmd *cobra.Command, command shell.Command) error {
	before := cmd.ArgsLenAtDash() // words that stand before "--"
	quote := fmt.Sprintf("if %q is part of --lanes, quote the whole value: --lanes \"fast_lane:1 manual>*:4\" -- COMMAND", command.Argv[0])
	if before > 0 && before < len(command.Argv) && (cmd.Flags().Changed("lanes") || cmd.Flags().Changed("capacity")) {
		return usagef("unexpected argument %q before \"--\"; %s", command.Argv[0], quote)
	}
	err := command.Check(os.Environ())
	if err == nil {
		return nil
	}
	if before > 0 || strings.ContainsAny(command.Argv[0], ":>") {
		return usagef("%w; %s", err, quote)
	}
	return usagef("%w", err)
}

// runJudge decides what the ends of commands mean for their jobs. Safe for many goroutines.
type runJudge struct {
	flags   workFlags
	stopped <-chan struct{} // closed when the worker was told to stop
	log     *slog.Logger
	// noChildren is why commands may not enqueue children, or nil.
	noChildren error

	noReports sync.Once // warns that report files cannot be created
	noSockets sync.Once // the same for sockets

	mu     sync.Mutex
	failed int // starts in a row
}

const (
	// signalLag is how much later than a command the worker may hear the signal that was sent to both, when the command's end looks like that of
	// one that was told to stop; failureLag is the same for any other failure.
	signalLag  = time.Second
	failureLag = 20 * time.Millisecond
	// A slot whose command could not be started waits before it takes another job, from startPause on and twice as long each time.
	startPause     = time.Second
	startPauseMost = time.Minute
)

// outcome turns the end of a command into what the SDK reports.
func (e *runJudge) outcome(err error) error {
	var exit *shell.ExitError
	var start *shell.StartError
	if errors.As(err, &start) {
		return e.notStarted(start)
	}
	e.mu.Lock()
	e.failed = 0
	e.mu.Unlock()
	switch {
	case errors.Is(err, shell.ErrResultTooLarge):
		return fairlane.Discard(err)
	case !errors.As(err, &exit):
		return err
	case exit.Code == shell.ExitDiscard:
		return fairlane.Discard(err)
	case exit.Code == shell.ExitSnooze:
		return fairlane.Snooze(e.flags.snooze)
	case e.isStopped(exit):
		// systemd and others send their signal to all processes of a service. Nobody can say whether this command failed by itself.
		return fairlane.GiveBack(0, err)
	}
	return err
}

// isStopped reports whether the worker was told to stop when the command failed.
func (e *runJudge) isStopped(exit *shell.ExitError) bool {
	lag := failureLag
	if exit.Interrupted() {
		lag = signalLag
	}
	select {
	case <-e.stopped:
		return true
	case <-time.After(lag):
		return false
	}
}

// notStarted gives a job back whose command never ran: another worker may have it, and this one tries again later.
func (e *runJudge) notStarted(err *shell.StartError) error {
	e.mu.Lock()
	pause := min(startPause<<min(e.failed, 10), startPauseMost)
	e.failed++
	e.mu.Unlock()
	e.log.Error("cannot start the command; the job is released without counting toward max_attempts, and this slot pauses", "err", err, "pause", pause)
	return fairlane.GiveBack(pause, err)
}

// jobEnv is the worker's environment with the job's variables; those of a job around this worker do not shine through.
func jobEnv(env []string, job *fairlane.RawJob) []string {
	fire := ""
	if !job.FireTime.IsZero() {
		fire = job.FireTime.UTC().Format(time.RFC3339Nano)
	}
	own := []string{
		"FAIRLANE_JOB_ID=" + strconv.FormatUint(uint64(job.ID), 10),
		"FAIRLANE_ORIGIN=" + strconv.FormatUint(uint64(job.Origin), 10),
		"FAIRLANE_FENCE=" + strconv.FormatUint(uint64(job.Fence), 10),
		"FAIRLANE_KIND=" + job.Kind,
		"FAIRLANE_QUEUE=" + job.Queue,
		"FAIRLANE_USER=" + job.User,
		"FAIRLANE_ATTEMPT=" + strconv.Itoa(job.Attempt),
		"FAIRLANE_LANE=" + strconv.Itoa(job.Lane),
		"FAIRLANE_MEMORY_BYTES=" + strconv.FormatUint(job.MemoryBytes, 10),
		"FAIRLANE_NEEDS=" + scheduler.FormatAmounts(job.Needs),
		"FAIRLANE_LIMITED_BY=" + strings.Join(job.LimitedBy, "\n"),
		"FAIRLANE_COST=" + strconv.FormatInt(job.Cost, 10),
		"FAIRLANE_AFFINITY=" + job.Affinity,
		"FAIRLANE_COORDINATOR=" + job.Coordinator,
		"FAIRLANE_SCHEDULE=" + job.Schedule,
		"FAIRLANE_FIRE_TIME=" + fire,
		"FAIRLANE_FIRE_CAUSE=" + string(job.FireCause),
	}
	if job.Trace.Traceparent != "" {
		own = append(own, "TRACEPARENT="+job.Trace.Traceparent, "TRACESTATE="+job.Trace.Tracestate)
	}
	return append(withDevices(env, job.Devices), own...)
}
