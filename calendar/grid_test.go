package calendar

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// at reads a local time with its offset.
func at(t testing.TB, text string) int64 {
	t.Helper()
	when, err := time.Parse(time.RFC3339, text)
	if err != nil {
		t.Fatal(err)
	}
	return when.UnixMilli()
}

// TestVixie: what the specs of Vixie cron mean, and how they are said in words.
func TestVixie(t *testing.T) {
	cases := []struct{ spec, words, times string }{ // after Tuesday 2026-09-01 00:00 UTC
		{"* * * * *", "every minute", "09-01T00:01 09-01T00:02"},
		{"*/15 * * * *", "at every 15th minute from 0 past every hour", "09-01T00:15 09-01T00:30"},
		{"0 */2 * * *", "at minute 0 past every 2nd hour from 0", "09-01T02:00 09-01T04:00"},
		{"30 2 * * mon-fri", "at 02:30 on Monday to Friday", "09-01T02:30 09-02T02:30 09-03T02:30 09-04T02:30 09-07T02:30"},
		{"30 2 * * MON-Fri", "at 02:30 on Monday to Friday", "09-01T02:30 09-02T02:30"},
		{"5,10-12 1,3 * * *", "at minutes 5 and 10 to 12 past hours 1 and 3", "09-01T01:05 09-01T01:10 09-01T01:11 09-01T01:12 09-01T03:05"},
		{"0 9-17/4 * * *", "at 09:00, 13:00 and 17:00", "09-01T09:00 09-01T13:00 09-01T17:00 09-02T09:00"},
		{"0 0 * * 0", "at 00:00 on Sunday", "09-06T00:00 09-13T00:00"},
		{"0 0 * * 7", "at 00:00 on Sunday", "09-06T00:00 09-13T00:00"},
		{"0 0 * nov 7", "at 00:00 on Sunday in November", "11-01T00:00 11-08T00:00"}, // the month begins on a Sunday
		{"0 0 * * 5-7", "at 00:00 on Friday to Sunday", "09-04T00:00 09-05T00:00 09-06T00:00 09-11T00:00"},
		{"0 0 * * 0,7", "at 00:00 on Sunday", "09-06T00:00 09-13T00:00"},
		// Both days restricted: either. One of them begins with *: both.
		{"\t0 0\t \t* * 0", "at 00:00 on Sunday", "09-06T00:00 09-13T00:00"},
		{"0 0 13 * fri", "at 00:00 on day 13 of the month and also on each Friday", "09-04T00:00 09-11T00:00 09-13T00:00 09-18T00:00"},
		{"0 0 13 9 fri", "at 00:00 on day 13 of the month and also on each Friday, in September", "09-04T00:00 09-11T00:00 09-13T00:00"},
		{"0 0 */2 * mon", "at 00:00 on every 2nd day from 1 of the month if it is also Monday", "09-07T00:00 09-21T00:00 10-05T00:00"},
		{"0 0 */2 * sun,mon", "at 00:00 on every 2nd day from 1 of the month if it is also Sunday or Monday", "09-07T00:00 09-13T00:00 09-21T00:00"},
		{"0 0 1-10/3,20 * *", "at 00:00 on day 20 and every 3rd day from 1 to 10 of the month", "09-04T00:00 09-07T00:00 09-10T00:00 09-20T00:00 10-01T00:00"},
		{"0 0 1-1,15 * *", "at 00:00 on days 1 and 15 of the month", "09-15T00:00 10-01T00:00"},
		{"0 0 *,13 * fri", "at 00:00 on day 13 and every day of the month if it is also Friday", "09-04T00:00 09-11T00:00 09-18T00:00"},
		{"0 0 13,* * fri", "at 00:00 on day 13 and every day of the month and also on each Friday", "09-02T00:00 09-03T00:00"},
		{"0 0 8-14 * */6", "at 00:00 on days 8 to 14 of the month if it is also every 6th weekday from Sunday", "09-12T00:00 09-13T00:00 10-10T00:00"},
		{"0 0 1 jan,JUL *", "at 00:00 on day 1 of the month in January and July", "27-01-01T00:00 27-07-01T00:00"},
		{"0 0 31 * *", "at 00:00 on day 31 of the month", "10-31T00:00 12-31T00:00 27-01-31T00:00 27-03-31T00:00"},
		{"0 0 29 2 *", "at 00:00 on day 29 of the month in February", "28-02-29T00:00 32-02-29T00:00"},
		{"0 0 29 2 mon", "at 00:00 on day 29 of the month and also on each Monday, in February", "27-02-01T00:00 27-02-08T00:00 27-02-15T00:00 27-02-22T00:00 28-02-07T00:00"},
		{"0 0 30 2 mon", "at 00:00 on day 30 of the month and also on each Monday, in February", "27-02-01T00:00"},
		{"@yearly", "at 00:00 on day 1 of the month in January", "27-01-01T00:00 28-01-01T00:00"},
		{"@annually", "at 00:00 on day 1 of the month in January", "27-01-01T00:00"},
		{"@monthly", "at 00:00 on day 1 of the month", "10-01T00:00 11-01T00:00"},
		{"@weekly", "at 00:00 on Sunday", "09-06T00:00"},
		{"@daily", "at 00:00", "09-02T00:00"},
		{"@Midnight", "at 00:00", "09-02T00:00"},
		{" @hourly\t", "at minute 0 past every hour", "09-01T01:00 09-01T02:00"},
		{"@every 90s", "every 90 seconds", "09-01T00:01 09-01T00:03 09-01T00:04 09-01T00:06"},
		{"@every 1h30m", "every 90 minutes", "09-01T01:30 09-01T03:00"},
		{"@every 1w0.5d", "every 180 hours", "09-08T12:00"},
		{"@at 2026-12-24T18:00:00+01:00", "once at 2026-12-24T17:00:00+00:00", "12-24T17:00 none"},
	}
	for _, c := range cases {
		from := at(t, "2026-09-01T00:00:00Z")
		g := mustParse(t, Definition{Spec: c.spec, AnchorMs: from})
		if g.Words() != c.words {
			t.Errorf("%q in words: %q, want %q", c.spec, g.Words(), c.words)
		}
		ms := from
		for _, want := range strings.Fields(c.times) {
			next, ok := g.Next(ms)
			got := "none"
			if ok {
				got = strings.TrimPrefix(time.UnixMilli(next).UTC().Format("06-01-02T15:04"), "26-")
			}
			if got != want {
				t.Errorf("%q after %s: %s, want %s", c.spec, g.Local(ms), got, want)
				break
			}
			ms = next
		}
	}
}

