package calendar

import (
	"strconv"
	"strings"
)

// item is one entry of a field's list: a value, a range or `*`, of which every step-th value counts.
// A range with last < first wraps around, as in fri-mon.
type item struct {
	star, ranged      bool
	first, last, step int
	// nth selects one occurrence in a month: 1 to 5 or lastInMonth for a weekday, and lastInMonth
	// for the day L. 0 selects all.
	nth int
}

const lastInMonth = 6

// item reads one entry of a list.
func (r *reading) item(k kind, text string) (item, error) {
	if it, err := r.occurrence(k, strings.ToLower(text)); it.nth != 0 || err != nil {
		r.extended = true
		return it, err
	}
	body, _, stepped := strings.Cut(text, "/")
	it, err := r.span(k, body, text)
	if err != nil {
		return it, err
	}
	if it.last < it.first {
		r.extended = true
		switch {
		case k.name == weekdayField && it.last == 0:
			it.last = 7
		case k.name == weekdayField && it.first == 7:
			it.first = 0
		case stepped: // schedulers disagree on whether the step restarts after the wrap
			return it, r.wrong("%s: an ascending range before the step in %q; list the values instead", k.name, text)
		case k.names == nil: // the hours 9-5 are more likely 9-17 than a night shift
			return it, r.wrong("%s: an ascending range, not %q; if it continues past %d, write %s", k.name, text, k.last, k.unwrapped(it))
		}
	}
	if stepped {
		return r.step(k, it, text)
	}
	return it, nil
}

// span reads the part of an item before its step.
func (r *reading) span(k kind, body, text string) (it item, err error) {
	if body == "*" {
		return item{star: true, first: k.first, last: k.last, step: 1}, nil
	}
	low, high, ranged := strings.Cut(body, "-")
	it.first, err = r.value(k, low, text)
	it.last, it.step, it.ranged = it.first, 1, ranged
	if ranged && err == nil {
		it.last, err = r.value(k, high, text)
	}
	return it, err
}

// step adds the step at the end of text to an item.
func (r *reading) step(k kind, it item, text string) (item, error) {
	_, digits, _ := strings.Cut(text, "/")
	n, err := strconv.ParseUint(digits, 10, 31)
	if err != nil || n == 0 {
		return it, r.wrong("%s: a whole number of at least 1 as the step of %q", k.name, text)
	}
	it.step = int(n)
	maxStep := k.size()
	if k.name == dayField {
		maxStep-- // every 31 days is not once a month
	}
	if it.step > maxStep {
		return it, r.wrong("%s: a step of at most %d in %q, because a step restarts every %s%s", k.name, maxStep, text, k.cycle, r.intervalAdvice(k, text))
	}
	r.extended = r.extended || it.step > it.last-it.first
	if !it.star && !it.ranged {
		if k.name == weekdayField && it.first > 0 && (7-it.first)%it.step == 0 {
			return it, r.wrong("%s: a range or a list instead of %q, because schedulers disagree on whether the week ends on Saturday or Sunday", k.name, text)
		}
		it.ranged, it.last = true, k.last
	}
	return it, nil
}

// occurrence reads L, sun#2 and friL. For any other text it returns an item with nth 0.
func (r *reading) occurrence(k kind, text string) (item, error) {
	if k.name == dayField && text == "l" {
		return item{nth: lastInMonth}, nil
	}
	if k.name != weekdayField {
		return item{}, nil
	}
	name, number, numbered := strings.Cut(text, "#")
	if !numbered {
		name = strings.TrimSuffix(text, "l")
	}
	day, named := k.named(name)
	switch {
	case name == text, !numbered && !named && !isNumber(name):
		return item{}, nil
	case !named && name != "0":
		return item{}, r.wrong("%s: the name of one weekday (sun-sat) before # or L in %q; a number is ambiguous there, because Quartz counts Sunday as 1", k.name, text)
	case r.parts[2] != "*" && r.parts[2] != "?":
		return item{}, r.wrong("%s: no restriction together with the weekday %q, because schedulers disagree on how they combine", dayField, text)
	case !numbered:
		return item{first: day, nth: lastInMonth}, nil
	case len(number) != 1 || number < "1" || number > "5":
		return item{}, r.wrong("%s: a number from 1 to 5 after the # of %q", k.name, text)
	}
	return item{first: day, nth: int(number[0] - '0')}, nil
}

func isNumber(text string) bool { return text != "" && strings.Trim(text, "0123456789") == "" }

// value reads a number or a name; part is the item that contains it.
func (r *reading) value(k kind, text, part string) (int, error) {
	if n, err := strconv.ParseUint(text, 10, 31); err == nil {
		if int(n) < k.first || int(n) > k.most {
			return 0, r.wrong("%s: a number from %d to %d, not %s", k.name, k.first, k.most, text)
		}
		return int(n), nil
	}
	if v, ok := k.named(text); ok {
		r.extended = r.extended || len(text) > shortName
		return v, nil
	}
	if text == "" {
		return 0, r.wrong("%s: a number%s in the empty part of %q", k.name, k.orName(), part)
	}
	return 0, r.wrong("%s: a number from %d to %d%s, not %q%s", k.name, k.first, k.most, k.orName(), text, unsupported(strings.ToLower(text)))
}

// shortName is the length of the shortest abbreviation of a month or weekday.
const shortName = 3

// named returns the value of a full or abbreviated name.
func (k kind) named(text string) (int, bool) {
	for i, name := range k.names {
		if len(text) >= shortName && len(text) <= len(name) && strings.EqualFold(text, name[:len(text)]) {
			return k.first + i, true
		}
	}
	return 0, false
}

func (k kind) abbreviation(v int) string { return strings.ToLower(k.names[v-k.first][:shortName]) }

func (k kind) orName() string {
	if len(k.names) == 0 {
		return ""
	}
	return " or a name (" + k.abbreviation(k.first) + "-" + k.abbreviation(k.last) + ")"
}
