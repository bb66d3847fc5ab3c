package scheduler

import (
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"
)

// Codes of LaneError, in the order in which a token is checked.
const (
	LaneMissingCount     = "missing_count"
	LaneInvalidCount     = "invalid_count"
	LaneCountBelowOne    = "count_below_one"
	LaneInvalidMemory    = "invalid_memory"
	LaneEmptyQueueName   = "empty_queue_name"
	LaneInvalidQueueName = "invalid_queue_name"
	LaneWildcardNotLast  = "wildcard_not_last"
	LaneEmptyConfig      = "empty_config"
)

// Codes of Warning.
const (
	WarnDuplicateQueueName  = "duplicate_queue_name"
	WarnIdenticalQueueLists = "identical_queue_lists"
)

// LaneError says which token of a lane configuration is wrong, why, and what to do.
type LaneError struct {
	Code    string
	Token   string // empty for empty_config
	Offset  int    // of the token in the string, in bytes
	Message string // one sentence or two; a long token is shortened in it

	advice string // if it is not known what was meant
}

func (e *LaneError) Error() string { return e.Message }

func (t laneToken) fail(code, advice, format string, args ...any) *LaneError {
	return &LaneError{Code: code, Token: t.text, Offset: t.offset, Message: "lane " + quoted(t.text) + ": " + fmt.Sprintf(format, args...), advice: advice}
}

func forExample(lanes string) string { return "for example, write " + quoted(lanes) }

func (t laneToken) missingCount() *LaneError {
	example := "manual>*:5"
	if chain := t.text; isCanonical(chain) {
		example = "manual>*:" + chain
	} else if t.checkNames(strings.Split(chain, ">")) == nil && len(chain) < maxAdvised {
		example = chain + ":5"
	}
	return t.fail(LaneMissingCount, forExample(example), "the colon and slot count are missing")
}

func (t laneToken) invalidCount(count string) *LaneError {
	if count == "" {
		return t.fail(LaneInvalidCount, forExample("manual:5"), "the slot count after the colon is missing")
	}
	return t.fail(LaneInvalidCount, forExample("manual:5"), "the slot count %s is not a plain decimal number up to %d", quoted(count), maxSlots)
}

func (t laneToken) countBelowOne(count string) *LaneError {
	return t.fail(LaneCountBelowOne, "specify at least one slot, or remove the lane", "the slot count %s is less than one", quoted(count))
}

func (t laneToken) invalidMemory(memory string) *LaneError {
	return t.fail(LaneInvalidMemory, forExample("manual:5@2GiB"), "the memory size %s is not a positive whole number followed by KiB, MiB or GiB", quoted(memory))
}

func (t laneToken) invalidRange(memory string) *LaneError {
	return t.fail(LaneInvalidMemory, forExample("manual:5@2GiB..4GiB"),
		"the memory range %s is not a reservation and a cap that is at least as large, each in KiB, MiB or GiB", quoted(memory))
}

func (t laneToken) emptyQueueName() *LaneError {
	return t.fail(LaneEmptyQueueName, forExample("manual>*:5"), "a queue name is missing before the colon or next to a %s", quoted(">"))
}

func (t laneToken) invalidQueueName(name string) *LaneError {
	return t.fail(LaneInvalidQueueName, "rename it, or write "+quoted(Any)+" for all queues",
		"the queue name %s must be 1 to %d ASCII letters, digits, underscores, hyphens or dots, with no hyphen or dot at either end", quoted(name), MaxNameBytes)
}

func (t laneToken) wildcardNotLast() *LaneError {
	return t.fail(LaneWildcardNotLast, "use it only once, as the last queue", "%s matches all queues, so no queue after it could be reached", quoted(Any))
}

func emptyConfig() *LaneError {
	return &LaneError{Code: LaneEmptyConfig, Message: "no lanes are specified, so the worker could not run any job", advice: forExample("manual>*:5")}
}

