package main

import (
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/shell"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

func TestJobEnv(t *testing.T) {
	job := &fairlane.RawJob{JobMeta: fairlane.JobMeta{ID: 7, Origin: 5, Fence: 1 << 40, Kind: "k", Queue: "q", User: "", Attempt: 2, Lane: 1,
		MemoryBytes: 600, Needs: map[string]uint32{"nic": 2, "gpu": 1}, LimitedBy: []string{"llm", "site:a,b"}, Cost: 40, Affinity: "sdxl"}}
	got := jobEnv([]string{"PATH=/bin", "FAIRLANE_USER=outer"}, job)
	want := []string{
		"PATH=/bin", "FAIRLANE_USER=outer", "FAIRLANE_JOB_ID=7", "FAIRLANE_ORIGIN=5", "FAIRLANE_FENCE=1099511627776", "FAIRLANE_KIND=k", "FAIRLANE_QUEUE=q",
		"FAIRLANE_USER=", "FAIRLANE_ATTEMPT=2", "FAIRLANE_LANE=1", "FAIRLANE_MEMORY_BYTES=600", "FAIRLANE_NEEDS=gpu=1,nic=2",
		"FAIRLANE_LIMITED_BY=llm\nsite:a,b", "FAIRLANE_COST=40", "FAIRLANE_AFFINITY=sdxl",
		"FAIRLANE_COORDINATOR=", "FAIRLANE_SCHEDULE=", "FAIRLANE_FIRE_TIME=", "FAIRLANE_FIRE_CAUSE=",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
	// The last value of a variable is the one that a command sees, so the job's stand behind the worker's.
	if slices.Index(got, "FAIRLANE_USER=") < slices.Index(got, "FAIRLANE_USER=outer") {
		t.Error("the worker's own FAIRLANE_USER shines through")
	}
}

// TestJobEnvOfAFire: the fire time is RFC 3339 in UTC, whatever zone it came in.
func TestJobEnvOfAFire(t *testing.T) {
	at := time.Date(2027, 1, 31, 9, 0, 0, 0, time.FixedZone("", 3600))
	got := jobEnv([]string{"FAIRLANE_SCHEDULE=outer"}, &fairlane.RawJob{JobMeta: fairlane.JobMeta{
		Coordinator: "db", Schedule: "reports/north", FireTime: at, FireCause: fairlane.CauseCatchUp}})
	want := []string{"FAIRLANE_COORDINATOR=db", "FAIRLANE_SCHEDULE=reports/north", "FAIRLANE_FIRE_TIME=2027-01-31T08:00:00Z", "FAIRLANE_FIRE_CAUSE=catch_up"}
	if !slices.Equal(got[len(got)-4:], want) {
		t.Errorf("got %q", got)
	}
}

func TestJobEnvHasTheTraceContext(t *testing.T) {
	got := jobEnv([]string{"TRACESTATE=outer=1"}, &fairlane.RawJob{JobMeta: fairlane.JobMeta{Trace: fairlane.TraceContext{Traceparent: "p"}}})
	if !slices.Equal(got[len(got)-2:], []string{"TRACEPARENT=p", "TRACESTATE="}) {
		t.Errorf("got %q", got)
	}
}

func TestOutcome(t *testing.T) {
	e := &runJudge{flags: workFlags{snooze: time.Minute}, log: slog.New(slog.DiscardHandler)}
	exit := func(code int) error { return &shell.ExitError{Code: code, Status: "exit status", Tail: "why"} }
	for _, c := range []struct {
		name string
		err  error
		same error // the outcome prints as this one and has its type
	}{
		{"success", nil, nil},
		{"failure", exit(3), exit(3)},
		{"signal", exit(-1), exit(-1)},
		{"discard", exit(100), fairlane.Discard(exit(100))},
		{"too large", shell.ErrResultTooLarge, fairlane.Discard(shell.ErrResultTooLarge)},
		{"snooze", exit(75), fairlane.Snooze(time.Minute)},
		{"lost", fairlane.ErrClaimLost, fairlane.ErrClaimLost},
	} {
		got := e.outcome(c.err)
		if (got == nil) != (c.same == nil) || got != nil && (got.Error() != c.same.Error() || fmt.Sprintf("%T", got) != fmt.Sprintf("%T", c.same)) {
			t.Errorf("%s: got %T %v, want %T %v", c.name, got, got, c.same, c.same)
		}
	}
}

// family is a command that starts a child, one that leaves its process group, and one whose parent has ended; it writes their process ids.
const family = `
sleep 1000 & a=$!
setsid sh -c 'echo $$ >>"$PIDS.new"; exec sleep 1001' &
sh -c 'setsid sh -c "echo \$\$ >>\"$PIDS.new\"; trap \"\" TERM; sleep 1002 & wait; sleep 1003" &'
while [ "$(wc -l <"$PIDS.new")" -lt 2 ]; do sleep 0.01; done
echo $a >>"$PIDS.new"; echo $$ >>"$PIDS.new"; mv "$PIDS.new" "$PIDS"
`

// TestNothingOutlivesItsRun: however a run ends, no process of its command is left, whatever it has called. After a success alone, one that has called
// setsid lives on.
func TestNothingOutlivesItsRun(t *testing.T) {
	t.Parallel()
	testenv.Linux(t, "child subreapers")
	testenv.Program(t, "setsid", "install util-linux")
	dir := t.TempDir()
	_, api := server(t, filepath.Join(dir, "data"), "raft-wal")
	fl := func(args ...string) string {
		t.Helper()
		_, out, errs := cli{}.run(t, append(args, "-e", api)...)
		if errs != "" {
			t.Logf("%v: %s", args, errs)
		}
		return strings.TrimSpace(out)
	}
	for name, c := range map[string]struct {
		script  string
		enqueue []string
		end     func(worker *program, job string)
		lives   int
	}{
		"cancel":     {script: "wait", end: func(_ *program, job string) { fl("job", "cancel", job) }},
		"time limit": {script: "wait", enqueue: []string{"--max-run", "5s"}, end: func(*program, string) {}},
		"stop":       {script: "wait", end: func(w *program, _ string) { w.stop(t, syscall.SIGTERM) }},
		"SIGKILL":    {script: "wait", end: func(w *program, _ string) { w.stop(t, syscall.SIGKILL) }},
		"failure":    {script: "exit 3", end: func(*program, string) {}},
		"success":    {script: "exit 0", end: func(*program, string) {}, lives: 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			queue := strings.ReplaceAll(strings.ToLower(name), " ", "_")
			pids := filepath.Join(t.TempDir(), "pids")
			if err := os.WriteFile(pids+".new", nil, 0o600); err != nil {
				t.Fatal(err)
			}
			worker := start(t, "work", "-e", api, "--lanes", queue+":1", "--grace", "100ms", "--kill-after", "300ms", "--", "env", "PIDS="+pids, "sh", "-c", family+c.script)
			job := fl(append([]string{"enqueue", "k", "--queue", queue, "--max-attempts", "1"}, c.enqueue...)...)
			eventually(t, "the command began", func() bool { _, err := os.Stat(pids); return err == nil })
			text, err := os.ReadFile(pids)
			if err != nil {
				t.Fatal(err)
			}
			c.end(worker, job)
			var left []int
			eventually(t, "what the command started is gone", func() bool {
				left = nil
				for word := range strings.FieldsSeq(string(text)) {
					if pid, err := strconv.Atoi(word); err != nil {
						t.Fatal(err)
					} else if runs(pid) {
						left = append(left, pid)
					}
				}
				return len(left) <= c.lives
			})
			if len(left) != c.lives {
				t.Errorf("%d processes are left, want %d", len(left), c.lives)
			}
			for _, pid := range left {
				_ = syscall.Kill(-pid, syscall.SIGKILL) // each leads a group of its own
			}
		})
	}
}

// TestSignalToWorkerAndCommand: a worker and its command that are told to stop together, in whatever order and however the command takes it, give the job
// back uncharged.
func TestSignalToWorkerAndCommand(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	_, api := server(t, filepath.Join(dir, "data"), "raft-wal")
	for i, c := range []struct {
		signal       syscall.Signal
		commandFirst bool
		trap         string
	}{
		{syscall.SIGTERM, false, ":"},
		{syscall.SIGTERM, true, ":"},
		{syscall.SIGTERM, true, "trap 'exit 143' TERM"},
		{syscall.SIGTERM, false, "trap 'exit 1' TERM"},
		{syscall.SIGINT, true, "trap 'exit 130' INT"},
		{syscall.SIGHUP, true, ":"},
	} {
		t.Run(fmt.Sprintf("%v/%d", c.signal, i), func(t *testing.T) {
			// Under nohup this process ignores SIGHUP, and so would its children. They don't if it handles the signal.
			handled := make(chan os.Signal, 1)
			signal.Notify(handled, c.signal)
			defer signal.Stop(handled)
			queue, begun := fmt.Sprintf("q%d", i), filepath.Join(t.TempDir(), "begun")
			worker := start(t, "work", "-e", api, "--lanes", queue+":1", "--", "sh", "-c",
				c.trap+"; echo $$ >"+begun+".new; mv "+begun+".new "+begun+"; while :; do sleep 0.05; done")
			_, id, _ := cli{}.run(t, "enqueue", "k", "--queue", queue, "--max-attempts", "1", "-e", api)
			eventually(t, "the command began", func() bool { _, err := os.Stat(begun); return err == nil })
			text, _ := os.ReadFile(begun)
			command, err := strconv.Atoi(strings.TrimSpace(string(text)))
			if err != nil {
				t.Fatal(err)
			}
			if c.commandFirst {
				_ = syscall.Kill(command, c.signal)
			}
			if err := worker.Process.Signal(c.signal); err != nil {
				t.Fatal(err)
			}
			if !c.commandFirst {
				_ = syscall.Kill(command, c.signal)
			}
			eventually(t, "the worker is gone", func() bool { return !runs(worker.Process.Pid) })
			if _, out, _ := (cli{}).run(t, "job", "get", strings.TrimSpace(id), "-e", api); !strings.Contains(out, "pending") || !strings.Contains(out, "0 of 1 counted toward max_attempts") {
				t.Errorf("the job after the stop:\n%s\n%s", out, worker.err)
			}
		})
	}
}

// TestCommandThatCannotStart: a worker whose command can't be started ends before its first claim; one whose program goes away while it runs
// gives its jobs back uncharged and says so, until the program is there again.
func TestCommandThatCannotStart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	_, api := server(t, filepath.Join(dir, "data"), "raft-wal")
	fl := func(args ...string) string {
		_, out, _ := cli{}.run(t, append(args, "-e", api)...)
		return out
	}
	id := strings.TrimSpace(fl("enqueue", "k", "--max-attempts", "1"))
	for _, args := range [][]string{
		{"--", "./convrt.sh"},
		{"--lanes", "fast:1", "manual:4", "--", "true"},
		{"--lanes", "fast:1", "sort", "--", "true"}, // what the shell leaves of: --lanes fast:1 sort>*:4 -- true
		{"--lanes", "fast:1", "manual:4", "true"},
	} {
		code, _, errs := cli{}.run(t, append([]string{"work", "-e", api}, args...)...)
		if code != exitUsage || len(args) > 2 && !strings.Contains(errs, "quote the whole value") {
			t.Errorf("%v: exit code %d: %s", args, code, errs)
		}
	}
	if out := fl("job", "get", id); !strings.Contains(out, "pending") || !strings.Contains(out, "0 of 1 counted toward max_attempts") {
		t.Errorf("before the first claim:\n%s", out)
	}

	program := filepath.Join(dir, "convert.sh")
	write := func(text string) {
		syscall.ForkLock.RLock() // a child that inherited the open file would make it "text file busy"
		defer syscall.ForkLock.RUnlock()
		if err := os.WriteFile(program+".new", []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(program+".new", program); err != nil {
			t.Fatal(err)
		}
	}
	write("#!/bin/sh\n")
	worker := start(t, "work", "-e", api, "--", program)
	if out := fl("job", "wait", id); !strings.Contains(out, "succeeded") {
		t.Errorf("the first job:\n%s", out)
	}
	write("#!/bin/sh\r\n")
	id = strings.TrimSpace(fl("enqueue", "k", "--max-attempts", "1"))
	eventually(t, "the worker says what is wrong", func() bool { return strings.Contains(worker.err.String(), "CRLF") })
	eventually(t, "the job is given back", func() bool { return strings.Contains(fl("job", "get", id), "pending") })
	write("#!/bin/sh\n")
	if out := fl("job", "wait", id); !strings.Contains(out, "succeeded") || !strings.Contains(out, "1 of 1 counted toward max_attempts") && !strings.Contains(out, "0 of 1 counted toward max_attempts") {
		t.Errorf("after the program is whole again:\n%s", out)
	}
}

// TestProcessOne: a worker that is process 1 of a container, here of one that sees the processes of the machine under other numbers, collects what ends after its
// run, and a cancel still ends everything.
func TestProcessOne(t *testing.T) {
	t.Parallel()
	testenv.Linux(t, "PID namespaces")
	if err := exec.Command(testenv.Program(t, "unshare", "install util-linux"), "--pid", "--fork", "true").Run(); err != nil {
		testenv.Unprivileged(t, "permission to create PID namespaces")
	}
	dir := t.TempDir()
	_, api := server(t, filepath.Join(dir, "data"), "raft-wal")
	fifo := filepath.Join(dir, "fifo")
	if err := syscall.Mkfifo(fifo, 0o600); err != nil {
		t.Fatal(err)
	}
	space := exec.Command("unshare", "--pid", "--fork", "--kill-child", os.Args[0], "work", "-e", api, "--kill-after", "300ms", "--", "sh", "-c",
		`if [ "$FAIRLANE_KIND" = wait ]; then setsid sleep 1000 >"`+fifo+`" 2>&1 & wait; else setsid sleep 0.2 >/dev/null 2>&1 & fi`)
	space.Env = append(os.Environ(), beMain+"=1")
	if err := space.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = space.Process.Kill()
		_ = space.Wait()
	}()
	_, id, _ := cli{}.run(t, "enqueue", "wait", "-e", api)
	held, err := os.Open(fifo) // once the command has opened it too
	if err != nil {
		t.Fatal(err)
	}
	defer held.Close()
	for range 3 {
		if code, out, errs := (cli{}).run(t, "enqueue", "leave", "--wait", "-e", api); code != exitOK {
			t.Fatal(out, errs)
		}
	}
	if code, _, errs := (cli{}).run(t, "job", "cancel", strings.TrimSpace(id), "-e", api); code != exitOK {
		t.Fatal(errs)
	}
	if _, err := io.ReadAll(held); err != nil { // until nobody has it open
		t.Fatal(err)
	}
	worker := childrenOf(t, space.Process.Pid)
	if len(worker) != 1 {
		t.Fatalf("children of unshare: %v", worker)
	}
	eventually(t, "the worker has no children, dead ones included", func() bool { return len(childrenOf(t, worker[0])) == 0 })
}