// TestRefused: each says which part is wrong and what would be right.
func TestRefused(t *testing.T) {
	for spec, want := range map[string]string{
		"":                              "five fields such as",
		strings.Repeat("1,", 200) + "1": "at most 256 bytes",
		"0 24 * * *":                    "hour: a number from 0 to 23, not 24",
		"60 * * * *":                    "minute: a number from 0 to 59, not 60",
		"* * 0 * *":                     "day of month: a number from 1 to 31, not 0",
		"* * * 13 *":                    "month: a number from 1 to 12, not 13",
		"* * * * 8":                     "weekday: a number from 0 to 7, not 8",
		"* * * *":                       "this has 4",
		"0 0 0 * * *":                   "this has 6: seconds and years are not supported",
		"0 0 0 1 1 * 2030":              "this has 7: seconds and years are not supported",
		"? * * * *":                     "? is supported only",
		"* * * * 5L":                    "Quartz counts Sunday as 1",
		"* * LW * *":                    "W (nearest working day)",
		"* * 15W * *":                   "W (nearest working day) is not supported",
		"* * * * 5#3":                   "Quartz counts Sunday as 1",
		"H * * * *":                     "use spread or jitter",
		"0~30 * * * *":                  "use spread or jitter",
		"* * * * fri/1":                 "whether the week ends",
		"5/ * * * *":                    "at least 1 as the step",
		"*/0 * * * *":                   "at least 1 as the step",
		"*/x * * * *":                   "at least 1 as the step",
		"*/ * * * *":                    "at least 1 as the step",
		"0 22-2 * * *":                  "write 22-23,0-2",
		"0 9-5/2 * * *":                 "an ascending range",
		"1,,2 * * * *":                  "between the commas",
		"1, * * * *":                    "between the commas",
		"1- * * * *":                    "in the empty part",
		"-1 * * * *":                    "in the empty part",
		"1-2-3 * * * *":                 `not "2-3"`,
		"+5 * * * *":                    `not "+5"`,
		"1.5 * * * *":                   `not "1.5"`,
		"*5 * * * *":                    `not "*5"`,
		"*-5 * * * *":                   "* cannot be part of a range",
		"99999999999999999999 * * * *":  "minute: a number from 0 to 59",
		"jan * * * *":                   "jan is a month",
		"* * * monday *":                "a name (jan-dec)",
		"* * * * jan":                   "jan is a month",
		"0 0 30 2 *":                    "there is no day 30 in feb, which has at most 29",
		"0 0 31 4,jun *":                "there is no day 31 in apr, jun, which has at most 30",
		"0 0 30-31 2 */2":               "there is no day 30 in feb",
		"@reboot":                       "a cluster has no single boot time",
		"@dayly":                        "did you mean @daily?",
		"@hour":                         "one of @hourly",
		"daily":                         "this has 1; did you mean @daily?",
		"@":                             "one of @hourly",
		"@daily 5":                      "nothing after it",
		"TZ=Europe/Berlin 0 0 * * *":    `set the zone to "Europe/Berlin"`,
		"CRON_TZ=Europe/Berlin @daily":  "set the zone to",
		"tz=Asia/Tokyo 0 0 * * *":       `set the zone to "Asia/Tokyo"`,
		"é * * * *":                     "letters, digits, spaces",
		"0 0 * * *\n":                   "letters, digits, spaces",
		"@every":                        "a duration such as 90s",
		"@every 5":                      "the number 5 has no unit",
		"@every 1y":                     `not "y"`,
		"@every 5s\u00a0":               `not "s\u00a0"`,
		"@every s":                      "a duration such as 90s",
		"@every 1..5s":                  "a duration such as 90s",
		"@every -5s":                    "a duration such as 90s",
		"@every 5 s":                    "a duration such as 90s",
		"@every 999ms":                  "at least 1s",
		"@every 1s0.5ms":                "whole milliseconds",
		"@every 9999999999999w":         "less than 2^53",
		"@every 9007199254740992ms":     "less than 2^53",
		"@at":                           "@at with date, time and offset",
		"@at 2026-12-24T18:00:00":       "@at with date, time and offset",
		"@at 2026-02-30T18:00:00Z":      "a valid date and time: day out of range",
		"@at 2026-02-03T24:00:00Z":      "a valid date and time: hour out of range",
		"@at 1960-01-01T00:00:00Z":      "after 1970",
		"@at 2026-12-24T18:00:00.0001Z": "whole milliseconds",
	} {
		_, err := Parse(Definition{Spec: spec})
		fe, ok := err.(*FieldError)
		if !ok || fe.Field != "spec" || !strings.Contains(fe.Want, want) || fe.Value == "" && spec != "" {
			t.Errorf("%q: %v, want a word of %q", spec, err, want)
		}
	}
	for _, c := range []struct {
		d           Definition
		field, want string
	}{
		{Definition{Spec: "@daily", StartMs: -1}, "start", "at least 0"},
		{Definition{Spec: "@daily", EndMs: maxMs}, "end", "less than 2^53"},
		{Definition{Spec: "@daily", StartMs: 2000, EndMs: 1000}, "end", "not before the start"},
		{Definition{Spec: "@at 2026-12-24T18:00:00Z", EndMs: 1000}, "spec", "between the schedule's start and end"},
	} {
		_, err := Parse(c.d)
		if fe, ok := err.(*FieldError); !ok || fe.Field != c.field || !strings.Contains(fe.Want, c.want) {
			t.Errorf("%+v: %v, want %s: %s", c.d, err, c.field, c.want)
		}
	}
}

