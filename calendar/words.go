package calendar

import (
	"fmt"
	"math/bits"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Words says the spec in words.
func (g *Grid) Words() string {
	switch {
	case g.cron != nil:
		return g.cron.words()
	case g.periodMs > 0:
		return "every " + periodWords(g.periodMs)
	}
	return "once at " + g.Local(g.onceMs)
}

// periodWords says a duration in the largest unit that gives a whole number.
func periodWords(ms int64) string {
	for _, u := range []struct {
		ms   int64
		name string
	}{{7 * 24 * 3600_000, "week"}, {24 * 3600_000, "day"}, {3600_000, "hour"}, {60_000, "minute"}, {1000, "second"}, {1, "millisecond"}} {
		if ms%u.ms != 0 {
			continue
		}
		if n := ms / u.ms; n > 1 {
			return fmt.Sprintf("%d %ss", n, u.name)
		}
		return u.name
	}
	return ""
}

var (
	monthNames   = names(12, func(i int) string { return time.Month(i + 1).String() })
	weekdayNames = names(8, func(i int) string { return time.Weekday(i % 7).String() })
)

func names(n int, name func(int) string) []string {
	all := make([]string, n)
	for i := range all {
		all[i] = name(i)
	}
	return all
}

// words: the time of the day, then the dates.
func (c *cron) words() string {
	text := c.timeWords()
	dom := c.day.words("day", "of the month", strconv.Itoa)
	dow := c.weekday.words("weekday", "", func(v int) string { return weekdayNames[v] })
	either := ""
	switch {
	case dom != "" && dow != "" && !c.day.star && !c.weekday.star:
		text += " on " + dom + " and also on each " + dow
		either = ","
	case dom != "" && dow != "":
		text += " on " + dom + " if it is also " + strings.ReplaceAll(dow, " and ", " or ")
	case dom != "":
		text += " on " + dom
	case dow != "":
		text += " on " + dow
	}
	if month := c.month.words("month", "", func(v int) string { return monthNames[v-1] }); month != "" {
		text += either + " in " + month
	}
	return text
}

// timeWords: clock times if they are few, else minutes and hours.
func (c *cron) timeWords() string {
	minutes, hours := c.minute.words("minute", "", strconv.Itoa), c.hour.words("hour", "", strconv.Itoa)
	if !c.hour.star && !c.minute.star && bits.OnesCount64(c.hour.bits)*bits.OnesCount64(c.minute.bits) <= 4 {
		var times []string
		for h := range 24 {
			for m := range 60 {
				if c.hour.bits>>h&1 == 1 && c.minute.bits>>m&1 == 1 {
					times = append(times, fmt.Sprintf("%02d:%02d", h, m))
				}
			}
		}
		return "at " + and(times)
	}
	switch {
	case minutes == "" && hours == "":
		return "every minute"
	case minutes == "":
		return "every minute past " + hours
	case hours == "":
		return "at " + minutes + " past every hour"
	}
	return "at " + minutes + " past " + hours
}

// words of a field: its unit and its values; empty: each value. of stands behind a unit that has numbers.
func (f field) words(unit, of string, name func(int) string) string {
	if len(f.items) == 1 && f.items[0].star && f.items[0].step == 1 {
		return ""
	}
	var single, stepped []string
	several := false // single names more than one value
	for _, it := range f.items {
		it = it.simplified()
		span := name(it.first)
		ranged := it.ranged && it.last != it.first
		if ranged {
			span += " to " + name(it.last)
		}
		switch {
		case it.nth != 0:
			stepped = append(stepped, it.occurrenceWords(unit))
		case it.step > 1: // from the first value, also of `*`: each second day of the month could be the even ones
			stepped = append(stepped, "every "+nth(it.step)+" "+unit+" from "+span)
		case it.star:
			stepped = append(stepped, "every "+unit)
		case !slices.Contains(single, span): // Sunday is 0 and 7
			single = append(single, span)
			several = several || ranged || len(single) > 1
		}
	}
	numbered := unit == "minute" || unit == "hour" || unit == "day"
	text := and(single)
	if numbered && text != "" {
		if several {
			unit += "s"
		}
		text = unit + " " + text
	}
	if text != "" {
		stepped = append([]string{text}, stepped...)
	}
	text = and(stepped)
	if of != "" {
		text += " " + of
	}
	return text
}

// simplified turns an item whose step never reaches a second value into its first value.
func (it item) simplified() item {
	if it.step > 1 && it.first+it.step > it.last {
		return item{first: it.first, last: it.first, step: 1}
	}
	return it
}

func (it item) occurrenceWords(unit string) string {
	switch {
	case unit == "day":
		return "the last day"
	case it.nth == lastInMonth:
		return "the last " + weekdayNames[it.first] + " of the month"
	}
	return "the " + nth(it.nth) + " " + weekdayNames[it.first] + " of the month"
}

// and joins a list as a sentence does.
func and(list []string) string {
	if len(list) < 2 {
		return strings.Join(list, "")
	}
	return strings.Join(list[:len(list)-1], ", ") + " and " + list[len(list)-1]
}

// nth is 2nd, 3rd, 11th, 21st.
func nth(n int) string {
	end := "th"
	if n%100 < 11 || n%100 > 13 {
		switch n % 10 {
		case 1:
			end = "st"
		case 2:
			end = "nd"
		case 3:
			end = "rd"
		}
	}
	return strconv.Itoa(n) + end
}

// Note says what is special about a time: that the clock was set forward and it is shifted, or set back. Empty: nothing.
func (g *Grid) Note(ms int64) string {
	if g.cron == nil || ms%1000 != 0 || ms < 0 || ms >= maxMs {
		return ""
	}
	sec := ms / 1000
	s := g.zone.at(sec)
	if g.cron.fixed {
		if note := g.shiftNote(s, sec); note != "" {
			return note
		}
	}
	return g.twiceNote(s, sec)
}

// shiftNote: a local time that the spec names was left out, and this is where it went.
func (g *Grid) shiftNote(s segment, sec int64) string {
	for s.start > dawn && sec-s.start <= span {
		before := g.zone.at(s.start - 1)
		n := sec + before.offset
		if n < s.start+s.offset && g.cron.names(n) && g.zone.first(n) == sec {
			return "shifted: " + wall(n) + " does not exist because clocks move forward from " + wall(s.start+before.offset) + " to " + wall(s.start+s.offset)
		}
		s = before
	}
	return ""
}

// twiceNote: the local time comes twice.
func (g *Grid) twiceNote(s segment, sec int64) string {
	local := sec + s.offset
	for b := s; b.start > dawn && sec-b.start <= span; {
		b = g.zone.at(b.start - 1)
		if t := local - b.offset; b.start <= t && t < b.end {
			return "second occurrence: clocks were set back, so " + wall(local) + " occurs twice"
		}
	}
	for a := s; a.end < dusk && a.end-sec <= span; {
		a = g.zone.at(a.end)
		if t := local - a.offset; a.start <= t && t < a.end {
			if g.cron.fixed {
				return "first of two occurrences: clocks are set back, so " + wall(local) + " occurs twice; the schedule runs only once"
			}
			return "first occurrence: clocks are set back, so " + wall(local) + " occurs twice"
		}
	}
	return ""
}

// wall is a local time as the clock on the wall shows it.
func wall(local int64) string { return time.Unix(local, 0).UTC().Format("2006-01-02 15:04") }
