package fairlane_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// TestManualSnippets compiles each Go fragment of the feature pages and the Go guide as the body of
// a function that returns an error. A fragment need not use the variables that it declares.
func TestManualSnippets(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	source, err := os.ReadFile("testdata/manual_prelude.go")
	if err != nil {
		t.Fatal(err)
	}
	pages, err := filepath.Glob("../docs/features/*.md")
	if err != nil || len(pages) == 0 {
		t.Fatalf("no feature pages: %v", err)
	}
	for _, path := range append(pages, "../docs/sdk.md") {
		page, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		functions := fragmentFunctions(filepath.Base(path), string(page))
		if len(functions) == 0 {
			t.Errorf("%s has no Go example", path)
		}
		source = append(source, functions...)
	}
	file := filepath.Join(t.TempDir(), "manual.go")
	if err := os.WriteFile(file, source, 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.CommandContext(t.Context(), "go", "build", file).CombinedOutput(); err != nil {
		t.Errorf("%v:\n%s", err, out)
	}
}

var (
	goBlock       = regexp.MustCompile("(?s)```go\n(.*?)```")
	firstDeclared = regexp.MustCompile(`(?m)^(?:var (\w+)|([a-zA-Z]\w*)(?:, \w+)* :=)`)
)

// fragmentFunctions wraps the fragments of a page, so that the compiler reports the page's lines.
func fragmentFunctions(name, page string) (source []byte) {
	for _, at := range goBlock.FindAllStringSubmatchIndex(page, -1) {
		body := page[at[2]:at[3]]
		if strings.HasPrefix(body, "package ") { // TestSDKProgram runs it.
			continue
		}
		line := 1 + strings.Count(page[:at[2]], "\n")
		source = fmt.Appendf(source, "\nfunc _() error {\n//line %s:%d\n%s", name, line, body)
		for _, declared := range firstDeclared.FindAllStringSubmatch(body, -1) {
			source = fmt.Appendf(source, "_ = %s%s\n", declared[1], declared[2])
		}
		source = append(source, "return err\n}\n"...)
	}
	return source
}
