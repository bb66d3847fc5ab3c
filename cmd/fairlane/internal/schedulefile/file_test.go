package schedulefile

import (
	"encoding/json"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/client"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const whole = `
group = "reports"

[defaults]
zone = "Europe/Berlin"
queue = "bulk"
labels = { team = "voice", tier = "1" }
misfire_grace = "20m"
max_attempts = 3

[[schedule]]
name = "nightly"
spec = "0 2 * * mon-fri"
kind = "report"
payload = { region = "north", n = 7, since = 2026-01-01, at = 2026-01-01T01:02:03.5Z, list = [1.5, true] }

[[schedule]]
name = "sweep/all"
spec = "@every 90s"
zone = "UTC"
start = 2027-01-31T09:00:00+01:00
end = 2027-02-28T09:00:00Z
jitter = "1m30s"
spread = true
misfire_grace = "unlimited"
catch_up = "all"
max_instances = 2
overlap = "queue"
min_interval = "1d12h"
coordinator = "db"
description = "all of it"
kind = "sweep"
queue = "fast"
user = "ana"
priority = -4
payload = '{"b":1, "a":2}'
memory = "512MiB"
max_attempts = 5
lease = "30s"
heartbeat = "10s"
max_run = "0s"
backoff = "500ms"
backoff_factor_percent = 150
backoff_most = "1w"
on_timeout = "fail"
exclusion_window = "2m"
[schedule.labels]
tier = "2"

[[schedule]]
name = "bytes"
spec = "@daily"
kind = "k"
payload = "plain text"
`

func TestWholeFile(t *testing.T) {
	f, err := Parse("f.toml", []byte(whole))
	if err != nil {
		t.Fatal(err)
	}
	if f.Group != "reports" || len(f.Definitions) != 3 {
		t.Fatalf("got %+v", f)
	}
	job := func(d *Definition) *fairlanev1.NewJob {
		n := d.Job()
		m := &fairlanev1.NewJob{Kind: n.Kind}
		for _, option := range n.Options {
			option(m)
		}
		switch p := n.Args.(type) {
		case json.RawMessage:
			m.Payload = &fairlanev1.NewJob_Json{Json: string(p)}
		case fairlane.Raw:
			m.Payload = &fairlanev1.NewJob_Data{Data: p}
		}
		return m
	}
	berlin, utc := f.Definitions[0], f.Definitions[1]
	if got, want := berlin.Schedule, (fairlane.Schedule{Name: "nightly", Spec: "0 2 * * mon-fri", Zone: "Europe/Berlin", MisfireGrace: 20 * time.Minute, Group: "reports"}); got != want {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
	wantJob := &fairlanev1.NewJob{Kind: "report", Queue: "bulk", Labels: map[string]string{"team": "voice", "tier": "1"},
		Payload: &fairlanev1.NewJob_Json{Json: `{"at":"2026-01-01T01:02:03.5Z","list":[1.5,true],"n":7,"region":"north","since":"2026-01-01"}`},
		Limits:  &fairlanev1.JobLimits{MaxAttempts: proto.Int32(3)}}
	if got := job(berlin); !proto.Equal(got, wantJob) {
		t.Errorf("got  %v\nwant %v", got, wantJob)
	}
	start := time.Date(2027, 1, 31, 8, 0, 0, 0, time.UTC)
	got, want := utc.Schedule, fairlane.Schedule{
		Name: "sweep/all", Spec: "@every 90s", Zone: "UTC", Jitter: 90 * time.Second, Spread: true, MisfireGrace: fairlane.Unlimited, CatchUp: fairlane.CatchUpAll,
		MaxInstances: 2, Overlap: fairlane.OverlapQueue, MinInterval: 36 * time.Hour, Coordinator: "db", Group: "reports", Description: "all of it",
	}
	if !got.Start.Equal(start) || !got.End.Equal(time.Date(2027, 2, 28, 9, 0, 0, 0, time.UTC)) {
		t.Errorf("from %v to %v", got.Start, got.End)
	}
	got.Start, got.End = time.Time{}, time.Time{}
	if got != want {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
	wantJob = &fairlanev1.NewJob{Kind: "sweep", Queue: "fast", User: "ana", Priority: -4, MemoryBytes: 512 << 20,
		Labels: map[string]string{"team": "voice", "tier": "2"}, Payload: &fairlanev1.NewJob_Json{Json: `{"b":1, "a":2}`}, Limits: &fairlanev1.JobLimits{
			MaxAttempts: proto.Int32(5), LeaseMs: proto.Int64(30_000), HeartbeatMs: proto.Int64(10_000), MaxRunMs: proto.Int64(0), BackoffFirstMs: proto.Int64(500),
			BackoffFactorPercent: proto.Int32(150), BackoffMostMs: proto.Int64(7 * 24 * 3_600_000), OnTimeout: fairlanev1.OnTimeout_ON_TIMEOUT_FAIL.Enum(),
			ExclusionWindowMs: proto.Int64(120_000)}}
	if got := job(utc); !proto.Equal(got, wantJob) {
		t.Errorf("got  %v\nwant %v", got, wantJob)
	}
	if got := job(f.Definitions[2]); string(got.GetData()) != "plain text" {
		t.Errorf("got %v", got)
	}
}

// TestPayloadForms: the form that a schedule has replaces the one of the defaults, whichever it is.
func TestPayloadForms(t *testing.T) {
	for _, usual := range []string{"payload = 1", "payload_json = ' 2'", "payload_base64 = 'Mw=='"} {
		for own, want := range map[string]any{"payload = 1": json.RawMessage("1"), "payload_json = ' 2'": exactJSON(" 2"), "payload_base64 = 'Mw=='": fairlane.Raw("3")} {
			f, err := Parse("f.toml", []byte("[defaults]\n"+usual+"\n[[schedule]]\nname='n'\nspec='@daily'\nkind='k'\n"+own))
			if err != nil || !reflect.DeepEqual(f.Definitions[0].payload, want) {
				t.Errorf("%s, %s: %v", usual, own, err)
			}
		}
	}
}

// TestProblems: each has its line and column and says what would be right.
func TestProblems(t *testing.T) {
	const head = "[[schedule]]\nname = 'n'\nspec = '@daily'\nkind = 'k'\n"
	for text, want := range map[string]string{
		"a = [":                                      "f.toml:1:6: expected character ]",
		"a = 1\na = 2":                               "f.toml:",
		head + "x":                                   "f.toml:5:2: expected = after a key, but the document ends there",
		"grup = 'x'":                                 `f.toml:1:1: unknown key "grup"; did you mean "group"?`,
		"nonsense = 1":                               `f.toml:1:1: unknown key "nonsense"; valid keys: group, defaults, schedule`,
		"zone = 'UTC'":                               `f.toml:1:1: unknown key "zone"; it belongs in [defaults] or in a [[schedule]] table`,
		"group = 1":                                  `f.toml:1:1: group = 1: expected a quoted string`,
		"group = ''":                                 `f.toml:1:1: group = "": expected a name; omit the key for no group`,
		"schedule = 1":                               `f.toml:1:1: schedule = 1: expected [[schedule]] tables`,
		"schedule=[1]":                               `f.toml:1:1: schedule number 1 is 1: expected a table`,
		"defaults = 1":                               `f.toml:1:1: defaults = 1: expected a [defaults] table`,
		"\n[schedule]\nname='n'":                     "f.toml:2:2: schedule must be an array of tables: start each schedule with [[schedule]], in double brackets",
		head + "misfire_grce = '1m'":                 `f.toml:5:1: unknown key "misfire_grce"; did you mean "misfire_grace"?`,
		head + "group = 'g'":                         `f.toml:5:1: unknown key "group"; set group at the top of the file, where it applies to all schedules`,
		head + "frobnicate = 1":                      `f.toml:5:1: unknown key "frobnicate"; valid keys: name, spec, zone, start,`,
		head + "[schedule.limits]\nlease='3s'":       `f.toml:5:2: unknown key "limits"; valid keys: name, spec,`,
		head + "zone = 1":                            `f.toml:5:1: zone = 1: expected a quoted string`,
		head + "end = 1969-01-01T00:00:00Z":          `f.toml:5:1: end = 1969-01-01T00:00:00Z: expected a time such as`,
		head + "jitter = 90":                         `f.toml:5:1: jitter = 90: expected a quoted duration, such as "90s", "10m", "1h30m" or "2d"`,
		head + "jitter = '90'":                       `f.toml:5:1: jitter = "90": expected a duration such as`,
		head + "jitter = ''":                         `f.toml:5:1: jitter = "": expected a duration such as`,
		head + "jitter = '-1s'":                      `f.toml:5:1: jitter = "-1s": expected a duration such as`,
		head + "jitter = '1500us'":                   `f.toml:5:1: jitter = "1500us": expected a whole number of milliseconds`,
		head + "spread = 'yes'":                      `f.toml:5:1: spread = "yes": expected true or false`,
		head + "misfire_grace = 'none'":              `f.toml:5:1: misfire_grace = "none": expected a duration such as 90s, 10m, 1h30m or 2d; or "unlimited"`,
		head + "misfire_grace = '0s'":                `f.toml:5:1: misfire_grace = "0s": expected at least "1ms", or "unlimited"; omit it to use the default, the longer of one minute and one period`,
		head + "catch_up = 'none'":                   `f.toml:5:1: catch_up = "none": expected "latest", "all" or "skip"`,
		head + "max_instances = 0":                   `f.toml:5:1: max_instances = 0: expected a number from 1 to 1000`,
		head + "max_instances = 1.5":                 `f.toml:5:1: max_instances = 1.5: expected an integer`,
		head + "overlap = true":                      `f.toml:5:1: overlap = true: expected "skip" or "queue"`,
		head + "priority = 3000000000":               `f.toml:5:1: priority = 3000000000: expected an integer`,
		head + "payload = { x = inf }":               `f.toml:5:1: payload = {...}: JSON cannot represent inf or nan`,
		head + "payload_json = 'x'":                  `f.toml:5:1: payload_json = "x": expected valid JSON in a quoted string`,
		head + "payload_base64 = '!'":                `f.toml:5:1: payload_base64 = "!": expected base64 in a quoted string`,
		head + "payload = 1\npayload_json = '1'":     `f.toml:6:1: payload_json: only one of payload, payload_json and payload_base64 can be set`,
		"[defaults]\npayload = 1\npayload_base64=''": `f.toml:3:1: payload_base64: only one of payload, payload_json and payload_base64 can be set`,
		head + "memory = '5MB'":                      `f.toml:5:1: memory = "5MB": expected a whole number of B, KiB, MiB or GiB, such as 512MiB; write 5MiB`,
		head + "labels = ['a']":                      `f.toml:5:1: labels = [...]: expected a table of strings, such as { team = "voice" }`,
		head + "labels = { a = 1 }":                  `f.toml:5:1: labels = {...}: expected a table of strings,`,
		head + "max_attempts = '3'":                  `f.toml:5:1: max_attempts = "3": expected an integer`,
		head + "lease = 30":                          `f.toml:5:1: lease = 30: expected a quoted duration,`,
		head + "on_timeout = 'never'":                `f.toml:5:1: on_timeout = "never": expected "retry" or "fail"`,
		head + "\n" + head:                           "f.toml:7:1: schedule n is already defined on line 2",
		"[defaults]\nname = 'n'":                     "f.toml:2:1: name cannot be set in [defaults]; each schedule needs its own name",
		"[defaults]\nzone = 5\n" + head:              "f.toml:2:1: zone = 5: expected a quoted string",
		"[[schedule]]\nspec='@daily'\nkind='k'":      "f.toml:1:3: schedule number 1: name is missing",
		"[[schedule]]\nname = 5":                     "f.toml:2:1: name = 5: expected a quoted string",
		"[[schedule]]\nname = 'n'\nkind = 'k'":       `f.toml:1:3: schedule n: spec is missing: specify when the schedule fires, for example "0 2 * * mon-fri", "@daily" or "@every 90s"`,
		"[[schedule]]\nname = 'n'\nspec = '@daily'":  `f.toml:1:3: schedule n: kind is missing: specify the kind of job to enqueue`,
	} {
		f, err := Parse("f.toml", []byte(text))
		if err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%q:\ngot  %v %+v\nwant %s", text, err, f, want)
		}
	}
}

// TestAllProblemsAtOnce, in the order of the file; not more than can be read.
func TestAllProblemsAtOnce(t *testing.T) {
	_, err := Parse("f.toml", []byte("[[schedule]]\nname = 'n'\njitter = 1\nspec = 2\n[defaults]\nqueue = 3\n"))
	want := `f.toml:3:1: jitter = 1: expected a quoted duration, such as "90s", "10m", "1h30m" or "2d"
f.toml:4:1: spec = 2: expected a quoted string
f.toml:6:1: queue = 3: expected a quoted string`
	if err == nil || err.Error() != want {
		t.Errorf("got\n%v\nwant\n%s", err, want)
	}
	_, err = Parse("f.toml", []byte(strings.Repeat("[[schedule]]\nspec='@daily'\nkind='k'\n", 30)))
	if got := strings.Split(err.Error(), "\n"); len(got) != 21 || got[20] != "and 10 more" || got[19] != "f.toml:58:3: schedule number 20: name is missing" {
		t.Errorf("got %d lines: %s", len(got), got[len(got)-2:])
	}
}

// TestPlaces: of tables, of keys in them, of dotted keys, and not of what only looks like them.
func TestPlaces(t *testing.T) {
	p := findPlaces([]byte("group = 'x'\ndefaults.zone = 'y'\n[[schedule]]\ndescription = '''\n[[schedule]]\nname = 'no'\n'''\n  name = 'n'\n" +
		"[schedule.payload]\nx = 1\n[[schedule]]\n\"name\" = 'm'\n[[schedule.payload]]\ny = 1\n"))
	for path, want := range map[string]place{
		"group": {1, 1}, "defaults": {2, 1}, "defaults.zone": {2, 1}, "schedule": {3, 3}, "schedule.0": {3, 3}, "schedule.0.description": {4, 1},
		"schedule.0.name": {8, 3}, "schedule.0.payload": {9, 2}, "schedule.0.payload.x": {10, 1}, "schedule.1": {11, 3}, "schedule.1.name": {12, 1},
		"schedule.1.nothing": {11, 3}, "schedule.1.payload": {13, 3}, "nothing": {},
	} {
		if got := p.of(path); got != want {
			t.Errorf("%s is at %v, want %v", path, got, want)
		}
	}
}

func TestFieldKey(t *testing.T) {
	known := map[string]bool{"name": true, "group": true}
	for _, f := range Fields {
		known[f.Key] = true
	}
	for _, field := range []string{
		"schedule.name", "spec", "zone", "schedule.start_ms", "end_ms", "jitter_ms", "spread", "misfire_grace_ms", "catch_up", "max_instances", "overlap", "min_interval_ms",
		"group", "description", "job.kind", "schedule.job.queue", "job.user", "job.priority", "job.payload", "schedule.job.json", "job.data", "job.memory_bytes",
		"job.coordinator", "job.labels", "job.limits.lease_ms", "job.limits.heartbeat_ms", "job.limits.max_attempts", "job.limits.backoff_first_ms",
		"job.limits.backoff_factor_percent", "job.limits.backoff_most_ms", "job.limits.on_timeout", "schedule.job.limits.max_run_ms", "job.limits.exclusion_window_ms",
	} {
		if key := FieldKey(field); !known[key] {
			t.Errorf("%s became %s", field, key)
		}
	}
	if FieldKey("job.limits.backoff_first_ms") != "backoff" || FieldKey("schedule.job.json") != "payload" {
		t.Error("renamed fields")
	}
}

func TestRead(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s.toml")
	if _, err := Read(path); err == nil || !strings.HasPrefix(err.Error(), path+": ") {
		t.Errorf("got %v", err)
	}
	if err := os.WriteFile(path, []byte("group = 'g'\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if f, err := Read(path); err != nil || f.Group != "g" || len(f.Definitions) != 0 || f.Path != path {
		t.Errorf("got %+v, %v", f, err)
	}
}

func TestErrorHasItsPlace(t *testing.T) {
	f, err := Parse("f.toml", []byte(whole))
	if err != nil {
		t.Fatal(err)
	}
	for key, want := range map[string]string{"spec": "f.toml:19:1: schedule sweep/all: no", "group": "f.toml:17:3: schedule sweep/all: no"} {
		if got := f.Definitions[1].Error(key, "no").Error(); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	if got := New("n").Error("spec", "no").Error(); got != "schedule n: no" {
		t.Errorf("got %s", got)
	}
}

// TestOtherFormats: who brings YAML or JSON is told which format it is, instead of where TOML's grammar ends.
func TestOtherFormats(t *testing.T) {
	for text, other := range map[string]bool{
		"group: billing\nschedule:\n  - name: x\n":        true,
		"# mine\n\n---\nschedule: []\n":                   true,
		"- name: x\n":                                     true,
		"{\"group\": \"x\"}":                              true,
		"\"group\": x":                                    true,
		"group = \n":                                      false,
		"[[schedule]\n":                                   false,
		"[[schedule]]\nname = 'a'\nspec: '@daily'\n":      false,
		"group = 'a'\n[[schedule]]\npayload = { a: 1 }\n": false,
	} {
		_, err := Parse("f", []byte(text))
		if err == nil || strings.Contains(err.Error(), "must be TOML") != other {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func TestCrontabIsRecognized(t *testing.T) {
	for _, text := range []string{"# m h dom mon dow\nPATH=/bin\n\n*/5 2 * * mon backup\n", "@daily /bin/backup"} {
		if _, err := Parse("mine", []byte(text)); err == nil || !strings.Contains(err.Error(), "looks like a crontab") {
			t.Errorf("%q: %v", text, err)
		}
	}
}
