package e2e

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
)

func TestInitialAdminKey(t *testing.T) {
	t.Parallel()
	secret, file := harness.NewSecret(), filepath.Join(t.TempDir(), "admin.key")
	write := func(text string) {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	cluster := harness.Prepare(t, harness.Options{Nodes: 1, Keyless: "the first key comes from the file"})
	ctx, cancel := context.WithTimeout(t.Context(), formingTime)
	defer cancel()
	n, setting := cluster.Nodes[0], "FAIRLANE_INITIAL_ADMIN_KEY_FILE="
	write(secret[:40])
	for value, cause := range map[string]string{file: "fairlane key generate", file + "x": "admin.keyx", secret: "instead of a path"} {
		n.Enter = []string{"--bootstrap", "--initial-admin-key-file", value}
		startAll(t, n)
		if status, _ := n.WaitExit(ctx); status != 78 || !strings.Contains(n.Log(), cause) {
			t.Fatalf("exit status %d, want 78 and %q:\n%s", status, cause, n.Log())
		}
	}

	write("\uFEFF" + secret + "\r\n")
	n.Enter = nil
	restartAndRun := func(args ...string) error {
		n.Kill()
		if err := cluster.Restart(ctx, n, setting+file); err != nil {
			t.Fatal(err)
		}
		_, err := harness.Fairlane(append(args, "--endpoints", n.API, "--api-key-file", file, "--timeout=1m")...)
		return err
	}
	for _, args := range [][]string{{"auth", "on", "--yes"}, {"key", "revoke", "admin"}} {
		if err := restartAndRun(args...); err != nil {
			t.Fatal(err)
		}
	}
	if err := restartAndRun("key", "list"); err == nil || !strings.Contains(err.Error(), "API key") {
		t.Errorf("the revoked key after a restart: %v", err)
	}
	if strings.Contains(n.Log(), secret[:40]) {
		t.Error("the log contains the secret")
	}
}
