package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// TestRollingUpgradeGuide follows docs/howto/rolling-upgrade.md on a cluster of the last release with
// authentication on: it upgrades two nodes, rolls them back, upgrades all three, and rolls back from
// the backup.
func TestRollingUpgradeGuide(t *testing.T) {
	testenv.Long(t)
	testenv.Program(t, "curl", "install curl")
	t.Parallel()
	page, err := os.ReadFile("../docs/howto/rolling-upgrade.md")
	if err != nil {
		t.Fatal(err)
	}
	sections, followed := make(map[string][]pageCommand), make(map[string]bool)
	for _, book := range runbooks(string(page)) {
		sections[book.title] = book.commands
	}
	old := buildFormer(t, format7Release)
	o := operate(t, harness.Options{Binary: old})
	current, err := harness.Binary()
	o.must(err)
	o.packages, o.key = map[string]string{"old.deb": old, "new.deb": current}, harness.Secret(harness.RoleOperator)
	o.must(o.install("old.deb"))
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute)
	defer cancel()
	follow := func(title string, nodes ...*harness.Node) {
		t.Helper()
		if followed[title] = true; len(sections[title]) == 0 {
			t.Fatalf("the page has no commands under %q", title)
		}
		for _, node := range nodes {
			o.mu.Lock()
			o.unit = node
			o.mu.Unlock()
			for _, command := range sections[title] {
				if o.run(ctx, title, command); t.Failed() {
					t.FailNow()
				}
			}
		}
	}
	status := func() *fairlanev1.StatusResponse {
		_, status, err := o.Leader(ctx)
		o.must(err)
		return status
	}
	enqueue := func(kind string) { o.run(ctx, "test", pageCommand{text: "fairlane enqueue " + kind}) }
	first, oldFormat := o.Nodes[0], status().GetRules()
	o.env = []string{"CLUSTER=" + status().GetClusterId()}

	enqueue("before_backup")
	follow("Prepare", first)
	follow("Upgrade each node", o.Nodes[1:]...)
	enqueue("after_backup")
	follow("Roll back during the upgrade", o.Nodes[1:]...)
	follow("Upgrade each node", o.Nodes[1], o.Nodes[2], first)
	follow("Verify the upgrade", first)
	await(ctx, t, "the format version switches", func() bool { return status().GetRules() == risenRules })
	o.run(ctx, "test", pageCommand{text: "fairlane job list | grep after_backup"})

	follow("Stop every node", o.Nodes...)
	follow("Start the old version on every node", o.Nodes...)
	follow("Restore the backup", first)
	o.run(ctx, "test", pageCommand{text: "fairlane job list > jobs && grep before_backup jobs && ! grep after_backup jobs"})
	if got := status().GetRules(); got != oldFormat {
		t.Errorf("format version %d after the rollback, want %d", got, oldFormat)
	}
	for title, commands := range sections {
		if len(commands) > 0 && !followed[title] {
			t.Errorf("the test does not follow the section %q", title)
		}
	}
}

// install makes the binary of a package the node's next binary and the operator's command.
func (o *operated) install(name string) error {
	binary, known := o.packages[name]
	if !known {
		return fmt.Errorf("unknown package %q", name)
	}
	o.unit.Binary = binary
	link := filepath.Join(o.dir, "fairlane")
	if err := os.Remove(link); err != nil {
		return err
	}
	return os.Symlink(binary, link)
}
