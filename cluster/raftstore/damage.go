package raftstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"runtime/debug"
	"syscall"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/fairlane-scheduler/fairlane/cluster/fault"
	"github.com/fairlane-scheduler/fairlane/cluster/internal/walformat"
)

var errChecksum = walformat.ErrChecksum

// DamageError says which file of a data directory is damaged, and how to repair it. It is a DataError.
type DamageError struct {
	Path  string
	Cause error
	Todo  string // without a full stop; empty: the general advice
}

func (e *DamageError) Error() string {
	return fmt.Sprintf("cluster: %s is corrupt or incomplete: %v. %s", e.Path, e.Cause, cmp.Or(e.Todo, fault.ReplaceData))
}

func (e *DamageError) Unwrap() error { return &fault.DataError{Err: e.Cause} }

// damageOf turns an error of reading a file into a *DamageError, unless the system gave a reason of
// its own, such as a missing permission.
func damageOf(path string, err error) error {
	if errno, ok := errors.AsType[syscall.Errno](err); ok && !errors.Is(errno, fs.ErrNotExist) {
		return fmt.Errorf("cluster: %s: %w", path, err)
	}
	if err == nil || errors.As(err, new(*DamageError)) {
		return err
	}
	return &DamageError{Path: path, Cause: err}
}

// blame turns a panic of this goroutine into a *DamageError until done is called. bbolt panics on a
// corrupt page, or reads beyond the end of its file.
func blame(path string, err *error) (done func()) {
	former := debug.SetPanicOnFault(true)
	return func() {
		debug.SetPanicOnFault(former)
		if cause := recover(); cause != nil {
			*err = &DamageError{Path: path, Cause: fmt.Errorf("it can't be read: %v", cause)}
		}
	}
}

// isCorruption reports whether an error of reading a file is the fault of the file or its disk.
func isCorruption(err error) bool {
	return errors.As(err, new(*DamageError)) && !errors.Is(err, context.Canceled) || errors.Is(err, syscall.EIO)
}

func isClosed(err error) bool {
	return errors.Is(err, wal.ErrClosed) || errors.Is(err, bolterrors.ErrDatabaseNotOpen)
}

// errCorruptEntry is the error of an unreadable entry that the state in memory already includes.
var errCorruptEntry = errors.New("cluster: the log entry is corrupt, and a snapshot will replace it")

// failOnRead stops the node when it can't read an entry that it still has to apply. raft would retry
// forever, or panic.
type failOnRead struct {
	raft.LogStore
	damage *damage
	fatal  func(error)
}

func (s *failOnRead) GetLog(index uint64, entry *raft.Log) error {
	err := s.LogStore.GetLog(index, entry)
	if err == nil || errors.Is(err, raft.ErrLogNotFound) || isClosed(err) {
		return err
	}
	if index <= s.damage.applied() {
		s.damage.inEntry(index, err)
		return errCorruptEntry
	}
	if !errors.As(err, new(*DamageError)) {
		err = &fault.RestartError{Err: fmt.Errorf("a read of the log failed: %w", err)}
	}
	s.fatal(err)
	return err
}

// IsMonotonic implements raft.MonotonicLogStore.
func (s *failOnRead) IsMonotonic() bool {
	store, ok := s.LogStore.(raft.MonotonicLogStore)
	return ok && store.IsMonotonic()
}
