package cluster

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/internal/transport"
)

// readAheadBytes of committed entries may wait in memory to be applied.
const readAheadBytes = 32 << 20

// readAhead delays Raft's reads of committed entries while too many have not been applied. Raft
// limits that queue only to 128 batches, so a replay of large entries would hold over 512 MiB.
type readAhead struct {
	raft.LogStore
	machine *machine
	limit   int
	// committed returns Raft's commit index. It is nil while Raft starts.
	committed atomic.Pointer[func() uint64]

	mu     sync.Mutex
	queued []queuedEntry // read and not applied, oldest first
	bytes  int
}

type queuedEntry struct {
	index uint64
	size  int
}

func (r *readAhead) GetLog(index uint64, entry *raft.Log) error {
	if err := r.LogStore.GetLog(index, entry); err != nil {
		return err
	}
	// An uncommitted entry is read for a follower, and may be applied only after it has been sent.
	if committed := r.committed.Load(); committed != nil && entry.Type == raft.LogCommand && index <= (*committed)() {
		if oldest := r.add(entry); oldest != 0 {
			_ = r.machine.waitApplied(context.Background(), oldest, r.machine.closing) // Raft panics at an error.
		}
	}
	return nil
}

// add notes an entry, and returns the index of one that must be applied first, or 0.
func (r *readAhead) add(entry *raft.Log) uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	applied := r.machine.applied()
	for len(r.queued) > 0 && r.queued[0].index <= applied {
		r.bytes -= r.queued[0].size
		r.queued = r.queued[1:]
	}
	if n := len(r.queued); entry.Index <= applied || n > 0 && entry.Index <= r.queued[n-1].index {
		return 0
	}
	r.queued, r.bytes = append(r.queued, queuedEntry{entry.Index, len(entry.Data)}), r.bytes+len(entry.Data)
	// Raft hands entries over in batches, so waiting for one of the latest would never end.
	if r.bytes <= r.limit || len(r.queued) <= transport.MaxAppendEntries {
		return 0
	}
	return r.queued[0].index
}

// IsMonotonic implements raft.MonotonicLogStore.
func (r *readAhead) IsMonotonic() bool {
	store, ok := r.LogStore.(raft.MonotonicLogStore)
	return ok && store.IsMonotonic()
}
