package calendar

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestExtendedSpecs(t *testing.T) {
	for _, c := range []struct{ spec, times, words string }{
		{"0 12 * * SUN#2", "01-09T12:00 02-13T12:00", "at 12:00 on the 2nd Sunday of the month"},
		{"0 0 ? * tue#5", "02-29T00:00 05-30T00:00", "at 00:00 on the 5th Tuesday of the month"},
		{"0 0 * * FRIL", "01-28T00:00 02-25T00:00", "at 00:00 on the last Friday of the month"},
		{"0 0 15,L * *", "01-15T00:00 01-31T00:00 02-15T00:00 02-29T00:00", "at 00:00 on day 15 and the last day of the month"},
		{"10 7/5 * * *", "01-01T07:10 01-01T12:10 01-01T17:10 01-01T22:10 01-02T07:10", "at 07:10, 12:10, 17:10 and 22:10"},
		{"0/5 * * * *", "01-01T00:05 01-01T00:10", "at every 5th minute from 0 to 59 past every hour"},
		{"*/60 * * * *", "01-01T01:00 01-01T02:00", "at minute 0 past every hour"},
		{"0 9 * * SAT-SUN", "01-01T09:00 01-02T09:00 01-08T09:00", "at 09:00 on Saturday to Sunday"},
		{"0 9 1 nov-jan *", "01-01T09:00 11-01T09:00 12-01T09:00", "at 09:00 on day 1 of the month in November to January"},
		{"0 9 * Sept Monday", "09-04T09:00", "at 09:00 on Monday in September"},
		{"0 9 2 * ?", "01-02T09:00 02-02T09:00", "at 09:00 on day 2 of the month"},
	} {
		g, ms := mustParse(t, Definition{Spec: c.spec}), at(t, "2028-01-01T00:00:00Z")
		for want := range strings.FieldsSeq(c.times) {
			if ms, _ = g.Next(ms); ms != at(t, "2028-"+want+":00Z") {
				t.Errorf("%s: fires at %s, want %s", c.spec, g.Local(ms), want)
			}
		}
		if g.Words() != c.words || FormatVersion(c.spec) != 8 {
			t.Errorf("%s: %q, format version %d", c.spec, g.Words(), FormatVersion(c.spec))
		}
	}
}

func TestReleasedSpecsNeedNoUpgrade(t *testing.T) {
	r := seeded(t)
	specs := []string{"", " ", "@daily", "@every 90s", "@at 2028-01-01T00:00:00Z"}
	for range 2000 {
		specs = append(specs, drawSpec(r).text)
	}
	for _, spec := range specs {
		if v := FormatVersion(spec); v != 0 {
			t.Errorf("%q needs format version %d", spec, v)
		}
	}
}

// drawForeignItem returns an item of another scheduler for field i, and the times that it means.
// A step that exceeds its field means an interval instead, and meant is nil.
func drawForeignItem(r *rand.Rand, i int) (text string, step int, meant func(time.Time) bool) {
	low, size := []int{0, 0, 1, 1, 0}[i], []int{60, 24, 31, 12, 7}[i]
	first, last, step := low+r.IntN(size), low+size-1, 1+r.IntN(size*3/2)
	switch form := r.IntN(6); {
	case form == 0 && i == 2:
		return "L", 0, func(t time.Time) bool { return t.AddDate(0, 0, 1).Day() == 1 }
	case form == 0 && i == 4:
		return weekdaysOfSpecs[first] + "L", 0, func(t time.Time) bool { return int(t.Weekday()) == first && t.AddDate(0, 0, 7).Day() <= 7 }
	case form == 1 && i == 4:
		return fmt.Sprintf("%v#%d", time.Weekday(first), step), step, func(t time.Time) bool { return int(t.Weekday()) == first && (t.Day()+6)/7 == step }
	case form <= 2:
		text = fmt.Sprintf("%d/%d", first, step)
	case form == 3:
		first, text = low, fmt.Sprintf("*/%d", step)
	case form == 4:
		last = low + r.IntN(size)
		text = fmt.Sprintf("%d-%d/%d", first, last, step)
	default:
		last, step = low+r.IntN(size), 1
		text = fmt.Sprintf("%d-%d", first, last)
	}
	if step > size {
		return text, step, nil
	}
	return text, step, func(t time.Time) bool {
		offset := ([]int{t.Minute(), t.Hour(), t.Day(), int(t.Month()), int(t.Weekday())}[i] - first + size) % size
		return offset <= (last-first+size)%size && offset%step == 0
	}
}

