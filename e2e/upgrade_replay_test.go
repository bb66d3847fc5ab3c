package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// keysScript prints the attempt and the key of a step before a wait, and of one after it.
const keysScript = `
step() { "$FL" run step "$1" -- printf '%s %s;' "$FAIRLANE_ATTEMPT" "$("$FL" run key "$1")"; }
step before
"$FL" run wait-signal go --within 1h >/dev/null
step after`

// TestSuspendedJobsMoveBetweenReleases suspends jobs with a worker of one release and finishes them with
// that of the other, across the upgrade of the nodes and after it.
func TestSuspendedJobsMoveBetweenReleases(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	released, current := buildFormer(t, "825fa3e3"), checked(harness.Binary())(t)
	cluster := harness.Start(t, harness.Options{Binary: released})
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	client := quietClient(t, cluster, harness.RoleClient)
	work := func(binary string) (stop func()) {
		worker := exec.CommandContext(ctx, binary, "work", "-e", strings.Join(cluster.Addresses(), ","), "--", "sh", "-ec", keysScript)
		worker.Env = append(os.Environ(), "FL="+binary, "FAIRLANE_API_KEY="+harness.Secret(harness.RoleWorker))
		harness.KillWithParent(worker)
		if err := worker.Start(); err != nil {
			t.Fatal(err)
		}
		return func() { _, _ = worker.Process.Signal(syscall.SIGTERM), worker.Wait() }
	}
	suspend := func(binary string) *fairlane.Handle {
		defer work(binary)()
		job := checked(fairlane.Define[int, []byte]("keys").Enqueue(ctx, client, 0))(t).Handle
		await(ctx, t, "the job is suspended", func() bool { return checked(job.Get(ctx))(t).GetSuspension() != nil })
		return job
	}
	finish := func(job *fairlane.Handle, binary string, keepsID bool) {
		defer work(binary)()
		checked(job.Signal(ctx, "go", true))(t)
		result := string(checked(job.Wait(ctx))(t).GetResult())
		var before, after fairlane.JobID
		if _, err := fmt.Sscanf(result, "1 %d:before;2 %d:after;", &before, &after); err != nil || before != after || keepsID != (after == job.ID) {
			t.Errorf("job %d printed %q", job.ID, result)
		}
	}

	byReleased, byCurrent := suspend(released), suspend(current)
	for _, node := range cluster.Nodes {
		if err := node.Stop(15 * time.Second); err != nil {
			t.Fatal(err)
		}
		node.Binary = ""
		if err := cluster.Restart(ctx, node); err != nil {
			t.Fatal(err)
		}
	}
	await(ctx, t, "the format version rises", func() bool {
		cluster.CheckDigests(t) // it also writes a log entry
		_, status, err := cluster.Leader(ctx)
		return err == nil && status.GetClusterRules() >= risenRules
	})
	finish(byReleased, current, true)
	finish(byCurrent, released, true)
	finish(suspend(released), current, false)
	finish(suspend(current), released, false)
	cluster.CheckDigests(t)
}
