package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/schedulefile"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

func nightly() *fairlanev1.ScheduleStatus {
	return &fairlanev1.ScheduleStatus{
		Schedule: &fairlanev1.Schedule{Name: "nightly", Spec: "0 2 * * *", Zone: "Europe/Berlin", MisfireGraceMs: proto.Int64(1_200_000), CatchUp: fairlanev1.CatchUp_CATCH_UP_ALL,
			MaxInstances: 2, MinIntervalMs: 3_600_000, EndMs: 1_800_000_000_000, Group: "reports", Description: "each night",
			Job: &fairlanev1.NewJob{Kind: "report", Queue: "bulk", User: "ana", Coordinator: "db", Payload: &fairlanev1.NewJob_Json{Json: `{"n":1}`}}},
		Revision: 4, NextMs: 1_790_000_000_000, Next: "2026-09-21T16:13:20+02:00", OffsetMs: 90_000, ChangedMs: 1_780_000_000_000, Instances: 1, Waiting: 3,
		Totals:      &fairlanev1.ScheduleTotals{Fired: 20, Missed: 1, Skipped: 2, Coalesced: 3, Triggered: 4, Backfilled: 5, LastLateMs: 12, MostLateMs: 61_000, MeanLateMs: 20},
		LastStartMs: 1_789_000_000_000, LastEndMs: 1_789_000_060_000, LastJob: 12, LastState: fairlanev1.JobState_JOB_STATE_TIMED_OUT,
	}
}

