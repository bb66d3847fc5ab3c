package raftstore

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/hashicorp/raft"
)

// Verified describes a data directory in which Verify found no corruption.
type Verified struct {
	LogStore string
	// Entries of the log that were read. Unchecked of them have no checksum, because an older version
	// stored them in raft-boltdb.
	Entries, Unchecked uint64
	Snapshots          int
	// TornBytes of an incomplete write follow the log. The next start discards them.
	TornBytes int
}

// Verify reads all data of a stopped node and checks every checksum. It changes nothing. Corruption
// is a *DamageError. progress is called often, with the file being read and how far that step is.
func Verify(dir string, progress func(path string, done, total int64)) (_ Verified, err error) {
	if _, ok := firstOf(dir, identityFile); ok {
		if err := checkWhole(dir, storeIn(dir)); err != nil {
			return Verified{}, err
		}
	}
	o, err := openOffline(dir, progress)
	if err != nil {
		return Verified{}, err
	}
	defer func() { err = errors.Join(err, o.Close()) }()
	v := Verified{LogStore: o.LogStore}
	if _, err := NodeID(dir); errors.Is(err, fs.ErrNotExist) {
		return v, &DamageError{Path: filepath.Join(dir, identityFile), Cause: errors.New("it is missing")}
	}
	if _, err := identityFiles(dir); err != nil {
		return v, err
	}
	if err := checkRestored(dir); err != nil {
		return v, err
	}
	if err := o.compare(); err != nil {
		return v, err
	}
	if err := v.readLog(o.inspection, progress); err != nil {
		return v, err
	}
	return v, v.readSnapshots(o.inspection, progress)
}

func (v *Verified) readLog(in *inspection, progress func(path string, done, total int64)) error {
	switch log := in.log.(type) {
	case *scannedWAL: // Opening it has verified every entry.
		if in.last > 0 {
			v.Entries = in.last - in.first + 1
		}
		for _, s := range log.segments {
			v.TornBytes += s.tornBytes
		}
	case *boltReader:
		for index := in.first; index > 0 && index <= in.last; index++ {
			progress(in.logPath, int64(index-in.first), int64(in.last-in.first+1))
			verified, err := log.read(index, new(raft.Log))
			if errors.Is(err, raft.ErrLogNotFound) {
				continue // a gap before the snapshot
			}
			if err != nil {
				return err
			}
			if v.Entries++; !verified {
				v.Unchecked++
			}
		}
	}
	return nil
}

func (v *Verified) readSnapshots(in *inspection, progress func(path string, done, total int64)) error {
	list, err := listSnapshots(filepath.Join(in.dir, snapshotDirectory))
	if err != nil {
		return err
	}
	for i, snapshot := range list {
		err := snapshot.readMeta()
		if err == nil {
			err = snapshot.verify(&snapshotProgress{of: snapshot, report: progress})
		}
		if damage, ok := errors.AsType[*DamageError](err); ok && i > 0 {
			damage.Todo = fmt.Sprintf("The node has a newer snapshot and starts without this one: delete %s", snapshot.path)
			return damage
		}
		if err != nil {
			return withRepair(err, snapshot, in.log)
		}
		v.Snapshots++
	}
	return nil
}

type snapshotProgress struct {
	of     *diskSnapshot
	read   int64
	report func(path string, done, total int64)
}

func (p *snapshotProgress) Write(data []byte) (int, error) {
	p.read += int64(len(data))
	p.report(filepath.Join(p.of.path, snapshotStateFile), p.read, p.of.Size)
	return len(data), nil
}
