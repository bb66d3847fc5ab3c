package main

import (
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Both names of max_backoff store the same limit wherever users write them. The programs of
// TestEveryOption check the same for Python and TypeScript.
func TestBothNamesOfMaxBackoff(t *testing.T) {
	t.Parallel()
	w := startOptionWorld(t)
	job := func(out string) *v1.JobLimits {
		id, _ := strconv.ParseUint(strings.TrimSpace(out), 10, 64)
		return callOK(t, w.jobs.Get, &v1.GetRequest{Id: id}).GetJob().GetLimits()
	}
	schedule := func(string) *v1.JobLimits {
		return callOK(t, w.schedules.GetSchedule, &v1.GetScheduleRequest{Name: "s"}).GetStatus().GetSchedule().GetJob().GetLimits()
	}
	queue := func(string) *v1.JobLimits {
		return callOK(t, w.queues.GetQueue, &v1.GetQueueRequest{Name: "q"}).GetQueue().GetSettings().GetLimits()
	}
	cluster := func(string) *v1.JobLimits {
		return callOK(t, w.cluster.GetSettings, &v1.GetSettingsRequest{}).GetSettings().GetLimits()
	}
	for _, c := range []struct {
		key, command string
		stored       func(out string) *v1.JobLimits
	}{
		{"web", "enqueue kind", job},
		{"ops", "schedule put s --spec @daily --kind kind", schedule},
		{"ops", "schedule set s", schedule},
		{"ops", "queue set q", queue},
		{"root", "cluster settings set", cluster},
	} {
		for flags, want := range map[string]int64{"--max-backoff 1d": 86_400_000, "--backoff-most 2d": 172_800_000, "--backoff-most 90s --max-backoff 1m30s": 90_000} {
			out, _ := w.as(c.key, exitOK, strings.Fields(c.command+" "+flags)...)
			if got := c.stored(out).GetBackoffMostMs(); got != want {
				t.Errorf("%s %s stored %d ms, want %d", c.command, flags, got, want)
			}
		}
		for _, flags := range []string{"--max-backoff 1m --backoff-most 2m", "--backoff-most 2m --max-backoff 1m"} {
			if _, errs := w.as(c.key, exitUsage, strings.Fields(c.command+" "+flags)...); !strings.Contains(errs, "use only --max-backoff") {
				t.Errorf("%s %s: %s", c.command, flags, errs)
			}
		}
	}
	for setting, want := range map[string]int64{"max_backoff=3s": 3000, "backoff_most=4s": 4000, "backoff_most_ms=5000": 5000} {
		w.as("root", exitOK, "cluster", "settings", "set", setting)
		if got := cluster("").GetBackoffMostMs(); got != want {
			t.Errorf("cluster settings set %s stored %d ms", setting, got)
		}
	}

	put := func(want int, defaults, own string) (errs string) {
		text := "[defaults]\n" + defaults + "\n[[schedule]]\nname = 's'\nspec = '@daily'\nkind = 'kind'\n" + own
		_, errs = w.as("ops", want, "schedule", "put", "--yes", "-f", file(t, "schedules.toml", text))
		return errs
	}
	for i, c := range [][2]string{
		{"backoff_most = '1s'", ""},
		{"backoff_most = '1h'", "max_backoff = '2s'"},
		{"max_backoff = '1h'", "backoff_most = '3s'"},
		{"", "max_backoff = '4s'\nbackoff_most = '4000ms'"},
	} {
		put(exitOK, c[0], c[1])
		if got := schedule("").GetBackoffMostMs(); got != int64(i+1)*1000 {
			t.Errorf("defaults %q and schedule %q stored %d ms", c[0], c[1], got)
		}
	}
	for own, want := range map[string]string{"max_backoff = '1s'\nbackoff_most = '2s'": "use only max_backoff", "backoff_most = 2": ":7:1: backoff_most = 2"} {
		if errs := put(exitUsage, "", own); !strings.Contains(errs, want) {
			t.Errorf("%q: got %s, want %q", own, errs, want)
		}
	}

	client, err := fairlane.Open(fairlane.Config{Endpoints: []string{w.api}, APIKey: w.keys["web"]})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	handle, err := client.Enqueue(t.Context(), "kind", nil, fairlane.Backoff(time.Second, 300, time.Hour), fairlane.MaxBackoff(time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	got := job(strconv.FormatUint(uint64(handle.ID), 10))
	if got.GetBackoffMostMs() != 60_000 || got.GetBackoffFirstMs() != 1000 || got.GetBackoffFactorPercent() != 300 {
		t.Errorf("MaxBackoff after Backoff stored %v", got)
	}
}

// The cluster accepts the example of every option in docs/options.md.
func TestOptionExamples(t *testing.T) {
	t.Parallel()
	w := startOptionWorld(t)
	page, err := os.ReadFile("../../docs/options.md")
	if err != nil {
		t.Fatal(err)
	}
	commands := map[string]string{
		"## Jobs": "web enqueue kind", "## Schedules": "ops schedule put s --spec @daily --kind kind",
		"## Queues": "ops queue set q", "## The cluster": "root cluster settings set",
	}
	example := regexp.MustCompile("\\| `(--[a-z-]+)[ =]\"?([^`\"]+)\"?` \\|\n")
	requires := map[string]string{"--unique-until": "--unique a", "--debounce": "--unique b", "--max-debounce": "--unique c --debounce 1s"}
	table, _ := numberedRows(41) // the examples name a batch and a job
	w.as("web", exitOK, "enqueue", "kind", "--open", "--from", file(t, "rows.csv", table))
	var command []string
	ran := 0
	for line := range strings.Lines(string(page)) {
		if strings.HasPrefix(line, "## ") {
			command = strings.Fields(commands[strings.TrimSpace(line)])
		}
		if found := example.FindStringSubmatch(line); found != nil && len(command) > 0 {
			w.as(command[0], exitOK, slices.Concat(command[1:], []string{found[1] + "=" + found[2]}, words(requires[found[1]]))...)
			ran++
		}
	}
	if ran < 57 {
		t.Errorf("found only %d examples", ran)
	}
}
