package raftstore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/fairlane-scheduler/fairlane/cluster/durable"
	"github.com/fairlane-scheduler/fairlane/cluster/internal/boltfile"
)

func boltOptions() *bbolt.Options {
	return &bbolt.Options{Timeout: openTimeout, NoFreelistSync: true, FreelistType: bbolt.FreelistMapType}
}

// boltError explains why bbolt did not open a file.
func boltError(path string, err error) error {
	if errors.Is(err, bolterrors.ErrTimeout) {
		return fmt.Errorf("cluster: %s is in use: check whether another fairlane process is using this data directory", path)
	}
	return damageOf(path, err)
}

// createBolt creates a database atomically, unless it exists. bbolt can't open a file whose first
// write was torn. The caller holds the lock of the data directory.
func createBolt(path string, buckets ...string) error {
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	file, err := os.OpenFile(path+".new", os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	db, err := bbolt.Open(file.Name(), 0o600, boltOptions())
	if err == nil {
		err = errors.Join(db.Update(func(tx *bbolt.Tx) error { return createBuckets(tx, buckets) }), db.Close())
	}
	if err != nil {
		return errors.Join(fmt.Errorf("cluster: create %s: %w", path, err), file.Close())
	}
	return durable.Rename(file, path)
}

func createBuckets(tx *bbolt.Tx, names []string) error {
	for _, name := range names {
		if _, err := tx.CreateBucketIfNotExists([]byte(name)); err != nil {
			return err
		}
	}
	return nil
}

// checkBolt checks the structure of a database, which bbolt must not open for writing before that.
// It waits for a writer to close the file. A missing or empty file passes.
func checkBolt(path string) (err error) {
	defer blame(path, &err)()
	if info, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) || err == nil && info.Size() == 0 {
		return nil
	}
	lock, err := bbolt.Open(path, 0o600, &bbolt.Options{Timeout: openTimeout, ReadOnly: true})
	if err != nil {
		return boltError(path, err)
	}
	defer lock.Close()
	_, err = walkBolt(path, anyKey)
	return err
}

// walkBolt is boltfile.Walk for a file that nobody writes to meanwhile.
func walkBolt(path string, visit boltfile.Visitor) (txID uint64, err error) {
	m := mappedBolt{path: path}
	defer func() { err = errors.Join(err, m.Close()) }()
	return m.walk(nil, visit)
}

// mappedBolt reads a database without bbolt. It is safe for concurrent use, but a concurrent write
// can make an intact file look corrupt.
type mappedBolt struct {
	path string

	mu   sync.Mutex
	data []byte
}

// walk is boltfile.WalkTo.
func (m *mappedBolt) walk(key []byte, visit boltfile.Visitor) (txID uint64, err error) {
	err = m.read(func(data []byte) (err error) {
		txID, err = boltfile.WalkTo(data, key, visit)
		return err
	})
	return txID, err
}

// read passes the contents of the file to use.
func (m *mappedBolt) read(use func(data []byte) error) (err error) {
	defer blame(m.path, &err)()
	m.mu.Lock()
	defer m.mu.Unlock()
	switch info, err := os.Stat(m.path); {
	case err != nil:
		return damageOf(m.path, err)
	case info.Size() == 0:
		return &DamageError{Path: m.path, Cause: errors.New("it is empty")}
	case info.Size() != int64(len(m.data)):
		if err := m.remap(info.Size()); err != nil {
			return damageOf(m.path, err)
		}
	}
	return damageOf(m.path, use(m.data))
}

func (m *mappedBolt) remap(size int64) error {
	if err := m.unmap(); err != nil {
		return err
	}
	file, err := os.Open(m.path)
	if err != nil {
		return err
	}
	defer file.Close()
	m.data, err = mapFile(file, size)
	return os.NewSyscallError("mmap", err)
}

func (m *mappedBolt) unmap() (err error) {
	if m.data != nil {
		m.data, err = nil, unmapFile(m.data)
	}
	return err
}

// Close releases the mapping.
func (m *mappedBolt) Close() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.unmap()
}

// checkWritable judges the result of a walk before a write: the pages must be intact, and bbolt must
// see the last transaction that this process has committed. A walk that could not run, for lack of a
// file descriptor for example, does not prevent the write.
func checkWritable(path string, found, committed uint64, walked error) error {
	switch {
	case isCorruption(walked):
		return walked
	case walked == nil && found < committed:
		return &DamageError{Path: path, Cause: fmt.Errorf("the meta page of transaction %d is invalid", committed)}
	}
	return nil
}

func anyKey(_, _, _ []byte) error { return nil }

// openBolt opens a database that is new or whose structure was checked.
func openBolt(path string) (*raftboltdb.BoltStore, error) { return openBoltWith(path, boltOptions()) }

func openBoltWith(path string, options *bbolt.Options) (store *raftboltdb.BoltStore, err error) {
	defer blame(path, &err)()
	store, err = raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: options, MsgpackUseNewTimeFormat: true})
	if err != nil {
		return nil, boltError(path, err)
	}
	return store, nil
}
