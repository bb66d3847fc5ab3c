package main

import (
	"encoding/base64"
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/spf13/cobra"
)

// notHere are examples that need another machine, other programs or minutes, by how they begin.
var notHere = []string{
	"fairlane bench", "fairlane server", "fairlane dev", "fairlane demo", "fairlane work", "fairlane gateway", "fairlane events", "fairlane offline", "fairlane trace save",
	"fairlane cluster remove", "fairlane cluster promote", "fairlane cluster demote", "fairlane cluster transfer", "fairlane cluster leave",
	"fairlane log level debug --node", "fairlane snapshot save - | ssh", "fairlane snapshot restore", "fairlane trace record", "fairlane gossip keygen", "curl",
	"fairlane config show --origin -c /etc", "fairlane simulate friday.trace --without-recorded", "make",
	"fairlane run", "outline=$(", "row=$(", "picture=$(", "approved=$(", // TestRunResumesAScript
	"fairlane key", "fairlane auth", "fairlane audit", "FAIRLANE_API_KEY=", // TestKeys
}

// pages whose commands run as they stand.
var pages = []string{
	"../../README.md", "../../docs/concepts.md", "../../docs/schedule-specs.md", "../../docs/schedule-files.md",
	"../../docs/cli.md", "../../docs/explain.md", "../../docs/simulate.md",
}

// TestExamplesRun: the examples of every --help and of the manual run as they stand, by a shell, with the files and jobs that they name.
func TestExamplesRun(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	_, api := server(t, filepath.Join(dir, "data"), "raft-wal")
	lines := examplesOf(newRoot(newApp(nil, io.Discard, io.Discard, nil)))
	files := map[string]string{
		"parameters.json": `{"month":11}`, "calls.jsonl": `{"arrival_s":0,"run_s":2,"cost":900}`,
		"jobs.csv": "arrival_s,user,run_s,gpus\n0,ana,3600,8\n", "export.csv": "submit_time,wall,cores\n2026-12-24 18:00:00,60,4\n",
	}
	for _, path := range pages {
		page, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
			lines = append(lines, strings.Split(strings.ReplaceAll(block[1], "./bin/fairlane ", "fairlane "), "\n")...)
		}
		for _, named := range regexp.MustCompile("(?s)```toml\n# (\\S+\\.toml)\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
			files[named[1]] = named[2]
		}
	}
	for _, name := range []string{"schedules.toml", "fairlane.toml"} {
		if files[name] == "" {
			t.Fatalf("the manual has no %s", name)
		}
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	program, err := filepath.Abs(os.Args[0])
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(program, filepath.Join(dir, "fairlane")); err != nil {
		t.Fatal(err)
	}
	shell := func(line string) (int, string) {
		cmd := exec.Command("sh", "-c", line)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), beMain+"=1", "PATH="+dir+":"+os.Getenv("PATH"), "FAIRLANE_ENDPOINTS="+api)
		out, _ := cmd.CombinedOutput()
		return cmd.ProcessState.ExitCode(), string(out)
	}
	prepare := []string{
		"for i in 1 2 3 4 5 6 7 8 9 10 11 12 13; do fairlane enqueue hello; done", "fairlane queue set import_2025; fairlane queue set import_2026",
		"fairlane schedule put nightly --spec '0 19 * * *' --kind report", "fairlane schedule put bill --group billing --spec @daily --kind bill",
		"fairlane limit set llm; fairlane limit set site --per key; fairlane limit set old_api",
		"fairlane user set ana --weight 1", // the simulations name this user, and the worker with its queues
		"fairlane trace record friday.trace --for 0s",
	}
	worker := start(t, "work", "-e", api, "--worker-name", "w1", "--only-user", "nobody", "--lanes", "fast_lane:1 manual:1", "--", "true")
	eventually(t, "the worker is registered", func() bool { return strings.Contains(must(t, "worker", "list", "-e", api), "w1") })
	for _, line := range prepare {
		if code, out := shell(line); code != 0 {
			t.Fatalf("%s: exit code %d: %s", line, code, out)
		}
	}
	worker.stop(t, syscall.SIGTERM)
	slices.SortStableFunc(lines, func(a, b string) int { // the authority comes before the certificates that it makes
		return strings.Count(b, "tls init") - strings.Count(a, "tls init")
	})
	ran := 0
	for _, line := range lines {
		line = strings.TrimSpace(line)
		if line == "" || slices.ContainsFunc(notHere, func(start string) bool { return strings.HasPrefix(line, start) }) {
			continue
		}
		if strings.Contains(line, "schedule trigger") { // the runs of other examples still wait
			shell("fairlane schedule set nightly --max-instances 100")
		}
		code, out := shell(line)
		if code != exitOK && !(code == exitDiffers && strings.Contains(line, "--exit-code")) {
			t.Errorf("%s: exit code %d: %s", line, code, out)
		}
		if strings.Contains(line, "queue delete") { // it is in the help and in the manual
			shell(prepare[1])
		}
		ran++
	}
	if ran < 40 {
		t.Errorf("only %d examples were found", ran)
	}
}

// TestSDKProgram runs the program at the top of docs/sdk.md against a node.
func TestSDKProgram(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	_, api := server(t, filepath.Join(dir, "data"), "raft-wal")
	page, err := os.ReadFile("../../docs/sdk.md")
	if err != nil {
		t.Fatal(err)
	}
	program := regexp.MustCompile("(?s)```go\n(package main.*?)```").FindSubmatch(page)
	if program == nil {
		t.Fatal("docs/sdk.md shows no program")
	}
	path := filepath.Join(dir, "main.go")
	if err := os.WriteFile(path, program[1], 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "go", "run", path)
	cmd.Env = append(os.Environ(), "FAIRLANE_ENDPOINTS="+api)
	if out, err := cmd.CombinedOutput(); err != nil || string(out) != "Hello Ana <nil>\n" {
		t.Errorf("%v: %s", err, out)
	}
}

// TestEncryptionExample runs the program in examples/encryption: the node has neither the payload nor the result of its job in the clear.
func TestEncryptionExample(t *testing.T) {
	t.Parallel()
	_, api := server(t, filepath.Join(t.TempDir(), "data"), "raft-wal")
	cmd := exec.CommandContext(t.Context(), "go", "run", "../../examples/encryption")
	cmd.Env = append(os.Environ(), "FAIRLANE_ENDPOINTS="+api, "CODEC_KEYS=1="+strings.Repeat("abcd", 11))
	if out, err := cmd.CombinedOutput(); err != nil || string(out) != "job 1: NOBODY ELSE READS THIS\n" {
		t.Fatalf("%v: %s", err, out)
	}
	out, _ := expect(t, exitOK, "job", "get", "1", "-o", "json", "-e", api)
	var job struct {
		Job struct{ State, Data, Result string }
	}
	if err := json.Unmarshal([]byte(out), &job); err != nil {
		t.Fatal(err)
	}
	for name, coded := range map[string]string{"payload": job.Job.Data, "result": job.Job.Result} {
		if text, err := base64.StdEncoding.DecodeString(coded); err != nil || len(text) < 40 || strings.Contains(strings.ToLower(string(text)), "reads") {
			t.Errorf("%s: %q, %v", name, text, err)
		}
	}
}

func examplesOf(cmd *cobra.Command) (lines []string) {
	lines = strings.Split(cmd.Example, "\n")
	for _, sub := range cmd.Commands() {
		lines = append(lines, examplesOf(sub)...)
	}
	return lines
}