// TestDaylight: changes of the clock in four zones and some strange ones, with the notes.
func TestDaylight(t *testing.T) {
	cases := []struct{ zone, spec, from, times, note string }{
		// Forward at 02:00 to 03:00: shifted, and one with what is there already.
		{"Europe/Berlin", "30 2 * * *", "2026-03-28T12:00:00+01:00", "2026-03-29T03:30:00+02:00 2026-03-30T02:30:00+02:00",
			"shifted: 2026-03-29 02:30 does not exist because clocks move forward from 2026-03-29 02:00 to 2026-03-29 03:00"},
		{"Europe/Berlin", "0,30 2,3 * * *", "2026-03-29T01:59:00+01:00", "2026-03-29T03:00:00+02:00 2026-03-29T03:30:00+02:00 2026-03-30T02:00:00+02:00", "shifted"},
		{"Europe/Berlin", "30 1-3 * * *", "2026-03-29T01:00:00+01:00", "2026-03-29T01:30:00+01:00 2026-03-29T03:30:00+02:00 2026-03-30T01:30:00+02:00", ""},
		{"Europe/Berlin", "30 * * * *", "2026-03-29T01:00:00+01:00", "2026-03-29T01:30:00+01:00 2026-03-29T03:30:00+02:00", ""},
		{"Europe/Berlin", "0 */2 * * *", "2026-03-29T00:00:00+01:00", "2026-03-29T04:00:00+02:00", ""},
		// Back at 03:00 to 02:00: the first of two; every hour: both.
		{"Europe/Berlin", "30 2 * * *", "2026-10-24T12:00:00+02:00", "2026-10-25T02:30:00+02:00 2026-10-26T02:30:00+01:00",
			"first of two occurrences: clocks are set back, so 2026-10-25 02:30 occurs twice; the schedule runs only once"},
		{"Europe/Berlin", "30 */2 * * *", "2026-10-25T01:00:00+02:00", "2026-10-25T02:30:00+02:00 2026-10-25T02:30:00+01:00 2026-10-25T04:30:00+01:00",
			"first occurrence: clocks are set back, so 2026-10-25 02:30 occurs twice"},
		{"Europe/Berlin", "30 * * * *", "2026-10-25T02:30:00+02:00", "2026-10-25T02:30:00+01:00 2026-10-25T03:30:00+01:00", "second occurrence"},
		{"Europe/Berlin", "* 2 * * *", "2026-10-25T02:58:00+02:00", "2026-10-25T02:59:00+02:00 2026-10-26T02:00:00+01:00", "first of two"},
		{"America/New_York", "30 2 * * *", "2026-03-08T00:00:00-05:00", "2026-03-08T03:30:00-04:00 2026-03-09T02:30:00-04:00", "shifted"},
		{"America/New_York", "30 1 * * *", "2026-11-01T00:00:00-04:00", "2026-11-01T01:30:00-04:00 2026-11-02T01:30:00-05:00", "first of two"},
		// Half an hour.
		{"Australia/Lord_Howe", "15 2 * * *", "2026-10-03T12:00:00+10:30", "2026-10-04T02:45:00+11:00 2026-10-05T02:15:00+11:00", "shifted: 2026-10-04 02:15"},
		{"Australia/Lord_Howe", "45 1 * * *", "2026-04-04T12:00:00+11:00", "2026-04-05T01:45:00+11:00 2026-04-06T01:45:00+10:30", "first of two"},
		{"Australia/Lord_Howe", "45 * * * *", "2026-04-05T01:00:00+11:00", "2026-04-05T01:45:00+11:00 2026-04-05T01:45:00+10:30 2026-04-05T02:45:00+10:30", "first occurrence"},
		// No change, and an odd offset.
		{"Asia/Kathmandu", "0 6 * * *", "2026-03-28T12:00:00+05:45", "2026-03-29T06:00:00+05:45 2026-03-30T06:00:00+05:45", ""},
		// Two hours; midnight; a whole day.
		{"Antarctica/Troll", "30 1 * * *", "2026-03-28T12:00:00+00:00", "2026-03-29T03:30:00+02:00 2026-03-30T01:30:00+02:00", "shifted"},
		{"America/Havana", "30 0 * * *", "2026-03-07T12:00:00-05:00", "2026-03-08T01:30:00-04:00 2026-03-09T00:30:00-04:00", "shifted"},
		{"Pacific/Apia", "0 9 30 12 *", "2011-12-28T12:00:00-10:00", "2011-12-31T09:00:00+14:00 2012-12-30T09:00:00+14:00", "shifted: 2011-12-30 09:00"},
		{"Pacific/Apia", "0 9 * * *", "2011-12-29T08:00:00-10:00", "2011-12-29T09:00:00-10:00 2011-12-31T09:00:00+14:00 2012-01-01T09:00:00+14:00", ""},
		{"Pacific/Apia", "0 */9 30 12 *", "2011-12-28T12:00:00-10:00", "2012-12-30T00:00:00+14:00", ""},
		// An offset of seconds.
		{"Africa/Monrovia", "0 12 * * *", "1971-06-01T00:00:00Z", "1971-06-01T12:00:00-00:44", ""},
		// A rule that holds beyond the table.
		{"Europe/Berlin", "30 2 * * *", "2400-03-25T12:00:00+01:00", "2400-03-26T03:30:00+02:00", "shifted"},
	}
	for _, c := range cases {
		g := mustParse(t, Definition{Spec: c.spec, Zone: c.zone})
		ms := at(t, c.from)
		for i, want := range strings.Fields(c.times) {
			next, ok := g.Next(ms)
			if got := g.Local(next); !ok || got != want {
				t.Errorf("%q in %s after %s: %s, want %s", c.spec, c.zone, g.Local(ms), got, want)
				break
			}
			if note := g.Note(next); i == 0 && (!strings.HasPrefix(note, c.note) || c.note == "" && note != "") {
				t.Errorf("%q in %s: note %q, want %q", c.spec, c.zone, note, c.note)
			}
			ms = next
		}
	}
}

