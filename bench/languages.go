package main

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

const (
	// systemPython sees the packages of the distribution, which one of pyenv or conda does not.
	systemPython = "/usr/bin/python3"
	// loadDir has the load programs; load.py says what they do.
	loadDir = "load"
	// startBytes of one record in the file of the starts.
	startBytes = 16
	// latencyRate in jobs/s is one that all of them keep up with.
	latencyRate = 50
	// backlogMargin is the factor by which a corrected backlog exceeds what the worker would need.
	backlogMargin = 1.4
	// maxFills limits how often one measurement is tried with a larger backlog.
	maxFills = 4
)

// program is a load program with the servers that it needs.
type program struct {
	name     string
	group    string
	command  []string
	env      []string
	source   string // a Go file that is built into the command
	checkout string // in which source is built; empty: this one
	fsync    string // of its one Redis; empty: it uses Fairlane
}

// The programs that use this checkout's SDKs.
var (
	pythonSDK     = program{name: "Fairlane, Python", group: groupPython, command: []string{systemPython, "fairlane_load.py"}, env: []string{"PYTHONPATH=../../sdk/python"}}
	typeScriptSDK = program{name: "Fairlane, TypeScript", group: groupTypeScript, command: []string{"node", "fairlane.js"}, env: []string{"LOAD_SDK=../../sdk/js"}}
	goSDK         = program{name: "Fairlane, Go", group: groupTypeScript, source: "fairlane.go"}
)

// peerPrograms are those of the other queues.
var peerPrograms = []program{
	{name: "Celery", group: groupPython, command: []string{systemPython, "celery_load.py"}, fsync: "always"},
	{name: "Celery, everysec", group: groupPython, command: []string{systemPython, "celery_load.py"}, fsync: "everysec"},
	{name: "RQ", group: groupPython, command: []string{systemPython, "rq_load.py"}, fsync: "always"},
	{name: "RQ, SimpleWorker", group: groupPython, command: []string{systemPython, "rq_load.py"}, env: []string{"LOAD_SIMPLE=1"}, fsync: "always"},
	{name: "RQ, SimpleWorker, everysec", group: groupPython, command: []string{systemPython, "rq_load.py"}, env: []string{"LOAD_SIMPLE=1"}, fsync: "everysec"},
	{name: "BullMQ", group: groupTypeScript, command: []string{"node", "bullmq.js"}, fsync: "always"},
	{name: "BullMQ, everysec", group: groupTypeScript, command: []string{"node", "bullmq.js"}, fsync: "everysec"},
}

// programs returns the programs to measure, with the chosen interpreter and the other versions of the
// SDKs.
func (o options) programs() []program {
	all := slices.Concat([]program{pythonSDK}, o.pythonSDKs, []program{typeScriptSDK}, o.typeScriptSDKs, []program{goSDK}, peerPrograms)
	for i, p := range all {
		if p.group == groupPython {
			all[i].command = append([]string{o.python}, p.command[1:]...)
		}
	}
	return all
}

// otherPythonSDK returns the program for a value of --python-sdk.
func otherPythonSDK(text string) (program, error) {
	return otherSDK(pythonSDK, text, "sdk/python", "fairlane/__init__.py", "PYTHONPATH")
}

// otherTypeScriptSDK returns the program for a value of --typescript-sdk.
func otherTypeScriptSDK(text string) (program, error) {
	return otherSDK(typeScriptSDK, text, "sdk/js", "dist/index.js", "LOAD_SDK")
}

// otherSDK returns p with the version that text names as NAME=DIR. DIR is the directory sdk of a
// checkout and must contain entry. The program reads it from the environment variable.
func otherSDK(p program, text, sdk, entry, variable string) (program, error) {
	name, dir, _ := strings.Cut(text, "=")
	if name == "" || dir == "" {
		return program{}, errors.New("want NAME=DIR, such as fc34218=../../old/" + sdk)
	}
	dir, err := filepath.Abs(dir)
	if err != nil {
		return program{}, err
	}
	// Otherwise Python could import an installed version without notice.
	if _, err := os.Stat(filepath.Join(dir, entry)); err != nil {
		return program{}, fmt.Errorf("want the directory %s of a checkout, set up as README.md says: %w", sdk, err)
	}
	p.name, p.env = p.name+", "+name, []string{variable + "=" + dir}
	return p, nil
}

