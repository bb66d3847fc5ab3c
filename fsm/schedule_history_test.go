package fsm

import (
	"fmt"
	"testing"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// TestMissed: a schedule that missed its newest time is told however long ago that was, one that goes on for as long as asked.
func TestMissed(t *testing.T) {
	const fired, missed = logv1.TickResult_TICK_RESULT_FIRED, logv1.TickResult_TICK_RESULT_MISSED
	type tick struct {
		result    logv1.TickResult
		at, count int64
	}
	for _, c := range []struct {
		ticks []tick // the oldest first
		want  string // empty: none
	}{
		{nil, ""},
		{[]tick{{missed, 200, 2}, {fired, 300, 1}}, "2, newest at 200, goes on"},
		{[]tick{{missed, 50, 1}, {missed, 200, 2}, {fired, 300, 1}, {missed, 400, 3}, {fired, 500, 1}}, "5, newest at 400, goes on"},
		{[]tick{{missed, 50, 4}, {fired, 300, 1}}, ""},
		{[]tick{{missed, 30, 4}, {missed, 50, 4}}, "4, newest at 50"},
		{[]tick{{fired, 50, 1}, {missed, 300, 2}}, "2, newest at 300"},
		{[]tick{{missed, 300, 2}, {fired, 50, 1}}, ""}, // the clock was set back
	} {
		m := newMachine(nil)
		for id, name := range []string{"a", "b", "c"} { // b is the one; its neighbours miss times too, and are paused
			rec := &scheduleRec{id: uint64(id + 1), def: &logv1.Schedule{Name: name}, paused: name != "b", totals: scheduleTotals{missed: 1}}
			m.schedules.Set(name, rec)
			m.ticks.Set(&logv1.TickRecord{Schedule: rec.id, Number: 100, Result: missed, AtMs: 1000, Count: 7})
		}
		m.ticks.Delete(&logv1.TickRecord{Schedule: 2, Number: 100})
		for i, one := range c.ticks {
			m.ticks.Set(&logv1.TickRecord{Schedule: 2, Number: uint64(i + 1), Result: one.result, AtMs: one.at, Count: one.count})
		}
		got := ""
		for _, one := range m.Insight().Missed(100, nil) {
			got += fmt.Sprintf("%d, newest at %d", one.Count, one.Tick.GetAtMs())
			if one.GoesOn {
				got += ", goes on"
			}
		}
		if got != c.want {
			t.Errorf("%v: %q, want %q", c.ticks, got, c.want)
		}
	}
}
