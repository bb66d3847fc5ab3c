package raftstore

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/fault"
)

// A data directory that lost something must not start as if it were younger: its node would forget
// votes and acknowledged commands. Checksums find what changed inside a file. This file finds the
// rest, by comparing what the files of a data directory say of each other.

// logReader is the part of raft.LogStore that reads.
type logReader interface {
	FirstIndex() (uint64, error)
	LastIndex() (uint64, error)
	GetLog(index uint64, log *raft.Log) error
}

// inspection is a data directory opened for reading. Nothing is repaired before it has passed.
type inspection struct {
	dir, logPath string
	stable       records
	snapshot     diskSnapshot // the newest; zero if there is none
	log          interface {
		logReader
		io.Closer
	}
	first, last uint64 // of the log
}

// inspect opens the log and the newest snapshot's metadata. The caller holds the directory's lock.
func inspect(dir, store string, stable records, progress func(path string, done, total int64)) (_ *inspection, err error) {
	in := &inspection{dir: dir, logPath: filepath.Join(dir, walDirectory), stable: stable, log: &scannedWAL{}}
	newest, snapshotErr := newestSnapshot(dir)
	if newest != nil {
		in.snapshot = *newest
	}
	if store == Bolt {
		in.logPath = filepath.Join(dir, boltLogFile)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, in.log.Close())
		}
	}()
	defer blame(in.logPath, &err)()
	if err := in.openLog(store, progress); err != nil {
		return nil, err
	}
	if in.first, err = in.log.FirstIndex(); err != nil {
		return nil, err
	}
	if in.last, err = in.log.LastIndex(); err != nil {
		return nil, err
	}
	if snapshotErr != nil {
		return nil, withRepair(snapshotErr, newest, in.log)
	}
	return in, nil
}

func (in *inspection) openLog(store string, progress func(path string, done, total int64)) error {
	if store != Bolt {
		log, err := scanWAL(in.logPath, in.snapshot.Index, progress)
		if err == nil {
			in.log = log
		}
		return err
	}
	if _, ok := firstOf(in.dir, boltLogFile); !ok {
		return nil
	}
	log, err := readBoltLog(in.logPath, in.snapshot.Index)
	if log != nil {
		in.log = log
	}
	return err
}

// compare what stable store, log and snapshots say of each other.
func (in *inspection) compare() error {
	stablePath := filepath.Join(in.dir, stableFile)
	if err := in.stable.checkNumbers(); err != nil {
		return &DamageError{Path: stablePath, Cause: err}
	}
	var entry raft.Log
	if in.last > 0 {
		if err := in.log.GetLog(in.last, &entry); err != nil {
			return damageOf(in.logPath, err)
		}
	}
	term, reached := in.stable.number(keyCurrentTerm), max(entry.Term, in.snapshot.Term)
	applied, closedAt := in.stable.number(keyApplied), in.stable.number(keyClosedAt)
	switch end := max(in.last, in.snapshot.Index); {
	case term < reached:
		return &DamageError{Path: stablePath, Cause: fmt.Errorf("it records term %d, but the log reached term %d", term, reached)}
	case end < applied:
		return &DamageError{Path: in.endPath(), Cause: fmt.Errorf("it ends at entry %d, but this node had applied entry %d", end, applied)}
	case end < closedAt && in.stable.verified: // An older version may have truncated the log since.
		return &DamageError{Path: in.endPath(), Cause: fmt.Errorf("it ends at entry %d, but had entry %d when this node stopped", end, closedAt)}
	case in.first > in.snapshot.Index+1:
		return &DamageError{Path: filepath.Join(in.dir, snapshotDirectory),
			Cause: fmt.Errorf("the log starts at entry %d, but the newest snapshot ends at entry %d", in.first, in.snapshot.Index)}
	}
	return nil
}

// endPath is the file in which the log ends.
func (in *inspection) endPath() string {
	if log, ok := in.log.(*scannedWAL); ok && len(log.segments) > 0 {
		return log.segments[len(log.segments)-1].path
	}
	return in.logPath
}

// Explain why raft did not start. It says of a snapshot only that it could not load it. unrestored is
// why the machine did not take a snapshot that was read.
func (s *Stores) Explain(err, unrestored error) error {
	newest, newestErr := newestSnapshot(s.dir)
	unread := s.Snapshots.unread.Load()
	switch {
	case newestErr != nil:
		return withRepair(newestErr, newest, s.Log)
	case newest == nil:
	case unread != nil:
		cause := *unread
		if precise := newest.verify(io.Discard); precise != nil {
			cause = precise
		}
		return withRepair(damageOf(newest.path, cause), newest, s.Log)
	case errors.As(unrestored, new(*fault.RestartError)):
		return unrestored
	case unrestored != nil:
		if corrupt := newest.verify(io.Discard); corrupt != nil {
			return withRepair(corrupt, newest, s.Log)
		}
		return &fault.DataError{Err: fmt.Errorf("cluster: the snapshot %s is intact, but this version of fairlane cannot read it: %w. Start the version that wrote it, or a newer one",
			newest.path, unrestored)}
	}
	return fault.OfData(fmt.Errorf("cluster: start Raft: %w", err))
}

// withRepair adds the best advice to the damage of a snapshot: nothing is lost as long as the log
// holds everything since the snapshot before, or since the beginning.
func withRepair(err error, damaged *diskSnapshot, log logReader) error {
	var damage *DamageError
	if !errors.As(err, &damage) || damaged == nil {
		return err
	}
	before := uint64(0)
	list, _ := listSnapshots(filepath.Dir(damaged.path))
	for _, older := range list {
		if older.Index < damaged.Index && older.readMeta() == nil {
			before = max(before, older.Index)
		}
	}
	var entry raft.Log
	first, firstErr := log.FirstIndex()
	if firstErr == nil && first <= before+1 && log.GetLog(damaged.Index, &entry) == nil && entry.Term == damaged.Term {
		damage.Todo = fmt.Sprintf("The log holds every entry since the previous snapshot: move %s out of the data directory and restart the node", damaged.path)
	}
	return damage
}

// NoteApplied writes down how far this node has applied the log.
func (s *Stores) NoteApplied(index uint64) error {
	if s.stable == nil { // see Over
		return s.Stable.SetUint64(keyApplied, index)
	}
	return s.stable.noteApplied(index)
}
