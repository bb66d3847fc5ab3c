package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

const (
	fairlaneWAL  = "Fairlane raft-wal"
	fairlaneBolt = "Fairlane raft-boltdb"
)

// fairlane is one version of it with one log store.
type fairlane struct {
	server, store string // the binary of its servers
	load          string // the binary that makes the load, the same for all versions
}

// fairlaneWith a log store: the binary under test.
func fairlaneWith(store string) func(context.Context, options, string) (system, error) {
	return func(ctx context.Context, o options, _ string) (system, error) {
		return findFairlane(ctx, o, o.fairlane, store)
	}
}

// findRunning returns the cluster of --endpoints. Its processes are unknown, so it has no figures
// for CPU time and memory.
func findRunning(_ context.Context, o options, _ string) (system, error) {
	f := fairlane{load: o.fairlane}
	return system{
		version: "the running cluster at " + o.endpoints,
		measure: func(ctx context.Context, s step, dir string, length time.Duration) (outcome, error) {
			if s.idle || s.memory != "" || s.fault != 0 || s.fsync > 0 {
				return outcome{}, errNotOffered
			}
			nodes := runningFairlane(strings.Split(o.endpoints, ","))
			defer nodes.stop()
			return f.measureOn(ctx, nodes, s, dir, length)
		},
	}, nil
}

func findFairlane(ctx context.Context, o options, server, store string) (system, error) {
	server, err := filepath.Abs(server)
	if err != nil {
		return system{}, err
	}
	load, err := filepath.Abs(o.fairlane)
	if err != nil {
		return system{}, err
	}
	f := fairlane{server: server, store: store, load: load}
	version, err := exec.CommandContext(ctx, server, "version").Output()
	if err != nil {
		return system{}, fmt.Errorf("%s does not run (make build): %w", server, err)
	}
	return system{
		version: oneLine(string(version)) + "; three nodes, fsync on a majority before every answer",
		measure: f.measure,
	}, nil
}

// fairlaneResult is what `fairlane bench --json` prints, as far as it is used.
type fairlaneResult struct {
	JobsPerSecond float64         `json:"jobs_per_s"`
	Errors        int             `json:"errors"`
	Enqueue       fairlaneLatency `json:"enqueue_ms"`
	Start         fairlaneLatency `json:"start_ms"`
	Claim         fairlaneLatency `json:"claim_ms"`
	CPUPer1000    float64         `json:"cluster_cpu_s_per_1000_jobs"`
}

type fairlaneLatency struct {
	P50 float64 `json:"p50"`
	P99 float64 `json:"p99"`
}

func (f fairlane) measure(ctx context.Context, s step, dir string, length time.Duration) (outcome, error) {
	if s.sdk { // what a program gets from the SDK of that version
		f.load = f.server
	}
	if !s.idle && s.memory == "" && s.fault == 0 && !s.llm() {
		args := []string{"--self", "--log-store", f.store}
		if f.load != f.server {
			args = append(args, "--server", f.server)
		}
		return fairlaneBench(ctx, f.load, s, dir, append(args, fairlaneArgs(s, length)...))
	}
	nodes, err := startFairlane(ctx, f.server, f.store, dir)
	defer nodes.stop()
	if err != nil {
		return outcome{}, err
	}
	if s.idle {
		return measureIdle(ctx, nodes.servers())
	}
	if s.fault != 0 {
		return measureFailover(ctx, nodes, s.fault)
	}
	out, err := f.measureOn(ctx, nodes, s, dir, length)
	if err != nil || s.memory == "" {
		return out, err
	}
	if out.memoryMB, err = memoryOf(nodes.servers()); err != nil || s.restart == "" {
		return out, err
	}
	err = nodes.measureRestarts(ctx, dir, &out)
	return out, err
}

