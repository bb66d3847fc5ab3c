package repocheck

import (
	"bytes"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// stateTree matches the symbol of a B-tree method that was compiled for a type of the state.
var stateTree = regexp.MustCompile(`tidwall/btree\.\(\*\w+\[[\w,*]*` + regexp.QuoteMeta(module) +
	`/(fsm|scheduler|proto/gen/fairlane/log)[\w./]*\]`)

// TestTreesAreCompiledOnce reads the object code of every package that depends on fsm.
func TestTreesAreCompiledOnce(t *testing.T) {
	const owner = module + "/fsm"
	packages := []string{owner}
	for _, line := range goList(t, "-f", `{{.ImportPath}} {{join .Deps " "}}`, module+"/...") {
		if fields := strings.Fields(line); slices.Contains(fields[1:], owner) {
			packages = append(packages, fields[0])
		}
	}
	if !slices.Contains(packages, module+"/rpc") {
		t.Fatalf("rpc is not among the packages that depend on fsm: %v", packages)
	}
	for _, line := range goList(t, append([]string{"-export", "-f", "{{.ImportPath}} {{.Export}}"}, packages...)...) {
		name, file, _ := strings.Cut(line, " ")
		object, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		switch symbol := stateTree.Find(object); {
		case name == owner && symbol == nil:
			t.Errorf("%s matches no symbol of fsm, so this test checks nothing", stateTree)
		case name != owner && symbol != nil:
			t.Errorf("%s compiles the state's B-trees again, such as %s. An exported type of fsm reaches them, "+
				"or a function that uses them was inlined: see fsm/api.go", name, symbol)
		}
	}
}

func goList(t *testing.T, args ...string) (lines []string) {
	t.Helper()
	var stderr bytes.Buffer
	list := exec.CommandContext(t.Context(), "go", append([]string{"list"}, args...)...)
	list.Stderr = &stderr
	out, err := list.Output()
	if err != nil {
		t.Fatalf("go list: %v\n%s", err, &stderr)
	}
	return strings.Split(strings.TrimSpace(string(out)), "\n")
}