func childrenOf(t *testing.T, parent int) (out []int) {
	stats, err := filepath.Glob("/proc/[0-9]*/stat")
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range stats {
		text, _ := os.ReadFile(path)
		fields := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))
		if len(fields) > 1 && fields[1] == strconv.Itoa(parent) {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(path)))
			out = append(out, pid)
		}
	}
	return out
}

func TestWorkTakesOnlyItsKinds(t *testing.T) {
	t.Parallel()
	_, api := server(t, filepath.Join(t.TempDir(), "data"), "raft-wal")
	fl := func(want int, args ...string) string {
		t.Helper()
		out, errs := expect(t, want, append([]string{"-e", api}, args...)...)
		return out + errs
	}
	for _, kinds := range []string{"", "a,", strings.Repeat("k", 1000)} {
		fl(exitUsage, "work", "--kind", kinds, "--", "cat")
	}
	fl(0, "enqueue", "invoice", "--queue", "manual")
	worker := start(t, "work", "-e", api, "--kind", "hello, bad", "--kind", "hello", "--", "sh", "-c", `test "$FAIRLANE_KIND" = hello && cat`)
	if out := fl(0, "enqueue", "hello", `{"n":1}`, "--wait", "-o", "json"); !strings.Contains(out, "\"value\": {\n      \"n\": 1\n") {
		t.Errorf("no decoded result:\n%s", out)
	}
	fl(exitJobFailed, "enqueue", "bad", "--max-attempts", "1", "--wait")
	if out := fl(0, "job", "get", "1", "-o", "json"); !strings.Contains(out, "JOB_STATE_PENDING") || !strings.Contains(out, `"attempt": 0`) {
		t.Errorf("the worker claimed another kind:\n%s", out)
	}
	worker.stop(t, syscall.SIGTERM)
	if log := worker.err.String(); strings.Count(log, "attempt failed") != 1 || !strings.Contains(log, `job=3 kind=bad attempt=1 err="exit status 1`) {
		t.Errorf("the worker logged:\n%s", log)
	}
}

