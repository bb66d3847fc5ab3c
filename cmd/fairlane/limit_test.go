package main

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
)

// startFlow starts a node that requires keys, with the client web and the worker hand.
func startFlow(t *testing.T) keyring {
	k := startTenants(t)
	k.make("root", "hand", "--role", "worker")
	return k
}

func TestLimitUsageErrors(t *testing.T) {
	endpoint := (&fakeNode{}).start(t)
	for line, want := range map[string]string{
		"limit set a --rate 500":               `--rate "500": the period is missing`,
		"limit set a --cost-rate 5/0s":         `--cost-rate "5/0s": the period must be`,
		"limit set a --per tenant":             "expected cluster, user or key",
		"limit set a --key k --max-running 1":  "--key requires --user",
		"limit set a --user ana --max-cost 10": "--max-cost applies to the whole limit",
		"limit pause a --user ana --key=":      "--key is empty",
		"limit pause a --for 0":                "omit --for",
		"limit get a -n 0":                     "expected 1 to 1000",
		"limit delete a":                       "--yes",
		"work --warm 9 -- true":                "expected 1 to 8",
	} {
		code, _, errs := cli{env: map[string]string{"FAIRLANE_ENDPOINTS": endpoint}}.run(t, words(line)...)
		if code != exitUsage || !strings.Contains(errs, want) {
			t.Errorf("%s: exit status %d, want %q in: %s", line, code, want, errs)
		}
	}
}

func TestLimitCommands(t *testing.T) {
	t.Parallel()
	k := startFlow(t)
	k.as("web", exitFailed, words("limit set llm --max-running 1")...)
	k.says("ops", exitOK, words("limit set llm --max-running 50 --rate 6/30d --cost-rate 60000/300d --max-pause 1m --queue chat"),
		"per cluster max_running 50 rate 6/720h", "cost_rate 60000/7200h", "max_pause 1m max_cost no limit queues chat")
	k.says("ops", exitFailed, words("limit set llm --max-running -1"), "max_running")
	k.says("ops", exitFailed, words("limit get lmm"), "UNKNOWN_LIMIT", "Did you mean llm?")
	k.says("web", exitFailed, words("enqueue k --user ana --limit llm"), "queue")
	k.says("ops", exitOK, words("limit set llm --queue="), "max_running 50", "queues all")

	for range 2 {
		k.as("web", exitOK, words("enqueue k --user ana --limit llm --cost 25000")...)
	}
	k.work("hand", "--", "true")
	k.await("running 0 of 50 pending 1", "limit", "get", "llm")
	k.says("ops", exitOK, words("limit get llm"), "state rate limited, opens in ", "starts left 0 of 1 cost left -15000 of 10000",
		"total starts 1 total cost 25000", "USER PENDING RUNNING ana 1 0")
	k.says("web", exitOK, words("job why 2"), "Blocked by:", "llm")
	k.says("ops", exitOK, words("top"), "llm cluster 1 0 50 6/720h")
	k.says("ops", exitFailed, words("limit delete llm --yes"), "LIMIT_IN_USE")

	k.says("ops", exitOK, words("limit pause llm"), "paused llm until it is resumed")
	k.says("ops", exitOK, words("limit list"), "paused until resumed (by ops)")
	k.says("ops", exitOK, words("limit resume llm --forgive-debt"), "resumed llm")
	k.says("ops", exitOK, words("limit get llm"), "cost left 0 of 10000")
	k.says("ops", exitOK, words("limit set llm --rate 0 --cost-rate 0"), "rate no limit cost_rate no limit")
	k.as("web", exitOK, words("job wait 2")...)
	k.says("ops", exitOK, words("limit delete llm --yes"), "deleted limit llm")
}