// measureOn runs the load of a step against nodes that are running.
func (f fairlane) measureOn(ctx context.Context, nodes *fairlaneNodes, s step, dir string, length time.Duration) (outcome, error) {
	command := func(ctx context.Context, s step, length time.Duration) (outcome, error) {
		args := append(fairlaneArgs(s, length), "--endpoints", nodes.api(","))
		if len(nodes.processes) > 0 { // their data is deleted anyway
			args = append(args, "--keep")
		}
		return fairlaneBench(ctx, f.load, s, dir, args)
	}
	switch {
	case s.peak != "":
		return withPeak(ctx, nodes.servers(), func() (outcome, error) { return command(ctx, s, length) })
	case s.answers == 0 && !s.behind():
		return command(ctx, s, length)
	}
	q, err := newSDKQueue(ctx, nodes, s.follower)
	if err != nil {
		return outcome{}, err
	}
	if s.behind() {
		return measureBehind(ctx, q, command, s, length)
	}
	return measureTokens(ctx, q, s.answers, length)
}

// fairlaneBench runs the load generator of the binary.
func fairlaneBench(ctx context.Context, binary string, s step, dir string, args []string) (outcome, error) {
	command := exec.CommandContext(ctx, binary, append([]string{"bench", fairlaneMode(s)}, args...)...)
	command.Env = append(command.Environ(), "TMPDIR="+dir)                        // where --self keeps its nodes
	command.Cancel = func() error { return command.Process.Signal(os.Interrupt) } // it stops its nodes
	command.WaitDelay = stopLimit
	tie(command)
	var stdout, stderr bytes.Buffer
	command.Stdout, command.Stderr = &stdout, &stderr
	if err := command.Run(); err != nil {
		if strings.Contains(stderr.String(), "unknown flag") {
			return outcome{}, errNotOffered // a former version
		}
		return outcome{}, fmt.Errorf("fairlane %s: %w: %s", strings.Join(command.Args[1:], " "), err, oneLine(stderr.String()))
	}
	var r fairlaneResult
	if err := json.Unmarshal(stdout.Bytes(), &r); err != nil {
		return outcome{}, fmt.Errorf("fairlane bench printed something else than JSON: %w", err)
	}
	if r.Errors > 0 {
		return outcome{}, fmt.Errorf("fairlane bench counted %d errors: %s", r.Errors, oneLine(stderr.String()))
	}
	return r.outcome(s), nil
}

func fairlaneMode(s step) string {
	switch {
	case s.waiting > 0:
		return "claim"
	case s.rate > 0:
		return "latency"
	case s.workers == 0:
		return "enqueue"
	}
	return "cycle"
}

// fairlaneArgs of one step.
func fairlaneArgs(s step, length time.Duration) []string {
	args := []string{"--json", "--duration", length.String(), "--warmup", (2 * warmUp).String(), "--payload", fmt.Sprint(s.payloadSize())}
	add := func(flag string, value int) {
		if value > 0 {
			args = append(args, flag, fmt.Sprint(value))
		}
	}
	add("--producers", s.producers)
	add("--workers", s.workers)
	add("--rate", s.rate)
	add("--waiting", s.waiting)
	add("--users", s.users)
	if s.rate > 0 {
		args = append(args, "--arrivals", "uniform")
	}
	if s.batch > 1 {
		add("--batch", s.batch)
	}
	if s.sdk {
		args = append(args, "--sdk")
	}
	if s.plain {
		args = append(args, "--plain")
	}
	return args
}

// outcome of one step from what the binary said.
func (r fairlaneResult) outcome(s step) outcome {
	out := outcome{perSecond: r.JobsPerSecond, cpu: r.CPUPer1000}
	latency := r.Start
	switch {
	case s.waiting > 0:
		latency = r.Claim
	case s.workers == 0:
		latency = r.Enqueue
	case s.rate > 0:
		out.enqueueMS = r.Enqueue.P50
	}
	out.p50MS, out.p99MS = latency.P50, latency.P99
	return out
}