func TestScheduleTables(t *testing.T) {
	f := &fakeNode{leader: "n-1"}
	f.kept = map[string]*fairlanev1.ScheduleStatus{
		"nightly": nightly(),
		"once":    {Schedule: &fairlanev1.Schedule{Name: "once", Spec: "@at 2026-01-01T00:00:00Z", Job: &fairlanev1.NewJob{Kind: "k"}}},
		"paused":  {Schedule: &fairlanev1.Schedule{Name: "paused", Spec: "@every 90s", MisfireGraceMs: proto.Int64(-1)}, Paused: true, NextMs: 5, Next: "soon"},
	}
	f.history = &fairlanev1.ListTicksResponse{
		Waiting: []*fairlanev1.WaitingTick{{FireMs: 1_790_000_000_000, Cause: "catch_up", DeadlineMs: 1_790_000_060_000}, {FireMs: 1_790_000_000_000, Cause: "backfill"}},
		Ticks: []*fairlanev1.Tick{
			{Number: 9, Result: "fired", Reason: "on_time", FirstFireMs: 1_790_000_000_000, LastFireMs: 1_790_000_000_000, Count: 1, AtMs: 1_790_000_000_012, LateMs: 12, Job: 7, Text: "fired on time"},
			{Number: 8, Result: "missed", Reason: "grace", FirstFireMs: 1_780_000_000_000, LastFireMs: 1_789_000_000_000, Count: 3, More: true, AtMs: 1_790_000_000_000, Text: "late by an hour"},
		}, NextBeforeNumber: 8,
	}
	endpoint := f.start(t)
	for args, want := range map[string]string{
		"schedule list": `SCHEDULE  SPEC                      ZONE           STATE   NEXT                       RUNNING  WAITING  LAST_START                LAST_END                  LAST_STATE  FAILED_IN_A_ROW
nightly   0 2 * * *                 Europe/Berlin  on      2026-09-21T16:13:20+02:00  1        3        2026-09-10T00:26:40.000Z  2026-09-10T00:27:40.000Z  timed_out   0
once      @at 2026-01-01T00:00:00Z  UTC            over    -                          0        0        -                         -                         -           0
paused    @every 90s                UTC            paused  soon                       0        0        -                         -                         -           0
`,
		"schedule list --limit 1 --prefix n --group reports": `SCHEDULE  SPEC       ZONE           STATE  NEXT                       RUNNING  WAITING  LAST_START                LAST_END                  LAST_STATE  FAILED_IN_A_ROW
nightly   0 2 * * *  Europe/Berlin  on     2026-09-21T16:13:20+02:00  1        3        2026-09-10T00:26:40.000Z  2026-09-10T00:27:40.000Z  timed_out   0
`,
		"schedule get nightly": `schedule       nightly
description    each night
group          reports
state          on
spec           0 2 * * *
zone           Europe/Berlin
end            2027-01-15T08:00:00.000Z
next           2026-09-21T16:13:20+02:00
offset         1m30s later
misfire grace  20m
catch up       all
instances      1 of 2
overlap        skip
waiting        3
min interval   1h
kind           report
queue          bulk
user           ana
priority       0
coordinator    db
payload        {"n":1}
last start     2026-09-10T00:26:40.000Z, job 12
last end       2026-09-10T00:27:40.000Z, timed_out
fire times     20 fired, 1 missed, 2 skipped, 3 coalesced
manual runs    4 triggered, 5 backfilled
lateness       last 12ms, mean 20ms, max 1m1s
changed        2026-05-28T20:26:40.000Z, revision 4
`,
		"schedule history nightly": `WAITING  FIRE_TIME                 CAUSE     MISSED_AFTER
1        2026-09-21T14:13:20.000Z  catch_up  2026-09-21T14:14:20.000Z
2        2026-09-21T14:13:20.000Z  backfill  -

NUMBER  AT                        RESULT  REASON   FIRE_TIMES                                                            LATE  JOB  DETAILS
9       2026-09-21T14:13:20.012Z  fired   on_time  2026-09-21T14:13:20.000Z                                              12ms  7    fired on time
8       2026-09-21T14:13:20.000Z  missed  grace    at least 3 from 2026-05-28T20:26:40.000Z to 2026-09-10T00:26:40.000Z  -     -    late by an hour
`,
		"schedule next nightly": `2027-03-27T02:30:00+01:00
2027-03-28T03:30:00+02:00  the clock is set forward from 02:00 to 03:00
`,
		"schedule next nightly --explain": `at 02:30 every day
2027-03-27T02:30:00+01:00
2027-03-28T03:30:00+02:00  the clock is set forward from 02:00 to 03:00
`,
		"coordinator list": `COORDINATOR  RUNNING  NEXT  WAITING  SCHEDULES
db           7        9     3        2
files        -        -     0        0
`,
		"coordinator get free": `coordinator  free
running      none
waiting      0
schedules    0
`,
		"coordinator get db": `coordinator  db
running      job 7 sweep of schedule sweep on w1 since 2026-09-21T14:13:20.000Z
waiting      3
schedules    2

NEXT  JOB  KIND     QUEUE    USER  SCHEDULE  FIRE_TIME
1     9    report   bulk     ana   nightly   2026-09-21T14:13:20.000Z
2     4    migrate  default  -     -         -
and 1 more

SCHEDULE  SPEC        ZONE           STATE   NEXT                       RUNNING  WAITING  LAST_START                LAST_END                  LAST_STATE  FAILED_IN_A_ROW
nightly   0 2 * * *   Europe/Berlin  on      2026-09-22T02:00:00+02:00  1        0        2026-09-21T14:13:20.000Z  2026-09-21T14:13:21.000Z  failed      0
sweep     @every 90s  UTC            paused  -                          0        0        -                         -                         -           0
`,
	} {
		code, out, errs := cli{}.run(t, append(strings.Fields(args), "-e", endpoint)...)
		if code != exitOK || out != want {
			t.Errorf("%s: exit code %d %q\n%s\nwant\n%s", args, code, errs, out, want)
		}
		code, out, errs = cli{}.run(t, append(strings.Fields(args), "-e", endpoint, "-o", "json")...)
		if code != exitOK || !json.Valid([]byte(out)) {
			t.Errorf("%s as JSON: exit code %d %q\n%s", args, code, errs, out)
		}
	}
	if _, out, errs := (cli{}).run(t, "schedule", "list", "--limit", "1", "-e", endpoint); strings.Count(out, "\n") != 2 || errs != "next page: --after nightly\n" {
		t.Errorf("one of three:\n%s", out)
	}
	if _, out, _ := (cli{}).run(t, "schedule", "get", "paused", "-e", endpoint); !strings.Contains(out, "misfire grace  unlimited\n") {
		t.Errorf("got\n%s", out)
	}
	if code, _, errs := (cli{}).run(t, "schedule", "get", "nobody", "-e", endpoint); code != exitFailed || errs != "fairlane: there is no schedule nobody (UNKNOWN_SCHEDULE FL1311)\n" { // nothing is near
		t.Errorf("exit code %d, %q", code, errs)
	}
}

