package durable

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// passing says which files make names by themselves, because nothing is lost with them.
var passing = map[string]string{
	"cmd/fairlane/internal/load/spool.go":  "the file is unlinked immediately, and ends with the command",
	"client/store_directory.go":            "it syncs its own files, because the SDK imports no server package and also runs on Windows",
	"client/fairlanetest/binary.go":        "a cached build, which can be built again",
	"cluster/raftstore/disk.go":            "the reserve is made again",
	"cmd/fairlane/debug.go":                "a report, which can be made again",
	"cmd/fairlane/internal/server/dev.go":  "data of a cluster for trying out",
	"cmd/fairlane/internal/server/node.go": "the ready file holds for this process",
	"cmd/fairlane/internal/demo":           "data of a cluster for trying out",
	"cmd/fairlane/internal/fleet":          "data of a cluster for trying out",
	"cmd/fairlane/internal/report":         "a report lives as long as its attempt",
	"internal/endpoint/socket.go":          "a socket lives as long as its process",
	"internal/options/gen":                 "generated source, which can be generated again",
	"internal/buildinfo/gen":               "generated source, which can be generated again",
	"internal/replaylog":                   "test data, which can be recorded again",
	"cluster/internal/diskio":              "unnamed files of payloads, which are rebuilt from the log and the snapshot",
	"cluster/durable":                      "this package",
	"cluster/owner":                        "called by this package",
}

// names of package os that this package has instead; what the others make, this package must finish.
var names = map[string]bool{
	"Link": true, "Mkdir": true, "MkdirAll": true, "Rename": true, "Symlink": true, "WriteFile": true,
	"Create": false, "CreateTemp": false, "O_CREATE": false,
}

// The product makes and renames files with this package alone, but for those that are named above.
func TestEveryNewNameIsDurable(t *testing.T) {
	root := filepath.Join("..", "..")
	err := filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
		name, _ := filepath.Rel(root, path)
		if e != nil && e.IsDir() && (name == "bench" || name == "e2e" || name == "examples" || strings.HasPrefix(e.Name(), ".") && name != ".") {
			return filepath.SkipDir
		}
		if err != nil || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") || passing[name] != "" || passing[filepath.Dir(name)] != "" {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
		if err != nil {
			return err
		}
		made, finished := "", false
		ast.Inspect(file, func(n ast.Node) bool {
			if s, ok := n.(*ast.SelectorExpr); ok {
				switch pkg, _ := s.X.(*ast.Ident); {
				case pkg == nil:
				case pkg.Name == "durable":
					finished = finished || s.Sel.Name == "Close" || s.Sel.Name == "Rename"
				case pkg.Name == "os":
					if whole, known := names[s.Sel.Name]; whole {
						t.Errorf("%s uses os.%s: package durable has it too, or say above why what it makes may be lost", name, s.Sel.Name)
					} else if known {
						made = s.Sel.Name
					}
				}
			}
			return true
		})
		if made != "" && !finished {
			t.Errorf("%s uses os.%s: finish the file with durable.Close or durable.Rename, or say above why it may be lost", name, made)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestFiles(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "a", "b")
	if err := MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, "file")
	for _, text := range []string{"one", "another"} {
		if err := WriteFile(path, text); err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(path); err != nil || string(got) != text {
			t.Errorf("%q, %v", got, err)
		}
	}
	if list, err := os.ReadDir(dir); err != nil || len(list) != 1 {
		t.Errorf("left behind: %v, %v", list, err)
	}
	for range 2 {
		if err := Remove(path); err != nil {
			t.Error(err)
		}
	}
	if err := WriteFile(filepath.Join(path, "x"), ""); err == nil {
		t.Error("a file was written into a directory that is not there")
	}
}
