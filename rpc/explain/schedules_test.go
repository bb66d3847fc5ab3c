package explain

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

const ticksGolden = "testdata/ticks.txt"

// TestTickTexts compares the words for every outcome with testdata/ticks.txt; -rewrite, and read the difference.
func TestTickTexts(t *testing.T) {
	record := &logv1.ScheduleRecord{
		Schedule:  &logv1.Schedule{Spec: "0 * * * *", Zone: "Europe/Berlin", MaxInstances: 2, MinIntervalMs: 300_000, Template: &logv1.NewJob{Queue: "mail"}},
		ChangedMs: noon,
	}
	graced := proto.CloneOf(record)
	graced.Schedule.MisfireGraceMs = proto.Int64(60_000)
	endless := proto.CloneOf(record)
	endless.Schedule.EndMs = noon
	var got bytes.Buffer
	write := func(what string, of *logv1.ScheduleRecord, tick *logv1.TickRecord) {
		fmt.Fprintf(&got, "%s: %s\n", what, HistoryOf(of).Tick(tick))
	}
	results := map[logv1.TickReason]logv1.TickResult{}
	for reason := logv1.TickReason(1); int(reason) < len(logv1.TickReason_name); reason++ {
		result := logv1.TickResult_TICK_RESULT_SKIPPED
		switch {
		case reason <= logv1.TickReason_TICK_REASON_TRIGGER:
			result = logv1.TickResult_TICK_RESULT_FIRED
		case reason <= logv1.TickReason_TICK_REASON_BACKLOG_FULL:
			result = logv1.TickResult_TICK_RESULT_MISSED
		case reason == logv1.TickReason_TICK_REASON_NEWER:
			result = logv1.TickResult_TICK_RESULT_COALESCED
		}
		results[reason] = result
		tick := &logv1.TickRecord{Result: result, Reason: reason, FirstMs: noon, LastMs: noon, Count: 1, AtMs: noon + 200_000, LateMs: 200_000}
		if result == logv1.TickResult_TICK_RESULT_FIRED {
			tick.Job = 12
		}
		if reason == logv1.TickReason_TICK_REASON_REFUSED {
			tick.Refusal = &logv1.Refusal{Reason: logv1.Reason_REASON_UNKNOWN_QUEUE, Params: []*logv1.Param{{Key: "queue", Value: "mail"}}}
		}
		write(TickReason(reason), record, tick)
	}
	grace := &logv1.TickRecord{Result: logv1.TickResult_TICK_RESULT_MISSED, Reason: logv1.TickReason_TICK_REASON_GRACE, FirstMs: noon - 7_200_000, LastMs: noon, Count: 3, AtMs: noon + 200_000, LateMs: 200_000}
	write("three of them, grace of its own", graced, grace)
	write("the last fire time has the least grace", endless, grace)
	more := proto.CloneOf(grace)
	more.More, more.AtMs = true, noon-1
	write("more, and the schedule was changed since", graced, more)
	onTime := &logv1.TickRecord{Result: logv1.TickResult_TICK_RESULT_FIRED, Reason: logv1.TickReason_TICK_REASON_ON_TIME, FirstMs: noon, LastMs: noon, Count: 1, LateMs: 7, Job: 9}
	write("hardly late", record, onTime)
	unknown := proto.CloneOf(record)
	unknown.Schedule.Zone, unknown.Schedule.Spec = "Moon/Base", "?"
	write("a zone and a spec that this node does not know", unknown, grace)
	if *rewrite {
		if err := os.WriteFile(ticksGolden, got.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(ticksGolden)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got.Bytes(), want) {
		t.Fatalf("%s differs: go test ./rpc/explain -run TestTickTexts -rewrite\n%s", ticksGolden, got.Bytes())
	}
	if strings.Contains(got.String(), "does not recognize") {
		t.Errorf("no words for a reason that exists:\n%s", &got)
	}
	page, err := os.ReadFile("../../docs/features/schedules.md")
	if err != nil {
		t.Fatal(err)
	}
	for reason := range results {
		if !bytes.Contains(page, []byte("`"+TickReason(reason)+"`")) {
			t.Errorf("docs/features/schedules.md does not name %s", TickReason(reason))
		}
	}
}
