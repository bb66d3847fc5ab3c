package main

import (
	"maps"
	"slices"
	"strconv"
	"strings"
)

// Groups of systems. Each has steps, rows and a table of its own.
const (
	groupQueues     = ""           // what the servers can do
	groupReferences = "references" // what the machine can do
	groupPython     = "python"     // what a program gets
	groupTypeScript = "typescript"
	groupResults    = "results" // what a caller waits for
)

// replicatedPeers keep each job on three machines, as Fairlane does: its aims are ratios to the best of them.
var replicatedPeers = []string{natsName, rabbitName}

// aimSystems are measured by --aims, beside the baselines. Redis, raw raft and the echo server are references.
const aimSystems = "^(" + fairlaneWAL + "|" + natsName + "|" + rabbitName + "|" + redisName + "|" + raftWALName + "|" + echoName + ")$"

// groups in the order of their tables, with what stands above each.
var groups = []struct{ name, heading string }{
	{groupQueues, ""},
	{groupReferences, "What the machine gave in the same run:"},
	{groupPython, "Programs in Python:"},
	{groupTypeScript, "Programs in TypeScript, with the Go SDK for reference:"},
	{groupResults, "Enqueue to result. The peers run the TypeScript programs:"},
}

// The figures, by the names that --json and --only use.
const (
	jobs1       = "jobs/1+1"
	jobs16      = "jobs/16+16"
	jobs128     = "jobs/128+128"
	jobsBatch   = "jobs/16+16/batch50"
	jobsStream  = "jobs/128+128/stream"
	jobsPlain   = "jobs/128+128/plain"
	startP50    = "start/200/p50"
	startP99    = "start/200/p99"
	enqueue1    = "enqueue/1/p50"
	enqueue16   = "enqueue/16/p50"
	enqueue128  = "enqueue/128/p50"
	cpu1        = "cpu/1+1"
	cpu16       = "cpu/16+16"
	cpu128      = "cpu/128+128"
	claim10k    = "claim/10k/p50"
	claim200k   = "claim/200k/p50"
	claim1m     = "claim/1M/p50"
	claim1mP99  = "claim/1M/p99"
	claimSpread = "claim/spread"
	memory200k  = "memory/200k"
	memory1m    = "memory/1M"
	archive1m   = "archive/1M"
	restart1m   = "restart/1M/log"
	reload1m    = "restart/1M/snapshot"
	killP50     = "failover/kill/p50"
	killMax     = "failover/kill/max"
	freezeP50   = "failover/freeze/p50"
	freezeMax   = "failover/freeze/max"
	idleCPU     = "idle/cpu"
	idleWritten = "idle/written"

	tokens1P50            = "tokens/1/leader/p50"
	tokens1P99            = "tokens/1/leader/p99"
	tokens1FollowerP50    = "tokens/1/follower/p50"
	tokens1FollowerP99    = "tokens/1/follower/p99"
	tokens100P50          = "tokens/100/leader/p50"
	tokens100P99          = "tokens/100/leader/p99"
	tokens100FollowerP50  = "tokens/100/follower/p50"
	tokens100FollowerP99  = "tokens/100/follower/p99"
	tokens1000P50         = "tokens/1000/leader/p50"
	tokens1000P99         = "tokens/1000/leader/p99"
	tokens1000FollowerP50 = "tokens/1000/follower/p50"
	tokens1000FollowerP99 = "tokens/1000/follower/p99"
	tokensCPU             = "tokens/1/leader/cpu"
	tokensFollowerCPU     = "tokens/1/follower/cpu"

	payload16k  = "payload/16k"
	payload256k = "payload/256k"
	payloadPeak = "payload/256k/memory"
	smallAlone  = "behind/alone/p90"
	smallBeside = "behind/beside/p90"
	smallRatio  = "behind/ratio"
	largeBeside = "behind/large"

	slowEnqueue1  = "slow/1ms/enqueue/p50"
	slowEnqueue2  = "slow/2ms/enqueue/p50"
	slowEnqueue10 = "slow/10ms/enqueue/p50"
	slowStart1    = "slow/1ms/start/p50"
	slowStart2    = "slow/2ms/start/p50"
	slowStart10   = "slow/10ms/start/p50"
	syncsEnqueue  = "slow/syncs/enqueue"
	syncsStart    = "slow/syncs/start"

	raft1    = "raft/1"
	raft128  = "raft/128"
	raft1024 = "raft/1024"
	echo128  = "echo/128"

	python1         = "python/1"
	python16        = "python/16"
	python128       = "python/128"
	pythonStart     = "python/start/p50"
	typeScript1     = "typescript/1"
	typeScript16    = "typescript/16"
	typeScript128   = "typescript/128"
	typeScriptStart = "typescript/start/p50"
)

