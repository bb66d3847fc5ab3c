package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime/debug"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/bench"
	serverpkg "github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/server"
)

func newBenchCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "bench", Short: "Benchmark a cluster's throughput and latency",
		Long: `Benchmark a running cluster (--endpoints) or, with --self, a temporary one. A temporary cluster
consists of real processes that write to disk, and is removed afterward. The benchmark accounts for
every acknowledged job, and fails if one is lost or runs twice.

Results go to stdout, as a table or, with --json, as one JSON object. Progress goes to stderr.`,
	}
	for _, m := range []struct {
		mode               bench.Mode
		short, example     string
		producers, workers int
	}{
		{bench.Enqueue, "Measure the throughput of durable enqueues", "  fairlane bench enqueue --self --producers 128", 16, 1},
		{bench.Claim, "Measure claim latency with a backlog of pending jobs", "  fairlane bench claim --self --waiting 200000", 1, 1},
		{bench.Cycle, "Measure maximum end-to-end throughput in jobs per second", "  fairlane bench cycle --self --producers 16 --workers 16\n  fairlane bench cycle -e n1:7171 --producers 128 --workers 128", 16, 16},
		{bench.Latency, "Measure enqueue-to-start latency at a fixed rate, without coordinated omission", "  fairlane bench latency --self --rate 200\n  fairlane bench latency --self --rate 2000 --duration 60s --kill-leader-at 30s", 256, 64},
	} {
		o := bench.Options{Mode: m.mode, Producers: m.producers, Workers: m.workers, Progress: a.err, OnAbort: a.onAbort}
		sub := &cobra.Command{Use: string(m.mode), Short: m.short, Example: m.example, Args: cobra.NoArgs}
		self, asJSON := benchFlags(sub, &o)
		sub.RunE = func(cmd *cobra.Command, _ []string) error {
			if *asJSON {
				a.output = outputJSON
			}
			return runBench(cmd, a, o, self)
		}
		cmd.AddCommand(sub)
	}
	return cmd
}

// benchSelf is what --self and the flags that need it say.
type benchSelf struct {
	on bool
	bench.Self
}

// selfFlags need --self.
var selfFlags = []string{"nodes", "server", "log-store", "dir", "kill-leader-at"}

func benchFlags(cmd *cobra.Command, o *bench.Options) (self *benchSelf, asJSON *bool) {
	self = &benchSelf{}
	flags := cmd.Flags()
	if o.Mode != bench.Claim {
		flags.IntVar(&o.Producers, "producers", o.Producers, "number of concurrent producers; for bench latency, the maximum number of enqueue requests in flight")
	}
	if o.Mode != bench.Enqueue {
		flags.IntVar(&o.Workers, "workers", o.Workers, "number of single-slot workers; with --stream or --sdk, the total slots across all streams")
	}
	if o.Mode == bench.Cycle || o.Mode == bench.Latency {
		flags.BoolVar(&o.Stream, "stream", false, "connect workers over streams instead of unary RPCs")
		flags.IntVar(&o.Streams, "streams", 4, "with --stream or --sdk: number of streams, each a separate worker")
		flags.IntVar(&o.Slots, "slots", 0, "with --stream or --sdk: slots per stream (default: --workers divided by --streams)")
	}
	if o.Mode != bench.Claim {
		flags.BoolVar(&o.SDK, "sdk", false, "generate the load with the Go SDK, as an application would, instead of raw RPCs")
		flags.BoolVar(&o.Plain, "plain", false, "with --sdk: call Client.Enqueue for each job, without a Producer")
	}
	o.Batch = 1
	if o.Mode == bench.Enqueue || o.Mode == bench.Cycle {
		flags.IntVar(&o.Batch, "batch", 1, "jobs per enqueue request; in bench cycle without --sdk or --streams, a value above 1 also makes each worker a stream with that many slots")
	}
	if o.Mode == bench.Claim {
		flags.IntVar(&o.Waiting, "waiting", 10_000, "number of pending jobs to keep in the backlog while claims are measured")
	}
	if o.Mode == bench.Latency {
		flags.Float64Var(&o.Rate, "rate", 200, "`jobs` to enqueue per second")
		flags.StringVar(&o.Arrivals, "arrivals", bench.Poisson, "arrival `pattern`: poisson (random intervals) or uniform (even intervals)")
		flags.DurationVar(&self.KillLeaderAt, "kill-leader-at", 0, "with --self: kill the leader this long after the warm-up, then restart it; implies --sdk")
	}
	flags.IntVar(&o.Payload, "payload", 256, "payload size in `bytes`")
	flags.IntVar(&o.Users, "users", 10, "number of users to spread the jobs across")
	flags.DurationVar(&o.Warmup, "warmup", 2*time.Second, "how long to generate load before measuring")
	flags.DurationVar(&o.Duration, "duration", 10*time.Second, "how long to measure")
	flags.DurationVar(&o.Patience, "patience", 30*time.Second, "how long to wait for an unresponsive cluster, and for unfinished jobs at the end")
	flags.StringVar(&o.Queue, "queue", "", "`queue` to use, which must have no unfinished jobs (default: a temporary queue)")
	flags.BoolVar(&o.Keep, "keep", false, "keep the jobs and the queue afterward; has no effect with --self")
	flags.BoolVar(&self.on, "self", false, "start a temporary cluster on this machine, and benchmark it")
	flags.IntVar(&self.Nodes, "nodes", 3, "with --self: number of nodes")
	flags.StringVar(&self.Binary, "server", "", "with --self: Fairlane `binary` to run the nodes with, such as another version (default: this binary)")
	flags.StringVar(&self.LogStore, "log-store", serverpkg.DefaultLogStore, "with --self: storage `backend` for the Raft log: raft-wal or raft-boltdb")
	flags.StringVar(&self.Dir, "dir", "", "with --self: parent `directory` for the nodes' temporary data (default: the system's temporary directory)")
	return self, flags.Bool("json", false, "print one JSON object (same as -o json)")
}