// TestQuickChanges: a zone that goes back and forward within an hour, as none does. A local time that was shown before the clock went over it is not shifted.
func TestQuickChanges(t *testing.T) {
	z := &zone{name: "test", table: []segment{{dawn, 36_000, 3600}, {36_000, 37_800, 0}, {37_800, dusk, 3600}}}
	// It shows ... 10:59, 10:00 ... 10:29, 11:30 ...: so 11:00 to 11:29 do not come.
	for spec, want := range map[string][]int64{
		"0 10 * * *":   {32_400},
		"20 10 * * *":  {33_600},
		"50 10 * * *":  {35_400},
		"10 11 * * *":  {40_200}, // as if the clock still went as before the change
		"40 11 * * *":  {38_400},
		"20 */5 * * *": {33_600, 37_200},
	} {
		c, err := parseCron(spec)
		if err != nil {
			t.Fatal(err)
		}
		var got []int64
		for sec, ok := c.next(z, 30_000); ok && sec < 50_000; sec, ok = c.next(z, sec+1) {
			got = append(got, sec)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", spec, got, want)
		}
	}
}

// TestAnchor: where an interval begins, and what is next of a definition that is put now.
func TestAnchor(t *testing.T) {
	const now = 1_790_000_000_123
	for _, c := range []struct {
		name         string
		d            Definition
		anchor, next int64
		wrong        string
	}{
		{"interval: one period from now", Definition{Spec: "@every 10s"}, now, now + 10_000, ""},
		{"interval, start to come", Definition{Spec: "@every 10s", StartMs: now + 3}, now + 3, now + 3, ""},
		{"interval, start now", Definition{Spec: "@every 10s", StartMs: now}, now, now, ""},
		{"interval, start in the past: up to the grid", Definition{Spec: "@every 10s", StartMs: now - 25_000}, now - 25_000, now + 5_000, ""},
		{"interval, start in the past, exactly on it: at once", Definition{Spec: "@every 10s", StartMs: now - 20_000}, now - 20_000, now, ""},
		{"interval, over", Definition{Spec: "@every 10s", EndMs: now + 9_999}, now, 0, ""},
		{"interval, end inclusive", Definition{Spec: "@every 10s", EndMs: now + 10_000}, now, now + 10_000, ""},
		{"cron", Definition{Spec: "* * * * *"}, 0, 1_790_000_040_000, ""},
		{"cron, start on the grid", Definition{Spec: "* * * * *", StartMs: 1_790_000_100_000}, 0, 1_790_000_100_000, ""},
		{"cron, start beside the grid", Definition{Spec: "* * * * *", StartMs: 1_790_000_100_001}, 0, 1_790_000_160_000, ""},
		{"cron, start over", Definition{Spec: "* * * * *", StartMs: 5}, 0, 1_790_000_040_000, ""},
		{"cron, end over", Definition{Spec: "* * * * *", EndMs: 5}, 0, 0, ""},
		{"cron, end inclusive", Definition{Spec: "* * * * *", EndMs: 1_790_000_040_000}, 0, 1_790_000_040_000, ""},
		{"cron, end before", Definition{Spec: "* * * * *", EndMs: 1_790_000_039_999}, 0, 0, ""},
		{"once", Definition{Spec: "@at 2026-12-24T18:00:00Z"}, 0, 1_798_135_200_000, ""},
		{"once, over", Definition{Spec: "@at 2025-12-24T18:00:00Z"}, 0, 0, "has passed"},
		{"wrong", Definition{Spec: "* * * *"}, 0, 0, "this has 4"},
	} {
		anchor, next, err := Anchor(c.d, now)
		if c.wrong != "" {
			if err == nil || !strings.Contains(err.Error(), c.wrong) {
				t.Errorf("%s: %v, want %s", c.name, err, c.wrong)
			}
			continue
		}
		if err != nil || anchor != c.anchor || next != c.next {
			t.Errorf("%s: anchor %d next %d %v, want %d and %d", c.name, anchor, next, err, c.anchor, c.next)
		}
		if first, ok := mustParse(t, c.d).Next(-1); ok && first < c.d.StartMs {
			t.Errorf("%s: %d is before the start", c.name, first)
		}
		// What was anchored gives the same grid later.
		c.d.AnchorMs = anchor
		if g := mustParse(t, c.d); next != 0 {
			if got, ok := g.Next(next - 1); !ok || got != next {
				t.Errorf("%s: read again, next is %d", c.name, got)
			}
		}
	}
}

