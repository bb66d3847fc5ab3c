package calendar

import (
	"errors"
	"math/rand/v2"
	"testing"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// planSlowly is Plan from its definition: list every time that is due, then choose. endless has no end.
func planSlowly(s *logv1.ScheduleRecord, g, endless *Grid, now int64) *logv1.Due {
	if s.GetPaused() || s.GetNextMs() == 0 {
		return nil
	}
	var due []int64
	if s.GetNextMs()+s.GetOffsetMs() <= now {
		due = append(due, s.GetNextMs())
	}
	next := int64(0)
	for t, ok := g.Next(s.GetNextMs()); ok && len(due) > 0; t, ok = g.Next(t) {
		if t+s.GetOffsetMs() > now {
			next = t
			break
		}
		due = append(due, t)
	}
	n := len(due)
	if n == 0 {
		return nil
	}
	d := &logv1.Due{
		Schedule: s.GetId(), Revision: s.GetRevision(), FirstMs: due[0], LastMs: due[n-1], Count: int64(n), NextMs: next,
	}
	if t, ok := endless.Next(due[n-1]); ok {
		d.PeriodMs = t - due[n-1]
	}
	late := func(i int) bool { // past its grace
		grace := max(60_000, d.PeriodMs)
		if i < n-1 {
			grace = max(60_000, due[i+1]-due[i])
		}
		if s.GetSchedule().MisfireGraceMs != nil {
			grace = s.GetSchedule().GetMisfireGraceMs()
		}
		return grace >= 0 && now-(due[i]+s.GetOffsetMs()) > grace
	}
	switch c := s.GetSchedule().GetCatchUp(); {
	case n == 1 || c == logv1.CatchUp_CATCH_UP_SKIP:
	case c == logv1.CatchUp_CATCH_UP_ALL:
		i := n
		for i > 0 && n-i < 1000 && !late(i-1) {
			i--
		}
		d.TimesMs = due[max(0, i-1):]
	default:
		d.TimesMs = due[n-2 : n-1]
	}
	return d
}

// TestPlan compares with the slow reading.
func TestPlan(t *testing.T) {
	r := seeded(t)
	const around = 1_790_000_000_000
	seen := map[string]int{}
	for range 3000 {
		d := drawDefinition(r, around)
		g := mustParse(t, d)
		next, ok := g.Next(around)
		if !ok {
			continue
		}
		s := &logv1.ScheduleRecord{
			Id: 7, Revision: 3, NextMs: next, OffsetMs: r.Int64N(2) * r.Int64N(100_000), Paused: r.IntN(20) == 0,
			Schedule: &logv1.Schedule{CatchUp: logv1.CatchUp(r.IntN(4))},
		}
		switch r.IntN(4) {
		case 0:
			s.Schedule.MisfireGraceMs = proto.Int64(-1)
		case 1:
			s.Schedule.MisfireGraceMs = proto.Int64(1 + r.Int64N(1+r.Int64N(100_000_000)))
		}
		now := next + s.OffsetMs + r.Int64N(1+r.Int64N([]int64{1, 120_000, 10_000_000, 3_000_000_000}[r.IntN(4)])) - 2*r.Int64N(2)
		if p := g.Between(next, now); p.GetCount() > 50_000 {
			continue
		}
		d.EndMs = 0
		got, want := Plan(s, g, now), planSlowly(s, g, mustParse(t, d), now)
		if !proto.Equal(got, want) {
			t.Fatalf("%+v %v at %d:\n got %v\nwant %v", d, s, now, got, want)
		}
		switch n := int64(len(want.GetTimesMs())); {
		case want == nil:
			seen["nothing"]++
		case want.GetCount() == 1:
			seen["one"]++
		case n == want.GetCount():
			seen["all of them"]++
		case n == 1001:
			seen["more than can be caught up"]++
		case n > 1:
			seen["some too late"]++
		case n == 1 && s.Schedule.GetCatchUp() == logv1.CatchUp_CATCH_UP_ALL:
			seen["all too late"]++
		default:
			seen["skip or latest"]++
		}
	}
	t.Log(seen)
	if len(seen) < 6 { // more than can be caught up comes seldom, and below
		t.Errorf("cases are missing: %v", seen)
	}
}

// TestPlanOffTheGrid: a next time that is not on the grid, as after a change of zone data, is due all the same.
func TestPlanOffTheGrid(t *testing.T) {
	g := mustParse(t, Definition{Spec: "0 * * * *"})
	s := &logv1.ScheduleRecord{NextMs: 3_600_001, Schedule: &logv1.Schedule{CatchUp: logv1.CatchUp_CATCH_UP_LATEST}}
	got := Plan(s, g, 7_200_000)
	want := &logv1.Due{FirstMs: 3_600_001, LastMs: 7_200_000, Count: 2, TimesMs: []int64{3_600_001}, NextMs: 10_800_000, PeriodMs: 3_600_000}
	if !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// TestPlanGrace: exactly at the grace is in time, 1 ms later is not; without one it is a minute, or a longer period.
func TestPlanGrace(t *testing.T) {
	for _, c := range []struct {
		spec           string
		grace          *int64
		due, later, in int64 // due at 1,000,000; now is so much later; so many are inside
	}{
		{"@every 1s", nil, 61, 60_000, 61},
		{"@every 1s", nil, 62, 61_001, 60},
		{"@every 1s", proto.Int64(30_000), 61, 60_000, 31},
		{"@every 1s", proto.Int64(29_999), 61, 60_000, 30},
		{"@every 100s", nil, 4, 399_999, 1},
		{"@every 100s", nil, 4, 400_000 - 100_000, 2},
	} {
		g := mustParse(t, Definition{Spec: c.spec, StartMs: 1_000_000})
		s := &logv1.ScheduleRecord{
			NextMs: 1_000_000, OffsetMs: 500, Schedule: &logv1.Schedule{CatchUp: logv1.CatchUp_CATCH_UP_ALL, MisfireGraceMs: c.grace},
		}
		d := Plan(s, g, 1_000_500+c.later)
		in := int64(len(d.GetTimesMs()))
		if in < d.GetCount() {
			in-- // the newest of those that are too late
		}
		if d.GetCount() != c.due || in != c.in {
			t.Errorf("%+v: %d due, %d inside: %v", c, d.GetCount(), in, d)
		}
	}
}

// TestPlanOfAHugeGap: sixty years of minutes are counted up to a limit, and planned with the newest thousand.
func TestPlanOfAHugeGap(t *testing.T) {
	g := mustParse(t, Definition{Spec: "* 0-23 * * *", Zone: "Europe/Berlin"})
	s := &logv1.ScheduleRecord{
		NextMs: 60_000, Schedule: &logv1.Schedule{CatchUp: logv1.CatchUp_CATCH_UP_ALL, MisfireGraceMs: proto.Int64(-1)},
	}
	const now = 1_893_456_000_000
	d := Plan(s, g, now)
	if d.GetCount() != 1_000_001 || !d.GetMore() || d.GetLastMs() != now || len(d.GetTimesMs()) != 1001 || d.GetTimesMs()[0] != now-1000*60_000 {
		t.Errorf("got count %d more %v last %d, %d times", d.GetCount(), d.GetMore(), d.GetLastMs(), len(d.GetTimesMs()))
	}
}

// BenchmarkPlan of one tick, and of a long gap.
func BenchmarkPlan(b *testing.B) {
	for _, c := range []struct {
		name    string
		catchUp logv1.CatchUp
		gap     int64
	}{
		{"one", 0, 0},
		{"latest/day", logv1.CatchUp_CATCH_UP_LATEST, 86_400_000},
		{"all/day", logv1.CatchUp_CATCH_UP_ALL, 86_400_000},
		{"all/ten_years", logv1.CatchUp_CATCH_UP_ALL, 315_360_000_000},
	} {
		b.Run(c.name, func(b *testing.B) {
			g := mustParse(b, Definition{Spec: "* * * * *", Zone: "Europe/Berlin"})
			s := &logv1.ScheduleRecord{NextMs: 1_790_000_040_000, Schedule: &logv1.Schedule{CatchUp: c.catchUp, MisfireGraceMs: proto.Int64(-1)}}
			for b.Loop() {
				if Plan(s, g, s.NextMs+c.gap) == nil {
					b.Fatal("nothing is due")
				}
			}
		})
	}
}

// putSlowly is the anchor, the next time and what passed of an edit, from their definition: walk the grids time by time. next 0: none comes.
func putSlowly(t *testing.T, s *logv1.Schedule, old *logv1.ScheduleRecord, now int64) (anchor, next int64, passed []int64) {
	a := old.GetSchedule()
	sameGrid := a.Spec == s.Spec && a.Zone == s.Zone && a.StartMs == s.StartMs && a.EndMs == s.EndMs
	if sameGrid && a.JitterMs == s.JitterMs && a.Spread == s.Spread {
		return old.AnchorMs, old.NextMs, nil
	}
	former := mustParse(t, DefinitionOf(a, old.AnchorMs))
	for at := old.NextMs; at != 0 && at <= now; at, _ = former.Next(at) {
		passed = append(passed, at)
	}
	anchor = old.AnchorMs
	d := DefinitionOf(s, now)
	g := mustParse(t, d)
	switch {
	case sameGrid:
		g = mustParse(t, DefinitionOf(s, anchor))
	case g.periodMs > 0:
		anchor = g.anchorMs
	default:
		anchor = 0
	}
	for at, ok := g.Next(-1); ok; at, ok = g.Next(at) {
		if at > now && at > old.TakenMs {
			return anchor, at, passed
		}
		if skip := min(now, old.TakenMs) - 1; at < skip { // not through half a century
			at = skip
		}
	}
	return anchor, 0, passed
}

// TestPutOverAnother compares edits with the slow reading, and with what the machine takes.
func TestPutOverAnother(t *testing.T) {
	r := seeded(t)
	const around = 1_790_000_000_000
	seen := map[string]int{}
	for range 3000 {
		d := drawDefinition(r, around)
		old := &logv1.ScheduleRecord{Revision: 3, AnchorMs: d.AnchorMs, OffsetMs: r.Int64N(2) * r.Int64N(100_000),
			TakenMs: around - r.Int64N(1000), Schedule: &logv1.Schedule{Name: "s", Spec: d.Spec, Zone: d.Zone, StartMs: d.StartMs, EndMs: d.EndMs, JitterMs: 100_000}}
		former := mustParse(t, d)
		old.NextMs, _ = former.Next(old.TakenMs)
		now := around + r.Int64N(1+r.Int64N([]int64{1, 120_000, 10_000_000, 3_000_000_000}[r.IntN(4)]))
		if former.Between(old.NextMs, now).GetCount() > 5_000 {
			continue
		}
		s := drawEdit(r, old.Schedule, now)
		if _, err := Parse(DefinitionOf(s, now)); err != nil {
			continue
		}
		drawn := false
		got, _, err := Put(s, old, now, func(n int64) int64 { drawn = true; return n - 1 })
		anchor, next, passed := putSlowly(t, s, old, now)
		if never := (*NeverFiresError)(nil); errors.As(err, &never) {
			if next != 0 || old.NextMs == 0 && proto.Equal(s, old.Schedule) {
				t.Fatalf("%v over %v at %d: never fires, want %d", s, old, now, next)
			}
			seen["never"]++
			continue
		}
		n := len(passed)
		if err != nil || got.AnchorMs != anchor || got.NextMs != next || got.Passed.GetCount() != int64(n) {
			t.Fatalf("%v over %v at %d:\n got %v %v\nwant anchor %d, next %d, passed %v", s, old, now, got, err, anchor, next, passed)
		}
		if n > 0 && (got.Passed.FirstMs != old.NextMs || got.Passed.LastMs != passed[n-1] || next <= passed[n-1]) || next != 0 && next <= old.TakenMs {
			t.Fatalf("%v over %v at %d: the machine does not take %v", s, old, now, got)
		}
		if offset := s.Spec != d.Spec || s.Zone != d.Zone || s.JitterMs != 100_000; drawn != (offset && s.JitterMs > 0) || !offset && got.OffsetMs != old.OffsetMs {
			t.Fatalf("%v over %v at %d: offset %d, drawn %v", s, old, now, got.OffsetMs, drawn)
		}
		seen[s.Description]++
		if n > 0 {
			seen["passed"]++
		}
		if anchor == old.AnchorMs && anchor != 0 {
			seen["anchor kept"]++
		}
	}
	t.Log(seen)
	if len(seen) < 9 {
		t.Errorf("cases are missing: %v", seen)
	}
}

// drawEdit changes something; the description says what.
func drawEdit(r *rand.Rand, former *logv1.Schedule, now int64) *logv1.Schedule {
	s := proto.CloneOf(former)
	switch r.IntN(6) {
	case 0:
		other := drawDefinition(r, now)
		s.Description, s.Spec = "spec", other.Spec
	case 1:
		s.Description, s.Zone = "zone", []string{"UTC", "Europe/Berlin", "Asia/Kathmandu"}[r.IntN(3)]
	case 2:
		s.Description, s.StartMs = "start", now+r.Int64N(200_000_000)-100_000_000
	case 3:
		s.Description, s.EndMs = "end", now+r.Int64N(200_000_000)-10_000_000
	case 4:
		s.Description, s.JitterMs = "jitter", r.Int64N(2)*200_000
	default:
		s.Description = "words"
	}
	return s
}

// TestChangeOffTheGrid: a next time that is not on the grid, as after a change of zone data, passes and stays like any other. The machine takes a
// command only if what passed begins with it.
func TestChangeOffTheGrid(t *testing.T) {
	const hour, next = 3_600_000, 3_600_001
	old := &logv1.ScheduleRecord{Paused: true, Revision: 2, NextMs: next, TakenMs: 5, Schedule: &logv1.Schedule{Name: "s", Spec: "0 * * * *"}}
	for _, c := range []struct {
		now, count, last, next int64
	}{{next - 1, 0, 0, next}, {next, 1, next, 2 * hour}, {2*hour - 1, 1, next, 2 * hour}, {2 * hour, 2, 2 * hour, 3 * hour}, {5*hour + 7, 5, 5 * hour, 6 * hour}} {
		r, err := Resume(old, c.now)
		if err != nil || r.NextMs != c.next || !isPassed(r.Passed, next, c.last, c.count) {
			t.Errorf("resume at %d: %v %v, want %+v", c.now, r, err, c)
		}
		s := proto.CloneOf(old.Schedule)
		s.Spec = "30 * * * *"
		p, _, err := Put(s, old, c.now, nil)
		if err != nil || p.NextMs <= c.now || !isPassed(p.Passed, next, c.last, c.count) {
			t.Errorf("put at %d: %v %v, want %+v", c.now, p, err, c)
		}
	}
}

// isPassed: so many from first to last; nil: none.
func isPassed(p *logv1.Passed, first, last, count int64) bool {
	if count == 0 {
		return p == nil
	}
	return proto.Equal(p, &logv1.Passed{FirstMs: first, LastMs: last, Count: count})
}

// TestPutMends: a spec that this version cannot read any more is mended by a put, also while a time of it is due.
func TestPutMends(t *testing.T) {
	old := &logv1.ScheduleRecord{Revision: 2, NextMs: 100, Schedule: &logv1.Schedule{Name: "s", Spec: "@hourly", Zone: "Europe/Atlantis"}}
	s := proto.CloneOf(old.Schedule)
	s.Zone = "Europe/Berlin"
	p, _, err := Put(s, old, 200, nil)
	if err != nil || p.NextMs != 3_600_000 || !isPassed(p.Passed, 100, 100, 1) {
		t.Errorf("%v %v", p, err)
	}
	s.Zone, s.Description = old.Schedule.Zone, "words"
	var wrong *FieldError
	if _, _, err := Put(s, old, 200, nil); !errors.As(err, &wrong) || wrong.Field != "zone" {
		t.Errorf("other words: %v", err)
	}
	if p, grid, err := Put(old.Schedule, old, 200, nil); err != nil || grid != nil || p.NextMs != 100 {
		t.Errorf("the same again: %v %v", p, err)
	}
}
