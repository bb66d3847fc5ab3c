package scheduler

import (
	"strconv"
	"strings"
)

// Lane is one slice of a worker's capacity.
type Lane struct {
	Chain       []string // queue names by preference, each once; Any only last
	Slots       uint32   // 1 <= Slots <= 2147483647
	MemoryBytes uint64   // 0: no budget; else whole KiB
	// ReservedBytes of the worker's memory are for this lane only: whole KiB, at most MemoryBytes.
	ReservedBytes uint64
}

// Warning is something that is accepted but probably not meant.
type Warning struct {
	Code    string // WarnDuplicateQueueName or WarnIdenticalQueueLists
	Token   string
	Offset  int // of the token in the string, in bytes
	Message string
}

const (
	maxSlots       = 1<<31 - 1
	maxMemoryBytes = 1<<63 - 1
	blanks         = " \t\n\v\f\r" // ASCII white space
)

// ParseLanes reads a lane configuration such as "fast:1 manual>*:4@2GiB"
// (docs/features/workers-and-lanes.md#lane-syntax). A leading "--" is ignored. The error is a *LaneError
// about the leftmost bad token. Lanes with the same chain stay two lanes.
func ParseLanes(s string) ([]Lane, []Warning, error) {
	lanes, warnings, err := parseLanes(s)
	if err != nil {
		err.advise(s)
		return nil, nil, err
	}
	return lanes, warnings, nil
}

// parseLanes leaves errors without advice.
func parseLanes(s string) ([]Lane, []Warning, *LaneError) {
	at := len(s) - len(strings.TrimLeft(s, blanks))
	if strings.HasPrefix(s[at:], "--") {
		at += len("--")
	}
	var lanes []Lane
	var warnings []Warning
	firstOf := make(map[string]string) // chain -> the token that had it first
	for {
		at += len(s[at:]) - len(strings.TrimLeft(s[at:], blanks))
		if at == len(s) {
			break
		}
		t := laneToken{text: s[at:], offset: at}
		if end := strings.IndexAny(t.text, blanks); end >= 0 {
			t.text = t.text[:end]
		}
		lane, repeated, err := t.parse()
		if err != nil {
			return nil, nil, err
		}
		for _, name := range repeated {
			warnings = append(warnings, t.warnDuplicate(name))
		}
		chain := strings.Join(lane.Chain, ">")
		if first, seen := firstOf[chain]; seen {
			warnings = append(warnings, t.warnIdentical(first))
		} else {
			firstOf[chain] = t.text
		}
		lanes = append(lanes, lane)
		at += len(t.text)
	}
	if len(lanes) == 0 {
		return nil, nil, emptyConfig()
	}
	return lanes, warnings, nil
}

// FormatLanes writes lanes in the one canonical way: ParseLanes reads back the
// same lanes, without duplicates warned of.
func FormatLanes(lanes []Lane) string {
	var out strings.Builder
	for i, lane := range lanes {
		if i > 0 {
			out.WriteByte(' ')
		}
		out.WriteString(strings.Join(lane.Chain, ">"))
		out.WriteByte(':')
		out.WriteString(strconv.FormatUint(uint64(lane.Slots), 10))
		if lane.MemoryBytes > 0 {
			out.WriteByte('@')
			if lane.ReservedBytes > 0 {
				out.WriteString(formatMemory(lane.ReservedBytes) + "..")
			}
			out.WriteString(formatMemory(lane.MemoryBytes))
		}
	}
	return out.String()
}

