package repocheck

import (
	"regexp"
	"strings"
	"testing"
)

// TestSkipsAreExplained: a skip that bypasses package testenv could go unnoticed in CI.
func TestSkipsAreExplained(t *testing.T) {
	skip := regexp.MustCompile(`\b(?:t|b|tb)\.Skip(?:f|Now)?\(.*`)
	for path, text := range documents(t) {
		if !strings.HasSuffix(path, ".go") || !strings.Contains(text, ".Skip") {
			continue
		}
		for _, call := range skip.FindAllString(text, -1) {
			if !strings.Contains(call, "; to run it: ") {
				t.Errorf("%s: %s: skip through package testenv", path, call)
			}
		}
	}
}