// The releases that some aims refer to.
const (
	cpuBaseline    = "fc34218"
	tokensBaseline = "246fb86"
)

// row is one line of the table.
type row struct {
	Name     string `json:"name"`
	Title    string `json:"title"`
	decimals int
	lower    bool // less is better
	// aim of Fairlane: its median divided by that of the best replicated peer; 0: none.
	aim float64
	// absolute: the aim is the median itself.
	absolute bool
	// baseline is a commit. If it is set, the aim is a ratio to the --baseline whose name ends with it.
	baseline string
	// peer is the row in which the peers are compared; empty: this one.
	peer  string
	group string
	// from are the rows that it follows from; none: it is measured.
	from []string
}

// rows of the table, in its order.
var rows = append([]row{
	{Name: jobs1, Title: "jobs/s, 1 producer + 1 worker", aim: 2},
	{Name: jobs16, Title: "jobs/s, 16 + 16", aim: 2.5},
	{Name: jobs128, Title: "jobs/s, 128 + 128", aim: 2.5},
	{Name: jobsBatch, Title: "jobs/s, 16 + 16, batches of 50", aim: 5},
	{Name: jobsStream, Title: "jobs/s, the SDK with a Producer, 128 + 128 slots", aim: 6, peer: jobs128},
	{Name: jobsPlain, Title: "jobs/s, the SDK with plain Enqueue, 128 + 128 slots", aim: 6, peer: jobs128},
	{Name: startP50, Title: "enqueue to start at 200 jobs/s, p50, ms", decimals: 2, lower: true, aim: 0.7},
	{Name: startP99, Title: "enqueue to start at 200 jobs/s, p99, ms", decimals: 2, lower: true},
	{Name: enqueue1, Title: "durable enqueue p50, 1 caller, ms", decimals: 2, lower: true, aim: 0.6},
	{Name: enqueue16, Title: "durable enqueue p50, 16 callers, ms", decimals: 2, lower: true, aim: 0.4},
	{Name: enqueue128, Title: "durable enqueue p50, 128 callers, ms", decimals: 2, lower: true, aim: 0.5},
	{Name: cpu1, Title: "servers' CPU s per 1,000 jobs, 1 + 1", decimals: 3, lower: true, aim: 1, baseline: cpuBaseline},
	{Name: cpu16, Title: "servers' CPU s per 1,000 jobs, 16 + 16", decimals: 3, lower: true, aim: 1, baseline: cpuBaseline},
	{Name: cpu128, Title: "servers' CPU s per 1,000 jobs, 128 + 128", decimals: 3, lower: true, aim: 1, baseline: cpuBaseline},
	{Name: tokens1P50, Title: "token write to read, 1 answer, leader, p50, ms", decimals: 2, lower: true, aim: 1},
	{Name: tokens1P99, Title: "token write to read, 1 answer, leader, p99, ms", decimals: 2, lower: true},
	{Name: tokens1FollowerP50, Title: "token write to read, 1 answer, follower, p50, ms", decimals: 2, lower: true, aim: 1, peer: tokens1P50},
	{Name: tokens1FollowerP99, Title: "token write to read, 1 answer, follower, p99, ms", decimals: 2, lower: true, peer: tokens1P99},
	{Name: tokens100P50, Title: "token write to read, 100 answers, leader, p50, ms", decimals: 2, lower: true, aim: 0.5},
	{Name: tokens100P99, Title: "token write to read, 100 answers, leader, p99, ms", decimals: 2, lower: true},
	{Name: tokens100FollowerP50, Title: "token write to read, 100 answers, follower, p50, ms", decimals: 2, lower: true, aim: 0.5, peer: tokens100P50},
	{Name: tokens100FollowerP99, Title: "token write to read, 100 answers, follower, p99, ms", decimals: 2, lower: true, peer: tokens100P99},
	{Name: tokens1000P50, Title: "token write to read, 1,000 answers, leader, p50, ms", decimals: 2, lower: true, aim: 1, baseline: tokensBaseline},
	{Name: tokens1000P99, Title: "token write to read, 1,000 answers, leader, p99, ms", decimals: 2, lower: true},
	{Name: tokens1000FollowerP50, Title: "token write to read, 1,000 answers, follower, p50, ms", decimals: 2, lower: true, aim: 1, baseline: tokensBaseline, peer: tokens1000P50},
	{Name: tokens1000FollowerP99, Title: "token write to read, 1,000 answers, follower, p99, ms", decimals: 2, lower: true, peer: tokens1000P99},
	{Name: tokensCPU, Title: "servers' CPU for 1 answer, leader, % of a core", decimals: 1, lower: true, aim: 1},
	{Name: tokensFollowerCPU, Title: "servers' CPU for 1 answer, follower, % of a core", decimals: 1, lower: true, aim: 1, peer: tokensCPU},
	{Name: payload16k, Title: "jobs/s, 16 KiB payloads, 16 + 16", aim: 1.5},
	{Name: payload256k, Title: "jobs/s, 256 KiB payloads, 16 + 16", aim: 1.2},
	{Name: payloadPeak, Title: "peak memory of all servers, 256 KiB payloads, MB", lower: true},
	{Name: smallAlone, Title: "small job's enqueue to start, alone, p90, ms", decimals: 2, lower: true},
	{Name: smallBeside, Title: "small job's enqueue to start, beside 256 KiB jobs, p90, ms", decimals: 2, lower: true},
	{Name: smallRatio, Title: "small job's p90 beside 256 KiB jobs, divided by alone", decimals: 1, lower: true, aim: 5, absolute: true,
		from: []string{smallAlone, smallBeside}},
	{Name: largeBeside, Title: "jobs/s of those 256 KiB jobs"},
	{Name: claim10k, Title: "claim p50 with 10,000 waiting, ms", decimals: 2, lower: true},
	{Name: claim200k, Title: "claim p50 with 200,000 waiting, ms", decimals: 2, lower: true},
	{Name: claim1m, Title: "claim p50 with 1,000,000 waiting, ms", decimals: 2, lower: true},
	{Name: claim1mP99, Title: "claim p99 with 1,000,000 waiting, ms", decimals: 2, lower: true},
	{Name: claimSpread, Title: "the slowest p50 of these three against the fastest", decimals: 2, lower: true, aim: 1.1, absolute: true,
		from: []string{claim10k, claim200k, claim1m}},
	{Name: memory200k, Title: "memory of all servers, 200,000 waiting, MB", lower: true, aim: 1.3},
	{Name: memory1m, Title: "memory of all servers, 1,000,000 waiting, MB", lower: true},
	{Name: archive1m, Title: "archive of 1,000,000 waiting jobs, s", decimals: 1, lower: true},
	{Name: restart1m, Title: "killed server ready, 1,000,000 jobs in its log, s", decimals: 1, lower: true},
	{Name: reload1m, Title: "killed server ready, 1,000,000 jobs in its snapshot, s", decimals: 1, lower: true},
	{Name: idleCPU, Title: "idle: CPU of all servers, % of one", decimals: 2, lower: true, aim: 1.5},
	{Name: idleWritten, Title: "idle: written to disk in 30 s, kB", lower: true},
	{Name: slowEnqueue1, Title: "durable enqueue p50, fsync 1 ms slower, ms", decimals: 2, lower: true},
	{Name: slowEnqueue2, Title: "durable enqueue p50, fsync 2 ms slower, ms", decimals: 2, lower: true},
	{Name: slowEnqueue10, Title: "durable enqueue p50, fsync 10 ms slower, ms", decimals: 2, lower: true},
	{Name: slowStart1, Title: "enqueue to start p50, fsync 1 ms slower, ms", decimals: 2, lower: true},
	{Name: slowStart2, Title: "enqueue to start p50, fsync 2 ms slower, ms", decimals: 2, lower: true},
	{Name: slowStart10, Title: "enqueue to start p50, fsync 10 ms slower, ms", decimals: 2, lower: true},
	{Name: syncsEnqueue, Title: "fsyncs in a row before an enqueue is answered", decimals: 2, lower: true, aim: 1.1, absolute: true,
		from: []string{slowEnqueue1, slowEnqueue10}},
	{Name: syncsStart, Title: "fsyncs in a row before a job starts", decimals: 2, lower: true, aim: 1.1, absolute: true,
		from: []string{slowStart1, slowStart10}},
	{Name: killP50, Title: "failover, dead process, median, ms", lower: true},
	{Name: killMax, Title: "failover, dead process, maximum, ms", lower: true},
	{Name: freezeP50, Title: "failover, unresponsive machine, median, ms", lower: true},
	{Name: freezeMax, Title: "failover, unresponsive machine, maximum, ms", lower: true},
	{Name: raft1, Title: "raw raft, commands/s, 1 caller", group: groupReferences},
	{Name: raft128, Title: "raw raft, commands/s, 128 callers", group: groupReferences},
	{Name: raft1024, Title: "raw raft, commands/s, 1,024 callers", group: groupReferences},
	{Name: echo128, Title: "bare Connect echo, calls/s, 128 callers", group: groupReferences},
	{Name: python1, Title: "jobs/s, 1 slot", group: groupPython},
	{Name: python16, Title: "jobs/s, 16 slots", group: groupPython},
	{Name: python128, Title: "jobs/s, 128 slots", group: groupPython},
	{Name: pythonStart, Title: "enqueue to start p50, ms", decimals: 2, lower: true, group: groupPython},
	{Name: typeScript1, Title: "jobs/s, 1 slot", group: groupTypeScript},
	{Name: typeScript16, Title: "jobs/s, 16 slots", group: groupTypeScript},
	{Name: typeScript128, Title: "jobs/s, 128 slots", group: groupTypeScript},
	{Name: typeScriptStart, Title: "enqueue to start p50, ms", decimals: 2, lower: true, group: groupTypeScript},
}, resultRows...)

