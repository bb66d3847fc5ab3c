package e2e

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// TestLostClusterGuide follows docs/howto/lost-cluster.md with authentication on. A producer, a
// worker and a worker of an older release keep running from before the loss until after the restore.
func TestLostClusterGuide(t *testing.T) {
	testenv.Long(t)
	testenv.Program(t, "curl", "install curl")
	t.Parallel()
	page, err := os.ReadFile("../docs/howto/lost-cluster.md")
	if err != nil {
		t.Fatal(err)
	}
	old := buildFormer(t, format7Release)
	var nodeEnv []string
	o := operate(t, harness.Options{NodeEnv: func(int) []string { return nodeEnv }})
	o.key = harness.Secret(harness.RoleOperator)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	run := func(command string, code int) {
		t.Helper()
		if o.run(ctx, "test", pageCommand{command, code}); t.Failed() {
			t.FailNow()
		}
	}
	books := runbooks(string(page))
	follow := func(title string, nodes ...*harness.Node) {
		t.Helper()
		if books[0].title != title || len(books[0].commands) == 0 {
			t.Fatalf("the next section is %v, want commands under %q", books[0], title)
		}
		for _, node := range nodes {
			o.mu.Lock()
			o.unit = node
			o.mu.Unlock()
			for _, command := range books[0].commands {
				run(command.text, command.code)
			}
		}
		books = books[1:]
	}

	for queue, binary := range map[string]string{"current": filepath.Join(o.dir, "fairlane"), "old": old} {
		worker := exec.CommandContext(ctx, binary, "work", "--lanes", queue+":1", "--", "cat")
		worker.Env = append(os.Environ(), "FAIRLANE_ENDPOINTS="+strings.Join(o.Addresses(), ","), "FAIRLANE_API_KEY="+harness.Secret(harness.RoleWorker))
		worker.Stderr = t.Output()
		harness.KillWithParent(worker)
		o.must(worker.Start())
		t.Cleanup(func() { _ = worker.Wait() }) // ctx has killed it
	}
	const bothWork = "fairlane enqueue k --queue current --wait && fairlane enqueue k --queue old --wait"
	run(bothWork, 0)
	producer, err := fairlane.Open(fairlane.Config{Endpoints: o.Addresses(), APIKey: harness.Secret(harness.RoleClient)})
	o.must(err)
	defer producer.Close()
	_, err = producer.Enqueue(ctx, "before_backup", nil)
	o.must(err)
	run("fairlane snapshot save latest.backup", 0)
	var saved archiveHeader
	told(ctx, t, &saved, "snapshot", "inspect", filepath.Join(o.dir, "latest.backup"))
	o.env = []string{"CLUSTER=" + saved.ClusterID}

	for _, node := range o.Nodes {
		node.Kill()
	}
	follow("Check the backup", o.Nodes[0])
	follow("Stop the old nodes", o.Nodes...)
	_, setting, _ := strings.Cut(string(page), "```toml\n")
	setting, _, _ = strings.Cut(setting, "```")
	config := filepath.Join(o.dir, "await.toml")
	o.must(os.WriteFile(config, []byte(setting), 0o600))
	o.mu.Lock()
	nodeEnv = []string{"FAIRLANE_CONFIG=" + config}
	o.mu.Unlock()
	follow("Start the new nodes", o.Nodes...)

	const socket = ` --endpoints "unix:$DATA/admin.sock"`
	run("fairlane key create first --role admin"+socket+" && fairlane auth on --yes"+socket, 0) // as beyond loopback
	run("until fairlane cluster status"+socket+" | grep '3 voting'; do sleep 0.2; done", 0)
	enqueued := make(chan error, 2)
	enqueue := func(kind string, options ...fairlane.EnqueueOption) {
		_, err := producer.Enqueue(ctx, kind, nil, options...)
		enqueued <- err
	}
	// The kills below can cut off an attempt, and the restore ends its session. Only a key makes the next one safe.
	go enqueue("through_restart", fairlane.IdempotencyKey("once"))

	// The wait outlasts a failed restore and a restart of every node.
	run("head -c 600 latest.backup | fairlane snapshot restore - --yes"+socket+" 2>&1 | grep BAD_ARCHIVE", 0)
	run("fairlane snapshot restore latest.backup --yes 2>&1 | grep 'admin socket'", 0)
	for _, node := range o.Nodes {
		node.Kill()
	}
	for _, node := range o.Nodes {
		o.must(node.Start())
	}
	var follower *harness.Node
	for _, node := range o.Nodes {
		o.must(node.WaitReady(ctx))
		run("curl -sf '"+node.URL()+"/readyz?voter' | grep '\"awaiting_restore\":true'", 0)
		await(ctx, t, "the log reports the wait", func() bool { return strings.Contains(node.Log(), "until a backup is restored") })
	}
	go enqueue("during_wait")
	o.must(o.Admin(ctx, func(ctx context.Context, api harness.API) error {
		status, err := api.Cluster.Status(ctx, &fairlanev1.StatusRequest{})
		for _, member := range status.GetMembers() {
			for _, node := range o.Nodes {
				if !member.GetLeader() && member.GetApiAddress() == node.API {
					follower = node
				}
			}
		}
		return err
	}))
	run("fairlane cluster status"+socket+" | grep 'waiting for a restore'", 0)
	run("fairlane check cluster"+socket, 2)
	select {
	case err := <-enqueued:
		t.Fatalf("the producer did not wait for the restore: %v", err)
	default:
	}

	follow("Restore the backup", follower)
	follow("Verify the cluster", follower)
	o.must(errors.Join(<-enqueued, <-enqueued))
	run(bothWork, 0)
	run("fairlane job list > jobs && grep before_backup jobs && grep through_restart jobs && grep during_wait jobs", 0)
	run("systemctl restart fairlane && fairlane enqueue k --endpoints "+follower.API, 0) // with the setting still on
	for _, book := range books {
		if len(book.commands) > 0 {
			t.Errorf("the test does not follow the section %q", book.title)
		}
	}
}
