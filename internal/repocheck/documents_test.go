package repocheck

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode"
)

// lookUpPages are checked against the code by tests of their own. What other pages name stands there.
var lookUpPages = []string{"docs/commands.md", "docs/errors.md", "docs/metrics.md", "docs/roles.md"}

var (
	linkTo    = regexp.MustCompile(`\]\(([^)\s"]+)\)`)
	citation  = regexp.MustCompile(`\b(?:docs/[\w/-]+|CONTRIBUTING)\.md(?:#[\w-]+)?`)
	testFunc  = regexp.MustCompile(`(?m)^func (Test\w+)\(`)
	namedTest = regexp.MustCompile(`\bTest[A-Z]\w+`)
	namedPath = regexp.MustCompile("`([a-z]\\w*/(?:[\\w/]+\\.go|[\\w/]*/)?)`")
	// lookedUp are names that stand on a look-up page: variables, metrics and flags.
	lookedUp = regexp.MustCompile("\\bFAIRLANE_[A-Z_]+|\\bfairlane_[a-z_]+\\b|`--[a-z][a-z-]+")
)

// documents below the root of the repository, by path: text files, without what tools make.
func documents(t *testing.T) map[string]string {
	t.Helper()
	files := make(map[string]string)
	tree := os.DirFS(root)
	err := fs.WalkDir(tree, ".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && slices.Contains([]string{".git", ".cache", "bin", "build", "node_modules"}, d.Name()):
			return fs.SkipDir
		case !d.Type().IsRegular() || slices.Contains([]string{".zip", ".gz"}, filepath.Ext(path)):
			return nil
		}
		text, err := fs.ReadFile(tree, path)
		files[path] = string(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// TestLinks: what a document links to exists, heading included. So does each page that code cites.
func TestLinks(t *testing.T) {
	files, links := documents(t), 0
	check := func(from, target string) {
		links++
		path, heading, _ := strings.Cut(target, "#")
		if _, err := os.Stat(filepath.Join(root, path)); err != nil {
			t.Errorf("%s: there is no %s", from, path)
		} else if heading != "" && !slices.Contains(headings(files[path]), heading) {
			t.Errorf("%s: %s has no heading #%s", from, path, heading)
		}
	}
	for path, text := range files {
		for _, cited := range citation.FindAllString(text, -1) {
			check(path, cited)
		}
		if !strings.HasSuffix(path, ".md") {
			continue
		}
		for _, link := range linkTo.FindAllStringSubmatch(text, -1) {
			switch {
			case strings.HasPrefix(link[1], "#"):
				check(path, path+link[1])
			case !strings.Contains(link[1], "://"):
				check(path, filepath.Join(filepath.Dir(path), link[1]))
			}
		}
	}
	if links < 100 {
		t.Errorf("only %d links found: the walk is broken", links)
	}
}

// TestPages: each page of the manual names only files, tests, variables, flags and metrics that there are.
func TestPages(t *testing.T) {
	files := documents(t)
	tests := map[string]bool{"TestCase": true} // Django's class
	for path, text := range files {
		if strings.HasSuffix(path, "_test.go") {
			for _, name := range testFunc.FindAllStringSubmatch(text, -1) {
				tests[name[1]] = true
			}
		}
	}
	known, pages := "", 0
	for _, path := range lookUpPages {
		known += files[path]
	}
	// The Python worker's commands and the test clusters have no generated reference.
	for _, path := range []string{"__main__.py", "_workers/_flags.py", "django/management/commands/fairlane_worker.py", "testing.py", "_binary.py", "_workers/_gpus.py"} {
		known += files["sdk/python/fairlane/"+path]
	}
	known += " fairlane_server" // a wheel, not a metric
	// Node.js has these flags.
	known += " --import --inspect --max-old-space-size"
	words := strings.FieldsFunc(known, func(r rune) bool { return r != '_' && r != '-' && !unicode.IsLetter(r) && !unicode.IsDigit(r) })
	for path, text := range files {
		if !isManual(path) {
			continue
		}
		pages++
		for _, name := range namedTest.FindAllString(text, -1) {
			if !tests[name] {
				t.Errorf("%s: there is no %s", path, name)
			}
		}
		for _, name := range namedPath.FindAllStringSubmatch(text, -1) {
			if _, err := os.Stat(filepath.Join(root, name[1])); err != nil && !strings.HasPrefix(name[1], "bin/") {
				t.Errorf("%s: there is no %s", path, name[1])
			}
		}
		for _, name := range lookedUp.FindAllString(text, -1) {
			name = strings.TrimSuffix(strings.TrimPrefix(name, "`"), "_bucket")
			if !slices.Contains(words, name) {
				t.Errorf("%s: %s is on none of %v", path, name, lookUpPages)
			}
		}
	}
	if pages < 10 {
		t.Errorf("only %d pages found: the walk is broken", pages)
	}
}

// The Prometheus rules of version 0.3 link to these headings on the main branch. TestLinks keeps
// them, because they are cited here: docs/alerts.md#prometheus-and-grafana,
// docs/howto/multi-tenant.md#set-quotas, docs/operations.md#backups and
// docs/operations.md#renew-a-certificate.

// TestIndex: the index lists every page, and the pages for users name no test and no commit.
func TestIndex(t *testing.T) {
	files := documents(t)
	forUsers, forContributors, _ := strings.Cut(files["docs/README.md"], "\n## Contribute\n")
	commit := regexp.MustCompile(`\b[0-9a-f]{7}\b`)
	for path, text := range files {
		name, inManual := strings.CutPrefix(path, "docs/")
		if !inManual || !strings.HasSuffix(name, ".md") || name == "README.md" || strings.Contains(forContributors, "("+name+")") {
			continue
		}
		if !strings.Contains(forUsers, "("+name+")") {
			t.Errorf("docs/README.md does not list %s", name)
		}
		if test := namedTest.FindString(strings.ReplaceAll(text, "TestCase", "")); test != "" {
			t.Errorf("%s names %s, which belongs in docs/test-coverage.md", path, test)
		}
		for _, word := range commit.FindAllString(text, -1) {
			if name != "compatibility.md" && strings.ContainsAny(word, "abcdef") && strings.ContainsAny(word, "0123456789") {
				t.Errorf("%s names the commit %s; use its version from docs/compatibility.md", path, word)
			}
		}
	}
}

// isManual reports whether a file is a page of the manual, other than a look-up page.
func isManual(path string) bool {
	return path == "README.md" || path == "CONTRIBUTING.md" ||
		strings.HasPrefix(path, "docs/") && strings.HasSuffix(path, ".md") && !slices.Contains(lookUpPages, path)
}

// headings of a page, as links name them.
func headings(page string) (list []string) {
	code := false
	for line := range strings.Lines(page) {
		if strings.HasPrefix(line, "```") {
			code = !code
		}
		if title := strings.TrimLeft(line, "#"); !code && title != line && strings.HasPrefix(title, " ") {
			list = append(list, strings.Map(func(r rune) rune {
				switch {
				case r == ' ':
					return '-'
				case r == '-' || r == '_' || unicode.IsLetter(r) || unicode.IsDigit(r):
					return unicode.ToLower(r)
				}
				return -1
			}, strings.TrimSpace(title)))
		}
	}
	return list
}
