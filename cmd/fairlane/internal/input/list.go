package input

import "strings"

// List is the value of a list option. As a flag it takes one entry at a time, because an entry can
// contain commas.
type List []string

// Set adds an entry. It ignores an empty one, which scripts pass for an option that they leave out.
func (l *List) Set(text string) error {
	if text != "" {
		*l = append(*l, text)
	}
	return nil
}

func (l List) String() string { return strings.Join(l, " ") }

// Type names the flag's argument in the help.
func (List) Type() string { return "name[:key]" }
