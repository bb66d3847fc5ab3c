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

	segmentBytes int // of raft-wal, for tests; 0: 64 MiB
}

// Stores of a node. stable.db always holds term and vote; the log lies where Config.LogStore says.
type Stores struct {
	Log       *Log
	Stable    raft.StableStore
	Snapshots *Snapshots
	Disk      *Disk
	dir       string // of the node's data
	logPath   string
	log       diskLog // below all layers; nil in simulations
	damage    *damage
	scanned   entryTypes // zero with raft-boltdb, whose entries are verified as Raft reads them
	stable    *stableStore
	bolt      *raftboltdb.BoltStore // nil unless it has the log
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
	if err != nil {
		return nil, err
	}
	// Checked again with the lock held: the process that had it may have stored the snapshot since.
	if err = checkRestored(c.Dir); err == nil {
		err = ClearRestore(c.Dir)
	}
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	disk.KeepReserve()
	return s, nil
}

// OpenToRecover opens stores as they are, also after a restore that was not confirmed.
func OpenToRecover(c Config) (*Stores, error) {
	return openAll(c, newDisk(c.Dir, c.Disk, c.Logger))
}

func openAll(c Config, disk *Disk) (_ *Stores, err error) {
	defer fault.BlameData(c.Dir, &err)()
	s := &Stores{dir: c.Dir, Disk: disk, damage: newDamage(c.Logger)}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.Close())
		}
	}()
	if s.stable, err = openStable(c, disk); err != nil {
		return nil, err
	}
	s.closers = append(s.closers, s.stable) // From here on no other process has these data.
	if err := removeHalfWritten(c.Dir); err != nil {
		return nil, err
	}
	if s.log, err = s.openLog(c); err != nil {
		return nil, err
	}
	if err := addChecksums(c.Dir); err != nil {
		return nil, err
	}
	files, err := raft.NewFileSnapshotStoreWithLogger(c.Dir, keptSnapshots, c.Logger.Named("snapshot"))
	if err != nil {
		return nil, fmt.Errorf("cluster: open the snapshots: %w", err)
	}
	s.closers = append(s.closers, closerFunc(func() error { s.noteEnd(s.log, c.Logger); return nil }))
	s.layer(&failStop{LogStore: &failOnRead{s.log, s.damage, c.Fatal}, disk: disk, stall: cmp.Or(c.WriteStall, 5*time.Second), fatal: c.Fatal}, s.stable, files)
	s.Snapshots.dir = filepath.Join(c.Dir, snapshotDirectory)
	for _, dir := range []string{c.Dir, filepath.Join(c.Dir, walDirectory), s.Snapshots.dir} { // The libraries don't.
		if err := durable.SyncDirectory(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("cluster: %w", err)
		}
	}
	return s, agreeAtStart(s.Log, files)
}

// openLog verifies the data directory, and only then opens the log for writing.
func (s *Stores) openLog(c Config) (diskLog, error) {
	in, err := inspect(c.Dir, c.LogStore, s.stable.records, func(string, int64, int64) {})
	if err != nil {
		return nil, err
	}
	s.logPath = in.logPath
	discards := in.mayHaveLostWrites()
	if err := errors.Join(in.compare(), in.log.Close()); err != nil {
		return nil, err
	}
	// A killed process may have left a snapshot or a list of segments only in the page cache. They
	// must be durable before anything is deleted that they replace.
	if err := in.snapshot.sync(); err != nil {
		return nil, err
	}
	if err := s.stable.begin(in.last > 0 || in.snapshot.Index > 0, discards); err != nil {
		return nil, fmt.Errorf("cluster: write %s: %w", filepath.Join(c.Dir, stableFile), err)
	}
	if c.LogStore != Bolt {
		scanned := in.log.(*scannedWAL)
		s.scanned = scanned.entryTypes(in.last)
		log, err := openWAL(c, scanned, s.Disk)
		if err != nil {
			return nil, err
		}
		s.closers = append(s.closers, log)
		return log, nil
	}
	if err := createBolt(s.logPath, boltLogs, boltConf); err != nil {
		return nil, err
	}
	if s.bolt, err = openBolt(s.logPath); err != nil {
		return nil, err
	}
	log := newBoltLog(s.bolt, in, s.damage)
	s.closers = append(s.closers, log)
	return log, nil
}

// noteEnd records where the log ends at a shutdown. The next start can then tell a corrupt last
// write from a torn one.
func (s *Stores) noteEnd(log logReader, logger hclog.Logger) {
	last, err := log.LastIndex()
	if err == nil {
		err = s.stable.setOnce(keyClosedAt, numberBytes(last))
	}
	if err != nil {
		logger.Warn("could not record the last log index", "error", err)
	}
}

type closerFunc func() error

func (f closerFunc) Close() error { return f() }

// layer puts what this package adds between raft and the stores.
func (s *Stores) layer(log raft.LogStore, stable raft.StableStore, snapshots raft.SnapshotStore) {
	behind, deferred := newWriteBehind(log), newDeferredStore(stable)
	s.closers = append(s.closers, behind, deferred)
	s.Log, s.Stable = &Log{LogStore: newLogCache(behind), behind: behind, stable: deferred}, &voteStore{StableStore: deferred}
	s.Snapshots = &Snapshots{SnapshotStore: snapshots, log: s.Log, damage: s.damage}
}

// Over gives the stores of a node whose data lie in others than files: for simulations.
func Over(log raft.LogStore, stable raft.StableStore, snapshots raft.SnapshotStore) (*Stores, error) {
	s := &Stores{damage: newDamage(hclog.NewNullLogger())}
	s.layer(log, stable, snapshots)
	return s, agreeAtStart(s.Log, snapshots)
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