func runBench(cmd *cobra.Command, a *app, o bench.Options, self *benchSelf) error {
	if err := self.apply(cmd, a, &o); err != nil {
		return err
	}
	o.SDK = o.SDK || self.KillLeaderAt != 0 // only the SDK repeats what a death left unanswered exactly as programs of users do
	benchShape(cmd, &o)
	if err := o.Check(); err != nil {
		return usageError(err)
	}
	// A load generator has a small heap that fills quickly: collecting it less often leaves the processor to the cluster.
	defer debug.SetGCPercent(debug.SetGCPercent(400))
	report, err := bench.Run(cmd.Context(), o)
	if report != nil {
		if err := a.printJSON(report, func(w io.Writer) { benchTable(w, report) }); err != nil {
			return err
		}
	}
	var nobody *bench.UnreachableError
	if errors.As(err, &nobody) && !errors.Is(err, context.Canceled) {
		return &exitError{exitUnreachable, err}
	}
	return err
}

// benchShape fills in how many streams and slots there are.
func benchShape(cmd *cobra.Command, o *bench.Options) {
	if o.Mode == bench.Enqueue || o.Mode == bench.Claim {
		o.Streams, o.Slots = 0, 0
		return
	}
	given := cmd.Flags().Changed
	if o.Mode == bench.Cycle && o.Batch > 1 && !o.SDK && !given("streams") {
		o.Stream, o.Streams = true, o.Workers
		if !given("slots") {
			o.Slots = o.Batch
		}
	}
	if !o.Stream && !o.SDK {
		o.Streams, o.Slots = 0, 0
		return
	}
	if !given("streams") {
		o.Streams = min(o.Streams, o.Workers)
	}
	if o.Slots == 0 && !given("slots") {
		o.Slots = max(1, o.Workers/max(1, o.Streams))
	}
	if !given("workers") {
		o.Workers = o.Streams * o.Slots
	}
}

// apply makes the options of the run's own cluster, or of the endpoints.
func (s *benchSelf) apply(cmd *cobra.Command, a *app, o *bench.Options) (err error) {
	if !s.on {
		for _, name := range selfFlags {
			if cmd.Flags().Changed(name) {
				return usagef("--%s requires --self", name)
			}
		}
		for _, endpoint := range a.liveFirst(cmd.Context()) {
			o.Endpoints = append(o.Endpoints, a.baseURL(endpoint))
		}
		o.Keys = a.keys
		if a.tls.Given() {
			if o.TLS, err = a.openTLS(); err != nil {
				return usageError(err)
			}
		}
		return nil
	}
	if cmd.Flags().Changed("endpoints") {
		return usagef("--self and --endpoints cannot be used together: benchmark either a temporary cluster or a running one")
	}
	if err := serverpkg.CheckLogStore(s.LogStore); err != nil {
		return err
	}
	if s.Binary == "" {
		s.Binary, err = os.Executable()
	} else if s.Binary, err = exec.LookPath(s.Binary); err != nil {
		return usagef("--server: %v", err)
	}
	if err != nil {
		return err
	}
	o.Self = &s.Self
	return nil
}

