package main

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/config"
)

// pipe returns a path like that of a shell's process substitution.
func pipe(t *testing.T, text string) string {
	t.Helper()
	read, write, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = read.Close() })
	go func() {
		_, _ = write.WriteString(text) // the reader may stop early
		_ = write.Close()
	}()
	return fmt.Sprintf("/dev/fd/%d", read.Fd())
}

func TestEndlessInputIsRefused(t *testing.T) {
	t.Parallel()
	zeros, err := os.Open("/dev/zero")
	if err != nil {
		t.Fatal(err)
	}
	defer zeros.Close()
	huge := file(t, "huge", "")
	if err := os.Truncate(huge, 3<<30); err != nil {
		t.Fatal(err)
	}
	for want, lines := range map[string][]string{
		"larger than 1 MiB":   {"config validate FILE", "job list --config FILE"},
		"larger than 4 MiB":   {"job list --api-key-file FILE", "job list --tls-ca FILE", "job list --tls-cert FILE", "tls show FILE"},
		"larger than 16 MiB":  {"key apply FILE", "key apply -", "enqueue k @FILE", "enqueue k -", "job retry 1 --payload @FILE", "simulate trace --changes FILE"},
		"larger than 64 MiB":  {"schedule put --yes -f FILE", "schedule put --yes -f -"},
		"neither a trace nor": {"simulate FILE", "trace verify FILE", "trace events FILE"},
		"invalid backup":      {"snapshot inspect FILE", "snapshot inspect -"},
	} {
		for _, line := range lines {
			for _, path := range []string{zeros.Name(), huge} {
				var out strings.Builder
				a := newApp(zeros, &out, &out, func(string) (string, bool) { return "", false })
				args := append(strings.Fields(strings.Replace(line, "FILE", path, 1)), "-e", huge+".sock")
				if code := a.run(t.Context(), args); code == exitOK || !strings.Contains(out.String(), want) {
					t.Errorf("%v: exit status %d: %s", args, code, &out)
				}
			}
		}
	}
	if out := must(t, "config", "show", "--config", pipe(t, "client.timeout = '17s'")); !strings.Contains(out, "17s") {
		t.Errorf("a configuration from a pipe:\n%s", out)
	}
}

func TestUnquotedExpiry(t *testing.T) {
	const noon = 2129976000000
	for date, want := range map[string]int64{
		"2037-06-30T12:00:00Z": noon, "2037-06-30 14:00:00+02:00": noon, "2037-06-30T12:00:00": noon, "2037-06-30": noon + 12*3600_000 - 1,
	} {
		var p keyPlan
		if err := p.read(nil, file(t, "keys.toml", "[[key]]\nname = 'a'\nroles = ['worker']\nexpires = "+date+" # 1\n")); err != nil {
			t.Errorf("%s: %v", date, err)
		} else if got := p.desired[0].GetKey().GetExpiresMs(); got != want {
			t.Errorf("%s: got %d, want %d", date, got, want)
		}
	}
}

// TestAnyTOMLValueAnywhere checks that no type of value causes a panic or a message about Go types.
func TestAnyTOMLValueAnywhere(t *testing.T) {
	t.Parallel()
	path := file(t, "mine.toml", "")
	for command, keys := range map[string][]string{
		"config validate":           append(config.Keys(), "node"),
		"key apply --dry-run":       {"group", "key", "key.name", "key.roles", "key.max_jobs", "key.max_bytes", "key.expires"},
		"schedule put --dry-run -f": {"group", "defaults", "schedule", "schedule.name", "schedule.spec", "schedule.start", "schedule.jitter", "schedule.labels"},
		"simulate trace --changes":  {"settings", "settings.lease", "queue", "queue.a", "queue.a.mode", "lanes", "lanes.a", "warm.a", "without_recorded"},
	} {
		for _, key := range keys {
			texts := []string{"[" + key + "]\nx = 1", "[[" + key + "]]\nx = 1", "[[" + key + ".x]]"}
			for _, value := range []string{"2037-06-30", "02:00:00", "2037-06-30T02:00:00", "2037-06-30T02:00:00Z", "[02:00:00]", "{a = 02:00:00}", "[[1]]", "1.5", "true"} {
				texts = append(texts, key+" = "+value, "[["+strings.Replace(key, ".", "]]\n", 1)+" = "+value)
			}
			for _, text := range texts {
				if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
				_, _, errs := cli{}.run(t, append(strings.Fields(command), path, "-e", path+".sock")...)
				if strings.Contains(errs, "cannot decode") || strings.Contains(errs, "cannot store") || strings.Contains(errs, "wrong type") {
					t.Errorf("%s: %q: %s", command, text, errs)
				}
			}
		}
	}
}

func TestSimulateABackup(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	_, api := server(t, filepath.Join(dir, "data"), "raft-wal")
	for range 4 {
		must(t, "enqueue", "report", "--queue", "manual", "--user", "ana", "-e", api)
	}
	backup := filepath.Join(dir, "backup")
	must(t, "snapshot", "save", backup, "-e", api)
	raw, err := os.ReadFile(backup)
	if err != nil {
		t.Fatal(err)
	}
	const changes = "worker.gpu1 = 'manual:4'\nqueue.manual.max_running = 2\nuser.ana.weight = 2"
	got := simulated(t, backup, "--changes", pipe(t, changes), "--run", "10s")
	if s := got.Simulated; s.Jobs != 4 || s.MakespanMs/1000 != 20 {
		t.Errorf("want 4 jobs in 20s: %+v", s)
	}
	if piped := simulated(t, pipe(t, string(raw)), "--changes", pipe(t, changes), "--run", "10s"); !reflect.DeepEqual(piped, got) {
		t.Errorf("from a pipe: %+v", piped)
	}
	if _, errs := expect(t, exitFailed, "simulate", pipe(t, string(raw[:len(raw)-1]))); !strings.Contains(errs, "truncated") {
		t.Error(errs)
	}
	for typo, want := range map[string]string{
		"queue.manaul.max_running = 1": `did you mean "manual"?`, "queue.Manual.paused = true": `did you mean "manual"?`,
		"worker.b = 'manul>*:1'": `did you mean "manual"?`, "queue.other.paused = true": `valid names include ["default" "manual"]`,
		"lanes.gpu1 = '*:1'": "no recorded worker", "memory.gpu = '1GiB'": `did you mean "gpu1"?`, "user.anna.weight = 1": `did you mean "ana"?`,
	} {
		status := exitOK
		if strings.Contains(typo, "paused") { // as on a cluster, only a queue that exists can be paused
			status = exitUsage
		}
		if _, errs := expect(t, status, "simulate", backup, "--run", "1s", "--changes", pipe(t, changes+"\n"+typo)); !strings.Contains(errs, want) {
			t.Errorf("%s: %s", typo, errs)
		}
	}
}