// TestEdges: instants far away neither overflow nor hang.
func TestEdges(t *testing.T) {
	for _, spec := range []string{"* * * * *", "0 0 29 2 *", "0 0 29 2 */6", "59 23 31 12 *", "@every 1s", "@every 104249991d", "@at 2026-12-24T18:00:00Z"} {
		for _, zone := range []string{"", "Europe/Berlin", "Pacific/Apia"} {
			g := mustParse(t, Definition{Spec: spec, Zone: zone, AnchorMs: 12345})
			for _, after := range []int64{-1 << 63, -1, 0, 1, 4_102_444_800_000, maxMs - 86_400_000, maxMs - 1, maxMs, 1<<63 - 1} {
				if next, ok := g.Next(after); ok && (next <= after || next < 0 || next >= maxMs) {
					t.Errorf("%q in %q after %d: %d", spec, zone, after, next)
				}
				g.Note(after)
				g.Between(after, after)
				_ = fmt.Sprint(g.Local(after), g.Period(after))
			}
		}
	}
	if g := mustParse(t, Definition{Spec: "* * * * *"}); true {
		if next, ok := g.Next(-5); !ok || next != 0 {
			t.Errorf("the first time of all is %d %v, want 0", next, ok)
		}
	}
}

// TestOffset: within its bound, and the same for ever when spread.
func TestOffset(t *testing.T) {
	drawn := func(n int64) int64 { return n - 1 }
	for _, c := range []struct {
		name           string
		jitter, period int64
		spread         bool
		want           int64
	}{
		{"a", 0, 60_000, false, 0},
		{"a", 1, 60_000, false, 0},
		{"a", 30_000, 60_000, false, 29_999},
		{"a", 90_000, 60_000, false, 59_999},
		{"a", 90_000, 0, false, 89_999},
		{"a", 0, 0, true, 0},
		// The first 8 bytes of SHA-256, most significant first, modulo the bound. These never change: schedules that exist were spread by them.
		{"a", 0, 60_000, true, 42_250},
		{"report/daily", 0, 86_400_000, true, 1_960_215},
		{"report/daily", 7_200_000, 86_400_000, true, 1_960_215},
		{"report/daily", 7_200_000, 60_000, true, 40_215},
		{"report/daily", 30_000, 86_400_000, true, 10_215},
		{"cleanup", 0, 10_000, true, 9_223},
	} {
		if got := Offset(c.name, c.jitter, c.period, c.spread, drawn); got != c.want {
			t.Errorf("%+v: %d", c, got)
		}
	}
}

