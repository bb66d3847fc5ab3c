package deploy

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

const (
	// binaryVariable is set only inside a test's namespaces.
	binaryVariable = "DEPLOY_TEST_BINARY"
	// patience only ends a hang.
	patience = 3 * time.Minute
)

var (
	binary   = os.Getenv(binaryVariable)
	building sync.Mutex // the second build finds everything in the cache
)

// isolated reports whether the test runs in its own namespaces. If not, it runs the test again in
// new ones, where every process, mount and address ends with the test.
func isolated(t *testing.T, programs ...string) bool {
	return isolatedWith(t, func(path string) {
		must(t, "env", "CGO_ENABLED=0", "go", "build", "-trimpath", "-buildvcs=false", "-o", path, "../../cmd/fairlane")
	}, programs...)
}

// isolatedWith is like isolated, and calls build outside the namespaces to create the binary.
func isolatedWith(t *testing.T, build func(path string), programs ...string) bool {
	if binary != "" {
		return true
	}
	testenv.Long(t)
	testenv.Program(t, "ip", "install iproute2")
	testenv.Program(t, "unshare", "install util-linux")
	for _, program := range programs {
		testenv.Program(t, program, "make kube-tools, and add bin/kube/bin to PATH")
	}
	unshare := []string{"--net", "--mount", "--pid", "--mount-proc", "--kill-child"}
	if exec.Command("unshare", append(unshare, "true")...).Run() != nil {
		testenv.Unprivileged(t, "permission to create namespaces")
	}
	t.Parallel()
	dir := t.TempDir()
	path := filepath.Join(dir, "fairlane")
	func() {
		building.Lock()
		defer building.Unlock()
		build(path)
	}()
	inner := exec.Command("unshare", append(unshare, os.Args[0], "-test.v", "-test.timeout=20m", "-test.parallel=4", "-test.run=^"+t.Name()+"$")...)
	// A clean environment keeps the user's kubeconfig, proxies and settings out.
	inner.Env = []string{binaryVariable + "=" + path, "HOME=" + dir, "PATH=" + dir + ":" + os.Getenv("PATH") + ":/usr/sbin:/sbin", "GODEBUG=netdns=go",
		"PLATFORMS=" + os.Getenv("PLATFORMS")}
	inner.Stdout, inner.Stderr = t.Output(), t.Output()
	harness.KillWithParent(inner)
	check(t, inner.Run())
	return false
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// output returns a command's stdout. An error includes its stderr.
func output(command *exec.Cmd) (string, error) {
	var stderr bytes.Buffer
	command.Stderr = &stderr
	out, err := command.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s%s", command, err, out, &stderr)
	}
	return strings.TrimSpace(string(out)), err
}

func run(program string, args ...string) (string, error) {
	return output(exec.Command(program, args...))
}

func must(t *testing.T, program string, args ...string) string {
	t.Helper()
	out, err := run(program, args...)
	check(t, err)
	return out
}

func decode[T any](t *testing.T, text string) (value T) {
	t.Helper()
	check(t, json.Unmarshal([]byte(text), &value))
	return value
}

// eventually retries until try succeeds or the test has failed elsewhere.
func eventually(t *testing.T, try func() error) {
	t.Helper()
	for end := time.Now().Add(patience); ; time.Sleep(500 * time.Millisecond) {
		err := try()
		if err == nil {
			return
		}
		if t.Failed() || time.Now().After(end) {
			t.Fatal(err)
		}
	}
}
