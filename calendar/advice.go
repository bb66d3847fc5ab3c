package calendar

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// Users paste the advice of an error without checking it. It therefore contains a spec, or a part
// of one, only if that fires at the times that were meant. Otherwise it only names the cause.

// unwrapped returns a range that wraps around as two ascending ones.
func (k kind) unwrapped(it item) string {
	text := func(first, last int) string {
		if first == last {
			return fmt.Sprint(first)
		}
		return fmt.Sprintf("%d-%d", first, last)
	}
	return text(it.first, k.last) + "," + text(k.first, it.last)
}

// intervalAdvice offers @every for an item whose step is too large, if the rest of the spec allows
// it. Days and months vary in length, so they have no such interval.
func (r *reading) intervalAdvice(k kind, text string) string {
	from, step, _ := strings.Cut(text, "/")
	unit := ""
	switch {
	case from != "*" && !isNumber(from):
	case slices.Equal(r.parts, []string{text, "*", "*", "*", "*"}):
		unit = "m"
	case k.name == "hour" && isNumber(r.parts[0]) && slices.Equal(r.parts[1:], []string{text, "*", "*", "*"}):
		unit = "h"
	}
	if unit == "" {
		return "; list the times instead, in several schedules if necessary"
	}
	return "; for a fixed interval, set start to the first fire time and write @every " + step + unit
}

// unsupported explains a value that belongs in another field or to another scheduler.
func unsupported(low string) string {
	for _, other := range kinds {
		if _, ok := other.named(low); ok {
			return "; " + low + " is a " + other.name
		}
	}
	switch letters := strings.Trim(low, "0123456789"); {
	case low == "*":
		return "; * cannot be part of a range"
	case strings.Contains(low, "?"):
		return "; ? is supported only as the whole day of month or weekday field"
	case strings.Contains(low, "#"):
		return "; # (nth weekday) is supported only in the weekday field"
	case letters == "l":
		return "; L (last) is supported only as a day of month without an offset, or after the name of a weekday"
	case letters == "w", letters == "lw":
		return "; W (nearest working day) is not supported"
	case low == "h", strings.HasPrefix(low, "h("), strings.Contains(low, "~"):
		return "; random values are not supported: use spread or jitter"
	}
	return ""
}

// misspelledMacro suggests a macro for a typo, but not for another period such as @biweekly.
func misspelledMacro(spec string) string {
	word, _, more := strings.Cut(spec, " ")
	near, least := "", 3
	for _, known := range []string{"@hourly", "@daily", "@weekly", "@monthly", "@yearly", "@annually", "@midnight", "@every", "@at"} {
		if macros[known] != "" && (more || strings.ContainsAny(word, "0123456789") || !strings.HasPrefix(word, known[:2])) {
			continue
		}
		if d := distance(word, known); d < least {
			near, least = "; did you mean "+known+"?", d
		}
	}
	return near
}

var (
	// shellText matches a path, variable, option, redirection, operator or script name.
	shellText = regexp.MustCompile(`(^|[ ("'])(\.{0,2}/[a-zA-Z]|~/|\$[a-zA-Z{(]|--?[a-zA-Z])|[>|]|&&|\.(sh|py|php|pl|rb|js)\b`)
	// fieldText matches the start of a sixth field, with which the first could be the seconds.
	fieldText = regexp.MustCompile(`(?i)^([\d*?,-]|/\d|[lh]\b|(sun|mon|tue|wed|thu|fri|sat)(l|s|r|rs|\w*day)?\b)`)
)

// crontabLine returns the error for a valid spec that is followed by a shell command, or nil.
func (r *reading) crontabLine() error {
	parts, n := strings.Fields(r.spec), len(kinds)
	if strings.HasPrefix(r.spec, "@") {
		n = 1
	}
	if len(parts) <= n || fieldText.MatchString(parts[n]) || !shellText.MatchString(strings.Join(parts[n:], " ")) {
		return nil
	}
	spec := strings.Join(parts[:n], " ")
	if _, err := parseCron(spec); err == nil {
		return r.wrong("a spec without a command, but this looks like a crontab line. A schedule only enqueues jobs: run the command "+
			"with fairlane work -- COMMAND, set the zone to that of the crontab's machine, and write %s", spec)
	}
	return nil
}
