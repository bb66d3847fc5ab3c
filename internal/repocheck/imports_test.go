package repocheck

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// root is the top directory of the repository.
const root = "../.."

const module = "github.com/fairlane-scheduler/fairlane"

const (
	publicGen  = "proto/gen/fairlane/v1"
	connectGen = "proto/gen/fairlane/v1/fairlanev1connect"
	logGen     = "proto/gen/fairlane/log/v1"
)

// rule says what a package, and each package below it without a rule of its own, may import besides itself.
type rule struct {
	ours []string // prefixes of paths inside the module
	pure bool     // holds decisions only: no clock, no machine, no goroutine, no float
	all  bool     // may import every package
}

// rules says which way imports point. Go code that no rule covers fails the test.
var rules = map[string]rule{
	"scheduler": {pure: true},
	"fsm":       {pure: true, ours: []string{"scheduler", logGen}},
	"calendar":  {ours: []string{"fsm", logGen}},
	"cluster":   {ours: []string{"fsm", "scheduler", "calendar", "internal", logGen}},
	"rpc":       {ours: []string{"fsm", "cluster", "scheduler", "calendar", "ui", "internal/options", "internal/compat", "internal/history", "internal/alerts", "internal/headroom", "internal/beat", "internal/neterr", logGen, publicGen}},
	"ui":        {},
	"client":    {ours: []string{"internal", publicGen}},
	"internal":  {},
	"proto":     {ours: []string{"proto/gen"}},
	"cmd":       {all: true},
	"e2e":       {ours: []string{"client", "internal/buildinfo", "internal/endpoint", "internal/leak", "internal/testenv", publicGen}},
	"bench":     {ours: []string{"client", "internal/testenv"}},
	"examples":  {ours: []string{"client"}},

	"bench/load":          {ours: []string{"client"}}, // built in the main module
	"client/otelfairlane": {ours: []string{"client"}},
	"internal/compat":     {ours: []string{publicGen}},
	"internal/endpoint":   {ours: []string{"internal/neterr"}},
	"internal/fsmcost":    {ours: []string{"fsm", "internal/history", logGen}},
	"internal/headroom":   {ours: []string{logGen}},
	"internal/history":    {ours: []string{"fsm", logGen}},
	"internal/logentry":   {ours: []string{"fsm", logGen}},
	"internal/placement":  {ours: []string{"fsm", "scheduler"}},
	"internal/options":    {ours: []string{"fsm", "scheduler", "internal", "proto/gen"}},
	"internal/replaylog":  {ours: []string{"fsm", logGen}},
}

// owned modules are imported by the packages named only; a prefix of the import path decides.
var owned = map[string][]string{
	"github.com/hashicorp/raft":       {"cluster", "bench"}, // bench measures it alone
	"github.com/hashicorp/memberlist": {"cluster"},
	"go.etcd.io/bbolt":                {"cluster", "bench"},
	"go.opentelemetry.io":             {"client/otelfairlane", "e2e"}, // the server and the SDK do not link it
	"connectrpc.com/connect":          {"rpc", "client", "cmd", "e2e", "proto", "bench"},
}

// impure packages would let a node's surroundings into a decision.
var impure = []string{"time", "os", "net", "sync", "context", "math/rand", "log", "runtime", "crypto/rand"}

// pureModules are the foreign modules that the pure packages may use.
var pureModules = []string{"github.com/tidwall/btree", "google.golang.org/protobuf"}

