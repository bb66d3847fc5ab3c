package errtext

import (
	"strings"
	"testing"
)

func TestSummary(t *testing.T) {
	for text, want := range map[string]string{
		"":                                      "",
		"Error: boom\r\n    at f (a.js:1)":      "Error: boom",
		"\x1b[0m\n\x1b[1;31mred\x1b[0m [31m":    "red [31m",
		"\x1b]8;;http://a/\x1b\\link\x1b]8;;\a": "link",
		"Traceback (most recent call last):\n  File \"a\"\nKeyError: 'x'\n": "KeyError: 'x'",
		"a" + strings.Repeat("é", 200):                                      "a" + strings.Repeat("é", 99) + "…",
	} {
		if got := Summary(text); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}