// TestPeriod: of an interval, and the least of cron.
func TestPeriod(t *testing.T) {
	now := at(t, "2026-09-01T00:00:00Z")
	for spec, want := range map[string]int64{
		"@every 90s": 90_000, "* * * * *": 60_000, "0,1 0 1 1 *": 60_000, "0 */7 * * *": 3 * 3600_000, "@daily": 23 * 3600_000,
		"@at 2026-12-24T18:00:00Z": 0, "@at 2025-12-24T18:00:00Z": 0,
	} {
		// An end leaves it as it is: the offset that it bounds is kept when the end is moved.
		for _, end := range []int64{0, now + 86_400_000, 1_800_000_000_000} {
			d := Definition{Spec: spec, Zone: "Europe/Berlin", AnchorMs: now, EndMs: end}
			if spec[:2] == "@a" {
				d.EndMs = 0
			}
			if got := mustParse(t, d).Period(now); got != want {
				t.Errorf("%s until %d: %d, want %d", spec, end, got, want)
			}
		}
	}
}

// seeded is a source of random numbers; a failing run can be had again with the seed that it prints.
func seeded(t *testing.T) *rand.Rand {
	t.Helper()
	return rand.New(rand.NewPCG(testenv.Seed(t), 0))
}

// mustParse gives the grid of a definition.
func mustParse(t testing.TB, d Definition) *Grid {
	t.Helper()
	g, err := Parse(d)
	if err != nil {
		t.Fatalf("%+v: %v", d, err)
	}
	return g
}

