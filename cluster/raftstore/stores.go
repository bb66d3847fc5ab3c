package raftstore

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/segment"
	"go.etcd.io/bbolt"

	"github.com/fairlane-scheduler/fairlane/cluster/durable"
	"github.com/fairlane-scheduler/fairlane/cluster/fault"
)

const (
	// openTimeout is how long another process may still hold the files.
	openTimeout = 3 * time.Second
	// keptSnapshots, the newest included.
	keptSnapshots = 2
)

// Config says where the stores lie, and who is told of faults.
type Config struct {
	Dir string
	// LogStore is WAL or Bolt.
	LogStore string
	// WriteStall is how long one write of the log may take, in time that this process ran; 0: 5 s.
	WriteStall time.Duration
	Disk       DiskConfig
	Logger     hclog.Logger
	// Fatal is told why the node must not go on. It may return.
	Fatal func(error)
}

// Stores of a node. raft-boltdb always holds term and vote; the log lies where Config.LogStore says.
type Stores struct {
	Log       *Log
	Stable    raft.StableStore
	Snapshots *Snapshots
	Disk      *Disk
	dir       string // of the node's data
	logPath   string
	closers   []io.Closer
}

// Open of a node that starts: all of them, or none. Data that lost something are refused.
func Open(c Config) (*Stores, error) {
	if err := checkStore(c.Dir, c.LogStore); err != nil {
		return nil, err // to checkWhole the log of the other store is a missing one
	}
	if err := checkWhole(c.Dir, c.LogStore); err != nil {
		return nil, err
	}
	if err := checkRestored(c.Dir); err != nil {
		return nil, err
	}
	disk := newDisk(c.Dir, c.Disk, c.Logger)
	s, err := disk.openWithReserve(func() (*Stores, error) { return openAll(c, disk) })
	if err == nil {
		disk.KeepReserve()
	}
	return s, err
}

// OpenToRecover opens stores as they are, also after a restore that was not confirmed.
func OpenToRecover(c Config) (*Stores, error) {
	return openAll(c, newDisk(c.Dir, c.Disk, c.Logger))
}

func openAll(c Config, disk *Disk) (_ *Stores, err error) {
	defer fault.BlameData(c.Dir, &err)()
	s := &Stores{dir: c.Dir, Disk: disk}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.Close())
		}
	}()
	stable, err := openBolt(filepath.Join(c.Dir, stableFile))
	if err != nil {
		return nil, err
	}
	s.closers = append(s.closers, stable) // From here on no other process has these data.
	if err := removeHalfWritten(c.Dir); err != nil {
		return nil, err
	}
	var log raft.LogStore
	s.logPath = filepath.Join(c.Dir, walDirectory)
	if c.LogStore == Bolt {
		s.logPath = filepath.Join(c.Dir, boltLogFile)
		bolt, err := openBolt(s.logPath)
		if err != nil {
			return nil, err
		}
		log, s.closers = bolt, append(s.closers, bolt)
	} else {
		ahead, err := openWAL(c)
		if err != nil {
			return nil, err
		}
		log, s.closers = ahead, append(s.closers, ahead)
	}
	files, err := raft.NewFileSnapshotStoreWithLogger(c.Dir, keptSnapshots, c.Logger.Named("snapshot"))
	if err != nil {
		return nil, fmt.Errorf("cluster: open the snapshots: %w", err)
	}
	s.layer(&failStop{LogStore: log, disk: disk, stall: cmp.Or(c.WriteStall, 5*time.Second), fatal: c.Fatal}, stable, files)
	s.Snapshots.dir = filepath.Join(c.Dir, snapshotDirectory)
	for _, dir := range []string{c.Dir, filepath.Join(c.Dir, walDirectory), s.Snapshots.dir} { // The libraries don't.
		if err := durable.SyncDirectory(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("cluster: %w", err)
		}
	}
	if err := s.compare(); err != nil {
		return nil, err
	}
	return s, agreeAtStart(s.Log, files)
}

// layer puts what this package adds between raft and the stores.
func (s *Stores) layer(log raft.LogStore, stable raft.StableStore, snapshots raft.SnapshotStore) {
	behind := newWriteBehind(log)
	s.closers = append(s.closers, behind)
	s.Log, s.Stable = &Log{LogStore: newLogCache(behind), behind: behind}, &voteStore{StableStore: stable}
	s.Snapshots = &Snapshots{SnapshotStore: snapshots, log: s.Log}
}

// Over gives the stores of a node whose data lie in others than files: for simulations.
func Over(log raft.LogStore, stable raft.StableStore, snapshots raft.SnapshotStore) (*Stores, error) {
	s := &Stores{}
	s.layer(log, stable, snapshots)
	return s, agreeAtStart(s.Log, snapshots)
}

func openBolt(path string) (store *raftboltdb.BoltStore, err error) {
	defer fault.BlameData(path, &err)()
	if err := checkLength(path); err != nil {
		return nil, err
	}
	store, err = raftboltdb.New(raftboltdb.Options{
		Path:                    path,
		BoltOptions:             &bbolt.Options{Timeout: openTimeout, NoFreelistSync: true, FreelistType: bbolt.FreelistMapType},
		MsgpackUseNewTimeFormat: true,
	})
	if errors.Is(err, bbolt.ErrTimeout) {
		return nil, fmt.Errorf("cluster: %s is in use: does another fairlane run on this data directory?", path)
	}
	if err != nil {
		return nil, fault.OfData(fmt.Errorf("cluster: open %s: %w", path, err))
	}
	return store, nil
}

func openWAL(c Config) (store *wal.WAL, err error) {
	dir := filepath.Join(c.Dir, walDirectory)
	defer fault.BlameData(dir, &err)()
	if err := durable.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	if err := checkSegments(dir); err != nil {
		return nil, err
	}
	store, err = wal.Open(dir, wal.WithLogger(c.Logger.Named("wal")), wal.WithSegmentFiler(segment.NewFiler(dir, &segmentFiles{})))
	if err != nil {
		return nil, fault.OfData(fmt.Errorf("cluster: open the log in %s: %w", dir, err))
	}
	return store, nil
}

// Close in the reverse order of opening; may be repeated.
func (s *Stores) Close() error {
	var errs []error
	for i := len(s.closers) - 1; i >= 0; i-- {
		errs = append(errs, s.closers[i].Close())
	}
	s.closers = nil
	return errors.Join(errs...)
}
