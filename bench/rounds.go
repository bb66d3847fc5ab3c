package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// caseLimit ends a measurement that hangs; the longest fills a cluster with a million jobs first.
const caseLimit = 10 * time.Minute

// step is one thing that is measured of every system that can do it. It gives one or more rows.
type step struct {
	name               string
	producers, workers int
	batch              int
	sdk                bool           // the load of programs that use the SDK
	plain              bool           // with sdk: without its Producer
	rate               int            // jobs/s of an open loop; 0: closed
	waiting            int            // jobs that wait before and during the measurement
	users              int            // between whom they are shared; 0: few
	idle               bool           // nothing happens, for idleLength; all systems at the same time
	fsync              time.Duration  // by which each fsync of the servers is slower
	fault              syscall.Signal // that the leader gets
	callers            int            // of a reference
	payload            int            // bytes of each job; 0: payloadBytes
	answers            int            // streamed concurrently, token by token
	follower           bool           // the answers are read from a follower instead of the leader
	result             resultLoad     // in groupResults

	// Rows that get these figures; empty: none.
	throughput, cpu, clientCPU, p50, p99, enqueue, memory, written, archive, restart, reload, peak, alone, beside string

	own    bool   // only Fairlane has it
	slow   bool   // not with --quick
	rounds int    // in how many it is measured at most, except with --aims; 0: in all
	group  string // of the systems that it is for
}

func (s step) payloadSize() int { return cmp.Or(s.payload, payloadBytes) }

// behind reports whether the step measures small jobs alone and beside largeLoad.
func (s step) behind() bool { return s.beside != "" }

// llm reports whether the step has the load of a language model application: tokens or large payloads.
func (s step) llm() bool { return s.answers > 0 || s.payload > 0 || s.behind() }

// slowRate is the load in jobs/s while disks are slow. It is so low that no job waits for another one.
const slowRate = 20

// steps in the order in which they are measured.
var steps = append([]step{
	{name: "cycle 1+1", producers: 1, workers: 1, batch: 1, throughput: jobs1, cpu: cpu1},
	{name: "cycle 16+16", producers: 16, workers: 16, batch: 1, throughput: jobs16, cpu: cpu16},
	{name: "cycle 128+128", producers: 128, workers: 128, batch: 1, throughput: jobs128, cpu: cpu128},
	{name: "cycle batch", producers: 16, workers: 16, batch: 50, throughput: jobsBatch},
	{name: "cycle stream", producers: 128, workers: 128, batch: 1, own: true, sdk: true, throughput: jobsStream},
	{name: "cycle plain", producers: 128, workers: 128, batch: 1, own: true, sdk: true, plain: true, throughput: jobsPlain},
	{name: "latency", producers: 64, workers: 16, batch: 1, rate: 200, p50: startP50, p99: startP99},
	{name: "enqueue 1", producers: 1, batch: 1, p50: enqueue1},
	{name: "enqueue 16", producers: 16, batch: 1, p50: enqueue16},
	{name: "enqueue 128", producers: 128, batch: 1, p50: enqueue128},
	{name: "tokens 1 leader", answers: 1, p50: tokens1P50, p99: tokens1P99, cpu: tokensCPU},
	{name: "tokens 1 follower", answers: 1, follower: true, own: true, p50: tokens1FollowerP50, p99: tokens1FollowerP99, cpu: tokensFollowerCPU},
	{name: "tokens 100 leader", answers: 100, p50: tokens100P50, p99: tokens100P99},
	{name: "tokens 100 follower", answers: 100, follower: true, own: true, p50: tokens100FollowerP50, p99: tokens100FollowerP99},
	{name: "tokens 1000 leader", answers: 1000, p50: tokens1000P50, p99: tokens1000P99},
	{name: "tokens 1000 follower", answers: 1000, follower: true, own: true, p50: tokens1000FollowerP50, p99: tokens1000FollowerP99},
	{name: "payload 16k", producers: 16, workers: 16, batch: 1, payload: 16 << 10, throughput: payload16k},
	{name: "payload 256k", producers: 16, workers: 16, batch: 1, payload: 256 << 10, throughput: payload256k, peak: payloadPeak},
	{name: "behind", producers: 16, workers: 16, batch: 1, rate: 50, alone: smallAlone, beside: smallBeside, throughput: largeBeside},
	{name: "claim 10k", waiting: 10_000, own: true, slow: true, p50: claim10k},
	{name: "claim 200k", waiting: 200_000, slow: true, rounds: 1, p50: claim200k, memory: memory200k},
	{name: "claim 1M", waiting: 1_000_000, users: 100_000, own: true, slow: true, rounds: 1, p50: claim1m, p99: claim1mP99,
		memory: memory1m, archive: archive1m, restart: restart1m, reload: reload1m},
	{name: "idle", idle: true, slow: true, rounds: 2, cpu: idleCPU, written: idleWritten},
	{name: "slow 1ms", producers: 4, workers: 4, batch: 1, rate: slowRate, fsync: time.Millisecond, rounds: 1, enqueue: slowEnqueue1, p50: slowStart1},
	{name: "slow 2ms", producers: 4, workers: 4, batch: 1, rate: slowRate, fsync: 2 * time.Millisecond, rounds: 1, enqueue: slowEnqueue2, p50: slowStart2},
	{name: "slow 10ms", producers: 4, workers: 4, batch: 1, rate: slowRate, fsync: 10 * time.Millisecond, rounds: 1, enqueue: slowEnqueue10, p50: slowStart10},
	{name: "failover kill", fault: syscall.SIGKILL, slow: true, rounds: 1, p50: killP50, p99: killMax},
	{name: "failover freeze", fault: syscall.SIGSTOP, slow: true, rounds: 1, p50: freezeP50, p99: freezeMax},
	{name: "raft 1", callers: 1, group: groupReferences, throughput: raft1},
	{name: "raft 128", callers: 128, group: groupReferences, throughput: raft128},
	{name: "raft 1024", callers: 1024, group: groupReferences, throughput: raft1024},
	{name: "echo 128", callers: 128, group: groupReferences, throughput: echo128},
	{name: "python 1", group: groupPython, workers: 1, throughput: python1},
	{name: "python 16", group: groupPython, workers: 16, throughput: python16},
	{name: "python 128", group: groupPython, workers: 128, throughput: python128},
	{name: "python latency", group: groupPython, workers: 16, rate: latencyRate, p50: pythonStart},
	{name: "typescript 1", group: groupTypeScript, workers: 1, throughput: typeScript1},
	{name: "typescript 16", group: groupTypeScript, workers: 16, throughput: typeScript16},
	{name: "typescript 128", group: groupTypeScript, workers: 128, throughput: typeScript128},
	{name: "typescript latency", group: groupTypeScript, workers: 16, rate: latencyRate, p50: typeScriptStart},
}, resultSteps...)

