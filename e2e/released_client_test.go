package e2e

import (
	"bytes"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

const newWording = "the wording of a message"

// outdatedClientTests are the tests of a release that must fail with today's Go SDK, with the reason.
var outdatedClientTests = map[string]map[string]string{
	format7Release: {
		"ExampleClient_Cancel": newWording, "TestKeyErrors": newWording, "TestKeyOfTheEnvironment": newWording, "TestKeyRefused": newWording,
		"TestNoStreamToBeHad": newWording, "TestRefusedResult": newWording, "TestScheduleRefusesWhatWouldGetLost": newWording,
		"TestUnservedWorkerSaysSo": newWording,
		"TestProducerBounds":       "it counts requests, and a job that is too large is now refused without one",
		"TestWaitEnds":             "it counts requests, and a silent stream is now reopened after 45 s",
	},
	"246fb86":  {},
	"825fa3e3": {},
}

// TestReleasedClientTests runs the tests and examples of each release against today's Go SDK.
func TestReleasedClientTests(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	for commit, outdated := range outdatedClientTests {
		t.Run(commit, func(t *testing.T) {
			overlay := releasedOverlay(t, commit)
			command := exec.CommandContext(t.Context(), "go", "test", "-overlay", overlay, "-json", "-short", "-vet=off", "./client", "./examples/...")
			if commit == format7Release { // its version waits less than the longest backoff, and so fails once in 100 runs
				command.Args = append(command.Args, "-skip", "^TestCutOff$")
			}
			command.Dir = ".."
			out, _ := command.Output() // the events say what failed
			var failed []string
			var passed int
			output := map[string]string{}
			for line := range bytes.Lines(out) {
				var event struct{ Action, Test, Output string }
				if err := json.Unmarshal(line, &event); err != nil {
					t.Fatalf("%v: %s", err, line)
				}
				name, _, isSubtest := strings.Cut(event.Test, "/")
				output[name] += event.Output
				switch {
				case event.Action == "build-fail":
					t.Fatalf("it does not compile:\n%s", output[""])
				case name == "" || isSubtest:
				case event.Action == "pass":
					passed++
				case event.Action == "fail":
					if failed = append(failed, name); outdated[name] == "" {
						t.Error(output[name])
					}
				}
			}
			t.Logf("%d tests pass, and %d are outdated", passed, len(failed))
			if slices.Sort(failed); passed < 100 || !slices.Equal(failed, slices.Sorted(maps.Keys(outdated))) {
				t.Errorf("these failed, which differs from outdatedClientTests: %v\n%s", failed, output[""])
			}
		})
	}
}

// releasedOverlay returns a file for go test -overlay that puts a release's client tests and
// examples in place of today's.
func releasedOverlay(t *testing.T, commit string) string {
	if exec.Command("git", "cat-file", "-e", commit+"^{commit}").Run() != nil {
		testenv.Missing(t, "the commit "+commit, "use a full git clone")
	}
	dir := t.TempDir()
	archive := filepath.Join(dir, "source.tar")
	root, err := filepath.Abs("..")
	err = errors.Join(err, exec.Command("git", "-C", root, "archive", "-o", archive, commit, "client", "examples").Run(), exec.Command("tar", "xf", archive, "-C", dir).Run())
	replace := map[string]string{}
	for _, pattern := range []string{"client/*_test.go", "examples/*/*.go"} {
		current, _ := filepath.Glob(filepath.Join(root, pattern))
		for _, path := range current {
			replace[path] = ""
		}
		released, _ := filepath.Glob(filepath.Join(dir, pattern))
		for _, path := range released {
			replace[root+strings.TrimPrefix(path, dir)] = path
		}
	}
	text, _ := json.Marshal(map[string]any{"Replace": replace})
	path := filepath.Join(dir, "overlay.json")
	if err := errors.Join(err, os.WriteFile(path, text, 0o600)); err != nil {
		t.Fatal(err)
	}
	return path
}
