package repocheck

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path"
	"strings"
	"testing"
)

// replayConstantsIn returns the values of a file's constants by "directory.name". The file is
// checked alone, so a value cannot depend on another file.
func replayConstantsIn(t *testing.T, name, source string) map[string]string {
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, name, source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	pkg, err := new(types.Config).Check(path.Dir(name), positions, []*ast.File{file}, nil)
	if err != nil {
		t.Fatal(err)
	}
	values := map[string]string{}
	for _, id := range pkg.Scope().Names() {
		constant, ok := pkg.Scope().Lookup(id).(*types.Const)
		if !ok {
			t.Fatalf("%s: %s is not a constant", name, id)
		}
		values[pkg.Path()+"."+id] = constant.Val().ExactString()
	}
	return values
}

// TestReplayConstantsArePinned compares every constant in a replay_constants.go with its released
// value. It covers the constants that no small log reaches; TestReleasedLogs in fsm covers
// behavior.
func TestReplayConstantsArePinned(t *testing.T) {
	const list = "internal/repocheck/testdata/replay_constants.txt"
	files, pinned := documents(t), map[string]string{}
	for line := range strings.Lines(files[list]) {
		if name, value, ok := strings.Cut(strings.TrimSpace(line), " = "); ok {
			pinned[name] = value
		}
	}
	for file, source := range files {
		if path.Base(file) != "replay_constants.go" {
			continue
		}
		for name, value := range replayConstantsIn(t, file, source) {
			if want, listed := pinned[name]; !listed {
				t.Errorf("%s is not pinned: add the line `%s = %s` to %s", name, name, value, list)
			} else if value != want {
				t.Errorf("%s is %s, but stored logs depend on %s: see docs/extending.md#change-stored-data", name, value, want)
			}
			delete(pinned, name)
		}
	}
	for name := range pinned {
		t.Errorf("%s is pinned, but its package's replay_constants.go does not declare it", name)
	}
}