// contenders returns the systems that the row's aim applies to, and their replicated peers.
func (r row) contenders() (own, peers []string) {
	if r.group == groupResults {
		return resultSDKs, []string{restateName}
	}
	return []string{fairlaneWAL}, replicatedPeers
}

// met tells whether a median reaches the aim.
func (r row) met(value, aim float64) bool {
	if r.lower {
		return value <= aim
	}
	return value >= aim
}

func (r row) aimText() string {
	if r.aim == 0 {
		return "-"
	}
	sign := ">="
	if r.lower {
		sign = "<="
	}
	text := sign + " " + strconv.FormatFloat(r.aim, 'f', -1, 64)
	if !r.absolute {
		text += " x"
	}
	return strings.TrimSpace(text + " " + r.baseline)
}

// figures holds what was measured: by system and row, one value for each round.
type figures map[string]map[string][]float64

// add one value.
func (f figures) add(system, row string, value float64) {
	if f[system] == nil {
		f[system] = make(map[string][]float64)
	}
	f[system][row] = append(f[system][row], value)
}

// median of a row; 0: it was not measured.
func (f figures) median(system, row string) float64 {
	if rounds := f[system][row]; len(rounds) > 0 {
		return summarize(rounds).Median
	}
	return 0
}

// bestPeer is the best of the peers that keep a job on several machines, and its median; empty: none was measured.
func (f figures) bestPeer(of row) (name string, median float64) {
	measured := of.Name
	if of.peer != "" {
		measured = of.peer
	}
	_, peers := of.contenders()
	for _, peer := range peers {
		if value := f.median(peer, measured); value > 0 && (name == "" || of.met(value, median)) {
			name, median = peer, value
		}
	}
	return name, median
}

