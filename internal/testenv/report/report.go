package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"
)

const module = "github.com/fairlane-scheduler/fairlane/"

// event is one line of `go test -json`; see `go doc test2json`.
type event struct {
	Action, Package, Test, Output string
	Elapsed                       float64
}

// skip is why tests were skipped, and how to run them.
type skip struct{ reason, remedy string }

var (
	// skipLine is what package testenv prints.
	skipLine = regexp.MustCompile(`skipped: (.*); to run it: (.*)`)
	// unexplained stands for a skip without that line.
	unexplained = skip{"skipped without package testenv", "see the test"}
)

// testPackage is a package whose tests are running.
type testPackage struct {
	output map[string][]byte // of the tests that have not ended; "": of the package itself
	passed int
}

type report struct {
	out     io.Writer
	running map[string]*testPackage
	skipped map[skip][]string
	failed  []string
	passed  int
}

func newReport(out io.Writer) *report {
	return &report{out: out, running: make(map[string]*testPackage), skipped: make(map[skip][]string)}
}

func (r *report) printf(format string, args ...any) { fmt.Fprintf(r.out, format, args...) }

// add takes one line of events, and reports whether a package has ended with it.
func (r *report) add(line []byte) (ended bool) {
	var e event
	if json.Unmarshal(line, &e) != nil {
		r.printf("%s", line)
		return false
	}
	if e.Package == "" { // from the compiler
		r.printf("%s", e.Output)
		return false
	}
	name := strings.TrimPrefix(e.Package, module)
	p := r.running[name]
	if p == nil {
		p = &testPackage{output: make(map[string][]byte)}
		r.running[name] = p
	}
	switch e.Action {
	case "run":
		p.output[e.Test] = nil
	case "output":
		if !strings.HasPrefix(e.Output, "=== ") {
			p.output[e.Test] = append(p.output[e.Test], e.Output...)
		}
	case "pass", "fail", "skip":
		if e.Test == "" {
			r.endPackage(name, p, e)
			return e.Action != "skip"
		}
		r.endTest(name, p, e)
	}
	return false
}

func (r *report) endTest(name string, p *testPackage, e event) {
	output := p.output[e.Test]
	delete(p.output, e.Test)
	switch e.Action {
	case "pass":
		p.passed++
		r.passed++
	case "fail":
		r.printf("\n=== FAIL %s %s\n%s", name, e.Test, output)
		r.failed = append(r.failed, name+" "+e.Test)
	case "skip":
		why := unexplained
		if found := skipLine.FindSubmatch(output); found != nil {
			why = skip{string(found[1]), string(found[2])}
		}
		r.skipped[why] = append(r.skipped[why], name+" "+e.Test)
	}
}

func (r *report) endPackage(name string, p *testPackage, e event) {
	delete(r.running, name)
	switch e.Action {
	case "pass":
		r.printf("ok    %-42s %5d tests %6.1fs\n", name, p.passed, e.Elapsed)
	case "fail":
		// After a panic or a timeout, the reason is in the output of a test that never ended.
		for _, test := range slices.Sorted(maps.Keys(p.output)) {
			if test != "" && len(p.output[test]) > 0 {
				r.printf("\n=== UNFINISHED %s %s\n%s", name, test, p.output[test])
			}
		}
		r.printf("%s\n", p.output[""])
		r.failed = append(r.failed, name)
	}
}

// progress lists the packages that are running.
func (r *report) progress() {
	var list []string
	for _, name := range slices.Sorted(maps.Keys(r.running)) {
		list = append(list, fmt.Sprintf("%s (%d passed)", name, r.running[name].passed))
	}
	if len(list) == 0 {
		list = []string{"compiling"}
	}
	r.printf("...   %s\n", strings.Join(list, ", "))
}

// finish prints the summary. A failed test is no error here: the command's exit status says that.
func (r *report) finish(took time.Duration, inCI bool) error {
	const examples = 3
	skipped := 0
	for _, why := range slices.SortedFunc(maps.Keys(r.skipped), func(a, b skip) int {
		return strings.Compare(a.reason+a.remedy, b.reason+b.remedy)
	}) {
		tests := slices.Sorted(slices.Values(r.skipped[why]))
		skipped += len(tests)
		r.printf("\nSkipped %d: %s\n  to run: %s\n", len(tests), why.reason, why.remedy)
		if len(tests) > examples && why != unexplained {
			tests = append(tests[:examples], fmt.Sprintf("and %d more", len(tests)-examples))
		}
		r.printf("  tests:  %s\n", strings.Join(tests, ", "))
	}
	if len(r.failed) > 0 {
		slices.Sort(r.failed)
		r.printf("\nFailed:\n  %s\n", strings.Join(r.failed, "\n  "))
	}
	r.printf("\n%d tests passed and %d were skipped in %s\n", r.passed, skipped, took.Round(time.Second))
	if inCI && len(r.skipped[unexplained]) > 0 {
		return errors.New("in CI, a test may be skipped only through package testenv")
	}
	return nil
}
