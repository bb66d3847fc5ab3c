package main

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

func TestTimeoutIsTheJobsError(t *testing.T) {
	t.Parallel()
	const why = "the attempt exceeded max_run and timed out"
	k := withAdmin(t)
	k.keys["ops"] = k.keys["root"]
	k.work("root", "--", "sleep", "1000")
	k.await("manual>*", "worker", "list")
	k.says("root", exitJobTimedOut, words("enqueue k --max-run 100ms --max-attempts 1 --wait"), why)
	k.says("root", exitJobTimedOut, words("job wait 1"), why)
	k.says("root", exitOK, words("job list --error max_run"), why)
	k.await(why, "job", "failures")
	k.await(why, "job", "list", "--state", "timed_out", "--export", "csv")
}

// TestShutdownWaitsForKillAfter: a job is not released while its command still cleans up, even if
// that takes longer than the SDK waits for a handler by default.
func TestShutdownWaitsForKillAfter(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	dir := t.TempDir()
	_, api := server(t, filepath.Join(dir, "data"), "raft-wal")
	k := keyring{t, api, nil}
	exists := func(name string) bool { _, err := os.Stat(filepath.Join(dir, name)); return err == nil }
	worker := start(t, "work", "-e", api, "--grace", "0s", "--kill-after", "50s", "--", "env", "DIR="+dir, "sh", "-c",
		`trap 'sleep 11; touch "$DIR/clean"; exit' TERM; touch "$DIR/begun"; while :; do sleep 0.05; done`)
	job := strings.TrimSpace(k.says("", exitOK, words("enqueue k")))
	eventually(t, "the command began", func() bool { return exists("begun") })
	if code := worker.stop(t, syscall.SIGTERM); code != exitOK || !exists("clean") {
		t.Errorf("exit status %d, cleaned up: %v", code, exists("clean"))
	}
	k.says("", exitOK, words("job get "+job), "pending")
}
