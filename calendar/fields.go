package calendar

import (
	"fmt"
	"math/bits"
	"strings"
)

// field is one of the five: which values it names.
type field struct {
	bits uint64
	// star: it starts with `*`, so it does not restrict.
	star  bool
	items []item
	// nth holds, by item.nth, the bits of the values that count only once a month.
	nth [lastInMonth + 1]uint8
}

// kind of a field: its bounds and its names.
type kind struct {
	name        string
	first, last int
	// most is the largest number that may be written: 7 is Sunday too.
	most  int
	names []string // of first, first+1, ...
	cycle string   // the period after which the values repeat
}

func (k kind) size() int { return k.last - k.first + 1 }

const (
	dayField     = "day of month"
	weekdayField = "weekday"
)

var kinds = [5]kind{
	{name: "minute", first: 0, last: 59, most: 59, cycle: "hour"},
	{name: "hour", first: 0, last: 23, most: 23, cycle: "day"},
	{name: dayField, first: 1, last: 31, most: 31, cycle: "month"},
	{name: "month", first: 1, last: 12, most: 12, cycle: "year", names: monthNames},
	{name: weekdayField, first: 0, last: 6, most: 7, cycle: "week", names: weekdayNames[:7]},
}

// macros of Vixie cron, without @reboot.
var macros = map[string]string{
	"@yearly": "0 0 1 1 *", "@annually": "0 0 1 1 *", "@monthly": "0 0 1 * *", "@weekly": "0 0 * * 0",
	"@daily": "0 0 * * *", "@midnight": "0 0 * * *", "@hourly": "0 * * * *",
}

// reading is a spec while it is read: for the sentences about what is wrong.
type reading struct {
	spec  string
	parts []string // the five fields
	// extended is set by each form that releases before extendedVersion refuse.
	extended bool
}

const extendedVersion = 8

// FormatVersion returns the format version that a cluster needs before it stores a spec, because
// any node can become the leader and must then read it. It returns 0 if all releases agree on the spec.
func FormatVersion(spec string) uint32 {
	if spec = strings.Trim(spec, " \t"); spec == "" {
		return 0
	}
	if c, err := parseCron(spec); err == nil && c.extended {
		return extendedVersion
	}
	return 0
}

func (r *reading) wrong(format string, args ...any) error {
	return &FieldError{"spec", r.spec, fmt.Sprintf(format, args...)}
}

// parseCron reads five fields or a macro. It is stricter than Vixie cron: whatever other crons read in different ways is refused.
func parseCron(spec string) (*cron, error) {
	r := &reading{spec: spec}
	if err := r.crontabLine(); err != nil {
		return nil, err
	}
	for _, c := range spec {
		if c != '\t' && (c < ' ' || c > '~') {
			return nil, r.wrong("only letters, digits, spaces and * , - / # ?; %q is not allowed", c)
		}
	}
	text := spec
	if strings.HasPrefix(text, "@") {
		var err error
		if text, err = r.macro(); err != nil {
			return nil, err
		}
	}
	parts := strings.FieldsFunc(text, func(c rune) bool { return c == ' ' || c == '\t' })
	if zone, ok := cutZone(parts[0]); ok {
		return nil, r.wrong("five fields without a TZ= prefix; set the zone to %q instead", zone)
	}
	switch n := len(parts); {
	case n > 5:
		return nil, r.wrong("five fields: minute, hour, day of month, month, weekday; this has %d: seconds and years are not supported, "+
			"nor is the command of a crontab line (for an interval in seconds, use @every)", n)
	case n != 5:
		return nil, r.wrong("five fields: minute, hour, day of month, month, weekday; this has %d%s", n, r.nearMacro())
	}
	r.parts = parts
	c := &cron{}
	for i, into := range []*field{&c.minute, &c.hour, &c.day, &c.month, &c.weekday} {
		f, err := r.field(kinds[i], parts[i])
		if err != nil {
			return nil, err
		}
		*into = f
	}
	c.fixed, c.extended = !c.hour.star, r.extended
	if _, ok := c.from(0); !ok {
		return nil, r.never(c)
	}
	return c, nil
}

// nearMacro names the macro whose @ was left out.
func (r *reading) nearMacro() string {
	if _, ok := macros["@"+strings.ToLower(r.spec)]; ok {
		return "; did you mean @" + strings.ToLower(r.spec) + "?"
	}
	return ""
}

// macro gives the five fields that a macro stands for.
func (r *reading) macro() (string, error) {
	low := strings.ToLower(r.spec)
	if text, ok := macros[low]; ok {
		return text, nil
	}
	word, rest, more := strings.Cut(strings.ReplaceAll(low, "\t", " "), " ")
	if _, ok := macros[word]; ok && more {
		return "", r.wrong("%s with nothing after it, not %q", word, strings.TrimSpace(rest))
	}
	if word == "@reboot" {
		return "", r.wrong("a time; @reboot is not supported, because a cluster has no single boot time. Trigger the schedule manually, or use @every")
	}
	return "", r.wrong("one of @hourly, @daily (@midnight), @weekly, @monthly, @yearly (@annually), @every DURATION, @at TIME%s", misspelledMacro(low))
}

// cutZone finds a zone in front of the fields, as some crons have it.
func cutZone(part string) (zone string, found bool) {
	for _, prefix := range []string{"TZ=", "CRON_TZ="} {
		if len(part) >= len(prefix) && strings.EqualFold(part[:len(prefix)], prefix) {
			return part[len(prefix):], true
		}
	}
	return "", false
}

// field reads a list of items.
func (r *reading) field(k kind, text string) (field, error) {
	if text == "?" && (k.name == dayField || k.name == weekdayField) {
		text, r.extended = "*", true
	}
	f := field{star: text[0] == '*'}
	for _, part := range strings.Split(text, ",") {
		if part == "" {
			return f, r.wrong("%s: a value between the commas of %q", k.name, text)
		}
		it, err := r.item(k, part)
		if err != nil {
			return f, err
		}
		f.items = append(f.items, it)
		if it.nth != 0 {
			f.nth[it.nth] |= 1 << it.first
			continue
		}
		if it.last < it.first {
			it.last += k.size()
		}
		for v := it.first; v <= it.last; v += it.step {
			f.bits |= 1 << (k.first + (v-k.first)%k.size())
		}
	}
	return f, nil
}

// never says why no date matches: the days of month are beyond the length of every month named.
func (r *reading) never(c *cron) error {
	day := bits.TrailingZeros64(c.day.bits)
	longest, months := 0, []string{}
	for m := 1; m <= 12; m++ {
		if c.month.bits>>m&1 == 1 {
			longest = max(longest, monthLength(2000, m))
			months = append(months, kinds[3].abbreviation(m))
		}
	}
	return r.wrong("a date that exists: there is no day %d in %s, which has at most %d", day, strings.Join(months, ", "), longest)
}
