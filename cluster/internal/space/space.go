package space

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

const (
	// segmentBytes is what raft-wal allocates and frees at a time.
	segmentBytes = 64 << 20
	// marginBytes absorb the writes between two checks, and those that drain the backlog.
	marginBytes = 40 << 20
	// resumeBytes must be spare before a shortage ends, so that it does not flap.
	resumeBytes = 8 << 20
	// ampleBytes of spare space, or the size of the state if that is more, need no attention.
	ampleBytes = 256 << 20
	// minGainBytes is the least that an early snapshot must free.
	minGainBytes = 24 << 20
	// metadataBytes are enough for a transaction on a store's metadata.
	metadataBytes = 1 << 20
)

// Files describes the data directory of a node. Its functions may be called concurrently.
type Files struct {
	Dir, SnapshotDir string
	// LogPath is raft-wal's directory or raft-boltdb's file.
	LogPath string
	Log     raft.LogStore
	// Bolt is true for raft-boltdb, whose file never shrinks but reuses its pages.
	Bolt bool
	// Unused returns the bytes that the log's files occupy and can still fill.
	Unused func() int64
	// Free returns the free and total bytes of the disk, if the system reports them.
	Free func() (free, total uint64, known bool)
	// FreeIn is Free for the disk of any directory.
	FreeIn func(dir string) (free, total uint64, known bool)
	// Reserve returns the size of the reserve file, and ReleaseReserve deletes it.
	Reserve        func() int64
	ReleaseReserve func() bool
}

// Manager shares a disk among the log, the snapshots and the payload files. Only one goroutine may
// call Check, Compact and Calibrate. The other methods may be called concurrently.
type Manager struct {
	files Files
	// snapshotBytes is the expected size of the next snapshot.
	snapshotBytes atomic.Int64
	// excess is how much larger than its estimate the last early snapshot was.
	excess int64
	short  bool
	// first is the first index of the log when Compact last looked at the snapshots.
	first uint64
	// closing keeps the deletion of old snapshots apart from raft's own, which runs as a sink closes.
	closing sync.RWMutex
}

// New returns the manager of a data directory.
func New(files Files) *Manager { return &Manager{files: files} }

// State is what Check needs to know about the replicated state.
type State struct {
	// Bytes is the estimated size of a snapshot of the state.
	Bytes int64
	// Applied is the index of the last entry in the state.
	Applied uint64
	// SnapshotIndex returns the index of raft's newest snapshot.
	SnapshotIndex func() uint64
}

// Verdict is the result of Check.
type Verdict struct {
	// Shortage says why the disk has too little space for new jobs. It is empty if there is enough.
	Shortage string
	// Snapshot is true if a snapshot fits and would free enough space.
	Snapshot bool
	// Ample is true if the disk needs no attention. It then has space for another copy of the state.
	Ample bool
}

// usage is one measurement of the disk, in bytes.
type usage struct {
	free, total int64
	// available includes the reserve, and snapshots that are superseded or being written.
	available int64
	spare     int64
	// newest is the size of the newest complete snapshot.
	newest int64
}

// Check measures the disk, and deletes what the node can do without if space is low. The verdict
// is valid even if a deletion failed.
func (m *Manager) Check(state State) (Verdict, error) {
	next := state.Bytes + m.excess
	m.snapshotBytes.Store(next)
	ample := max(ampleBytes, next)
	if m.files.Bolt {
		ample *= 16 // Space that the file has taken is lost to snapshots, so act much earlier.
	}
	free, _, known := m.files.Free()
	if !known || int64(free)-required(next) >= ample {
		m.short = false
		return Verdict{Ample: true}, nil
	}
	snapshot := state.SnapshotIndex()
	err := errors.Join(m.deleteOldSnapshots(), m.trimLog(snapshot))
	u := m.measure(next)

	var verdict Verdict
	missing := -u.spare
	if m.short {
		missing += resumeBytes
	}
	if m.short = missing > 0; m.short {
		verdict.Shortage = fmt.Sprintf("%s has %d MiB free of %d MiB, and needs %d MiB more for its log and the next snapshot",
			m.files.Dir, u.free>>20, u.total>>20, missing>>20+1)
	}
	verdict.Snapshot = state.Applied > snapshot && u.available >= next+m.logShare() && m.worthSnapshot(u, state.Applied, next)
	return verdict, err
}

// required returns the bytes that a node protects if its next snapshot has the given size.
func required(snapshot int64) int64 { return snapshot + segmentBytes + marginBytes }

func (m *Manager) measure(next int64) usage {
	free, total, _ := m.files.Free()
	u := usage{free: int64(free), total: int64(total)}
	u.available = u.free + m.files.Reserve()
	newest, others := m.snapshotSizes()
	u.newest, u.available = newest, u.available+others
	u.spare = u.available + min(m.files.Unused(), segmentBytes) - required(next)
	return u
}

// worthSnapshot weighs what a snapshot frees against the spare space, so that the log can still
// grow while the snapshot is written.
func (m *Manager) worthSnapshot(u usage, applied uint64, next int64) bool {
	if m.short && u.newest-next >= max(next, metadataBytes) {
		return true // The state has halved, and even a small gain may end the shortage.
	}
	_, log := m.deletable(applied)
	gain := log + max(0, u.newest-next)
	if m.files.Bolt {
		return gain >= max(minGainBytes, u.spare/8) && (u.spare < 0 || gain >= m.files.Unused())
	}
	return gain >= max(minGainBytes, u.spare/2)
}

// Calibrate corrects later estimates after a snapshot of a state that was estimated at the given
// size. Otherwise an estimate that is too low would promise a gain after every snapshot.
func (m *Manager) Calibrate(estimated int64) {
	newest, _ := m.snapshotSizes()
	m.excess = max(0, newest-estimated)
}

// HasRoom reports whether size bytes can be written without taking what the log needs next.
func (m *Manager) HasRoom(size int64) bool { return m.obtain(size + m.logShare()) }

// obtain reports whether size bytes are free. It releases the reserve if that makes the difference.
func (m *Manager) obtain(size int64) bool {
	if size == 0 {
		return true
	}
	free, _, known := m.files.Free()
	if !known || int64(free) >= size {
		return true
	}
	return int64(free)+m.files.Reserve() >= size && m.files.ReleaseReserve()
}

// full returns the error for a write that needs size free bytes.
func (m *Manager) full(what string, size int64) error {
	free, total, _ := m.files.Free()
	return fmt.Errorf("%s has %d MiB free of %d MiB, and needs %d MiB for %s", m.files.Dir, free>>20, total>>20, size>>20+1, what)
}