func (t laneToken) warnDuplicate(name string) Warning {
	return Warning{Code: WarnDuplicateQueueName, Token: t.text, Offset: t.offset,
		Message: fmt.Sprintf("lane %s: queue %s is listed more than once; only its first position counts", quoted(t.text), quoted(name))}
}

func (t laneToken) warnIdentical(first string) Warning {
	return Warning{Code: WarnIdenticalQueueLists, Token: t.text, Offset: t.offset,
		Message: fmt.Sprintf("lane %s: it has the same queues as lane %s; they remain separate lanes, and their slots add up", quoted(t.text), quoted(first))}
}

// quoted quotes text of any content, shortened to what fits in a sentence.
func quoted(s string) string {
	const most = 80
	if len(s) <= most {
		return fmt.Sprintf("%q", s)
	}
	cut := most
	for cut > 0 && !utf8.RuneStart(s[cut]) {
		cut--
	}
	return fmt.Sprintf("%q...", s[:cut])
}

// maxAdvised bytes of lanes are searched for what was meant.
const maxAdvised = 400

// advise completes the message with what to write: what was probably meant, if that can be told,
// else an example.
func (e *LaneError) advise(s string) {
	for _, r := range e.Token {
		if isQuote(r) {
			e.Message += fmt.Sprintf("; remove the quotation mark %c", r)
			break
		}
		if plain := plainRune(r); plain < 0 {
			e.Message += fmt.Sprintf("; remove the invisible character U+%04X", r)
			break
		} else if plain != r {
			e.Message += fmt.Sprintf("; it contains the character %q (U+%04X) instead of the ASCII %q", r, r, plain)
			break
		}
	}
	if meant := meantLanes(s); meant != "" {
		e.Message += "; write " + quoted(meant)
	} else {
		e.Message += "; " + e.advice
	}
}

// meantLanes corrects what people often type. Empty: that gives no lanes either.
func meantLanes(s string) string {
	if len(s) > maxAdvised {
		return ""
	}
	s = strings.Map(plainRune, s)
	for _, c := range oftenTyped {
		s = c.typed.ReplaceAllString(s, c.meant)
	}
	for _, separator := range []string{" ", ">"} { // of lanes, of queues
		if lanes, _, err := parseLanes(listMark.ReplaceAllString(s, separator)); err == nil {
			return FormatLanes(lanes)
		}
	}
	return ""
}

// listMark stands between lanes or queues where people are used to lists.
var listMark = regexp.MustCompile(`\s*[,;|]\s*`)

var oftenTyped = []struct {
	typed *regexp.Regexp
	meant string
}{
	{regexp.MustCompile(`[-=]+>`), ">"},
	{regexp.MustCompile(`=`), ":"},
	{regexp.MustCompile(`\s*([:>@])\s*`), "$1"},
	{regexp.MustCompile(`>{2,}`), ">"},
	{regexp.MustCompile(`>:`), ":"},
	{regexp.MustCompile(`(?i)(@\d+)k(i?b)?\b`), "${1}KiB"},
	{regexp.MustCompile(`(?i)(@\d+)m(i?b)?\b`), "${1}MiB"},
	{regexp.MustCompile(`(?i)(@\d+)g(i?b)?\b`), "${1}GiB"},
}

func isQuote(r rune) bool { return strings.ContainsRune("\"'`´“”„‟‘’‚‛«»", r) }

// plainRune is the character of the lanes' grammar that r looks like; -1 for one that should not be
// there.
func plainRune(r rune) rune {
	switch {
	case isQuote(r), strings.ContainsRune("\ufeff\u200b\u200c\u200d\u2060", r):
		return -1
	case strings.ContainsRune("\u00a0\u2007\u202f\u3000", r):
		return ' '
	case strings.ContainsRune("→›", r):
		return '>'
	case '！' <= r && r <= '～': // full width
		return r - '！' + '!'
	}
	return r
}