// built returns p ready to run. A program in Go is built into dir.
func (p program) built(ctx context.Context, dir string) (program, error) {
	if p.source == "" {
		return p, nil
	}
	source, err := filepath.Abs(filepath.Join(loadDir, p.source))
	if err != nil {
		return p, err
	}
	if dir, err = os.MkdirTemp(dir, "load-"); err != nil {
		return p, err
	}
	binary, err := filepath.Abs(filepath.Join(dir, "go-load"))
	if err != nil {
		return p, err
	}
	build := exec.CommandContext(ctx, "go", "-C", cmp.Or(p.checkout, ".."), "build", "-trimpath", "-o", binary, source)
	if out, err := build.CombinedOutput(); err != nil {
		return p, fmt.Errorf("building %s: %w: %s", p.source, err, oneLine(string(out)))
	}
	p.command = []string{binary}
	return p, nil
}

// find the program's packages and its server.
func (p program) find(ctx context.Context, o options, dir string) (system, error) {
	p, err := p.built(ctx, dir)
	if err != nil {
		return system{}, err
	}
	version, err := p.version(ctx)
	if err != nil {
		return system{}, err
	}
	server, says := o.fairlane, "three nodes, fsync on a majority before every answer"
	if p.fsync != "" {
		server, says = "redis-server", "one Redis, appendonly yes, appendfsync "+p.fsync
	}
	if server, err = exec.LookPath(server); err == nil {
		server, err = filepath.Abs(server)
	}
	if err != nil {
		return system{}, err
	}
	fills := map[string]time.Duration{} // by step: how long to fill, where length was too short
	return system{
		version: version + "; " + says,
		measure: func(ctx context.Context, s step, dir string, length time.Duration) (outcome, error) {
			for try := 1; ; try++ {
				fill := max(fills[s.name], length)
				out, err := p.measure(ctx, server, s, filepath.Join(dir, fmt.Sprint(try)), length, fill)
				short, ok := errors.AsType[*shortBacklogError](err)
				if !ok || try == maxFills {
					return out, err
				}
				fills[s.name] = time.Duration(float64(fill) * backlogMargin / max(short.share, 0.1))
			}
		},
	}, nil
}

// version returns what the program measures, or an error that names the missing package.
func (p program) version(ctx context.Context) (string, error) {
	out, err := p.run(ctx, "", "", "version").Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return "", fmt.Errorf("%s; README.md says what to install", errorLine(string(exit.Stderr)))
	}
	return strings.TrimSpace(string(out)), err
}

// errorLine of what an interpreter says when it fails.
func errorLine(text string) string {
	for line := range strings.Lines(text) {
		if word, _, ok := strings.Cut(line, ":"); ok && strings.HasSuffix(strings.Split(word, " ")[0], "Error") {
			return strings.TrimSpace(line)
		}
	}
	return oneLine(text)
}

// run a load program.
func (p program) run(ctx context.Context, servers, starts string, args ...string) *exec.Cmd {
	command := exec.CommandContext(ctx, p.command[0], append(slices.Clone(p.command[1:]), args...)...)
	command.Dir = loadDir
	command.Env = append(command.Environ(), p.env...)
	if servers != "" {
		command.Env = append(command.Env, "LOAD_SERVERS="+servers, "LOAD_STARTS="+starts)
	}
	return command
}

// shortBacklogError reports that the worker ran out of jobs. Its rate would be that of a shorter time
// than the other systems', with less warm-up.
type shortBacklogError struct{ share float64 } // of the time in which it had jobs

func (e *shortBacklogError) Error() string {
	return fmt.Sprintf("the backlog lasted for only %.0f%% of the measurement", 100*e.share)
}

