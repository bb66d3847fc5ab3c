package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestWorkExitsWhenIdle runs a worker with each source of the setting. The jobs outlast --grace.
func TestWorkExitsWhenIdle(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	_, api := server(t, filepath.Join(dir, "data"), "raft-wal")
	fl := func(args ...string) string {
		t.Helper()
		code, out, errs := cli{}.run(t, append(args, "-e", api)...)
		if code != exitOK {
			t.Fatalf("%v: exit status %d: %s", args, code, errs)
		}
		return strings.TrimSpace(out)
	}
	file := filepath.Join(dir, "fairlane.toml")
	if err := os.WriteFile(file, []byte("[worker]\nexit_when_idle = \"0s\"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	fl("enqueue", "k", "--queue", "a", "--delay", "1h")
	for _, setting := range [][]string{{"--exit-when-idle", "0"}, {"--exit-when-idle", "100ms"}, {"--config", file}} {
		first := fl("enqueue", "k", "--queue", "a")
		second := fl("enqueue", "k", "--queue", "b", "--after", first)
		args := append([]string{"work", "-e", api, "--lanes", "a:2 b:1", "--grace", "0", "--worker-name", "burst"}, setting...)
		worker := start(t, append(args, "--", "sleep", "0.05")...)
		if code := worker.wait(t); code != exitOK || strings.Count(worker.err.String(), "exiting because the worker is idle") != 1 {
			t.Fatalf("%v: exit status %d: %s", setting, code, worker.err)
		}
		if job := fl("job", "get", second, "-o", "json"); !strings.Contains(job, "JOB_STATE_SUCCEEDED") {
			t.Errorf("%v: the dependent job did not run: %s", setting, job)
		}
		if workers := fl("worker", "list"); strings.Contains(workers, "burst") {
			t.Errorf("%v: the session remains: %s", setting, workers)
		}
	}
	env := map[string]string{"FAIRLANE_EXIT_WHEN_IDLE": "-1s"}
	if code, _, errs := (cli{env: env}).run(t, "work", "-e", api, "--", "true"); code != exitUsage || !strings.Contains(errs, "FAIRLANE_EXIT_WHEN_IDLE") {
		t.Errorf("a negative duration: exit status %d: %s", code, errs)
	}
}
