package raftstore

import (
	"io"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// raft.NewRaft reads the snapshot twice, first only for its checksum. It also reads every entry
// after the snapshot, only to look for configurations. Start spares it both passes.

// Start holds the stores to pass to raft.NewRaft. After Done they add nothing to those that they wrap.
type Start struct {
	Log       raft.LogStore
	Snapshots raft.SnapshotStore
	// scanned is what Open has learned of the log; nil after Done.
	scanned atomic.Pointer[entryTypes]
}

// entryTypes says which entries are commands: all before end, except for others.
type entryTypes struct {
	end    uint64
	others map[uint64]bool
}

// Start wraps s.Snapshots, and log, which must read from s.Log. It is for use by package cluster only.
func (s *Stores) Start(log raft.LogStore) *Start {
	start := &Start{}
	start.Log, start.Snapshots = startLog{log, start}, startSnapshots{s.Snapshots, start}
	start.scanned.Store(&s.scanned)
	return start
}

// Done must be called before Raft starts its goroutines, which need whole entries, and may send a
// snapshot only after it has been verified.
func (s *Start) Done() { s.scanned.Store(nil) }

// entryTypes leaves out the last entry, whose term Raft needs.
func (w *scannedWAL) entryTypes(last uint64) entryTypes {
	types := entryTypes{end: last, others: map[uint64]bool{}}
	for _, s := range w.segments {
		for _, index := range s.NonCommands {
			types.others[index] = true
		}
	}
	return types
}

type startLog struct {
	raft.LogStore
	start *Start
}

func (l startLog) GetLog(index uint64, entry *raft.Log) error {
	if types := l.start.scanned.Load(); types != nil && index < types.end && !types.others[index] {
		*entry = raft.Log{Index: index, Type: raft.LogCommand}
		return nil
	}
	return l.LogStore.GetLog(index, entry)
}

// IsMonotonic implements raft.MonotonicLogStore.
func (l startLog) IsMonotonic() bool {
	store, ok := l.LogStore.(raft.MonotonicLogStore)
	return ok && store.IsMonotonic()
}

type startSnapshots struct {
	*Snapshots
	start *Start
}

// Open verifies the state while it is read. That is early enough for the state machine, which checks
// each record before it loads it, and keeps nothing unless it reaches the end without an error.
func (s startSnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	if s.start.scanned.Load() == nil {
		return s.Snapshots.Open(id)
	}
	snapshot, err := newestSnapshot(filepath.Dir(s.dir))
	if err != nil || snapshot == nil || snapshot.ID != id {
		return s.Snapshots.Open(id)
	}
	file, err := os.Open(filepath.Join(snapshot.path, snapshotStateFile))
	if err != nil {
		return nil, nil, s.failed(err)
	}
	return &snapshot.SnapshotMeta, struct {
		io.Reader
		io.Closer
	}{snapshot.verifying(file), file}, nil
}