func stepNames() string {
	names := make([]string, len(steps))
	for i, s := range steps {
		names[i] = s.name
	}
	return strings.Join(names, ", ")
}

// payloadBytes is the size of a job, unless its step says otherwise.
const payloadBytes = 256

// outcome of one measurement; NaN and 0 mean that it does not apply.
type outcome struct {
	perSecond    float64
	cpu          float64 // of all servers: seconds per 1,000 jobs, or percent of one core if there are no jobs to count
	clientCPU    float64 // of the load program: seconds per 1,000 jobs
	p50MS, p99MS float64
	enqueueMS    float64 // p50 of the enqueue, where p50MS is something else
	memoryMB     float64 // of all servers
	writtenKB    float64 // to disk, by all servers
	peakMB       float64 // the highest resident memory of all servers

	p90MS, aloneMS float64 // aloneMS is the p90 without the large jobs

	// Seconds to write an archive of all jobs, and for a killed server to get ready: with the jobs in its log, and in a snapshot.
	archiveS, restartS, reloadS float64
}

// figures by the rows that the step names for them.
func (s step) figures(out outcome) map[string]float64 {
	all := map[string]float64{
		s.throughput: out.perSecond, s.cpu: out.cpu, s.p50: out.p50MS, s.p99: out.p99MS, s.enqueue: out.enqueueMS, s.memory: out.memoryMB,
		s.written: out.writtenKB, s.archive: out.archiveS, s.restart: out.restartS, s.reload: out.reloadS,
		s.peak: out.peakMB, s.alone: out.aloneMS, s.beside: out.p90MS, s.clientCPU: out.clientCPU,
	}
	delete(all, "")
	return all
}

// system is something that is measured. measure starts it afresh in dir, measures for so long, and leaves nothing running. It fails with
// errNotOffered where the system has no such thing.
type system struct {
	name, version string
	group         string
	measure       func(ctx context.Context, s step, dir string, length time.Duration) (outcome, error)
	close         func() // stops what it keeps between measurements; nil: nothing
}

// errNotOffered says that a system is not measured in this way.
var errNotOffered = errors.New("not offered")

// wants tells whether a step is measured.
func (o options) wants(s step) bool {
	return o.steps.MatchString(s.name) && !(o.quick && s.slow) && !(o.aims && s.extra()) && o.wantsRow(s)
}

