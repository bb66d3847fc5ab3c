package raftstore

import (
	"bytes"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
)

// boltLog is the log of a running node in raft-boltdb. It checks each page before bbolt reads it. A
// page that was corrupted after the start could otherwise hide entries, or crash the process in ways
// that can't be recovered: by endless recursion, or from another goroutine.
type boltLog struct {
	boltReader
	pages  mappedBolt
	damage *damage
	// gapsUpTo is the index up to which an older version may have left gaps.
	gapsUpTo    uint64
	first, last atomic.Uint64 // 0: the log is empty

	writing sync.Mutex
	txID    uint64 // of the last write
}

func newBoltLog(store *raftboltdb.BoltStore, in *inspection, damage *damage) *boltLog {
	l := &boltLog{boltReader: boltReader{store, in.logPath}, pages: mappedBolt{path: in.logPath}, damage: damage, gapsUpTo: in.snapshot.Index}
	l.first.Store(in.first)
	l.last.Store(in.last)
	return l
}

func (l *boltLog) FirstIndex() (uint64, error) { return l.first.Load(), nil }
func (l *boltLog) LastIndex() (uint64, error)  { return l.last.Load(), nil }

func (l *boltLog) GetLog(index uint64, entry *raft.Log) error {
	if l.get(index, entry) == nil {
		return nil
	}
	l.writing.Lock() // A concurrent write may have caused the error.
	defer l.writing.Unlock()
	return l.get(index, entry)
}

func (l *boltLog) get(index uint64, entry *raft.Log) error {
	if index == 0 || index < l.first.Load() || index > l.last.Load() {
		return raft.ErrLogNotFound
	}
	if _, err := l.check(index, false); isCorruption(err) {
		return err
	}
	return l.boltReader.GetLog(index, entry)
}

// check verifies the pages that lead to an index, or all pages, and that they have the entry if the
// log should.
func (l *boltLog) check(index uint64, all bool) (txID uint64, err error) {
	key, found := numberBytes(index), false
	only := key
	if all {
		only = nil
	}
	txID, err = l.pages.walk(only, func(bucket, other, _ []byte) error {
		if string(bucket) != boltLogs && string(bucket) != boltConf {
			return fmt.Errorf("it has the unknown bucket %q", bucket)
		}
		found = found || bytes.Equal(other, key)
		return nil
	})
	if err == nil && !found && index > l.gapsUpTo {
		err = &DamageError{Path: l.path, Cause: fmt.Errorf("log entry %d is missing", index)}
	}
	return txID, err
}

// write checks the pages that a transaction needs, and runs it. The caller holds writing.
func (l *boltLog) write(all bool, transaction func() error) (err error) {
	defer blame(l.path, &err)()
	found, err := l.check(l.last.Load(), all)
	if err = checkWritable(l.path, found, l.txID, err); err != nil {
		return err
	}
	if err = transaction(); err == nil {
		l.txID = found + 1
	}
	return err
}

func (l *boltLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

func (l *boltLog) StoreLogs(entries []*raft.Log) error {
	l.writing.Lock()
	defer l.writing.Unlock()
	err := l.write(false, func() error { return l.BoltStore.StoreLogs(withExtensions(entries, entryChecksum)) })
	if err == nil && len(entries) > 0 {
		l.first.CompareAndSwap(0, entries[0].Index)
		l.last.Store(max(l.last.Load(), entries[len(entries)-1].Index))
	}
	return err
}

// DeleteRange deletes a prefix or a suffix. If corrupt pages keep it from deleting applied entries,
// it only hides them, so that a leader can still compact its log and send a snapshot.
func (l *boltLog) DeleteRange(lowest, highest uint64) error {
	l.writing.Lock()
	defer l.writing.Unlock()
	first, last := l.first.Load(), l.last.Load()
	if highest < first || lowest > last || last == 0 {
		return nil
	}
	err := l.write(true, func() (err error) {
		if err = l.BoltStore.DeleteRange(lowest, highest); err == nil {
			first, err = l.BoltStore.FirstIndex()
		}
		if err == nil {
			last, err = l.BoltStore.LastIndex()
		}
		return err
	})
	if errors.As(err, new(*DamageError)) && lowest <= first && highest <= l.damage.applied() {
		l.damage.inFile(err)
		first, err = min(highest+1, last), nil
	}
	if err == nil {
		l.first.Store(first)
		l.last.Store(last)
	}
	return err
}

// isolate implements diskLog.
func (l *boltLog) isolate(index uint64) (through uint64, held bool, err error) {
	first := l.first.Load()
	return index, first != 0 && first <= index, nil
}

func (l *boltLog) Close() error {
	l.writing.Lock()
	defer l.writing.Unlock()
	l.last.Store(0) // A late reader must not map the file again.
	return errors.Join(l.BoltStore.Close(), l.pages.Close())
}