// TestWorkOutputInterval: text without punctuation is sent with the interval 0, and outlasts the
// default with a long one.
func TestWorkOutputInterval(t *testing.T) {
	t.Parallel()
	_, api := server(t, filepath.Join(t.TempDir(), "data"), "raft-wal")
	fl := func(args ...string) string {
		t.Helper()
		out, _ := expect(t, 0, append([]string{"-e", api}, args...)...)
		return strings.TrimSpace(out)
	}
	for interval, want := range map[string]string{"-1ms": "cannot be negative", "61s": "expected 0 to 1m"} {
		if _, errs := expect(t, exitUsage, "work", "-e", api, "--stream", "--output-interval", interval, "--", "cat"); !strings.Contains(errs, want) {
			t.Errorf("--output-interval %s: %s", interval, errs)
		}
	}
	const script = `printf token; sleep 0.5; touch "$0/written"; until [ -e "$0/end" ]; do sleep 0.05; done`
	for interval, early := range map[string]string{"0": "token", "1m": ""} {
		dir, kind := t.TempDir(), "after"+interval
		worker := start(t, "work", "-e", api, "--kind", kind, "--stream", "--output-interval", interval, "--", "sh", "-c", script, dir)
		id := fl("enqueue", kind)
		eventually(t, "the command has written", func() bool {
			_, err := os.Stat(filepath.Join(dir, "written"))
			return err == nil
		})
		eventually(t, fmt.Sprintf("the output is %q with the interval %s", early, interval), func() bool { return fl("job", "logs", id) == early })
		if err := os.WriteFile(filepath.Join(dir, "end"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if all := fl("job", "logs", "-f", id); all != "token" {
			t.Errorf("with the interval %s, the whole output is %q", interval, all)
		}
		worker.stop(t, syscall.SIGTERM)
	}
}
