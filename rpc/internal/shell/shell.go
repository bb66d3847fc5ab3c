// Package shell formats the commands that errors and explanations recommend.
package shell

import (
	"regexp"
	"strings"
)

var plainWord = regexp.MustCompile(`^[A-Za-z0-9_@.][A-Za-z0-9_@./:+-]*$`)

// Word quotes a name if necessary, so that a command with it can be pasted into a shell.
func Word(name string) string {
	if plainWord.MatchString(name) {
		return name
	}
	return "'" + strings.ReplaceAll(name, "'", `'\''`) + "'"
}

// Args puts a positional name before its flags, or after "--" if it would be taken for a flag.
func Args(name string, flags ...string) string {
	if strings.HasPrefix(name, "-") {
		return strings.Join(append(flags[:len(flags):len(flags)], "--", Word(name)), " ")
	}
	return strings.Join(append([]string{Word(name)}, flags...), " ")
}
