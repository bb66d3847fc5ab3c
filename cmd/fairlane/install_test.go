package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// TestGoInstall plans "go install" from a git repository of this tree. That fails on a replace
// directive, a file name that modules forbid, or an embedded file that git ignores. It does not
// compile, because TestPackage already runs the demo outside the checkout.
func TestGoInstall(t *testing.T) {
	testenv.Long(t)
	testenv.Program(t, "git", "install git")
	t.Parallel()
	const module = "github.com/fairlane-scheduler/fairlane"
	dir := t.TempDir()
	repo := filepath.Join(dir, "repo")
	env := append(os.Environ(), "GOPRIVATE="+module, "GIT_CONFIG_GLOBAL="+file(t, "gitconfig",
		"[user]\nname = test\nemail = test@example.org\n[url \"file://"+repo+"\"]\ninsteadOf = https://"+module))
	run := func(args ...string) string {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
		cmd.Dir, cmd.Env = "../..", env
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %v\n%s", args, err, out)
		}
		return strings.TrimSpace(string(out))
	}
	run("git", "init", "--bare", repo)
	run("git", "--git-dir", repo, "--work-tree", ".", "add", ".")
	run("git", "--git-dir", repo, "--work-tree", ".", "commit", "-qm", "test")
	// The real module cache supplies the dependencies, and stays free of this temporary version.
	env = append(env, "GOPROXY=file://"+run("go", "env", "GOMODCACHE")+"/cache/download,"+run("go", "env", "GOPROXY"), "GOMODCACHE="+dir+"/mod", "GOBIN="+dir)
	if plan := run("go", "install", "-n", "-modcacherw", module+"/cmd/fairlane@latest"); !strings.Contains(plan, dir+"/fairlane") {
		t.Errorf("the plan installs no binary:\n%s", plan)
	}
}