// benchTable shows a report to people.
func benchTable(w io.Writer, r *bench.Report) {
	row(w, "mode", string(r.Mode))
	row(w, "cluster", fmt.Sprintf("%d nodes, %s", r.Nodes, r.Store))
	row(w, "load", benchLoad(r))
	row(w, "jobs", fmt.Sprintf("%d in %.1f s", r.Jobs, r.Seconds))
	row(w, "jobs/s", fmt.Sprintf("%.0f", r.JobsPerS))
	if r.Errors > 0 {
		row(w, "requests retried", r.Errors)
	}
	if r.Unsent > 0 {
		row(w, "never sent", r.Unsent)
	}
	if r.ClusterCPU != nil {
		row(w, "node CPU time", fmt.Sprintf("%.3f s per 1,000 jobs", *r.ClusterCPU))
	}
	if r.EntriesPerJob != nil {
		row(w, "log entries", fmt.Sprintf("%.3f per job", *r.EntriesPerJob))
	}
	if len(r.RSS) > 0 {
		row(w, "memory", strings.Trim(fmt.Sprint(r.RSS), "[]")+" MB")
	}
	row(w, "checked", benchAccount(r.Account))
	fmt.Fprintln(w)
	row(w, "latency (ms)", "p50", "p90", "p99", "p99.9", "max")
	latencyRows(w, "", r.EnqueueMs, r.StartMs, r.CycleMs)
	latencyRow(w, "claim", r.ClaimMs)
	for _, p := range r.Phases {
		fmt.Fprintf(w, "\n%s the failover: %.1f s starting at %.1f s, %d jobs\n", p.Name, p.Seconds, p.From, p.Jobs)
		latencyRows(w, "  ", p.EnqueueMs, p.StartMs, p.CycleMs)
	}
}

func benchLoad(r *bench.Report) string {
	var parts []string
	if r.Rate > 0 {
		parts = append(parts, fmt.Sprintf("%g jobs/s (%s)", r.Rate, r.Arrivals))
	}
	if r.Producers > 0 {
		text := fmt.Sprintf("%d producers", r.Producers)
		if r.Batch > 1 {
			text += fmt.Sprintf(" with %d jobs per request", r.Batch)
		}
		parts = append(parts, text)
	}
	if r.Workers > 0 {
		text := fmt.Sprintf("%d workers", r.Workers)
		if r.Stream {
			text = fmt.Sprintf("%d streams with %d slots", r.Streams, r.Slots)
		}
		parts = append(parts, text)
	}
	if r.Waiting > 0 {
		parts = append(parts, fmt.Sprintf("%d pending jobs", r.Waiting))
	}
	if r.SDK {
		parts = append(parts, "through the SDK")
	}
	return strings.Join(append(parts, fmt.Sprintf("%d users, %d bytes", r.Users, r.PayloadBytes)), ", ")
}

func benchAccount(a bench.Account) string {
	text := fmt.Sprintf("%d acknowledged, %d finished", a.Acknowledged, a.Finished)
	if a.Err() == nil {
		return text + ", none lost, none duplicated"
	}
	return fmt.Sprintf("%s, %d LOST, %d DUPLICATED, %d with a mismatched ID, %d from outside this run", text, a.Lost, a.Twice, a.Confused, a.Strange)
}

func latencyRows(w io.Writer, indent string, enqueue, start, cycle *bench.Percentiles) {
	latencyRow(w, indent+"enqueue", enqueue)
	latencyRow(w, indent+"enqueue to start", start)
	latencyRow(w, indent+"enqueue to finish", cycle)
}

func latencyRow(w io.Writer, name string, p *bench.Percentiles) {
	if p == nil {
		return
	}
	cell := func(ms float64) string { return fmt.Sprintf("%.2f", ms) }
	row(w, name, cell(p.P50), cell(p.P90), cell(p.P99), cell(p.P999), cell(p.Max))
}