func TestScheduleChanges(t *testing.T) {
	f := &fakeNode{state: fairlanev1.JobState_JOB_STATE_FAILED}
	f.ticks = 7
	endpoint := f.start(t)
	f.keep(&fairlanev1.Schedule{Name: "n"}, &fairlanev1.Schedule{Name: "m"})
	for _, c := range []struct {
		args      string
		cli       cli
		code      int
		out, errs string
	}{
		{"pause n", cli{}, 0, "paused n\n", ""},
		{"resume n", cli{}, 0, "resumed n: next 2026-09-21T14:13:20.000Z\n", ""},
		{"trigger n", cli{}, 0, "7\n", ""},
		{"trigger n --wait", cli{}, 4, "job ", ""},
		{"trigger full", cli{}, 1, "", "(MAX_INSTANCES FL1313)"},
		{"backfill n --from 2026-11-01T00:00:00Z --to 2026-11-07T00:00:00Z", cli{}, 0, "7 fire times of n will run, one at a time\n", ""},
		{"backfill n --from 48h --to 24h --dry-run", cli{}, 0, "7 fire times of n would run, from 2027-03-27T02:30:00+01:00 to ", ""},
		{"delete n", cli{in: "n\n", terminal: true}, 1, "", "delete schedule n with its history? [y/N] fairlane: nothing was deleted\n"},
		{"delete n", cli{in: "yes\n", terminal: true}, 0, "deleted n\n", ""},
		{"delete m --yes", cli{}, 0, "deleted m\n", ""},
		{"delete m --yes", cli{}, 1, "", "there is no schedule m (UNKNOWN_SCHEDULE FL1311)"},
	} {
		code, out, errs := c.cli.run(t, append(strings.Fields("schedule "+c.args), "-e", endpoint)...)
		if code != c.code || !strings.HasPrefix(out, c.out) || !strings.Contains(errs, c.errs) {
			t.Errorf("%s: exit code %d, %q %q", c.args, code, out, errs)
		}
		code, out, _ = c.cli.run(t, append(strings.Fields("schedule "+c.args), "-e", endpoint, "-o", "json")...)
		if code == 0 && !json.Valid([]byte(out)) {
			t.Errorf("%s as JSON: %s", c.args, out)
		}
	}
	fills := requestsOf[*fairlanev1.BackfillScheduleRequest](&f.fakeSchedules)
	at := time.Date(2026, 11, 1, 0, 0, 0, 0, time.UTC)
	if r := fills[1]; r.GetFromMs() != at.UnixMilli() || r.GetToMs() != at.AddDate(0, 0, 6).UnixMilli() || r.GetDryRun() || r.GetRepeat().GetNumber() == 0 {
		t.Errorf("asked %v", r)
	}
	if r := fills[4]; !r.GetDryRun() || r.GetToMs()-r.GetFromMs() != 24*3_600_000 {
		t.Errorf("asked %v", r)
	}
}

// TestNextOfASpec: the definition is asked about, and the end is told.
func TestNextOfASpec(t *testing.T) {
	f := &fakeNode{}
	f.over = true
	code, out, errs := cli{}.run(t, "schedule", "next", "--spec", "30 2 * * *", "--zone", "Europe/Berlin", "--start", "2027-03-27T00:00:00+01:00", "--end", "2027-03-28T12:00:00+02:00",
		"--from", "2027-03-27T00:00:00Z", "-n", "7", "-e", f.start(t))
	want := &fairlanev1.PreviewScheduleRequest{FromMs: 1_806_105_600_000, Limit: 7, Schedule: &fairlanev1.Schedule{
		Spec: "30 2 * * *", Zone: "Europe/Berlin", StartMs: 1_806_102_000_000, EndMs: 1_806_228_000_000}}
	if got := requestsOf[*fairlanev1.PreviewScheduleRequest](&f.fakeSchedules); len(got) != 1 || !proto.Equal(got[0], want) {
		t.Errorf("asked %v, want %v", got, want)
	}
	if code != exitOK || errs != "The schedule has no further fire times.\n" {
		t.Errorf("exit code %d %q\n%s", code, errs, out)
	}
}

