package fairlanetest

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
)

const module = "github.com/fairlane-scheduler/fairlane"

// packageDir is inside the module under test, also after a test has changed the directory.
var packageDir, _ = os.Getwd()

func binary() (string, error) {
	if given := os.Getenv("FAIRLANE_BINARY"); given != "" {
		return given, nil
	}
	name := "fairlane"
	if runtime.GOOS == "windows" {
		name += ".exe" // not npm's fairlane.cmd, whose child would outlive it
	}
	if found, err := exec.LookPath(name); err == nil {
		return found, nil
	}
	built, err := buildOnce()
	if err != nil {
		return "", fmt.Errorf("cannot build the server; add its binary to PATH, or set FAIRLANE_BINARY to its path: %w", err)
	}
	return built, nil
}

var buildOnce = sync.OnceValues(build)

// build compiles the server in Fairlane's own module, because the go.sum of a module that uses only
// the SDK lacks the server's dependencies.
func build() (string, error) {
	source, err := goCommand(packageDir, nil, "list", "-m", "-f", "{{.Dir}}", module)
	if err != nil {
		return "", err
	}
	if source == "" {
		return "", errors.New("a vendor directory does not contain the server's source")
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	dir := filepath.Join(cache, "fairlanetest", fmt.Sprintf("%.8x", sha256.Sum256([]byte(source))))
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	// go install leaves a current binary alone. With GOTMPDIR on the same file system, it replaces
	// an old one atomically, so the tests of several packages can do this concurrently.
	env := []string{"GOBIN=" + dir, "GOTMPDIR=" + dir, "GOWORK=off"}
	if _, err := goCommand(source, env, "install", "-mod=readonly", "-buildvcs=false", "./cmd/fairlane"); err != nil {
		return "", err
	}
	return exec.LookPath(filepath.Join(dir, "fairlane")) // adds .exe on Windows
}

func goCommand(dir string, env []string, args ...string) (string, error) {
	var stderr strings.Builder
	command := exec.Command("go", args...)
	command.Dir, command.Stderr = dir, &stderr
	command.Env = append(command.Environ(), env...)
	out, err := command.Output()
	if err != nil {
		return "", fmt.Errorf("go %s: %w\n%s", args[0], err, &stderr)
	}
	return strings.TrimSpace(string(out)), nil
}
