package repocheck

import (
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	boundName     = regexp.MustCompile(`^(?i:max|most)[A-Z]`)
	boundSetting  = regexp.MustCompile(`\b(max_\w+) = \d+;`)
	serverSource  = regexp.MustCompile(`^(fsm|scheduler|cluster|rpc|internal/history)/.*\.go$`)
	sharedLimit   = regexp.MustCompile(`(?m)^\| ([^|]+) \| [^|]+ \|$`)
	storedStructs = regexp.MustCompile(`^facts$|Facts$`)
)

// boundsIn returns the constants that are named like a bound, and the tables and counters of the
// replicated state.
func boundsIn(t *testing.T, name, source string) (list []string) {
	file, err := parser.ParseFile(token.NewFileSet(), name, source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.GenDecl:
			for _, spec := range node.Specs {
				if value, ok := spec.(*ast.ValueSpec); ok && node.Tok == token.CONST {
					for _, id := range value.Names {
						if boundName.MatchString(id.Name) {
							list = append(list, path.Dir(name)+"."+id.Name)
						}
					}
				}
			}
		case *ast.TypeSpec:
			if fields, ok := node.Type.(*ast.StructType); ok && path.Dir(name) == "fsm" && storedStructs.MatchString(node.Name.Name) {
				for _, field := range fields.Fields.List {
					_, isScalar := field.Type.(*ast.Ident)
					for _, id := range field.Names {
						if !isScalar || strings.HasPrefix(id.Name, "last") {
							list = append(list, "state."+id.Name)
						}
					}
				}
			}
		}
		return true
	})
	return list
}

func between(text, start, end string) string {
	_, text, _ = strings.Cut(text, start)
	text, _, _ = strings.Cut(text, end)
	return text
}

// TestEveryBoundHasAnAnswer: for each bound, table and counter of the server, testdata/bounds.txt says
// why one team cannot use it up for the others. A shared one has a row in the manual, and a test.
func TestEveryBoundHasAnAnswer(t *testing.T) {
	files, bounds, tests := documents(t), map[string]bool{}, map[string]bool{}
	for name, text := range files {
		if strings.HasSuffix(name, "_test.go") {
			for _, test := range testFunc.FindAllStringSubmatch(text, -1) {
				tests[test[1]] = true
			}
		} else if serverSource.MatchString(name) {
			for _, bound := range boundsIn(t, name, text) {
				bounds[bound] = true
			}
		}
	}
	for _, setting := range boundSetting.FindAllStringSubmatch(between(files["proto/fairlane/log/v1/batch.proto"], "\nmessage Settings {", "\n}"), -1) {
		bounds["setting."+setting[1]] = true
	}
	rows := map[string]bool{}
	for _, row := range sharedLimit.FindAllStringSubmatch(between(files["docs/isolation.md"], "\n## Shared limits", "\n## "), -1)[1:] {
		rows[row[1]] = true
	}

	for _, section := range strings.Split(files["internal/repocheck/testdata/bounds.txt"], "\n[")[1:] {
		head, names, _ := strings.Cut(section, "\n")
		title, evidence, _ := strings.Cut(head, "]")
		if row, isShared := strings.CutPrefix(title, "shared: "); isShared {
			if !rows[row] {
				t.Errorf("%q has no row under \"Shared limits\" in docs/isolation.md", row)
			}
			delete(rows, row)
			if named := strings.Fields(evidence); len(named) == 0 || slices.ContainsFunc(named, func(test string) bool { return !tests[test] }) {
				t.Errorf("%q needs tests that exist, not %q", row, named)
			}
		} else if !slices.Contains([]string{"own", "step", "operator", "unprotected"}, title) {
			t.Errorf("unknown section %q", title)
		}
		for name := range strings.FieldsSeq(names) {
			if !bounds[name] {
				t.Errorf("%s is listed twice, or no longer exists", name)
			}
			delete(bounds, name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(bounds)) {
		t.Errorf("what stops one team from using up %s? Answer in internal/repocheck/testdata/bounds.txt", name)
	}
	for row := range rows {
		t.Errorf("the shared limit %q of docs/isolation.md has no section in bounds.txt", row)
	}
}
