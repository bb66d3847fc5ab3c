package main

import (
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"
)

// TestForeignFlags runs each command line again with the flags that its message suggests.
func TestForeignFlags(t *testing.T) {
	t.Parallel()
	k := withAdmin(t)
	for _, c := range []struct {
		command, flags, want string
		code                 int
	}{
		{"work", "--queue mail --concurrency 4 --burst", "--lanes mail:4 --exit-when-idle 0", exitUsage},
		{"work", "-Q high,low -c4 -n w1 -b", "--lanes 'high>low:4' --worker-name w1 --exit-when-idle 0", exitUsage},
		{"work", "-q high,2 -q low -b", "--lanes 'high>low:5' --exit-when-idle 0", exitUsage},
		{"work", "--concurrency=2 -b", "--lanes 'manual>*:2' --exit-when-idle 0", exitUsage},
		{"work --exit-when-idle 0", "-c 3", "--lanes 'manual>*:3'", exitUsage},
		{"enqueue k", "-q mail --countdown 90 --retries 2", "--queue mail --delay 90s --max-attempts 3", exitUsage},
		{"enqueue k", "--eta 2099-01-01T00:00:00Z --time-limit 5m --ttl=60 --attempts 2", "--at 2099-01-01T00:00:00Z --max-run 5m --start-within 60s --max-attempts 2", exitUsage},
		{"enqueue k", "--timeout 5m", "--max-run 5m0s", exitOK},
		{"queue set q", "--timeout 5m", "--max-run 5m0s", exitOK},
		{"schedule put s --spec @daily --kind k", "--timeout 5m", "--max-run 5m0s", exitOK},
	} {
		run := func(code int, flags string) string {
			args := words(c.command + " " + strings.ReplaceAll(flags, "'", ""))
			if args[0] == "work" {
				return k.workOnce(code, args)
			}
			_, errs := k.as("root", code, args...)
			return errs
		}
		if errs := run(c.code, c.flags); !strings.Contains(errs, "use: "+c.want+"\n") {
			t.Errorf("%s %s does not suggest %s: %s", c.command, c.flags, c.want, errs)
		}
		if errs := run(exitOK, c.want); strings.Contains(errs, "use: ") {
			t.Errorf("%s %s: %s", c.command, c.want, errs)
		}
	}
	env := map[string]string{"FAIRLANE_API_KEY": k.keys["root"], "FAIRLANE_TIMEOUT": "5m"}
	if code, _, errs := (cli{env: env}).run(t, "enqueue", "k", "-e", k.api); code != exitOK || errs != "" {
		t.Errorf("FAIRLANE_TIMEOUT: exit code %d, stderr %q", code, errs)
	}
}

// workOnce runs a worker that exits by itself, and returns its stderr.
func (k keyring) workOnce(code int, args []string) string {
	k.t.Helper()
	worker := k.work("root", append(args[1:], "--", "true")...)
	if got := worker.wait(k.t); got != code {
		k.t.Errorf("%v: exit code %d, want %d: %s", args, got, code, worker.err)
	}
	return worker.err.String()
}

func TestUnreadPayload(t *testing.T) {
	t.Parallel()
	_, api := server(t, t.TempDir(), "raft-wal")
	const warning = "add a dash: fairlane enqueue k -\n"
	for _, c := range []struct {
		script, want string
		linuxOnly    bool
	}{
		{script: `"$0" enqueue k <"$1"`, want: warning},
		{script: `"$0" enqueue k -o json <"$1"`, want: warning},
		{script: `cat "$1" | "$0" enqueue k`, want: warning, linuxOnly: true},
		{script: `"$0" job get "$(echo '{"a":1}' | "$0" enqueue k -)"`, want: `{"a":1}`},
		{script: `cat "$1" | "$0" enqueue k '{}'`},
		{script: `"$0" enqueue k </dev/null`},
		{script: `while read -r x; do "$0" enqueue k >/dev/null; echo "$x"; done <"$1"`, want: "one\ntwo\n"},
		{script: `cat "$1" | while read -r x; do "$0" enqueue k >/dev/null; echo "$x"; done`, want: "one\ntwo\n", linuxOnly: true},
	} {
		if c.linuxOnly && runtime.GOOS != "linux" {
			continue
		}
		shell := exec.CommandContext(t.Context(), "sh", "-c", c.script+"; exit $?", os.Args[0], file(t, "lines", "one\ntwo\n"))
		shell.Env = append(os.Environ(), beMain+"=1", "FAIRLANE_ENDPOINTS="+api)
		out, err := shell.CombinedOutput()
		if text := string(out); err != nil || !strings.Contains(text, c.want) || strings.Contains(text, warning) != (c.want == warning) {
			t.Errorf("%s: %v, want %q: %s", c.script, err, c.want, out)
		}
	}
}
