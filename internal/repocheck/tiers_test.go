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

// TestCINamesExist: go test ignores a name that matches nothing, so a renamed test would leave CI unnoticed.
func TestCINamesExist(t *testing.T) {
	files, declared := documents(t), ""
	for path, text := range files {
		if strings.HasSuffix(path, "_test.go") {
			declared += strings.Join(testFunc.FindAllString(text, -1), "")
		}
	}
	for _, name := range regexp.MustCompile(`\bTest[A-Z]\w*\$?`).FindAllString(files[".ci/run"], -1) {
		if !strings.Contains(declared, "func "+strings.Replace(name, "$", "(", 1)) {
			t.Errorf(".ci/run names %s, which is not a test", name)
		}
	}
	for _, name := range strings.Fields(regexp.MustCompile(`scenarios=\(([^)]+)`).FindStringSubmatch(files[".ci/run"])[1]) {
		if files["sdk/scenarios/"+name+".txt"] == "" {
			t.Errorf(".ci/run names %s, which is not a file in sdk/scenarios", name)
		}
	}
}
