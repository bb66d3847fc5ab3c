package main

import (
	"os"
	"strings"
	"testing"
)

// TestReport runs the tests in testdata/sample, which pass, skip, fail and exit in every way.
func TestReport(t *testing.T) {
	for _, c := range []struct {
		name, tests, ci string
		fails           bool
		want            []string
	}{
		{name: "skips", tests: "Pass|Long|Missing|BareSkip", want: []string{
			"Skipped 1: long test\n  to run: make test-all", "Skipped 1: needs no-such-program\n  to run: install it",
			"without package testenv", "1 tests passed and 3 were skipped",
		}},
		{name: "failure", tests: "Pass|Fail", fails: true, want: []string{"the reason", "Failed:", "sample TestFail"}},
		{name: "exit", tests: "Exit", fails: true, want: []string{"UNFINISHED", "last words"}},
		{name: "long in CI", tests: "Long", ci: "1"},
		{name: "missing in CI", tests: "Missing", ci: "1", fails: true, want: []string{"CI must provide no-such-program"}},
		{name: "bare skip in CI", tests: "BareSkip", ci: "1", fails: true, want: []string{"sample TestBareSkip"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Setenv("CI", c.ci)
			var out strings.Builder
			args := []string{"go", "test", "-json", "-short", "-vet=off", "-count=1", "-run", c.tests, "./testdata/sample"}
			if err := run(args, &out, os.Getenv("CI") != ""); (err != nil) != c.fails {
				t.Errorf("error %v; should fail: %v", err, c.fails)
			}
			for _, want := range c.want {
				if !strings.Contains(out.String(), want) {
					t.Errorf("no %q in:\n%s", want, &out)
				}
			}
			if strings.Contains(out.String(), "noise") {
				t.Errorf("the output of a test that passed is shown:\n%s", &out)
			}
		})
	}
}
