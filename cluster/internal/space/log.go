package space

import (
	"fmt"
	"os"
	"strings"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/internal/diskio"
)

const (
	// indexBytes of a segment are left for its index: 4 bytes for each entry of at least 32.
	indexBytes = 8 << 20
	// electionBytes are denied to commands, so that a full node can still store a new leader's
	// first entries. That leader then tells callers about the disk.
	electionBytes = 256 << 10
	// entryOverhead is more than any store adds to an entry's data.
	entryOverhead = 256
	// burstBytes is how much the log may grow while another writer is between two checks.
	burstBytes = 8 << 20
	// truncationBytes must be free to replace the log's tail, which gives up the rest of a segment.
	truncationBytes = indexBytes + burstBytes
)

// appendNeeds returns the free bytes that appending size bytes may take.
func (m *Manager) appendNeeds(size int64) int64 {
	switch {
	case m.files.Bolt:
		return 2*size + metadataBytes // Pages are filled by half.
	case m.files.Unused() >= size+indexBytes:
		return 0 // The segment is preallocated.
	}
	return size + indexBytes + metadataBytes // A new segment that does not fit grows as it is written.
}

// logShare returns the free bytes that other writers leave to the log.
func (m *Manager) logShare() int64 { return max(m.appendNeeds(burstBytes), burstBytes) }

func (m *Manager) admit(size int64) error {
	if needs := m.appendNeeds(size); !m.obtain(needs) {
		return m.full("its log", needs)
	}
	return nil
}

// CanPropose returns why a batch of size bytes might not fit into the log, or nil. It is stricter
// than the log itself, because a leader whose append is rejected steps down.
func (m *Manager) CanPropose(size int) error { return m.admit(int64(size) + 2*electionBytes) }

// Log returns the log for raft's use. It rejects an append that might not fit without changing
// anything, whereas a write that fails inside a log store stops the node.
func (m *Manager) Log() raft.LogStore { return &guardedLog{LogStore: m.files.Log, manager: m} }

type guardedLog struct {
	raft.LogStore
	manager *Manager
	// truncated is set between the deletion of the log's tail and the next append. Raft keeps a
	// wrong last index if that append fails, so it is never rejected.
	truncated atomic.Bool
}

func (g *guardedLog) StoreLog(log *raft.Log) error { return g.StoreLogs([]*raft.Log{log}) }

func (g *guardedLog) StoreLogs(logs []*raft.Log) error {
	var size, kept int64
	for _, log := range logs {
		size += int64(len(log.Data) + len(log.Extensions) + entryOverhead)
		if log.Type == raft.LogCommand {
			kept = electionBytes
		}
	}
	if !g.truncated.Swap(false) {
		if err := g.manager.admit(size + kept); err != nil {
			return err
		}
	}
	return g.LogStore.StoreLogs(logs)
}

func (g *guardedLog) DeleteRange(lowest, highest uint64) error {
	first, err := g.FirstIndex()
	if err != nil {
		return err
	}
	last, err := g.LastIndex()
	if err != nil {
		return err
	}
	if highest >= last {
		if lowest > first && lowest <= last && !g.manager.obtain(truncationBytes) {
			return g.manager.full("its log", truncationBytes)
		}
		g.truncated.Store(true)
	}
	return g.LogStore.DeleteRange(lowest, highest)
}

// IsMonotonic implements raft.MonotonicLogStore.
func (g *guardedLog) IsMonotonic() bool {
	store, ok := g.LogStore.(raft.MonotonicLogStore)
	return ok && store.IsMonotonic()
}

// deletable returns the highest index up to limit that is worth deleting, and the bytes that this
// frees. The last entry always stays: raft-wal would allocate a new segment before freeing any.
func (m *Manager) deletable(limit uint64) (index uint64, size int64) {
	last, err := m.files.Log.LastIndex()
	if err != nil || last == 0 {
		return 0, 0
	}
	limit = min(limit, last-1)
	if m.files.Bolt {
		info, err := os.Stat(m.files.LogPath)
		if err != nil {
			return 0, 0
		}
		return limit, max(0, diskio.Allocated(info)-m.files.Unused())
	}
	// Only whole segments are freed. Their names start with their first index and sort by it.
	entries, _ := os.ReadDir(m.files.LogPath) // An unreadable directory has nothing to delete.
	var before int64
	for _, entry := range entries {
		var base uint64
		if _, err := fmt.Sscanf(entry.Name(), "%d-", &base); err != nil || !strings.HasSuffix(entry.Name(), ".wal") {
			continue
		}
		if base > limit+1 {
			break
		}
		if before > 0 {
			index, size = base-1, before
		}
		if info, err := entry.Info(); err == nil {
			before += info.Size()
		}
	}
	return index, size
}

// trimLog deletes the entries that raft keeps before a snapshot for lagging followers. Those get
// the snapshot instead.
func (m *Manager) trimLog(snapshot uint64) error {
	index, size := m.deletable(snapshot)
	first, err := m.files.Log.FirstIndex()
	if err != nil || size < minGainBytes || first == 0 || index < first || !m.obtain(metadataBytes) {
		return err
	}
	return m.files.Log.DeleteRange(first, index)
}

// Compact deletes the log up to an index, as far as the newest snapshot covers it. It also deletes
// the older snapshot once the log no longer continues it, because it then can't replace the newest.
func (m *Manager) Compact(expired uint64, snapshotIndex func() uint64) error {
	first, err := m.files.Log.FirstIndex()
	if err != nil || first == 0 {
		return err
	}
	if expired >= first {
		if index := min(expired, snapshotIndex()); index >= first && m.obtain(metadataBytes) {
			if err := m.files.Log.DeleteRange(first, index); err != nil {
				return err
			}
			first = index + 1
		}
	}
	if first == m.first {
		return nil
	}
	if complete, _ := m.listSnapshots(); len(complete) > 1 && first > indexOf(complete[1])+1 {
		return m.deleteOldSnapshots()
	}
	m.first = first
	return nil
}