// TestCoordinatorsOfJobs: enqueue names one, job get shows it with the fire.
func TestCoordinatorsOfJobs(t *testing.T) {
	f := &fakeNode{}
	if code, _, errs := (cli{}).run(t, "enqueue", "k", "--coordinator", "db", "-e", f.start(t)); code != exitOK {
		t.Fatal(errs)
	}
	if req, ok := f.asked[0].(*fairlanev1.EnqueueRequest); !ok || req.GetJob().GetCoordinator() != "db" {
		t.Errorf("asked %v", f.asked)
	}
	var out strings.Builder
	jobDetails(&out, &fairlanev1.GetResponse{Job: &fairlanev1.Job{Coordinator: "db", Schedule: "nightly", FireMs: 1_790_000_000_000, FireCause: "catch_up"}})
	if want := "\ncoordinator\tdb\nschedule\tnightly\nfire time\t2026-09-21T14:13:20.000Z (catch_up)\n"; !strings.Contains(out.String(), want) {
		t.Errorf("got\n%s", out.String())
	}
	out.Reset()
	if jobDetails(&out, &fairlanev1.GetResponse{}); strings.Contains(out.String(), "schedule\t") || strings.Contains(out.String(), "coordinator\t") {
		t.Errorf("an ordinary job shows\n%s", out.String())
	}
}

// TestEventsOfASchedule: the filter is asked for, and ticks are told.
func TestEventsOfASchedule(t *testing.T) {
	f := &fakeNode{}
	f.events.parts = [][]*fairlanev1.WatchEventsResponse{{{Events: []*fairlanev1.Event{
		{Id: "1.5.0", AtMs: 1_790_000_000_000, Kind: "schedule_missed", Schedule: "n", FirstFireMs: 1_789_000_000_000, LastFireMs: 1_790_000_000_000, Ticks: 3, TickReason: "grace"},
		{Id: "1.6.0", AtMs: 1_790_000_000_000, Kind: "schedule_fired", Schedule: "n", FirstFireMs: 1_790_000_000_000, LastFireMs: 1_790_000_000_000, Ticks: 1, TickReason: "on_time", Job: 7},
	}}}}
	f.events.err = remoteError(5, "BAD", "FL0", "enough")
	_, out, _ := cli{}.run(t, "events", "--schedule", "n", "-e", f.start(t))
	want := `1.5.0           2026-09-21T14:13:20.000Z  schedule_missed   schedule n  3 from 2026-09-10T00:26:40.000Z to 2026-09-21T14:13:20.000Z: grace
1.6.0           2026-09-21T14:13:20.000Z  schedule_fired    job 7  schedule n  2026-09-21T14:13:20.000Z: on_time
`
	if out != want {
		t.Errorf("got\n%s\nwant\n%s", out, want)
	}
	if r := f.events.asked[0].(*fairlanev1.WatchEventsRequest); r.GetSchedule() != "n" {
		t.Errorf("asked %v", r)
	}
}

// TestScheduleListByNext: what fires first comes first, by the time at which it really fires; what does not fire comes last.
func TestScheduleListByNext(t *testing.T) {
	f := &fakeNode{}
	f.kept = map[string]*fairlanev1.ScheduleStatus{}
	for name, s := range map[string]*fairlanev1.ScheduleStatus{
		"a": {NextMs: 30}, "b": {NextMs: 10, OffsetMs: 15}, "c": {}, "d": {NextMs: 5, Paused: true}, "e": {NextMs: 20},
	} {
		s.Schedule = &fairlanev1.Schedule{Name: name}
		f.kept[name] = s
	}
	endpoint := f.start(t)
	for args, want := range map[string]string{"": "abcde", "--by name": "abcde", "--by next": "ebadc", "--by next --limit 2": "eb", "--limit 2": "ab"} {
		code, out, errs := cli{}.run(t, append(strings.Fields("schedule list "+args), "-e", endpoint)...)
		got := ""
		for _, line := range strings.Split(out, "\n")[1:] {
			if name, _, ok := strings.Cut(line, " "); ok {
				got += name
			}
		}
		if code != exitOK || got != want || strings.Contains(errs, "next page:") != (args == "--limit 2") {
			t.Errorf("%s: exit code %d %q, %s, want %s\n%s", args, code, errs, got, want, out)
		}
	}
	for _, args := range []string{"--by time", "--by next --after a"} {
		if code, _, _ := (cli{}).run(t, append(strings.Fields("schedule list "+args), "-e", endpoint)...); code != exitUsage {
			t.Errorf("%s: exit code %d", args, code)
		}
	}
}