var advicePattern = regexp.MustCompile(`\b(?:write|did you mean) ([^?]+)`)

func adviceOf(err error) string {
	if found := advicePattern.FindStringSubmatch(fmt.Sprint(err)); found != nil {
		return found[1]
	}
	return ""
}

// TestAdviceKeepsTheTimes checks that a spec fires as meant if it is accepted, and also after
// following the advice of its errors.
func TestAdviceKeepsTheTimes(t *testing.T) {
	r, advised := seeded(t), 0
	for range 4000 {
		i := r.IntN(5)
		text, step, meant := drawForeignItem(r, i)
		spec := fmt.Sprintf([]string{"%s * * * *", "0 %s * * *", "0 0 %s * *", "0 0 * %s *", "0 0 * * %s"}[i], text)
		unit := []time.Duration{time.Minute, time.Hour, 24 * time.Hour}[min(i, 2)]
		from := time.Date(2020+r.IntN(28), 1, 1, 0, 0, 0, 0, time.UTC)
		if meant == nil {
			meant = func(t time.Time) bool { return int(t.Sub(from)/unit)%step == 0 }
		}
		d := Definition{Spec: spec + []string{"", "", " root /usr/bin/backup"}[r.IntN(3)], StartMs: from.UnixMilli()}
		if _, err := Parse(d); err != nil {
			if d.Spec = adviceOf(err); d.Spec == "" {
				continue
			}
			if advised++; !strings.Contains(d.Spec, " ") {
				d.Spec = strings.Replace(spec, text, d.Spec, 1)
			}
		}
		var want []int64
		to := from.Add(400 * unit)
		for now := from; !now.After(to); now = now.Add(unit) {
			if meant(now) {
				want = append(want, now.UnixMilli())
			}
		}
		g := mustParse(t, d)
		if got, _ := g.Times(d.StartMs, to.UnixMilli(), 1000); !slices.Equal(got, want) || g.Between(d.StartMs, to.UnixMilli()).GetCount() != int64(len(want)) {
			t.Fatalf("%q, read as %q, fires at\n%v\nwant\n%v", spec, d.Spec, got, want)
		}
	}
	if advised < 500 {
		t.Errorf("only %d errors had advice", advised)
	}
}

func TestAdviceOnlyWhenCertain(t *testing.T) {
	for want, specs := range map[string][]string{
		"30 2 * * 1-5": {"30 2 * * 1-5 /opt/größe", "30\t2 * * 1-5\troot cd / && run-parts x", "30 2 * * 1-5 monitor.sh", "30 2 * * 1-5 curl -s example.org"},
		"@daily":       {"@daily ~/backup", "@dayly", "daily"},
		"@every 90m":   {"*/90 * * * *"},
		"": {
			"*/90 9-17 * * *", "5,*/90 * * * *", "0,30 */36 * * *", "* */36 * * *", "0 */36 * * mon", "0 0 */31 * *", "0 0 * * 1/2", "0 0 * * 6#3", "0 0 1 * sun#2",
			"0 0 L-2 * *", "0 0 * * mon&fri", "0 0 * * sun#6", "? * * * *", "@biweekly", "@bimonthly", "@2hourly", "@dayly 9:00", "@daily at 9",
			"0 0 12 * * ?", "0 0 12 * * MON /bin/true", "0 0 12 * * MOM", "0 9 * * * Europe/Berlin", "0 9 * * mon and fri", "0 9 * * mon -fri", "* /5 * * * *",
		},
	} {
		for _, spec := range specs {
			if _, err := Parse(Definition{Spec: spec}); err == nil || adviceOf(err) != want {
				t.Errorf("%q: %v; want the advice %q", spec, err, want)
			}
		}
	}
}