func TestLimitPerKey(t *testing.T) {
	t.Parallel()
	k := startFlow(t)
	const key, shown = "a,b\u202e", `a,b\u202e` // the last character reverses text in a terminal
	target := " --user ana --key " + key
	k.says("ops", exitOK, words("limit set site --per key --max-running 2"), "per key", "max_keys 100000")
	k.says("ops", exitOK, words("limit set site --rate 10/s"+target), "limit site:"+shown+" for ana max_running inherited rate 10/1s")
	k.says("ops", exitOK, words("limit pause site --for 1h"+target), "paused site:"+shown+" for ana for 1h")
	k.as("web", exitOK, "enqueue", "k", "--user", "ana", "--limit", "site:"+key, "--limit", "")
	k.says("ops", exitOK, words("limit get site"), "state open", "ana "+shown+" 1 0 of 2 1 of 1 - paused, opens in ", "ana "+shown+" inherited 10/1s")
	k.says("web", exitOK, words("job get 1"), shown)
	k.says("ops", exitOK, words("limit delete site --yes"+target), "deleted the override of limit site:")
	if text := k.says("ops", exitOK, words("limit get site")); strings.Contains(text, "OVERRIDE") {
		t.Errorf("the override is still there: %s", text)
	}

	k.as("ops", exitOK, words("limit set llm")...)
	k.says("ops", exitOK, words("queue set chat --limit llm"), "limited_by llm")
	k.says("ops", exitOK, words("queue set chat --max-running 1"), "limited_by llm")
	if text := k.says("ops", exitOK, words("queue set chat --limit=")); strings.Contains(text, "limited_by") {
		t.Errorf("the queue still has limits: %s", text)
	}

	// A single string is one entry, and the order of entries is not a change.
	schedule := "[[schedule]]\nname = \"s\"\nspec = \"@daily\"\nkind = \"k\"\nlimited_by = "
	k.as("ops", exitOK, "schedule", "put", "--yes", "-f", file(t, "s.toml", schedule+`"site:a,b"`))
	k.says("ops", exitOK, words("schedule get s -o toml"), `limited_by = ["site:a,b"]`)
	both := file(t, "s.toml", schedule+`["site:a,b", "llm"]`)
	k.says("ops", exitDiffers, []string{"schedule", "put", "--dry-run", "--exit-code", "-f", both}, "limited_by: site:a,b -> ", "llm")
	k.as("ops", exitOK, "schedule", "put", "--yes", "-f", both)
	k.as("ops", exitOK, "schedule", "put", "--dry-run", "--exit-code", "-f", both)
	k.as("ops", exitOK, words("schedule set s --cost 5")...)
	k.says("ops", exitOK, words("schedule get s -o toml"), `limited_by = ["llm", "site:a,b"] cost = 5`)
	k.as("ops", exitOK, words("schedule set s --limit=")...)
	k.as("ops", exitOK, words("limit delete llm --yes")...) // the schedule no longer names it
}

func TestSharesAndAffinitiesAreShown(t *testing.T) {
	t.Parallel()
	k := startFlow(t)
	k.says("ops", exitFailed, words("user set ana --weight 1001"), "1 to 1000")
	k.says("ops", exitOK, words("user set ana --weight 3"), "weight 3")
	k.says("ops", exitOK, words("user list"), "cluster default 3")
	k.as("ops", exitOK, words("queue set images --mode share")...)
	for _, user := range words("ana ana ben") {
		k.as("web", exitOK, "enqueue", "draw", "--queue", "images", "--user", user, "--affinity", "sd\x1bxl")
	}
	k.says("ops", exitOK, words("queue users images"), "ana 3 75.0%", "ben 1 25.0%")
	var joined struct{ Users, Shares []any }
	out, _ := k.as("ops", exitOK, words("queue users images -o json")...)
	if err := json.Unmarshal([]byte(out), &joined); err != nil || len(joined.Users) != 2 || len(joined.Shares) != 2 {
		t.Errorf("%v: %s", err, out)
	}
	k.says("ops", exitOK, words("queue order images"), "WAIT 1 1 draw", " ~2 ", "~ marks an estimated position")
	k.says("ops", exitOK, words("queue users *"), "default_mode is share")
	k.as("root", exitOK, words("cluster settings set default_mode=share")...)
	k.says("ops", exitOK, words("queue users *"), "ana 3 75.0%")

	k.work("hand", "--warm", "2", "--", "true")
	k.await(`1/2 sd\x1bxl`, "worker", "list")
}