// TestSchedulesOfAGroup are paused and resumed together.
func TestSchedulesOfAGroup(t *testing.T) {
	f := before()
	endpoint := f.start(t)
	for _, c := range []struct {
		args string
		code int
		out  string
	}{
		{"pause --group reports", 0, "paused reports/north\npaused reports/old\npaused reports/older\npaused reports/south\n"},
		{"resume other reports/old", 0, "resumed other: next 2026-09-21T14:13:20.000Z\nresumed reports/old: next 2026-09-21T14:13:20.000Z\n"},
		{"pause --group nobody", 1, ""},
		{"pause", 2, ""},
		{"pause a --group reports", 2, ""},
	} {
		code, out, errs := cli{}.run(t, append(strings.Fields("schedule "+c.args), "-e", endpoint)...)
		if code != c.code || out != c.out {
			t.Errorf("%s: exit code %d %q\n%s", c.args, code, errs, out)
		}
		code, out, _ = cli{}.run(t, append(strings.Fields("schedule "+c.args), "-e", endpoint, "-o", "json")...)
		if code != c.code || code == 0 && !json.Valid([]byte(out)) {
			t.Errorf("%s as JSON: exit code %d\n%s", c.args, code, out)
		}
	}
}

// TestNearName: who mistypes a name is told which one is near.
func TestNearName(t *testing.T) {
	f := &fakeNode{}
	f.keep(&fairlanev1.Schedule{Name: "billing/nightly"}, &fairlanev1.Schedule{Name: "x"})
	endpoint := f.start(t)
	for _, verb := range []string{"get", "delete --yes"} {
		code, _, errs := cli{}.run(t, append(strings.Fields("schedule "+verb+" billing/nigthly"), "-e", endpoint)...)
		if code != exitFailed || errs != "fairlane: there is no schedule billing/nigthly Did you mean billing/nightly? (UNKNOWN_SCHEDULE FL1311)\n" {
			t.Errorf("%s: exit code %d, %q", verb, code, errs)
		}
	}
	_, _, errs := cli{}.run(t, "schedule", "get", "billing/nigthly", "-o", "json", "-e", endpoint)
	var got struct{ Error description }
	if err := json.Unmarshal([]byte(errs), &got); err != nil || got.Error.Reason != "UNKNOWN_SCHEDULE" || got.Error.ExitCode != exitFailed || !strings.HasSuffix(got.Error.Message, "Did you mean billing/nightly?") {
		t.Errorf("%v %q", err, errs)
	}
}

// TestNextNotes: the times of the grid are not all that is to know about a schedule.
func TestNextNotes(t *testing.T) {
	f := &fakeNode{}
	f.kept = map[string]*fairlanev1.ScheduleStatus{"n": {Schedule: &fairlanev1.Schedule{Name: "n"}, Paused: true, OffsetMs: 12_000}, "m": {Schedule: &fairlanev1.Schedule{Name: "m"}}}
	endpoint := f.start(t)
	_, _, errs := cli{}.run(t, "schedule", "next", "n", "-e", endpoint)
	if errs != "n is paused: it will not fire until it is resumed\neach run starts 12s later because of the schedule's jitter or spread\n" {
		t.Errorf("%q", errs)
	}
	if _, _, errs := (cli{}).run(t, "schedule", "next", "m", "-e", endpoint); errs != "" {
		t.Errorf("%q", errs)
	}
}

// TestScheduleDetails: what a schedule was given is shown, all of it.
func TestScheduleDetails(t *testing.T) {
	s := nightly()
	s.Schedule.JitterMs, s.Schedule.Spread = 30_000, true
	s.Schedule.Job.MemoryBytes, s.Schedule.Job.Labels = 1<<30, map[string]string{"team": "voice", "a": "b"}
	s.Schedule.Job.Limits = &fairlanev1.JobLimits{MaxAttempts: proto.Int32(3), LeaseMs: proto.Int64(30_000), HeartbeatMs: proto.Int64(10_000), MaxRunMs: proto.Int64(0),
		BackoffFirstMs: proto.Int64(500), BackoffFactorPercent: proto.Int32(150), BackoffMostMs: proto.Int64(60_000), OnTimeout: fairlanev1.OnTimeout_ON_TIMEOUT_FAIL.Enum(),
		ExclusionWindowMs: proto.Int64(1000)}
	var out strings.Builder
	scheduleDetails(&out, s)
	for _, want := range []string{"\njitter\t30s\n", "\nspread\tby name\n", "\nlabels\ta=b team=voice\n", "\nmemory\t1GiB\n",
		"\nlimits\tmax_attempts 3, lease 30s, heartbeat 10s, max_run 0s, backoff 500ms, backoff_factor_percent 150, max_backoff 1m, on_timeout fail, exclusion_window 1s\n"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("want %q in\n%s", want, out.String())
		}
	}
}