// drawDefinition of any kind, around a time.
func drawDefinition(r *rand.Rand, aroundMs int64) Definition {
	d := Definition{Zone: zonesWithHabits[r.IntN(len(zonesWithHabits))]}
	switch r.IntN(8) {
	case 0:
		d.Spec = "@every " + fmt.Sprint(1000+r.IntN(1+r.IntN(100_000_000))) + "ms"
		d.AnchorMs = aroundMs - r.Int64N(1000_000_000)
	case 1:
		d.Spec = "@at " + time.UnixMilli(aroundMs+r.Int64N(1000_000_000)).UTC().Format(time.RFC3339Nano)
	default:
		d.Spec = drawSpec(r).text
	}
	if d.Spec[:2] != "@a" {
		if r.IntN(4) == 0 {
			d.StartMs = aroundMs + r.Int64N(10_000_000_000) - 5_000_000_000
		}
		if r.IntN(4) == 0 {
			d.EndMs = max(d.StartMs, aroundMs) + r.Int64N(40_000_000_000)
		}
	}
	return d
}

// walkGrid lists the times by Next alone, at most limit.
func walkGrid(g *Grid, from, to int64, limit int) (times []int64, more bool) {
	for t, ok := g.Next(from - 1); ok && t <= to; t, ok = g.Next(t) {
		if len(times) == limit {
			return times, true
		}
		times = append(times, t)
	}
	return times, false
}

// TestBetween: the quick count is that of a walk from time to time.
func TestBetween(t *testing.T) {
	r := seeded(t)
	const around = 1_790_000_000_000
	counted := int64(0)
	for range 1500 {
		d := drawDefinition(r, around)
		g := mustParse(t, d)
		from := around + r.Int64N(60_000_000_000) - 30_000_000_000
		to := from + r.Int64N(1+r.Int64N(40_000_000_000))
		times, more := walkGrid(g, from, to, 100_000)
		if more {
			continue
		}
		want := &logv1.Passed{Count: int64(len(times))}
		if len(times) > 0 {
			want.FirstMs, want.LastMs = times[0], times[len(times)-1]
		}
		got := g.Between(from, to)
		counted += got.GetCount()
		if got.String() != want.String() {
			t.Fatalf("%+v from %d to %d: %v, want %v", d, from, to, got, want)
		}
		for _, n := range []int{0, 1, 3, 1000} {
			if got := g.tail(from, to, n); !slices.Equal(got, times[max(0, len(times)-n):]) {
				t.Fatalf("%+v from %d to %d: the last %d are %v of %d, want %v", d, from, to, n, len(got), len(times), times[max(0, len(times)-n):])
			}
			got, more := g.Times(from, to, n)
			if !slices.Equal(got, times[:min(n, len(times))]) || more != (n < len(times)) {
				t.Fatalf("%+v from %d to %d: first %d: %v %v", d, from, to, n, got, more)
			}
		}
	}
	t.Logf("%d times counted", counted)
}

// TestBetweenStops: at a million of cron, with the newest all the same; an interval is counted whole.
func TestBetweenStops(t *testing.T) {
	for _, spec := range []string{"* * * * *", "* 0-23 * * *"} {
		for _, zone := range []string{"", "Europe/Berlin"} {
			g := mustParse(t, Definition{Spec: spec, Zone: zone})
			p := g.Between(60_000, 60_000*1_000_000)
			if want := int64(1_000_000); zone == "" && (p.GetCount() != want || p.GetMore()) {
				t.Errorf("%s %s: %v, want exactly a million", spec, zone, p)
			}
			if p = g.Between(0, 60_000*1_000_000); zone == "" && (p.GetCount() != 1_000_000 || !p.GetMore() || p.GetLastMs() != 60_000*1_000_000) {
				t.Errorf("%s %s: %v, want a million and more", spec, zone, p)
			}
			if p = g.Between(0, maxMs-1); p.GetCount() != 1_000_000 || !p.GetMore() || p.GetLastMs() != maxMs/60_000*60_000 {
				t.Errorf("%s %s: %v", spec, zone, p)
			}
		}
	}
	g := mustParse(t, Definition{Spec: "@every 1s", StartMs: 1})
	if p := g.Between(0, maxMs-1); p.GetCount() != (maxMs-1)/1000+1 || p.GetMore() || p.GetLastMs() != (maxMs-1)/1000*1000+1 {
		t.Errorf("interval: %v", p)
	}
	g = mustParse(t, Definition{Spec: "0 0 29 2 *", Zone: "Europe/Berlin"})
	if p := g.Between(0, 32_503_680_000_000); p.GetCount() != 250 || p.GetMore() { // to the year 3000
		t.Errorf("leap days: %v", p)
	}
}