// ratio of a system's median to that of the best replicated peer; 0: one of them was not measured.
func (f figures) ratio(system string, of row) (peer string, ratio float64) {
	peer, best := f.bestPeer(of)
	if best == 0 || len(f[system][of.Name]) == 0 {
		return "", 0
	}
	return peer, f.median(system, of.Name) / best
}

// aimOf a row for one system in this run; 0: none. Only the default store has aims.
func (f figures) aimOf(system string, of row) float64 {
	own, _ := of.contenders()
	switch _, best := f.bestPeer(of); {
	case !slices.Contains(own, system):
		return 0
	case of.absolute:
		return of.aim
	case of.baseline != "":
		for _, other := range slices.Sorted(maps.Keys(f)) {
			if strings.HasSuffix(other, of.baseline) {
				return of.aim * f.median(other, of.Name)
			}
		}
		return 0
	default:
		return of.aim * best
	}
}

// derive adds what follows from the medians of others.
func (f figures) derive() {
	for system, of := range f {
		for _, line := range rows {
			medians := make([]float64, len(line.from))
			for i, name := range line.from {
				medians[i] = f.median(system, name)
			}
			switch {
			case len(medians) == 0 || slices.Min(medians) == 0: // one is missing
			case line.Name == claimSpread:
				of[line.Name] = []float64{slices.Max(medians) / slices.Min(medians)}
			case line.Name == smallRatio:
				of[line.Name] = []float64{medians[1] / medians[0]}
			default: // what 9 ms more for each fsync add to a wait says how many fsyncs it has
				of[line.Name] = []float64{(medians[1] - medians[0]) / 9}
			}
		}
	}
}