// TestScheduleInstances: who holds a schedule at its max_instances is shown, and how many more there are.
func TestScheduleInstances(t *testing.T) {
	f := &fakeNode{}
	s := nightly()
	s.Instances = 22
	f.kept = map[string]*fairlanev1.ScheduleStatus{"nightly": s}
	f.running = []*fairlanev1.Job{
		{Id: 7, State: fairlanev1.JobState_JOB_STATE_CANCELLED, Attempt: 1, MaxAttempts: 3, Worker: "w1", StartedMs: 1_790_000_000_000, EnqueuedMs: 1, FireMs: 1_789_999_000_000, FireCause: "tick"},
		{Id: 9, State: fairlanev1.JobState_JOB_STATE_PENDING, MaxAttempts: 3, EnqueuedMs: 1_790_000_000_000, FireMs: 1_790_000_000_000, FireCause: "trigger"},
	}
	_, out, errs := cli{}.run(t, "schedule", "get", "nightly", "-e", f.start(t))
	want := `
INSTANCE  STATE      ATTEMPT  WORKER  SINCE                     CAUSE    FIRE_TIME
7         cancelled  1/3      w1      2026-09-21T14:13:20.000Z  tick     2026-09-21T13:56:40.000Z
9         pending    0/3      -       2026-09-21T14:13:20.000Z  trigger  2026-09-21T14:13:20.000Z
and 20 more
`
	if !strings.HasSuffix(out, want) {
		t.Errorf("%q\n%s\nwant\n%s", errs, out, want)
	}
}

// TestPutManyUnserved: what holds for many schedules is said once.
func TestPutManyUnserved(t *testing.T) {
	var text strings.Builder
	for i := range 5 {
		fmt.Fprintf(&text, "[[schedule]]\nname='n%d'\nspec='@daily'\nkind='k'\nqueue='unserved'\n", i)
	}
	f := &fakeNode{}
	code, _, errs := cli{in: text.String()}.run(t, "schedule", "put", "-f", "-", "--yes", "-e", f.start(t))
	if code != exitOK || errs != "warning: n0, n1 and 3 more: no live worker has a lane for queue unserved\n" || f.names() != "n0@1 n1@1 n2@1 n3@1 n4@1" {
		t.Errorf("exit code %d %q, %s", code, errs, f.names())
	}
	code, _, errs = cli{in: "[[schedule]]\nname=5\n"}.run(t, "schedule", "put", "-f", "-", "--yes", "-e", testenv.RefusingAddress())
	if code != exitUsage || !strings.HasPrefix(errs, "fairlane: stdin:2:1: name = 5: ") {
		t.Errorf("exit code %d %q", code, errs)
	}
	if _, _, errs := (cli{}).run(t, "schedule", "put", "-f", file(t, "empty.toml", "group='g'\n"), "--yes", "-e", f.start(t)); errs != "the file has no [[schedule]]\n" {
		t.Errorf("%q", errs)
	}
}

// TestPutStoppedAsJSON: how far it came is the output, why it stopped is the error.
func TestPutStoppedAsJSON(t *testing.T) {
	f := before()
	looks := 0
	f.between = func(kept map[string]*fairlanev1.ScheduleStatus) {
		if looks++; looks == 2 { // after the last one
			kept["reports/west"] = &fairlanev1.ScheduleStatus{Schedule: &fairlanev1.Schedule{Name: "reports/west"}, Revision: 1}
		}
	}
	code, out, errs := cli{}.run(t, "schedule", "put", "-o", "json", "-f", file(t, "reports.toml", reports), "--yes", "-e", f.start(t))
	var got plan
	if err := json.Unmarshal([]byte(out), &got); err != nil || code != exitFailed || got.Applied != 1 || !strings.Contains(errs, `after 1 of 2 changes, at schedule reports/west: `) {
		t.Errorf("exit code %d %v\n%s\n%s", code, err, out, errs)
	}
}

