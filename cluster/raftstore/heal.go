package raftstore

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// A running node has its state in memory, so it needs neither its snapshot nor the entries that it
// has applied. If one of those is corrupt, it takes a new snapshot and deletes the corrupt data.

// diskLog is one of the two log stores.
type diskLog interface {
	raft.LogStore
	// isolate prepares the deletion of a corrupt entry. It returns the last index that must be deleted
	// with it, and whether the store still has any of those entries.
	isolate(index uint64) (through uint64, held bool, err error)
	// scrub verifies the entries up to an index, and reports those that are corrupt.
	scrub(upTo uint64, pace *pacer, found *damage) error
}

// findings are the corruption that a running node has found and not yet deleted.
type findings struct {
	entry    uint64 // the highest corrupt log index; 0: none
	snapshot string // the directory of a corrupt snapshot
	// file is corruption that no snapshot can replace: the structure of a bbolt file.
	file error
}

// damage collects findings. It is safe for concurrent use.
type damage struct {
	log hclog.Logger
	// found is signaled for each new entry or snapshot.
	found chan struct{}
	count atomic.Uint64 // of those signals

	mu           sync.Mutex
	appliedIndex func() uint64
	findings     findings
}

func newDamage(log hclog.Logger) *damage { return &damage{log: log, found: make(chan struct{}, 1)} }

// applied returns the index up to which raft no longer needs the log for this node's own state.
func (d *damage) applied() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.appliedIndex == nil {
		return 0
	}
	return d.appliedIndex()
}

func (d *damage) get() findings { return d.update(func(*findings) {}) }

// update changes the findings and returns them as they were before.
func (d *damage) update(change func(*findings)) (before findings) {
	d.mu.Lock()
	defer d.mu.Unlock()
	before = d.findings
	change(&d.findings)
	return before
}

func (d *damage) inEntry(index uint64, cause error) {
	if d.update(func(f *findings) { f.entry = max(f.entry, index) }).entry < index {
		d.report(cause)
	}
}

func (d *damage) inSnapshot(path string, cause error) {
	if d.update(func(f *findings) { f.snapshot = path }).snapshot != path {
		d.report(cause)
	}
}

func (d *damage) inFile(cause error) { d.update(func(f *findings) { f.file = cause }) }

func (d *damage) report(cause error) {
	if corrupt, ok := errors.AsType[*DamageError](cause); ok { // Its remedy is for a stopped node.
		cause = fmt.Errorf("%s: %w", corrupt.Path, corrupt.Cause)
	}
	d.log.Error("found corrupt data; the state in memory is intact, so a new snapshot will replace it. Check the disk", "error", cause)
	d.count.Add(1)
	select {
	case d.found <- struct{}{}:
	default:
	}
}

// Tolerate makes corruption in the entries up to the applied index a finding for Heal. Without it,
// any unreadable entry stops the node. The channel is signaled for each new finding.
func (s *Stores) Tolerate(applied func() uint64) <-chan struct{} {
	s.damage.mu.Lock()
	defer s.damage.mu.Unlock()
	s.damage.appliedIndex = applied
	return s.damage.found
}

// Heal deletes the corrupt data that the newest snapshot replaces, and reports whether all of it is
// gone. If not, the node must take a snapshot and call it again. One caller at a time.
func (s *Stores) Heal() (healed bool, err error) {
	found := s.damage.get()
	newest, err := s.newestInUse()
	if newest == nil || err != nil || newest.path == found.snapshot {
		newest = &diskSnapshot{} // It replaces nothing.
	}
	if found.snapshot != "" && newest.path != "" {
		if err := errors.Join(newest.sync(), os.RemoveAll(found.snapshot)); err != nil {
			return false, fmt.Errorf("cluster: delete a corrupt snapshot: %w", err)
		}
		s.damage.update(func(f *findings) {
			if f.snapshot == found.snapshot {
				f.snapshot = ""
			}
		})
	}
	if found.entry != 0 {
		if err := s.deleteEntry(found.entry, newest); err != nil {
			return false, fmt.Errorf("cluster: delete a corrupt log entry: %w", err)
		}
	}
	left := s.damage.get()
	if healed = left.entry == 0 && left.snapshot == ""; healed && (found.entry != 0 || found.snapshot != "") {
		s.damage.log.Info("a snapshot has replaced the corrupt data")
	}
	return healed, nil
}

// newestInUse is newestSnapshot, but reports corruption if the one that raft uses has been deleted.
func (s *Stores) newestInUse() (*diskSnapshot, error) {
	s.Log.mu.Lock()
	index, term := s.Log.index, s.Log.term
	s.Log.mu.Unlock()
	newest, err := newestSnapshot(s.dir)
	if index > 0 && err == nil && (newest == nil || newest.Index < index) {
		path := filepath.Join(s.Snapshots.dir, fmt.Sprintf("%d-%d-*", term, index))
		return &diskSnapshot{path: path}, &DamageError{Path: path, Cause: errors.New("it is missing")}
	}
	return newest, err
}

func (s *Stores) deleteEntry(index uint64, newest *diskSnapshot) error {
	through, held, err := s.log.isolate(index)
	if err == nil && held && through <= newest.Index {
		// A snapshot that is not verified must not become the only copy of these entries.
		if cause := newest.verify(io.Discard); cause != nil {
			s.damage.inSnapshot(newest.path, cause)
			return nil
		}
		if err = newest.sync(); err == nil {
			err = s.Log.DeleteRange(1, through)
		}
		if err == nil {
			_, held, err = s.log.isolate(index)
		}
	}
	if err == nil && (!held || s.Unhealable() != nil && through <= newest.Index) {
		s.damage.update(func(f *findings) {
			if f.entry == index {
				f.entry = 0
			}
		})
	}
	return err
}

// Corruptions counts the corrupt entries and snapshots that were found since the start.
func (s *Stores) Corruptions() uint64 { return s.damage.count.Load() }

// Unhealable returns a *DamageError if the node has found corruption that it can't replace while it
// runs. It can go on until it has to write to that part of the file.
func (s *Stores) Unhealable() error { return s.damage.get().file }
