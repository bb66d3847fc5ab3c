package main

import (
	"bytes"
	"encoding/binary"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"
)

// TestPrograms measures three programs with real servers; what is not installed is left out and named.
func TestPrograms(t *testing.T) {
	var stdout, stderr bytes.Buffer
	err := run(t.Context(), []string{
		"--quick", "--dir", t.TempDir(), "--fairlane", buildFairlane(t),
		"--systems", "^(Fairlane, Python|Fairlane, Go|BullMQ)$", "--steps", "^(python 16|typescript latency)$",
	}, &stdout, &stderr)
	if err != nil {
		t.Fatalf("%v\n%s", err, &stderr)
	}
	if !strings.Contains(stderr.String(), "typescript latency, Fairlane, Go: p50 ") { // it needs nothing installed
		t.Errorf("the Go SDK was not measured\n%s%s", &stderr, &stdout)
	}
	for name, measured := range map[string]string{"Fairlane, Python": "python 16, Fairlane, Python: ", "BullMQ": "typescript latency, BullMQ: p50 "} {
		out := strings.Contains(stdout.String(), name+" was left out: ")
		if in := strings.Contains(stderr.String(), measured); in == out {
			t.Errorf("%s: measured %t, left out %t\n%s%s", name, in, out, &stderr, &stdout)
		}
	}
}

// TestOtherPythonSDK checks that another version runs with the same interpreter and its own package.
func TestOtherPythonSDK(t *testing.T) {
	o, err := parse([]string{"--python", "python3.99", "--python-sdk", "old=../sdk/python"}, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	dir, _ := filepath.Abs("../sdk/python")
	all := o.programs()
	if p := all[1]; p.name != "Fairlane, Python, old" || !slices.Equal(p.env, []string{"PYTHONPATH=" + dir}) {
		t.Errorf("the other version is %+v", p)
	}
	for _, p := range all {
		if slices.Contains(p.command, "python3.99") != (p.group == groupPython) {
			t.Errorf("%s runs %v", p.name, p.command)
		}
	}
	for _, bad := range []string{"../sdk/python", "=../sdk/python", "old=../sdk"} {
		if _, err := parse([]string{"--python-sdk", bad}, io.Discard); err == nil {
			t.Errorf("--python-sdk %s was accepted", bad)
		}
	}
}

// TestOtherTypeScriptSDK checks that another version runs with its own package, which must be built.
func TestOtherTypeScriptSDK(t *testing.T) {
	dir := t.TempDir()
	args := []string{"--typescript-sdk", "old=" + dir}
	if _, err := parse(args, io.Discard); err == nil {
		t.Error("a directory without dist/index.js was accepted")
	}
	if err := os.CopyFS(dir, fstest.MapFS{"dist/index.js": {}}); err != nil {
		t.Fatal(err)
	}
	o, err := parse(args, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	if p := o.programs()[2]; p.name != "Fairlane, TypeScript, old" || !slices.Equal(p.env, []string{"LOAD_SDK=" + dir}) {
		t.Errorf("the other version is %+v", p)
	}
}

// TestLeftOut: a program whose packages are missing says which.
func TestLeftOut(t *testing.T) {
	missing := program{command: []string{"sh", "-c", "echo 'Traceback:' >&2; echo \"ModuleNotFoundError: No module named 'celery'\" >&2; exit 1"}}
	_, err := missing.find(t.Context(), options{}, "")
	if want := "ModuleNotFoundError: No module named 'celery'; README.md says what to install"; err == nil || err.Error() != want {
		t.Errorf("%v, want %s", err, want)
	}
}

// TestStarts: the first third of the time counts for nothing, and neither do jobs that were due in it.
func TestStarts(t *testing.T) {
	var text []byte
	for i := range 300 {
		at := time.Duration(1000+i) * time.Millisecond
		due := at - 2*time.Millisecond
		if i == 150 {
			due = 1050 * time.Millisecond // it waited for the warm-up
		}
		text = binary.LittleEndian.AppendUint64(text, uint64(due))
		text = binary.LittleEndian.AppendUint64(text, uint64(at))
	}
	path := filepath.Join(t.TempDir(), "starts")
	if err := os.WriteFile(path, append(text, 1, 2, 3), 0o600); err != nil { // a record that is being written
		t.Fatal(err)
	}
	all, err := readStarts(path)
	if err != nil || len(all) != 300 {
		t.Fatalf("%d starts, %v; want 300", len(all), err)
	}
	if out, err := ofStarts(slices.Clone(all), false); err != nil || out.perSecond < 999 || out.perSecond > 1006 {
		t.Errorf("%+v, %v; want 1,000 jobs/s", out, err)
	}
	if out, err := ofStarts(slices.Clone(all), true); err != nil || out.p50MS != 2 || out.p99MS != 2 {
		t.Errorf("%+v, %v; want 2 ms", out, err)
	}
	if _, err := ofStarts(all[:10], true); err == nil {
		t.Error("ten jobs are enough")
	}
}
