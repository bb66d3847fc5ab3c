// Package errtext summarizes a job's error for alerts and lists.
package errtext

import (
	"regexp"
	"strings"
)

// MaxBytes is the length at which Summary truncates.
const MaxBytes = 200

// escapes matches terminal control sequences (CSI and OSC), such as colors and links.
var escapes = regexp.MustCompile("\x1b(\\[[0-?]*[ -/]*[@-~]|\\][^\x07\x1b]*(\x07|\x1b\\\\))")

// Line returns the line that names the error, without terminal control sequences. That is the first
// line, except in a Python traceback, which ends with the exception.
func Line(text string) string {
	if strings.Contains(text, "\x1b") {
		text = escapes.ReplaceAllString(text, "")
	}
	first, rest, _ := strings.Cut(strings.TrimSpace(text), "\n")
	if rest != "" && strings.Contains(first, "Traceback (most recent call last):") {
		first = rest[strings.LastIndexByte(rest, '\n')+1:]
	}
	return strings.TrimSpace(first)
}

// Summary is Line, truncated to MaxBytes.
func Summary(text string) string {
	if text = Line(text); len(text) > MaxBytes {
		return strings.ToValidUTF8(text[:MaxBytes], "") + "…"
	}
	return text
}