// TestLongHistory: -n holds for what waits as well, and what was run by hand is not late.
func TestLongHistory(t *testing.T) {
	f := &fakeNode{}
	f.history = &fairlanev1.ListTicksResponse{Ticks: []*fairlanev1.Tick{{Number: 1, Result: "fired", Reason: "backfill", FirstFireMs: 1000, LastFireMs: 1000, LateMs: 9_000_000_000}}}
	endpoint := f.start(t)
	for waiting, want := range map[int]string{2: "", 3: "and 1 more", 100: "and possibly more; schedule get shows the total"} {
		f.history.Waiting = nil
		for i := range waiting {
			f.history.Waiting = append(f.history.Waiting, &fairlanev1.WaitingTick{FireMs: int64(i + 1), Cause: "backfill"})
		}
		code, out, errs := cli{}.run(t, "schedule", "history", "n", "-n", "2", "-e", endpoint)
		if code != exitOK || strings.Count(out, "Z  backfill") != 2 || !strings.Contains(out, want) || strings.Contains(out, "and ") != (want != "") || strings.Contains(out, "h0m") {
			t.Errorf("%d: exit code %d %q\n%s", waiting, code, errs, out)
		}
	}
}

// full is a schedule of which everything is said, and nothing as it is by default.
func full() *fairlanev1.Schedule {
	return &fairlanev1.Schedule{
		Name: "reports/north", Spec: "0 2 * * *", Zone: "Europe/Berlin", StartMs: 4_102_444_800_000, EndMs: 4_103_000_000_001, JitterMs: 90_500, Spread: true,
		MisfireGraceMs: proto.Int64(-1), CatchUp: fairlanev1.CatchUp_CATCH_UP_ALL, MaxInstances: 2, Overlap: fairlanev1.Overlap_OVERLAP_QUEUE,
		MinIntervalMs: 86_400_000, Description: "it's \"all\"\nof\tit \\ \x01 ü", Group: "reports",
		Job: &fairlanev1.NewJob{Kind: "k'", Queue: "q", User: "u", Priority: -3, Payload: &fairlanev1.NewJob_Json{Json: `{"n":1}`}, MemoryBytes: 1 << 30,
			Labels: map[string]string{"a": "1", "b c": "", "d": "\"", "é": "'"}, Coordinator: "db", Limits: &fairlanev1.JobLimits{
				MaxAttempts: proto.Int32(5), LeaseMs: proto.Int64(30_000), HeartbeatMs: proto.Int64(10_000), MaxRunMs: proto.Int64(0), BackoffFirstMs: proto.Int64(0),
				BackoffFactorPercent: proto.Int32(150), BackoffMostMs: proto.Int64(10 * 366 * 24 * 3600 * 1000), OnTimeout: fairlanev1.OnTimeout_ON_TIMEOUT_RETRY.Enum(),
				ExclusionWindowMs: proto.Int64(1)}},
	}
}

// jsonPayloads and bytePayloads by the key under which they stand in a file.
var (
	jsonPayloads = map[string][]string{
		"payload = {": {`{}`, `{"a":{"b":[1,2.5,"x",[],{}]},"c":true,"d e":"\u003ctag\u003e"}`, `{"n":9223372036854775807}`, `{"f":1e+21}`},
		"payload = [": {`[]`, `[1,"mixed",{"x":false}]`},
		"payload = 5": {`5`},
		"payload = t": {`true`},
		"payload = '": {`{"a":null}`, `{"b":1,"a":2}`, `{"n":18446744073709551615}`, `{"n":1.0}`, `{"n":-0}`, `"a text"`, `"5"`, `{"a":1,"a":2}`, `{"s":"\ud800"}`},
		`payload = "`: {`null`, `[1,null]`, `{"a":null,"it's":1}`},
		// White space, and what Go's encoder would write in another way.
		"payload_json = '": {`{"a": 1}`, `{"a":"<b>&"}`},
		`payload_json = "`: {` [1]`, "{\n\t\"a\": 1\n}"},
	}
	bytePayloads = map[string][]string{
		`payload = "`:        {"plain text", strings.Repeat("long ", 300), "two\nlines", "nul \x00 and é"},
		`payload = '`:        {`a "plain" text`},
		`payload_base64 = "`: {"\xff\xfe", "5", `{"a":1}`, `{"no": json`},
	}
)

