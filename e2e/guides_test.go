package e2e

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// testedElsewhere are the guides whose examples need more than a shell.
var testedElsewhere = []string{
	"../docs/howto/apply-panic.md",     // TestApplyPanicGuide
	"../docs/howto/dashboard.md",       // a browser test in ui/test
	"../docs/howto/django.md",          // sdk/python/tests/test_django.py
	"../docs/howto/flask.md",           // sdk/python/tests/test_frameworks.py
	"../docs/howto/lost-cluster.md",    // TestLostClusterGuide
	"../docs/howto/reverse-proxy.md",   // TestBehindAProxy
	"../docs/howto/rolling-upgrade.md", // TestRollingUpgradeGuide
	"../docs/howto/web-server.md",      // sdk/js/test/web.test.ts
}

const (
	tutorial     = "../docs/tutorial.md"
	featurePages = "../docs/features/"
)

// runningCluster is what the feature pages assume that the reader has done.
var runningCluster = []guideStep{
	{commands: "fairlane dev\n"},
	{commands: "export FAIRLANE_ENDPOINTS=127.0.0.1:7171,127.0.0.1:7172,127.0.0.1:7173\n"},
}

// TestGuides runs the tutorial, the feature pages, the how-to guides and the examples' READMEs as
// written, and compares the output with what each page shows. Each page gets its own network and
// process namespaces, so it can use the default ports and leaves no process behind.
func TestGuides(t *testing.T) {
	testenv.Long(t)
	testenv.Linux(t, "namespaces")
	for program, remedy := range map[string]string{
		"bash": "install bash", "curl": "install curl", "ip": "install iproute2", "openssl": "install openssl",
		"python3": "install Python 3.10 or later", "unshare": "install util-linux",
	} {
		testenv.Program(t, program, remedy)
	}
	if out, err := isolated(t.Context(), "true").CombinedOutput(); err != nil {
		t.Logf("%v: %s", err, out)
		testenv.Unprivileged(t, "permission to create namespaces")
	}
	t.Parallel()
	for _, pattern := range []string{tutorial, featurePages + "*.md", "../docs/howto/*.md", "../examples/*/README.md"} {
		paths, err := filepath.Glob(pattern)
		if err != nil || len(paths) == 0 {
			t.Fatalf("no page matches %s: %v", pattern, err)
		}
		for _, path := range paths {
			if !slices.Contains(testedElsewhere, path) {
				t.Run(strings.TrimPrefix(path, "../"), func(t *testing.T) { followGuide(t, path) })
			}
		}
	}
}

// isolated returns a command that runs a bash script with only a loopback interface. Every process
// that the script started dies with it.
func isolated(ctx context.Context, script string) *exec.Cmd {
	args := []string{"--net", "--pid", "--mount-proc", "--kill-child"}
	if os.Geteuid() != 0 {
		args = append(args, "--map-root-user")
	}
	command := exec.CommandContext(ctx, "unshare", append(args, "bash", "-c", "ip link set lo up || exit\n"+script)...)
	harness.KillWithParent(command)
	return command
}

func followGuide(t *testing.T, path string) {
	t.Parallel()
	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	steps, files := parseGuide(string(page))
	if !slices.ContainsFunc(steps, func(step guideStep) bool { return len(step.output) > 0 }) {
		t.Fatal("the page has no sh block followed by a text block with its output")
	}
	if strings.HasPrefix(path, featurePages) {
		steps = slices.Concat(runningCluster, steps)
	}
	if path == tutorial {
		steps = slices.Concat(readmeSteps(t), steps)
	}
	dir, env := readerCheckout(t, path)
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute) // An example may compile the Go SDK.
	defer cancel()
	shell := isolated(ctx, guideScript(steps))
	shell.Dir, shell.Env = dir, env
	out, err := shell.CombinedOutput()
	outputs := strings.Split(string(out), stepMarker)
	for i, step := range steps[:min(len(steps), len(outputs))] {
		t.Logf("$ %s%s", step.commands, outputs[i])
		if line, missing := missingLine(outputs[i], step.output); missing {
			t.Errorf("the page shows %q, which is missing from this output", line)
		}
	}
	if err != nil {
		t.Errorf("step %d of %d: %v", len(outputs), len(steps), err)
	}
}

// readmeSteps returns the README's quick start, from which the tutorial continues.
func readmeSteps(t *testing.T) []guideStep {
	t.Helper()
	page, err := os.ReadFile("../README.md")
	steps, _ := parseGuide(string(page))
	if len(steps) != 2 || !strings.HasPrefix(steps[0].commands, "make dev ") {
		t.Fatalf("the README does not have make dev and then a first job: %v, %v", steps, err)
	}
	steps[0].commands = "./bin/fairlane dev\n" // the binary is already built
	steps[1].output = []string{"Job 1 is pending...", "state succeeded"}
	return steps
}

// readerCheckout returns the directory and environment of a reader who has run make build and
// installed the Python SDK. For an example, the directory is a copy of the example's.
func readerCheckout(t *testing.T, page string) (dir string, env []string) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	binary, err := harness.PlainBinary()
	must(err)
	repository, err := filepath.Abs("..")
	must(err)
	top, err := os.MkdirTemp("", "fairlane-guide-") // t.TempDir is too long for a socket's path.
	must(err)
	t.Cleanup(func() { must(os.RemoveAll(top)) })
	links := map[string]string{"bin/fairlane": binary, "sdk": filepath.Join(repository, "sdk")}
	dir = top
	env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "FAIRLANE_") })
	env = append(env, "PATH="+filepath.Join(top, "bin")+":"+os.Getenv("PATH"), "TMPDIR="+filepath.Join(top, "tmp"),
		"PYTHONDONTWRITEBYTECODE=1", "PIP_DISABLE_PIP_VERSION_CHECK=1")
	switch {
	case strings.HasPrefix(page, "../examples/"):
		dir = filepath.Join(top, "examples", filepath.Base(filepath.Dir(page)))
		must(os.CopyFS(dir, os.DirFS(filepath.Dir(page))))
		for _, name := range []string{"go.mod", "go.sum", "client", "internal", "proto"} {
			links[name] = filepath.Join(repository, name)
		}
	case strings.HasPrefix(page, "../docs/howto/"), strings.HasPrefix(page, featurePages): // The tutorial installs the SDK itself.
		python, err := exec.Command("python3", "-c", "import sys; print(sys.executable, end='')").Output()
		must(err)
		links["bin/python"] = string(python)
		env = append(env, "PYTHONPATH="+filepath.Join(repository, "sdk", "python"))
	}
	must(os.Mkdir(filepath.Join(top, "bin"), 0o700))
	must(os.Mkdir(filepath.Join(top, "tmp"), 0o700))
	for name, target := range links {
		must(os.Symlink(target, filepath.Join(top, name)))
	}
	return dir, env
}
