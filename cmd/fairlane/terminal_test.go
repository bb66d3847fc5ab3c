package main

import (
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

// hostile has a color code, a C1 control, a bidirectional override and line breaks.
const hostile = "a\x1b[35m\u009b\u202e\x7f\r\nFORGED"

var unescaped = regexp.MustCompile("(?m).*([\x1b\u009b\u202e\x7f\r]|^FORGED).*")

func checkEscaped(t *testing.T, what, out, errs string) {
	t.Helper()
	// Only an error message may continue on an indented line.
	if line := unescaped.FindString(strings.ReplaceAll(out, " ", "") + errs); line != "" {
		t.Errorf("%s prints %q", what, line)
	}
}

// hostileCLI runs command lines as an admin, with ODD replaced by the hostile name.
type hostileCLI struct {
	t        *testing.T
	dir, api string
}

func (h hostileCLI) args(line string) []string {
	args := append([]string{"-e", h.api, "--api-key-file", h.dir + "/admin.key"}, strings.Fields(line)...)
	for i := range args {
		args[i] = strings.NewReplacer("ODD", hostile, "DIR", h.dir).Replace(args[i])
	}
	return args
}

func (h hostileCLI) run(line string) string {
	h.t.Helper()
	_, out, errs := cli{terminal: true, in: "n\n"}.run(h.t, h.args(line)...)
	checkEscaped(h.t, line, out, errs)
	return out + errs
}

// shows checks that each command prints the name, so that the test cannot pass by omission.
func (h hostileCLI) shows(lines ...string) {
	h.t.Helper()
	for _, line := range lines {
		if out := h.run(line) + h.run(line+" -o json"); !strings.Contains(out, "FORGED") || strings.Contains(out, `"exit_code":2`) {
			h.t.Errorf("%s does not show the name: %q", line, out)
		}
	}
}

func (h hostileCLI) streams(line string) {
	h.t.Helper()
	p := start(h.t, h.args(line)...)
	for text := ""; !strings.Contains(text, "FORGED"); {
		text = p.line(h.t)
		checkEscaped(h.t, line, text, "")
	}
	p.stop(h.t, syscall.SIGTERM)
}

func TestNamesStayText(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	node, api := server(t, dir+"/data", "raft-wal", "--log-level", "debug")
	h := hostileCLI{t, dir, api}
	for name, text := range map[string]string{
		"admin.key": must(t, "key", "create", "admin", "--role", "admin", "--data", dir+"/data"),
		"keys.toml": "[[key]]\nname = 'web'\nroles = ['client']\nusers = ['b']",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	worker := start(t, h.args("work --worker-name ODD --lanes served:1 --stream -- sh -c cat;false")...)
	expect(t, exitJobFailed, h.args("enqueue ODD ODD --user ODD --label a=ODD --affinity ODD --queue served --max-attempts 1 --wait")...)
	for _, line := range []string{
		"limit set site --per key --max-running 1", "enqueue ODD --user ODD --limit site:k --coordinator db",
		"key create web --role client --user b --description ODD",
	} {
		must(t, h.args(line)...)
	}
	if out := must(t, h.args("job logs 1")...); out != hostile {
		t.Errorf("a job's output in a pipe: %q", out)
	}
	h.shows("job list", "job get 1", "job wait 1", "job why 1", "job attempts 1", "job failures", "worker list", "top", "queue users default",
		"queue order default", "user set ODD --weight 2", "user list", "cluster usage", "limit pause site --user ODD --key k", "limit get site",
		"limit delete site --user ODD --key k", "key list", "key get web", "key apply DIR/keys.toml --dry-run", "log tail -n 1000",
		"schedule put odd --spec @yearly --kind ODD --user ODD --label a=ODD", "schedule get odd", "schedule get odd -o toml",
		"schedule set odd --kind ODDER")
	h.streams("events --after 0")
	h.streams("events --after 0 -o json")
	for index := range 40 {
		h.run("log explain " + strconv.Itoa(index))
	}
	lines := []string{"audit", "auth", "key whoami", "worker drain ODD", "job cancel --all-matching --user ODD"}
	for _, c := range printed {
		lines = append(lines, c.args)
	}
	for _, command := range leaves(newRoot(newApp(nil, io.Discard, io.Discard, nil))) {
		lines = append(lines, command+" DIR/missing/ODD", command+" --ODD", "__complete "+command+" ODD")
	}
	for _, line := range lines {
		h.run(line)
		h.run(line + " -o json")
	}
	worker.stop(t, syscall.SIGTERM)
	node.stop(t, syscall.SIGTERM)
	checkEscaped(t, "a log", worker.err.String()+node.err.String(), "")
	h.run("trace save DIR/all --data DIR/data")
	h.shows("trace events DIR/all", "simulate DIR/all --order 5")
}
