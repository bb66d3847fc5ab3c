package main

import (
	"slices"
	"strings"
)

// The kinds of job in the "enqueue to result" rows. Each returns its size.
const (
	kindPrompt = "prompt" // counts the messages of its payload, which have 1 KiB each
	kindSteps  = "steps"  // runs steps one at a time
	kindFanOut = "fanout" // enqueues all of its children, and waits for them
	kindTurns  = "turns"  // waits for each child before it enqueues the next
)

// resultLoad is a closed loop of callers that each enqueue a job and wait for its result.
type resultLoad struct {
	name, title   string
	kind          string
	size, callers int
	aim           float64 // ratio to Restate
	long          bool    // one job can take many seconds, so there is no warm-up
}

// resultLoads are in the order of measurement. Large prompts are last, because they leave the
// servers with background work.
var resultLoads = []resultLoad{
	{name: "small 1", title: "one small job", kind: kindPrompt, size: 1, callers: 1, aim: 0.5},
	{name: "small 64", title: "small jobs, 64 callers", kind: kindPrompt, size: 1, callers: 64, aim: 4},
	{name: "steps 1", title: "one job of ten steps", kind: kindSteps, size: 10, callers: 1, aim: 0.5},
	{name: "steps 64", title: "jobs of ten steps, 64 callers", kind: kindSteps, size: 10, callers: 64, aim: 3},
	{name: "fanout 100", title: "100 concurrent children", kind: kindFanOut, size: 100, callers: 1, aim: 0.333},
	{name: "turns 20", title: "20 children in turn", kind: kindTurns, size: 20, callers: 1, aim: 0.5},
	{name: "turns 200", title: "200 children in turn", kind: kindTurns, size: 200, callers: 1, aim: 1, long: true},
	{name: "prompt 32k", title: "32 KiB prompts, 16 callers", kind: kindPrompt, size: 32, callers: 16, aim: 2},
	{name: "prompt 256k", title: "256 KiB prompts, 16 callers", kind: kindPrompt, size: 256, callers: 16, aim: 1.5},
}

var resultSteps, resultRows = resultTables()

// resultTables returns a step for each load, and its rows: the latency of one caller or the
// throughput of many, and the CPU time of both sides.
func resultTables() ([]step, []row) {
	var all []step
	var speed, client, servers []row
	for _, load := range resultLoads {
		name := "result/" + strings.ReplaceAll(load.name, " ", "/")
		s := step{name: "result " + load.name, group: groupResults, result: load, slow: load.long,
			clientCPU: name + "/cpu/client", cpu: name + "/cpu/servers"}
		lowerIsBetter := func(name, title string, decimals int) row {
			return row{Name: name, Title: title, decimals: decimals, lower: true, group: groupResults}
		}
		line := row{Name: name, Title: load.title + ", jobs/s", group: groupResults}
		if load.callers == 1 {
			s.p50, line = name, lowerIsBetter(name, load.title+", p50, ms", 1)
		} else {
			s.throughput = name
		}
		line.aim = load.aim
		all, speed = append(all, s), append(speed, line)
		client = append(client, lowerIsBetter(s.clientCPU, "client's CPU ms per job: "+load.title, 2))
		servers = append(servers, lowerIsBetter(s.cpu, "servers' CPU ms per job: "+load.title, 2))
	}
	return all, slices.Concat(speed, client, servers)
}
