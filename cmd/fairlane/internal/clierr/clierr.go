// Package clierr has the errors that the packages of the CLI share. Package main prints them and
// chooses the exit status.
package clierr

import (
	"errors"
	"fmt"
	"strings"

	"github.com/fairlane-scheduler/fairlane/client"
)

// UsageError is a mistake in a flag, an environment variable or an input file.
type UsageError struct{ error }

func (e *UsageError) Unwrap() error { return e.error }

// Usagef returns a *UsageError, formatted as by fmt.Errorf.
func Usagef(format string, args ...any) error { return &UsageError{fmt.Errorf(format, args...)} }

// HintedError is an error with advice, which is printed after its message.
type HintedError struct {
	error
	Hint string
}

func (e *HintedError) Unwrap() error { return e.error }

// WithHint returns a *HintedError.
func WithHint(err error, hint string) error { return &HintedError{err, hint} }

// After puts how far it came before an error. The reason of a refusal stays. alone: there is nothing to tell.
func After(before string, err error, alone bool) error {
	var e *fairlane.Error
	switch {
	case alone:
		return err
	case errors.As(err, &e):
		out := *e
		out.Message = before + strings.TrimPrefix(e.Message, "fairlane: ")
		return &out
	}
	return fmt.Errorf("%s%w", before, err)
}