// memoryUnits are in falling size, so that the largest that divides is written.
var memoryUnits = []struct {
	name  string
	bytes uint64
}{{"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10}}

// formatMemory writes whole KiB; a part of one is dropped.
func formatMemory(bytes uint64) string {
	for _, unit := range memoryUnits {
		if bytes%unit.bytes == 0 {
			return strconv.FormatUint(bytes/unit.bytes, 10) + unit.name
		}
	}
	return strconv.FormatUint(bytes>>10, 10) + "KiB"
}

// ValidName reports whether s is 1 to 64 ASCII letters, digits or underscores, as the name of a
// resource must be. Before format version 9, so must the name of a queue.
func ValidName(s string) bool { return validName(s, false) }

// ValidQueueName reports whether s can name a queue: 1 to 64 ASCII letters, digits, underscores,
// hyphens or dots, with no hyphen or dot at either end. So a name is never mistaken for a flag or
// for the path "..", a leading "--" is not part of a lane, and "a->b:1" stays an error.
func ValidQueueName(s string) bool { return validName(s, true) }

func validName(s string, punctuated bool) bool {
	if s == "" || len(s) > MaxNameBytes {
		return false
	}
	for i := range len(s) {
		switch c := s[i]; {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', c == '_':
		case punctuated && (c == '-' || c == '.') && 0 < i && i < len(s)-1:
		default:
			return false
		}
	}
	return true
}

// laneToken is one blank-free piece of a lane configuration.
type laneToken struct {
	text   string
	offset int
}

// parse checks count, memory and names in the order of docs/features/workers-and-lanes.md#lane-errors,
// and returns the lane and the names that were repeated in its chain.
func (t laneToken) parse() (lane Lane, repeated []string, err *LaneError) {
	colon := strings.LastIndexByte(t.text, ':')
	if colon < 0 {
		return lane, nil, t.missingCount()
	}
	count, memory, hasMemory := strings.Cut(t.text[colon+1:], "@")
	if lane.Slots, err = t.parseCount(count); err != nil {
		return lane, nil, err
	}
	if hasMemory {
		if lane.ReservedBytes, lane.MemoryBytes, err = t.parseRange(memory); err != nil {
			return lane, nil, err
		}
	}
	names := strings.Split(t.text[:colon], ">")
	if err = t.checkNames(names); err != nil {
		return lane, nil, err
	}
	lane.Chain, repeated = withoutRepeats(names)
	return lane, repeated, nil
}

func (t laneToken) parseCount(count string) (uint32, *LaneError) {
	digits, negative := strings.CutPrefix(count, "-")
	if !isCanonical(digits) || count == "-0" {
		return 0, t.invalidCount(count)
	}
	if negative || digits == "0" {
		return 0, t.countBelowOne(count)
	}
	n, err := strconv.ParseUint(digits, 10, 64)
	if err != nil || n > maxSlots {
		return 0, t.invalidCount(count)
	}
	return uint32(n), nil
}

// parseRange reads a cap, or a reservation and a cap such as 2GiB..4GiB.
func (t laneToken) parseRange(memory string) (reserved, limit uint64, err *LaneError) {
	least, most, isRange := strings.Cut(memory, "..")
	if !isRange {
		limit, ok := parseMemory(memory)
		if !ok {
			return 0, 0, t.invalidMemory(memory)
		}
		return 0, limit, nil
	}
	reserved, hasLeast := parseMemory(least)
	limit, hasMost := parseMemory(most)
	if !hasLeast || !hasMost || reserved > limit {
		return 0, 0, t.invalidRange(memory)
	}
	return reserved, limit, nil
}

func parseMemory(memory string) (bytes uint64, ok bool) {
	for _, unit := range memoryUnits {
		digits, has := strings.CutSuffix(memory, unit.name)
		if !has {
			continue
		}
		n, err := strconv.ParseUint(digits, 10, 64)
		if !isCanonical(digits) || err != nil || n < 1 || n > maxMemoryBytes/unit.bytes {
			return 0, false
		}
		return n * unit.bytes, true
	}
	return 0, false
}

// isCanonical reports whether s is a decimal integer without sign or leading zeros.
func isCanonical(s string) bool {
	if s == "" || (s[0] == '0' && len(s) > 1) {
		return false
	}
	for i := range len(s) {
		if s[i] < '0' || s[i] > '9' {
			return false
		}
	}
	return true
}

// checkNames goes over all names once per kind of error, so that the kind
// decides before the position does.
func (t laneToken) checkNames(names []string) *LaneError {
	for _, name := range names {
		if name == "" {
			return t.emptyQueueName()
		}
	}
	for _, name := range names {
		if name != Any && !ValidQueueName(name) {
			return t.invalidQueueName(name)
		}
	}
	for _, name := range names[:len(names)-1] {
		if name == Any {
			return t.wildcardNotLast()
		}
	}
	return nil
}

// withoutRepeats keeps each name at its first place. A name repeated several
// times is listed once.
func withoutRepeats(names []string) (kept, repeated []string) {
	const once, told = 1, 2
	seen := make(map[string]int, len(names))
	for _, name := range names {
		switch seen[name] {
		case 0:
			kept = append(kept, name)
			seen[name] = once
		case once:
			repeated = append(repeated, name)
			seen[name] = told
		}
	}
	return kept, repeated
}
