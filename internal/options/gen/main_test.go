package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/options"
)

func TestGeneratedFilesAreCurrent(t *testing.T) {
	for path, want := range outputs() {
		got, err := os.ReadFile(filepath.Join("../../..", path))
		if err != nil || string(got) != want {
			t.Errorf("%s is out of date (%v); run go run ./internal/options/gen", path, err)
		}
	}
}

func TestEveryOptionIsExplained(t *testing.T) {
	names := map[string]bool{}
	for _, scope := range []options.Scope{options.Job, options.Schedule, options.Queue, options.Cluster} {
		for _, o := range options.In(scope) {
			names[o.Name] = true
			if n := noteOf(o); n.example == "" || n.reason == "" || (n.unset == "") == (o.Default == "") {
				t.Errorf("%s needs an example and a reason in notes.go, and either a Default or an unset text", o.Name)
			}
			if !strings.Contains(reference(), "`"+example(o)+"`") {
				t.Errorf("docs/options.md has no row for %s", o.Name)
			}
		}
	}
	for name := range notes {
		if !names[name] {
			t.Errorf("notes.go explains %s, which is not an option", name)
		}
	}
}