// measure one step with servers of its own. For throughput, jobs are added for the time fill first.
func (p program) measure(ctx context.Context, server string, s step, dir string, length, fill time.Duration) (outcome, error) {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return outcome{}, err
	}
	defer os.RemoveAll(dir)
	start := startNodes
	if p.fsync != "" {
		start = p.startRedis
	}
	servers, stop, err := start(ctx, server, dir)
	defer stop()
	if err != nil {
		return outcome{}, err
	}
	starts := filepath.Join(dir, "starts")
	if err := os.WriteFile(starts, nil, 0o600); err != nil {
		return outcome{}, err
	}
	backlog := 0
	if s.rate == 0 {
		if backlog, err = p.fill(ctx, servers, starts, fill); err != nil {
			return outcome{}, err
		}
	}
	worker, err := startGroup(filepath.Join(dir, "worker"), p.run(context.Background(), servers, starts, "work", fmt.Sprint(s.workers)))
	if err != nil {
		return outcome{}, err
	}
	defer worker.killGroup()
	producing := filepath.Join(dir, "producer")
	if s.rate > 0 {
		producer, err := startGroup(producing, p.run(context.Background(), servers, starts, "produce", fmt.Sprint(s.rate)))
		if err != nil {
			return outcome{}, err
		}
		defer producer.killGroup()
	}
	if err := worker.await(ctx, func(context.Context) error {
		if info, err := os.Stat(starts); err != nil || info.Size() > 0 {
			return err
		}
		return errors.New("no job has started")
	}); err != nil {
		if s.rate > 0 {
			err = fmt.Errorf("%w; producer: %s", err, tail(producing))
		}
		return outcome{}, err
	}
	window := length * 3 / 2
	for limit := time.Now().Add(readyLimit); ; {
		pause(ctx, window)
		all, err := readStarts(starts)
		if err != nil {
			return outcome{}, err
		}
		if backlog > 0 && len(all) >= backlog {
			return outcome{}, &shortBacklogError{min(float64(all[len(all)-1].at-all[0].at)/float64(window), 1)}
		}
		out, err := ofStarts(all, s.rate > 0)
		if err == nil || time.Now().After(limit) || ctx.Err() != nil {
			return out, err
		}
	}
}

// fill adds jobs for the given time, and returns their number.
func (p program) fill(ctx context.Context, servers, starts string, length time.Duration) (int, error) {
	var stderr strings.Builder
	command := p.run(ctx, servers, starts, "fill", fmt.Sprint(length.Seconds()))
	command.Stderr = &stderr
	out, err := command.Output()
	if err != nil {
		return 0, fmt.Errorf("adding jobs: %w: %s", err, oneLine(stderr.String()))
	}
	return strconv.Atoi(strings.TrimSpace(string(out)))
}

// oneStart of a job.
type oneStart struct{ due, at time.Duration } // since 1970

// readStarts that a worker wrote, in their order.
func readStarts(path string) ([]oneStart, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var all []oneStart
	for ; len(text) >= startBytes; text = text[startBytes:] {
		all = append(all, oneStart{due: time.Duration(binary.LittleEndian.Uint64(text)), at: time.Duration(binary.LittleEndian.Uint64(text[8:]))})
	}
	slices.SortFunc(all, func(a, b oneStart) int { return int(a.at - b.at) })
	return all, nil
}

// ofStarts leaves out the first third of the time, in which workers warm up.
func ofStarts(all []oneStart, latency bool) (outcome, error) {
	const least = 20
	if len(all) == 0 {
		return outcome{}, errors.New("no job started")
	}
	first, last := all[0].at, all[len(all)-1].at
	from := first + (last-first)/3
	counted := slices.DeleteFunc(all, func(s oneStart) bool { return s.at <= from || latency && s.due <= from })
	if len(counted) < least {
		return outcome{}, fmt.Errorf("only %d jobs started", len(counted))
	}
	if !latency {
		return outcome{perSecond: float64(len(counted)) / (last - from).Seconds()}, nil
	}
	times := make([]time.Duration, len(counted))
	for i, s := range counted {
		times[i] = s.at - s.due
	}
	return outcome{p50MS: percentileMS(times, 0.5), p99MS: percentileMS(times, 0.99)}, nil
}

// startGroup starts a program that starts others.
func startGroup(log string, command *exec.Cmd) (*process, error) {
	command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	return startProcess(log, command)
}

// killGroup ends a program of startGroup and all that it started. Their servers go too, so nothing is worth an orderly end.
func (p *process) killGroup() {
	_ = syscall.Kill(-p.pid(), syscall.SIGKILL)
	<-p.ended
}

// startRedis with a log that is synced as the program says.
func (p program) startRedis(ctx context.Context, server, dir string) (address string, stop func(), err error) {
	redis, err := startRedis(ctx, server, dir, p.fsync)
	if err != nil {
		return "", func() {}, err
	}
	if p.group == groupPython {
		return "redis://" + redis.address, redis.stop, nil
	}
	return redis.address, redis.stop, nil
}

// startNodes of Fairlane, with their defaults.
func startNodes(ctx context.Context, server, dir string) (addresses string, stop func(), err error) {
	nodes, err := startFairlane(ctx, server, storeWAL, dir)
	if err != nil {
		return "", nodes.stop, err
	}
	return nodes.api(" "), nodes.stop, nil
}
