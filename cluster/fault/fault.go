// Package fault holds the errors that end a node. Their type says what may help: another start
// (RestartError), another configuration (SettingsError), or other data (DataError).
package fault

import (
	"errors"
	"fmt"
	"io/fs"
	"runtime/debug"
	"syscall"
)

// Exit codes of a node that must not go on: supervisors are told not to restart after exitFatal; after exitRestart they may.
const (
	ExitFatal   = 70
	ExitRestart = 75
)

// RestartError ends this process, which may start again: another start can find the cause gone (a disk that stalled or was full).
type RestartError struct{ Err error }

func (e *RestartError) Error() string { return e.Err.Error() }
func (e *RestartError) Unwrap() error { return e.Err }

// SettingsError says that a node can't start as it was configured. Every start ends in the same way
// until somebody changes that.
type SettingsError struct{ Err error }

func (e *SettingsError) Error() string { return e.Err.Error() }
func (e *SettingsError) Unwrap() error { return e.Err }

// Settingsf is fmt.Errorf for a SettingsError.
func Settingsf(format string, args ...any) error {
	return &SettingsError{fmt.Errorf(format, args...)}
}

// DataError says that the data in a node's directory can't be used: they are damaged, or a newer
// version wrote them. Another start would not help.
type DataError struct{ Err error }

func (e *DataError) Error() string { return e.Err.Error() }
func (e *DataError) Unwrap() error { return e.Err }

// OfData blames the data for an error of reading them, unless the system gave a reason of its own,
// such as too many open files or a missing permission.
func OfData(err error) error {
	var system syscall.Errno
	var again *RestartError
	if err == nil || errors.As(err, &again) || errors.As(err, &system) && !errors.Is(system, fs.ErrNotExist) {
		return err
	}
	return &DataError{err}
}

// BlameData makes a panic a *DataError until the returned function is called, in this goroutine. The
// libraries that read the log panic when it is damaged, also by reading memory beyond the end of a file
// that is too short. Ended by a panic, the process would be started again in vain, for ever.
func BlameData(dir string, err *error) (done func()) {
	former := debug.SetPanicOnFault(true)
	return func() {
		debug.SetPanicOnFault(former)
		cause := recover()
		// raft panics with the error of a store, which may say more.
		if known, ok := cause.(error); ok && (errors.As(known, new(*DataError)) || errors.As(known, new(*RestartError))) {
			*err = known
		} else if cause != nil {
			*err = &DataError{fmt.Errorf("cluster: cannot read the data in %s: %v. %s", dir, cause, ReplaceData)}
		}
	}
}

// ExitCode for a process whose node ended by err.
func ExitCode(err error) int {
	var again *RestartError
	if errors.As(err, &again) {
		return ExitRestart
	}
	return ExitFatal
}

// ReplaceData is what to do with damaged data.
const ReplaceData = "If a majority of the voters is intact, move the data directory away and start this node with an empty one, " +
	"with --join and without --bootstrap or --bootstrap-expect. Otherwise keep the directory and restore a backup into a new cluster"
