package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// watched is put before the handler of the documented worker. It notes each run, and a job whose payload says so stays until
// the test lets it go.
const watched = `
def note(job):
    with open(os.environ["RUNS"] + "/runs", "a") as runs:
        runs.write(f"{job['id']} {os.getpid()}\n")
    parent = os.getppid()
    while "stay" in job["json"] and not os.path.exists(os.environ["RUNS"] + "/go-" + job["id"]):
        if os.getppid() != parent:
            os._exit(1)  # the test was killed
        time.sleep(0.01)

`

// httpWorker is the worker of docs/http-worker.md as a process.
type httpWorker struct {
	*exec.Cmd
	out   *printed
	ended chan error
}

// documentedWorker writes the worker that the page shows into dir, and gives its path.
func documentedWorker(t *testing.T, dir string) string {
	t.Helper()
	page, err := os.ReadFile("../docs/http-worker.md")
	if err != nil {
		t.Fatal(err)
	}
	block := regexp.MustCompile("(?s)```python\n(.*?)```").FindSubmatch(page)
	if block == nil {
		t.Fatal("docs/http-worker.md shows no worker")
	}
	const handler = "def handle(job):  # your code\n"
	program := strings.Replace(string(block[1]), handler, watched+handler+"    note(job)\n", 1)
	if !strings.Contains(program, watched) {
		t.Fatalf("the worker has no line %q", handler)
	}
	path := filepath.Join(dir, "worker.py")
	if err := os.WriteFile(path, []byte(program), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// TestDocumentedWorker runs the worker of docs/http-worker.md with an API key while leaders are killed: each job runs once. A cancelled and a lost job are stopped.
// SIGTERM lets the last one end.
func TestDocumentedWorker(t *testing.T) {
	testenv.Long(t)
	python := testenv.Program(t, "python3", "install Python 3")
	t.Parallel()
	c := harness.Start(t, harness.Options{})
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	dir := t.TempDir()
	program := documentedWorker(t, dir)
	start := func() *httpWorker {
		w := &httpWorker{example{t, c, python}.command(ctx, harness.Secret(harness.RoleWorker), program), new(printed), make(chan error, 1)}
		w.Stdout, w.Stderr = w.out, w.out
		w.Env = append(w.Env, "RUNS="+dir)
		harness.KillWithParent(w.Cmd)
		if err := w.Start(); err != nil {
			t.Fatal(err)
		}
		go func() { w.ended <- w.Wait() }()
		t.Cleanup(func() { _ = w.Process.Kill() })
		return w
	}
	session, err := c.OpenSession(ctx, 4711)
	if err != nil {
		t.Fatal(err)
	}
	add := func(name string) uint64 {
		t.Helper()
		job, err := c.Enqueue(ctx, session, &fairlanev1.NewJob{
			Kind: "hello", User: "ana", Payload: &fairlanev1.NewJob_Json{Json: `{"name":"` + name + `"}`},
			Limits: &fairlanev1.JobLimits{HeartbeatMs: new(int64(1000)), ExclusionWindowMs: new(int64)},
		})
		if err != nil {
			t.Fatal(err)
		}
		return job.GetId()
	}
	// runs gives the processes that had the job, in their order.
	runs := func(id uint64) (processes []int) {
		text, _ := os.ReadFile(filepath.Join(dir, "runs"))
		for line := range strings.Lines(string(text)) {
			job, process, _ := strings.Cut(strings.TrimSpace(line), " ")
			if pid, err := strconv.Atoi(process); err == nil && job == fmt.Sprint(id) {
				processes = append(processes, pid)
			}
		}
		return processes
	}
	running := func(id uint64, times int) (process int) {
		t.Helper()
		await(ctx, t, fmt.Sprintf("run %d of job %d", times, id), func() bool { return len(runs(id)) >= times })
		return runs(id)[times-1]
	}
	release := func(id uint64) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprint("go-", id)), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	gone := func(process int) {
		t.Helper()
		await(ctx, t, fmt.Sprintf("process %d is stopped", process), func() bool { return errors.Is(syscall.Kill(process, 0), syscall.ESRCH) })
	}
	succeeded := func(id uint64, name string, attempt int32) {
		t.Helper()
		if job := ended(ctx, t, c, id); string(job.GetResult()) != "Hello "+name || job.GetAttempt() != attempt || len(runs(id)) != int(attempt) {
			t.Errorf("job %d: %v, %d runs; want attempt %d", id, job, len(runs(id)), attempt)
		}
	}

	first := start()
	defer func() {
		if t.Failed() {
			t.Log(first.out)
		}
	}()
	names := make(map[uint64]string)
	for i := range 30 {
		if i%10 == 5 { // a job runs while the leader is killed, three times
			name := fmt.Sprint("stay ", i)
			id := add(name)
			names[id] = name
			running(id, 1)
			leader, _, err := c.Leader(ctx)
			if err != nil {
				t.Fatal(err)
			}
			leader.Kill()
			if err := c.Restart(ctx, leader); err != nil {
				t.Fatal(err)
			}
			release(id)
		}
		name := fmt.Sprint("ana ", i)
		names[add(name)] = name
	}
	for id, name := range names {
		succeeded(id, name, 1)
	}

	cancelled := add("stay cancelled")
	process := running(cancelled, 1)
	if _, err := c.Cancel(ctx, session, cancelled); err != nil {
		t.Fatal(err)
	}
	gone(process)

	// Only the claim that is meant to expire gets a short lease.
	leases := &leaseBench{t: t, ctx: ctx, cluster: c}
	leases.lease("default", shortLease)
	lost := add("stay lost")
	process = running(lost, 1)
	if err := first.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	leases.lease("default", time.Hour)
	second := start()
	running(lost, 2)
	if err := first.Process.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	gone(process)
	if err := second.Process.Signal(syscall.SIGTERM); err != nil { // while the job runs
		t.Fatal(err)
	}
	release(lost)
	succeeded(lost, "stay lost", 2)
	_ = first.Process.Signal(syscall.SIGTERM) // unless it has ended: see below
	for i, worker := range []*httpWorker{first, second} {
		select {
		case err := <-worker.ended:
			if worker == first && strings.Contains(worker.out.String(), "HTTP Error 400") {
				continue // it was frozen for so long that its session ended
			}
			if err != nil || worker.out.String() != "" {
				t.Errorf("worker %d: %v\n%s", i+1, err, worker.out)
			}
		case <-ctx.Done():
			t.Fatalf("worker %d does not end\n%s", i+1, worker.out)
		}
	}
}