// everyPayload gives a schedule for each kind of payload, and the line that it must have in a file.
func everyPayload() (list []*fairlanev1.Schedule, begins []string) {
	add := func(begin string, job *fairlanev1.NewJob) {
		s := full()
		s.Name = "reports/" + string(rune('a'+len(list)/26)) + string(rune('a'+len(list)%26))
		s.Job.Payload = job.Payload
		list, begins = append(list, s), append(begins, begin)
	}
	for begin, texts := range jsonPayloads {
		for _, text := range texts {
			add(begin, &fairlanev1.NewJob{Payload: &fairlanev1.NewJob_Json{Json: text}})
		}
	}
	for begin, texts := range bytePayloads {
		for _, text := range texts {
			add(begin, &fairlanev1.NewJob{Payload: &fairlanev1.NewJob_Data{Data: []byte(text)}})
		}
	}
	return list, begins
}

// TestScheduleAsTOML: what is printed is put again and changes nothing, whatever the payload is.
func TestScheduleAsTOML(t *testing.T) {
	f := &fakeNode{}
	list, begins := everyPayload()
	none := full()
	none.Name, none.Group, none.Job.Payload = "none", "", nil
	f.keep(append(list, none)...)
	endpoint := f.start(t)
	unchanged := func(text string, n int) {
		t.Helper()
		code, out, errs := cli{}.run(t, "schedule", "put", "-f", file(t, "s.toml", text), "--prune", "--dry-run", "-e", endpoint)
		if code != exitOK || !strings.HasSuffix(out, fmt.Sprintf("Plan: 0 to add, 0 to change, 0 to prune, %d unchanged\n", n)) {
			t.Errorf("exit code %d %s\n%s\n%s", code, errs, out, text)
		}
	}
	code, all, errs := cli{}.run(t, "schedule", "list", "--group", "reports", "-o", "toml", "-e", endpoint)
	if code != exitOK || errs != "" {
		t.Fatalf("exit code %d %q", code, errs)
	}
	unchanged(all, len(list))
	for i, s := range list {
		code, one, errs := cli{}.run(t, "schedule", "get", s.GetName(), "-o", "toml", "-e", endpoint)
		if code != exitOK || !strings.Contains(one, "\n"+begins[i]) || !strings.Contains(all, strings.TrimPrefix(one, "group = \"reports\"\n")) {
			t.Errorf("%v: exit code %d %q, want a line %s\n%s", s.GetJob().GetPayload(), code, errs, begins[i], one)
		}
	}
	_, one, _ := cli{}.run(t, "schedule", "list", "--group", "", "-o", "toml", "-e", endpoint)
	if !strings.HasPrefix(one, "[[schedule]]\nname = \"none\"\n") || strings.Count(one, "[[schedule]]") != 1 {
		t.Errorf("those without a group:\n%s", one)
	}
	code, _, errs = cli{}.run(t, "schedule", "list", "-o", "toml", "-e", endpoint)
	if code != exitUsage || !strings.Contains(errs, `a file can contain only one group, but these schedules are in none, reports: select one with --group, or use --group "" for schedules without a group`) {
		t.Errorf("two groups: exit code %d %q", code, errs)
	}
	for _, field := range schedulefile.Fields {
		// TestEveryOption covers the options.
		if strings.HasPrefix(field.Key, "payload") && !strings.Contains(all, "\n"+field.Key+" = ") {
			t.Errorf("%s is not written", field.Key)
		}
	}
}

// TestTOMLElsewhere: no other verb has it.
func TestTOMLElsewhere(t *testing.T) {
	for _, args := range []string{"job list -o toml", "schedule history n -o toml"} {
		code, _, errs := cli{}.run(t, append(strings.Fields(args), "-e", testenv.RefusingAddress())...)
		if code != exitUsage || !strings.Contains(errs, "--output toml: only schedule get and schedule list support this format; expected table or json") {
			t.Errorf("%s: exit code %d %q", args, code, errs)
		}
	}
	f := &fakeNode{}
	f.keep(full(), &fairlanev1.Schedule{Name: "z", Group: "reports"})
	_, _, errs := cli{}.run(t, "schedule", "list", "-o", "toml", "--limit", "1", "-e", f.start(t))
	if errs != "the output is incomplete; for the next page, use --after reports/north\n" {
		t.Errorf("a part: %q", errs)
	}
}