// TestImportRules: imports point one way, and the pure packages stay pure.
func TestImportRules(t *testing.T) {
	files := 0
	err := filepath.WalkDir(root, func(p string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, _ := filepath.Rel(root, p)
		if d.IsDir() {
			if rel != "." && (strings.HasPrefix(d.Name(), ".") || d.Name() == "testdata" || d.Name() == "node_modules") {
				return filepath.SkipDir
			}
			return nil
		}
		if !strings.HasSuffix(p, ".go") {
			return nil
		}
		files++
		set := token.NewFileSet()
		f, err := parser.ParseFile(set, p, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, complaint := range checkFile(filepath.ToSlash(rel), f, set) {
			t.Error(complaint)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if files < 10 {
		t.Fatalf("only %d Go files found below %s: the walk is broken", files, root)
	}
}

// checkFile gives one sentence for every rule that the file breaks. rel is its path inside the module.
func checkFile(rel string, f *ast.File, set *token.FileSet) []string {
	name := path.Dir(rel)
	for ; name != "."; name = path.Dir(name) {
		if _, known := rules[name]; known {
			break
		}
	}
	r, known := rules[name]
	if !known {
		return []string{rel + " has no rule in internal/repocheck/imports_test.go"}
	}
	test := strings.HasSuffix(rel, "_test.go") || under(rel, "internal/testenv")
	var complaints []string
	for _, spec := range f.Imports {
		imported, err := strconv.Unquote(spec.Path.Value)
		if err != nil {
			return []string{rel + ": " + err.Error()}
		}
		if why := checkImport(name, r, imported, test); why != "" {
			complaints = append(complaints, fmt.Sprintf("%s imports %s: %s", rel, imported, why))
		}
	}
	if r.pure && !test {
		complaints = append(complaints, checkPurity(rel, f, set)...)
	}
	return complaints
}

// checkImport says why the package may not import the other one; empty: it may. Tests may reach into every package,
// except those of e2e, which see what a user sees.
func checkImport(name string, r rule, imported string, test bool) string {
	if imported == "C" {
		return "no cgo"
	}
	for prefix, owners := range owned {
		if under(imported, prefix) && !slices.ContainsFunc(owners, func(owner string) bool { return under(name, owner) }) && !test {
			return fmt.Sprintf("only %s may", strings.Join(owners, ", "))
		}
	}
	if inside, ok := strings.CutPrefix(imported, module+"/"); ok {
		if r.all || under(inside, name) || (test && name != "e2e") {
			return ""
		}
		for _, prefix := range r.ours {
			if under(inside, prefix) {
				return ""
			}
		}
		return fmt.Sprintf("%s may import of ours only %v", name, r.ours)
	}
	if !r.pure || test {
		return ""
	}
	for _, prefix := range impure {
		if under(imported, prefix) {
			return name + " is pure"
		}
	}
	standard := !strings.Contains(strings.Split(imported, "/")[0], ".")
	if !standard && !slices.ContainsFunc(pureModules, func(m string) bool { return under(imported, m) }) {
		return fmt.Sprintf("%s is pure and uses of others only %v", name, pureModules)
	}
	return ""
}

// under reports whether the import path is prefix, below it, or a version or sibling of it (raft-boltdb of raft).
func under(imported, prefix string) bool {
	if imported == prefix || strings.HasPrefix(imported, prefix+"/") {
		return true
	}
	return strings.HasPrefix(imported, prefix+"-")
}

// checkPurity finds what an import list does not show: goroutines, channels and floats.
func checkPurity(rel string, f *ast.File, set *token.FileSet) []string {
	var complaints []string
	complain := func(at token.Pos, what string) {
		complaints = append(complaints, fmt.Sprintf("%s:%d: %s in a pure package", rel, set.Position(at).Line, what))
	}
	ast.Inspect(f, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.GoStmt:
			complain(n.Pos(), "go statement")
		case *ast.ChanType:
			complain(n.Pos(), "channel")
		case *ast.SelectStmt:
			complain(n.Pos(), "select")
		case *ast.Ident:
			if n.Name == "float64" || n.Name == "float32" {
				complain(n.Pos(), n.Name)
			}
		case *ast.BasicLit:
			if n.Kind == token.FLOAT {
				complain(n.Pos(), "float constant")
			}
		}
		return true
	})
	return complaints
}

// TestImportRulesCatch: each planted violation is found, so that the test above can fail.
func TestImportRulesCatch(t *testing.T) {
	cases := []struct{ rel, body, want string }{
		{"fsm/a.go", `import "time"`, "fsm is pure"},
		{"fsm/a.go", `import "log/slog"`, "fsm is pure"},
		{"scheduler/a.go", `import "math/rand/v2"`, "scheduler is pure"},
		{"scheduler/a.go", `import "` + module + `/fsm"`, "scheduler may import of ours only"},
		{"scheduler/a.go", "func f() { go f() }", "go statement"},
		{"fsm/a.go", "var x float64", "float64"},
		{"fsm/a.go", `import "github.com/google/uuid"`, "uses of others only"},
		{"fsm/a.go", `import "` + module + `/` + publicGen + `"`, "fsm may import of ours only"},
		{"rpc/a.go", `import "github.com/hashicorp/raft"`, "only cluster, bench may"},
		{"cmd/fairlane/a.go", `import "github.com/hashicorp/raft-boltdb/v2"`, "only cluster, bench may"},
		{"cluster/a.go", `import "connectrpc.com/connect"`, "only rpc"},
		{"cluster/a.go", `import "` + module + `/rpc"`, "cluster may import of ours only"},
		{"client/a.go", `import "` + module + `/cluster"`, "client may import of ours only"},
		{"client/a.go", `import "go.opentelemetry.io/otel"`, "only client/otelfairlane"},
		{"e2e/a_test.go", `import "` + module + `/rpc"`, "e2e may import of ours only"},
		{"internal/textfile/a.go", `import "` + module + `/fsm"`, "internal may import of ours only"},
		{"internal/options/a.go", `import "` + module + `/rpc"`, "internal/options may import of ours only"},
		{"fsm/internal/jobstore/a.go", `import "sync"`, "fsm is pure"},
		{"util/a.go", "", "has no rule"},
		{"a.go", "", "has no rule"},
	}
	for _, c := range cases {
		set := token.NewFileSet()
		f, err := parser.ParseFile(set, c.rel, "package p\n"+c.body, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		got := checkFile(c.rel, f, set)
		if len(got) != 1 || !strings.Contains(got[0], c.want) {
			t.Errorf("%s with %q: got %q, want one complaint with %q", c.rel, c.body, got, c.want)
		}
	}
	good := []struct{ rel, body string }{
		{"fsm/a_test.go", `import "time"`},
		{"fsm/a.go", `import "github.com/tidwall/btree"`},
		{"cluster/a.go", `import "github.com/hashicorp/raft-wal"`},
		{"client/a.go", `import "` + module + `/` + connectGen + `"`},
		{"e2e/a.go", `import "` + module + `/e2e/harness"`},
		{"e2e/a.go", `import "` + module + `/client"`},
		{"e2e/harness/a.go", `import "` + module + `/internal/testenv"`},
		{"rpc/a.go", `import "` + module + `/internal/options"`},
	}
	for _, c := range good {
		set := token.NewFileSet()
		f, err := parser.ParseFile(set, c.rel, "package p\n"+c.body, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		if got := checkFile(c.rel, f, set); len(got) != 0 {
			t.Errorf("%s with %q: refused: %q", c.rel, c.body, got)
		}
	}
}