// wantsRow tells whether one of the rows that a step gives is asked for, or one that follows from it.
func (o options) wantsRow(s step) bool {
	given := s.figures(outcome{})
	return slices.ContainsFunc(rows, func(line row) bool {
		for name := range given {
			if name == line.Name || slices.Contains(line.from, name) {
				return o.only.MatchString(line.Name) || o.only.MatchString(line.Title)
			}
		}
		return false
	})
}

// suits tells whether a system has its turn at the step.
func (s step) suits(system, group string) bool {
	switch {
	case s.group != group:
		return false
	case isFairlane(system):
		return true
	case s.own:
		return false
	case system == bullMQName:
		return s.result.kind == kindPrompt
	case system == redisName:
		return s.answers > 0 || s.payload > 0
	case s.answers > 0:
		return system == natsName
	case s.fault != 0 || s.llm():
		return slices.Contains(replicatedPeers, system)
	}
	return true
}

// wantsSlowDisk tells whether one of the measurements is with a slow disk.
func (o options) wantsSlowDisk() bool {
	return o.slowFsync > 0 || slices.ContainsFunc(steps, func(s step) bool { return s.fsync > 0 && o.wants(s) })
}

// extra steps are not needed for an aim.
func (s step) extra() bool {
	return s.group != groupQueues && s.group != groupReferences || s.name == "claim 10k" || s.name == "claim 1M" || s.fault != 0
}

// candidate is a system that may not be installed.
type candidate struct {
	name, group string
	find        func(context.Context, options, string) (system, error)
}

// findSystems gives those that are asked for and installed here, and a sentence for each that is not.
func findSystems(ctx context.Context, o options, dir string, progress io.Writer) (found []system, notes []string) {
	candidates := []candidate{
		{fairlaneWAL, groupQueues, fairlaneWith(storeWAL)},
		{fairlaneBolt, groupQueues, fairlaneWith(storeBolt)},
		{natsName, groupQueues, findNATS},
		{rabbitName, groupQueues, findRabbit},
		{redisName, groupQueues, findRedis},
		{beanstalkName, groupQueues, findBeanstalk},
		{riverName, groupQueues, findRiver},
		{raftWALName, groupReferences, raftWith(storeWAL)},
		{raftBoltName, groupReferences, raftWith(storeBolt)},
		{echoName, groupReferences, findEcho},
	}
	if o.endpoints != "" {
		candidates[0].find = findRunning
	}
	for _, baseline := range o.baselines {
		candidates = append(candidates, candidate{baselineName(baseline), groupQueues, fairlaneOf(baseline)})
	}
	for _, p := range o.programs() {
		candidates = append(candidates, candidate{p.name, p.group, p.find})
	}
	for _, candidate := range append(candidates, o.resultCandidates()...) {
		asked := o.systems.MatchString(candidate.name) || slices.ContainsFunc(o.baselines, func(b string) bool { return baselineName(b) == candidate.name })
		if !asked || !slices.ContainsFunc(steps, func(s step) bool { return s.suits(candidate.name, candidate.group) && o.wants(s) }) {
			continue
		}
		fmt.Fprintf(progress, "preparing %s\n", candidate.name)
		s, err := candidate.find(ctx, o, dir)
		if err != nil {
			notes = append(notes, fmt.Sprintf("%s was left out: %v.", candidate.name, err))
			continue
		}
		s.name, s.group = candidate.name, candidate.group
		found = append(found, s)
	}
	return found, notes
}

// plan returns the measurements in their order. Those in one list run at the same time. In each round every system is measured
// in every step, and another system begins, so that none always runs after the same one.
func plan(o options, systems []system) (all [][]*turn) {
	for round := range o.rounds {
		for _, s := range steps {
			if s.group == groupResults || !o.wants(s) || !o.aims && s.rounds > 0 && round >= s.rounds {
				continue
			}
			var turns []*turn
			for i := range systems {
				of := systems[(i+round)%len(systems)]
				if s.suits(of.name, of.group) {
					turns = append(turns, &turn{system: of, step: s, round: round})
				}
			}
			if s.idle {
				all = append(all, turns)
				continue
			}
			for _, t := range turns {
				all = append(all, []*turn{t})
			}
		}
		for i := range systems {
			all = append(all, planResults(o, systems[(i+round)%len(systems)], round)...)
		}
	}
	return all
}

// planResults returns a system's "enqueue to result" measurements, which share its servers.
func planResults(o options, of system, round int) (all [][]*turn) {
	for _, s := range resultSteps {
		if o.wants(s) && s.suits(of.name, of.group) {
			all = append(all, []*turn{{system: of, step: s, round: round}})
		}
	}
	if len(all) > 0 {
		all[len(all)-1][0].closes = true
	}
	return all
}