// The payload of each job is a script.
func TestWorkReport(t *testing.T) {
	t.Parallel()
	k := startFlow(t)
	k.as("ops", exitOK, words("limit set llm --cost-rate 60000/300d")...)
	worker := k.work("hand", "--", "sh")
	run := func(code int, script string, want ...string) string {
		t.Helper()
		return k.says("web", code, append(words("enqueue k --user ana --limit llm --cost 400 --affinity m --max-attempts 1 --wait --raw"), script), want...)
	}
	spent := func(total string) { k.says("ops", exitOK, words("limit get llm"), "total cost "+total) }

	out := run(exitOK, `echo cost=10 >>"$FAIRLANE_REPORT"; printf %s "$FAIRLANE_COST/$FAIRLANE_AFFINITY $FAIRLANE_REPORT"`, "result 400/m /")
	if _, err := os.Stat(filepath.Dir(out[strings.LastIndex(out, " ")+1:])); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the report's directory was not removed: %v", err)
	}
	run(exitJobFailed, `echo cost=20 >>"$FAIRLANE_REPORT"; exit 3`)
	spent("30")
	run(exitOK, `echo cost=lots >>"$FAIRLANE_REPORT"; printf kept`, "result kept")
	run(exitJobFailed, `echo cost=lots >>"$FAIRLANE_REPORT"; exit 100`, "invalid FAIRLANE_REPORT (line 1", "exit status 100")
	spent("830")
	eventually(t, "the worker logs the invalid report", func() bool { return strings.Count(worker.err.String(), "invalid FAIRLANE_REPORT;") == 2 })

	cancelled, _ := k.as("web", exitOK, append(words("enqueue k --user ana --limit llm --cost 400 --raw"), `echo cost=7 >>"$FAIRLANE_REPORT"; echo reported >&2; sleep 600`)...)
	eventually(t, "the command reports", func() bool { return strings.Contains(worker.err.String(), "reported\n") })
	k.as("web", exitOK, words("job cancel "+cancelled)...)
	k.await("total cost 837", "limit", "get", "llm")

	for _, status := range words("0 100") {
		id, _ := k.as("web", exitOK, append(words("enqueue k --user ana --limit llm --max-attempts 1 --raw"),
			`[ "$FAIRLANE_ATTEMPT" = 2 ] && exit; printf 'rate_limited=llm\nretry_after=3000\n' >>"$FAIRLANE_REPORT"; exit `+status)...)
		k.await("state paused, opens in ", "limit", "get", "llm")
		k.says("web", exitOK, words("job get "+id), "state pending attempt 1 (0 of 1 counted")
		k.as("ops", exitOK, words("limit resume llm")...)
		k.as("web", exitOK, words("job wait "+id)...)
	}

	// The report does not outlive a worker that is killed.
	k.as("web", exitOK, append(words("enqueue k --user ana --raw"), `echo "<$FAIRLANE_REPORT>" >&2; sleep 600`)...)
	var path []string
	eventually(t, "the command runs", func() bool {
		path = regexp.MustCompile(`<(/.*)>`).FindStringSubmatch(worker.err.String())
		return path != nil
	})
	worker.stop(t, syscall.SIGKILL)
	eventually(t, "the report is removed", func() bool {
		_, err := os.Stat(filepath.Dir(path[1]))
		return errors.Is(err, fs.ErrNotExist)
	})
}

func TestWorkWithoutTemporaryFiles(t *testing.T) {
	k := startFlow(t)
	key := file(t, "key", k.keys["hand"])
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "missing"))
	worker := start(t, "work", "-e", k.api, "--api-key-file", key, "--", "sh", "-c", `echo cost=1 >>"$FAIRLANE_REPORT" && printf ran`)
	k.says("web", exitOK, words("enqueue k --user ana --max-attempts 1 --wait"), "result ran")
	eventually(t, "the worker warns", func() bool { return strings.Contains(worker.err.String(), "set TMPDIR to a writable directory") })
}
