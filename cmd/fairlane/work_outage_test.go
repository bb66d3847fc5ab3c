package main

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// outageScript prints its attempt number, and exits with status 0 even after SIGTERM.
const outageScript = `
await() { until [ -e "$DIR/$1" ]; do sleep 0.05; done; }
trap 'touch "$DIR/stopped"; exit 0' TERM
echo "result of attempt $FAIRLANE_ATTEMPT"
touch "$DIR/$FAIRLANE_KIND"
case $FAIRLANE_KIND in
exited) await down ;;
lingering) await end & ;;
*) await end ;;
esac`

func TestCommandsInAnOutage(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	dir := t.TempDir()
	node, api := server(t, filepath.Join(dir, "data"), "raft-wal")
	k := keyring{t, api, nil}
	await := func(name string) {
		eventually(t, name, func() bool { _, err := os.Stat(filepath.Join(dir, name)); return err == nil })
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	start(t, "work", "-e", api, "--kind", "exited,lingering,partial", "--kill-after", "10m", "--", "env", "DIR="+dir, "sh", "-c", outageScript)
	start(t, "work", "-e", api, "--kind", "through", "--run-through-outages", "--", "env", "DIR="+dir, "sh", "-c", outageScript)
	attempts := map[string]string{} // by job
	for _, c := range [][2]string{{"exited", "1"}, {"lingering", "1"}, {"through", "1"}, {"partial", "2"}} {
		job := k.says("", exitOK, words("enqueue --lease 10s --heartbeat 1s --max-attempts 1 "+c[0]))
		attempts[strings.TrimSpace(job)] = c[1]
		await(c[0])
	}

	must(node.Process.Signal(syscall.SIGSTOP))
	must(os.WriteFile(filepath.Join(dir, "down"), nil, 0o600))
	await("stopped")
	time.Sleep(2 * time.Second) // the other claims were renewed up to one heartbeat later
	must(os.WriteFile(filepath.Join(dir, "end"), nil, 0o600))
	must(node.Process.Signal(syscall.SIGCONT))

	for job, attempt := range attempts {
		k.says("", exitOK, words("job wait "+job), "result of attempt "+attempt)
	}
}
