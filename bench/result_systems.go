package main

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
)

const (
	dbosName   = "DBOS (1 node)"
	bullMQName = "BullMQ (1 node)"
)

// resultSDKs are the systems that the aims of the "enqueue to result" rows apply to.
var resultSDKs = []string{"Fairlane TypeScript", "Fairlane Python", "Fairlane Go"}

// backend is the running servers of a load program.
type backend struct {
	addresses string // the value of LOAD_SERVERS
	pids      []int
	stop      func() // nil: nothing was started
}

// startBackend starts servers in dir. The caller must stop them, even after an error.
type startBackend func(ctx context.Context, binary, dir string) (backend, error)

// resultCandidates returns the systems of the "enqueue to result" rows.
func (o options) resultCandidates() (all []candidate) {
	for _, name := range resultSDKs {
		language := strings.TrimPrefix(name, "Fairlane ")
		all = append(all, candidate{name, groupResults, func(ctx context.Context, o options, dir string) (system, error) {
			return findResultSDK(ctx, o, language, "..", dir)
		}})
		for _, baseline := range o.baselines {
			find := func(ctx context.Context, o options, dir string) (_ system, err error) {
				if o.fairlane, err = baselineBinary(ctx, baseline, dir); err != nil {
					return system{}, err
				}
				checkout, err := checkoutOf(o.fairlane)
				if err != nil {
					return system{}, err
				}
				return findResultSDK(ctx, o, language, checkout, dir)
			}
			all = append(all, candidate{baselineName(baseline) + " " + language, groupResults, find})
		}
	}
	findRedisServer := func() (string, error) { return exec.LookPath("redis-server") }
	return append(all,
		resultPeer(restateName, "restate_results.js", findRestate, startRestate, "three nodes, fsync on two"),
		resultPeer(dbosName, "dbos_results.js", findPostgres, postgresBackend, "fsync and synchronous_commit on"),
		resultPeer(bullMQName, "bullmq_results.js", findRedisServer, redisBackend, "appendfsync always"),
	)
}

// findResultSDK builds one SDK of a checkout, which runs against o.fairlane.
func findResultSDK(ctx context.Context, o options, language, checkout, dir string) (system, error) {
	server, err := exec.LookPath(o.fairlane)
	if err != nil {
		return system{}, err
	}
	if checkout, err = filepath.Abs(checkout); err != nil {
		return system{}, err
	}
	p := program{source: "fairlane_results.go", checkout: checkout}
	switch language {
	case "TypeScript":
		sdk := filepath.Join(checkout, "sdk/js")
		if out, err := exec.CommandContext(ctx, filepath.Join(sdk, "build.sh")).CombinedOutput(); err != nil {
			return system{}, fmt.Errorf("building %s: %w: %s", sdk, err, oneLine(string(out)))
		}
		p = program{command: []string{"node", "fairlane_results.js"}, env: []string{"LOAD_SDK=" + sdk}}
	case "Python":
		p = program{command: []string{o.python, "fairlane_results.py"}, env: []string{"PYTHONPATH=" + filepath.Join(checkout, "sdk/python")}}
	}
	if p, err = p.built(ctx, dir); err != nil {
		return system{}, err
	}
	r := &resultRunner{program: p, server: server, start: fairlaneBackend, parent: dir}
	return r.system(ctx, "three nodes, fsync on a majority")
}

// resultPeer returns a peer whose load program is in JavaScript.
func resultPeer(name, script string, findServer func() (string, error), start startBackend, durability string) candidate {
	return candidate{name, groupResults, func(ctx context.Context, _ options, dir string) (system, error) {
		server, err := findServer()
		if err != nil {
			return system{}, err
		}
		out, err := exec.CommandContext(ctx, server, "--version").Output()
		if err != nil {
			return system{}, err
		}
		version, _, _ := strings.Cut(strings.TrimSpace(string(out)), " sha=")
		r := &resultRunner{program: program{command: []string{"node", script}}, server: server, start: start, parent: dir}
		return r.system(ctx, version+", "+durability)
	}}
}

func fairlaneBackend(ctx context.Context, binary, dir string) (backend, error) {
	nodes, err := startFairlane(ctx, binary, storeWAL, dir)
	if err != nil {
		return backend{stop: nodes.stop}, err
	}
	_, err = nodes.awaitLeader(ctx)
	return backend{nodes.api(" "), nodes.servers(), nodes.stop}, err
}

func postgresBackend(ctx context.Context, binary, dir string) (backend, error) {
	server, url, err := startPostgres(ctx, binary, dir)
	if err != nil {
		return backend{}, err
	}
	return backend{url, []int{server.pid()}, server.stop}, nil
}

func redisBackend(ctx context.Context, binary, dir string) (backend, error) {
	server, err := startRedis(ctx, binary, dir, "always")
	if err != nil {
		return backend{}, err
	}
	return backend{server.address, server.servers(), server.stop}, nil
}
