package main

import (
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

// commandLine is a command of this binary as messages, help and manual write it.
var commandLine = regexp.MustCompile("(?:^|[^a-z0-9/.\"_-])(?:\\./bin/)?fairlane ([a-z][^\"`|>\\n]*)")

// TestNamedCommandsExist: every command that a message, a help text or the manual names is there, with these flags. Advice that cannot be followed is
// worse than none.
func TestNamedCommandsExist(t *testing.T) {
	root := newRoot(newApp(nil, io.Discard, io.Discard, nil))
	named := 0
	check := func(path string, text string) {
		text = strings.ReplaceAll(text, "-m fairlane", "") // python -m fairlane is another program
		for _, found := range commandLine.FindAllStringSubmatch(text, -1) {
			words := strings.Fields(found[1])
			verb, _, err := root.Find([]string{strings.TrimRight(words[0], ".,;:)")})
			if err != nil || verb == root {
				if strings.HasSuffix(path, ".go") && strings.Contains(found[0], "fairlane "+words[0]) && !prose[strings.TrimRight(words[0], ".,;:)")] {
					t.Errorf("%s: there is no verb %q in %q", path, words[0], found[0])
				}
				continue
			}
			named++
			followCommand(t, path, root, words, found[0])
		}
	}
	for _, dir := range []string{"../../README.md", "../../docs", "../../rpc", "../../client", "../../cluster", "../../fsm", "../../deploy", "."} {
		err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
			if err != nil || entry.IsDir() || strings.HasSuffix(path, "_test.go") || !strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, ".md") {
				return err
			}
			text, err := os.ReadFile(path)
			check(path, string(text))
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if named < 200 {
		t.Errorf("only %d commands were found", named)
	}
}

// prose goes on so after the name of the product.
var prose = map[string]bool{"is": true, "can't": true, "cannot": true, "process": true}

// followCommand goes through a command line up to where it ends.
func followCommand(t *testing.T, path string, root *cobra.Command, words []string, line string) {
	verb := root
	for _, word := range words {
		bare := strings.TrimRight(word, ".,;:)")
		if word == "--" || strings.HasPrefix(word, "#") || word == "&&" {
			return
		}
		if next, _, err := verb.Find([]string{bare}); err == nil && next != verb && verb.HasSubCommands() {
			verb = next
		} else if verb.HasSubCommands() && !strings.HasPrefix(word, "-") {
			if verb != root && regexp.MustCompile(`^[a-z][a-z-]+$`).MatchString(bare) && bare == word {
				t.Errorf("%s: %s has no verb %q: %q", path, verb.CommandPath(), bare, line)
			}
			return
		}
		if name, ok := strings.CutPrefix(bare, "--"); ok {
			name, _, _ = strings.Cut(name, "=")
			verb.InheritedFlags() // joins them with the others
			if verb.Flags().Lookup(name) == nil && name != "help" {
				t.Errorf("%s: %s has no flag --%s: %q", path, verb.CommandPath(), name, line)
			}
		}
		if bare != word {
			return
		}
	}
}
