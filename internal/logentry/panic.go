package logentry

import (
	"fmt"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// PanicError reports a bug that made the state machine panic. It wraps no other error, so nothing
// can mistake it for corruption and replace the node's data.
type PanicError struct {
	// Stack is the stack trace of the panic. Error omits it, so that the message stays one line.
	Stack string

	index    uint64
	cause    string
	commands Counts
	dir      string
}

func (e *PanicError) Error() string {
	text := fmt.Sprintf("applying log entry %d (commands: %v) panicked: %s. This is a bug in Fairlane: please report it with the stack trace",
		e.index, e.commands, e.cause)
	if e.dir == "" {
		return text
	}
	return fmt.Sprintf("%s. Keep the data directory, and follow docs/howto/apply-panic.md. "+
		"To save the state before this entry, run: fairlane offline backup %s before-%d.backup --before %[3]d", text, shellPath(e.dir), e.index)
}

// Recovered returns the error for a panic during an entry: a *PanicError, unless the entry needs
// another version. Call it from the deferred function, while the stack still shows the panic.
func Recovered(cause any, dir string, index uint64, data []byte) error {
	if unknown, ok := cause.(*fsm.UnknownCommandError); ok {
		return fmt.Errorf("log entry %d cannot be applied by this version of fairlane: %w", index, unknown)
	}
	e := &PanicError{Stack: string(debug.Stack()), index: index, cause: fmt.Sprint(cause), commands: Counts{}, dir: dir}
	// The caller's batch may be missing or half built, if its decoder is what panicked.
	if batch := new(logv1.Batch); proto.Unmarshal(data, batch) == nil {
		e.commands.AddCommands(batch)
	}
	return e
}

// shellPath returns a path that works in a shell in any working directory.
func shellPath(path string) string {
	if absolute, err := filepath.Abs(path); err == nil {
		path = absolute
	}
	if regexp.MustCompile(`^[\w./-]+$`).MatchString(path) {
		return path
	}
	return "'" + strings.ReplaceAll(path, "'", `'\''`) + "'"
}
