package e2e

import (
	"bytes"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
)

func plainCommand(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	binary, err := harness.PlainBinary()
	if err != nil {
		t.Fatal(err)
	}
	command := exec.CommandContext(t.Context(), binary, args...)
	command.Stderr = new(bytes.Buffer)
	harness.KillWithParent(command)
	return command
}

func commandAs(t *testing.T, c *harness.Cluster, role harness.Role, args ...string) *exec.Cmd {
	t.Helper()
	command := plainCommand(t, append(args, "--timeout", "1m", "-e", strings.Join(c.Addresses(), ","))...)
	command.Env = append(os.Environ(), "FAIRLANE_API_KEY="+harness.Secret(role))
	return command
}