// TestLeapDaysOfWeekdays: 29 February on a Saturday or Sunday (*/6) and the like comes after up to 40 years; every one of 800 years is found.
func TestLeapDaysOfWeekdays(t *testing.T) {
	longest := 0
	for step := 2; step <= 6; step++ {
		g := mustParse(t, Definition{Spec: "0 0 29 2 */" + string(rune('0'+step))})
		at, before := time.Date(1999, 1, 1, 0, 0, 0, 0, time.UTC).UnixMilli(), 2000
		for year := 2000; year < 2800; year++ {
			day := time.Date(year, 2, 29, 0, 0, 0, 0, time.UTC)
			if day.Month() != time.February || int(day.Weekday())%step != 0 {
				continue
			}
			next, ok := g.Next(at)
			if !ok || next != day.UnixMilli() {
				t.Fatalf("*/%d after %s: %s, want %s", step, g.Local(at), g.Local(next), day)
			}
			longest = max(longest, year-before)
			at, before = next, year
		}
	}
	if longest < 28 {
		t.Errorf("the longest gap was %d years; longer ones are what is tested", longest)
	}
}

// TestExactlyOnTheEdge: bounds are inclusive, and now counts where it should.
func TestExactlyOnTheEdge(t *testing.T) {
	const minute = int64(1_790_000_040_000)
	for _, c := range []struct {
		name      string
		d         Definition
		now, next int64
	}{
		{"cron, start now, on the grid", Definition{Spec: "* * * * *", StartMs: minute}, minute, minute},
		{"cron, start and end are one tick", Definition{Spec: "* * * * *", StartMs: minute, EndMs: minute}, minute - 1, minute},
		{"cron, start and end beside the grid", Definition{Spec: "* * * * *", StartMs: minute + 1, EndMs: minute + 1}, minute, 0},
		{"interval, start and end are one tick", Definition{Spec: "@every 1h", StartMs: minute, EndMs: minute}, minute - 1, minute},
		{"once, now", Definition{Spec: "@at 2026-09-21T14:14:00Z"}, minute, minute},
		{"once, start and end", Definition{Spec: "@at 2026-09-21T14:14:00Z", StartMs: minute, EndMs: minute}, minute, minute},
		{"longest period that can come", Definition{Spec: "@every 9007199254740990ms"}, 1, maxMs - 1},
		{"a millisecond more", Definition{Spec: "@every 9007199254740991ms"}, 1, 0},
		{"start at the end of time", Definition{Spec: "* * * * *", StartMs: maxMs - 1}, minute, 0},
		{"interval from the end of time", Definition{Spec: "@every 1s", StartMs: maxMs - 1}, minute, maxMs - 1},
		{"256 bytes", Definition{Spec: strings.Repeat("1,", 123) + "01 * * * *"}, minute, 1_790_002_860_000},
	} {
		if _, next, err := Anchor(c.d, c.now); err != nil || next != c.next {
			t.Errorf("%s: next %d %v, want %d", c.name, next, err, c.next)
		}
	}
	for _, c := range []struct {
		d    Definition
		want string
	}{
		{Definition{Spec: "@at 2026-09-21T14:14:00Z", StartMs: minute + 1}, "between the schedule's start and end"},
		{Definition{Spec: "@at 1970-01-01T00:00:00Z"}, "after 1970"},
		{Definition{Spec: strings.Repeat("1,", 123) + "001 * * * *"}, "this has 257"},
	} {
		if _, err := Parse(c.d); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: %v, want %s", c.d, err, c.want)
		}
	}
	g := mustParse(t, Definition{Spec: "@every 1s", Zone: "Europe/Berlin"})
	for ms, want := range map[int64]string{0: "1970-01-01T01:00:00+01:00", 1: "1970-01-01T01:00:00.001+01:00", minute + 500: "2026-09-21T16:14:00.500+02:00"} {
		if got := g.Local(ms); got != want {
			t.Errorf("%d is %s, want %s", ms, got, want)
		}
	}
}

// Beyond the end there is no next time, and none is given either: who resumes a schedule takes what Next gives.
func TestNextBeyondTheEnd(t *testing.T) {
	const start = 1_800_000_000_000
	for _, d := range []Definition{
		{Spec: "@every 35s", StartMs: start, EndMs: start + 25_000, AnchorMs: start},
		{Spec: "0 0 * * *", StartMs: start, EndMs: start + 25_000},
	} {
		grid, err := Parse(d)
		if err != nil {
			t.Fatal(err)
		}
		if ms, ok := grid.Next(start); ok || ms != 0 {
			t.Errorf("%s: next is %d, %v", d.Spec, ms, ok)
		}
	}
}
