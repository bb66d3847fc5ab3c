package input

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// An unset shell variable must not let a job run before its prerequisites or outside its batch.
var errNoID = errors.New("the value is empty: give a job ID, or omit the flag")

// ID parses a job ID.
func ID(text string) (uint64, error) {
	if text = strings.TrimSpace(text); text == "" {
		return 0, errNoID
	}
	id, err := strconv.ParseUint(text, 10, 64)
	if err != nil || id == 0 {
		return 0, fmt.Errorf("%.40q is not a job ID: expected a positive integer", text)
	}
	return id, nil
}

// IDs is the value of a JobIDs option.
type IDs []uint64

// Set adds IDs that are separated by commas or white space, as "enqueue --from" prints them. It
// skips those that the list already has.
func (l *IDs) Set(text string) error {
	for part := range strings.SplitSeq(text, ",") {
		words := strings.FieldsFunc(part, unicode.IsSpace)
		if len(words) == 0 {
			return errNoID
		}
		for _, word := range words {
			id, err := ID(word)
			if err != nil {
				return err
			}
			*l = append(*l, id)
		}
	}
	slices.Sort(*l)
	*l = slices.Compact(*l)
	return nil
}

func (l IDs) String() string {
	words := make([]string, len(l))
	for i, id := range l {
		words[i] = strconv.FormatUint(id, 10)
	}
	return strings.Join(words, ",")
}

// Type names the flag's argument in the help.
func (IDs) Type() string { return "IDs" }