// measureAll turns, and tell of each. It returns how many measurements failed.
func measureAll(ctx context.Context, o options, r *report, dir string, progress io.Writer) (failed int) {
	begin, all := time.Now(), plan(o, r.Systems)
	for i, turns := range all {
		if o.limit > 0 && time.Since(begin) > o.limit {
			r.Rounds = turns[0].round + 1
			r.Notes = append(r.Notes, fmt.Sprintf("The run ended after %v, in round %d.", o.limit, r.Rounds))
			return failed
		}
		var together sync.WaitGroup
		for _, t := range turns {
			together.Go(func() { t.measure(ctx, o, dir) })
		}
		together.Wait()
		if ctx.Err() != nil {
			return failed
		}
		for _, t := range turns {
			fmt.Fprintf(progress, "%d/%d %s ", i+1, len(all), time.Since(begin).Round(time.Second))
			failed += t.record(r, progress)
		}
	}
	return failed
}

// turn of one system at one step.
type turn struct {
	system system
	step   step
	round  int
	closes bool // the system is closed afterwards

	out  outcome
	err  error
	took time.Duration
}

// measure in a directory of its own.
func (t *turn) measure(ctx context.Context, o options, dir string) {
	ctx, cancel := context.WithTimeout(ctx, caseLimit)
	defer cancel()
	if t.closes {
		defer t.system.close()
	}
	if dir, t.err = os.MkdirTemp(dir, "run-"); t.err != nil {
		return
	}
	defer os.RemoveAll(dir)
	begin := time.Now()
	measure := func() { t.out, t.err = t.system.measure(ctx, t.step, dir, o.seconds) }
	switch {
	case t.step.fsync+o.slowFsync == 0:
		measure()
	case o.disk == nil:
		t.err = errNotOffered
	case t.step.idle: // these turns are concurrent, and a disk serves one at a time
		var disk *slowDisk
		if disk, t.err = newSlowDisk(); t.err == nil {
			defer disk.close()
			disk.run(o.slowFsync, measure)
		}
	default:
		o.disk.run(t.step.fsync+o.slowFsync, measure)
	}
	if t.err == nil {
		t.err = ctx.Err() // cut off: its figures are of less than the whole time
	}
	t.took = time.Since(begin)
}

// record the figures, or what went wrong. It returns the number of failures, 0 or 1.
func (t *turn) record(r *report, progress io.Writer) (failed int) {
	s, out := t.step, t.out
	fmt.Fprintf(progress, "round %d, %s, %s: %s (%.1f s)\n", t.round+1, s.name, t.system.name, out.text(t.err), t.took.Seconds())
	if errors.Is(t.err, errNotOffered) {
		return 0
	}
	if t.err != nil {
		r.Notes = append(r.Notes, fmt.Sprintf("%s, %s, round %d failed: %v", t.system.name, s.name, t.round+1, t.err))
		return 1
	}
	for name, value := range s.figures(out) {
		if value > 0 || s.idle {
			r.figures.add(t.system.name, name, value)
		}
	}
	return 0
}

func (o outcome) text(err error) string {
	if errors.Is(err, errNotOffered) {
		return err.Error()
	}
	if err != nil {
		return "failed: " + err.Error()
	}
	var parts []string
	for _, p := range []struct {
		format string
		value  float64
	}{
		{"%.0f/s", o.perSecond}, {"CPU %.3f", o.cpu}, {"client CPU %.3f", o.clientCPU}, {"p50 %.2f ms", o.p50MS}, {"p99 %.2f ms", o.p99MS},
		{"p90 %.2f ms", o.p90MS}, {"p90 alone %.2f ms", o.aloneMS}, {"peak %.0f MB", o.peakMB},
		{"enqueue p50 %.2f ms", o.enqueueMS}, {"%.0f MB", o.memoryMB}, {"%.0f kB written", o.writtenKB},
		{"archive %.1f s", o.archiveS}, {"ready by the log %.1f s", o.restartS}, {"ready by the snapshot %.1f s", o.reloadS},
	} {
		if p.value > 0 {
			parts = append(parts, fmt.Sprintf(p.format, p.value))
		}
	}
	return strings.Join(parts, ", ")
}

// nodeDirs makes a directory for each of count nodes.
func nodeDirs(dir string, count int) ([]string, error) {
	dirs := make([]string, count)
	for i := range dirs {
		dirs[i] = filepath.Join(dir, fmt.Sprintf("node-%d", i+1))
		if err := os.MkdirAll(dirs[i], 0o700); err != nil {
			return nil, err
		}
	}
	return dirs, nil
}
