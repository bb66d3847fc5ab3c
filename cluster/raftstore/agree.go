package raftstore

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/internal/checksum"
)

// Log keeps the log in agreement with the newest snapshot. raft keeps a log that contradicts the
// snapshot at its index, and then refuses every entry that follows: the leader sends the snapshot
// again, for ever (hashicorp/raft #697). Or, with raft-boltdb, it keeps a log that ends before the
// snapshot, and goes on behind it with a gap. Here a log that does not hold the last entry of a
// snapshot is thrown away (rule 7 of figure 13 of the Raft paper). raft still believes in its former
// end, and is answered as if there were entries of no term up to there: they lose against any real one.
type Log struct {
	raft.LogStore
	behind *writeBehind // below LogStore
	stable *deferredStore

	mu          sync.Mutex
	index, term uint64 // of the newest snapshot
	believed    uint64 // raft may ask for entries up to here that are gone; not above index: none
}

// errSuperseded stops raft from taking its own snapshot for the newest when one of a leader was
// installed meanwhile. raft would claim a shorter log than it has, and could vote for a candidate that
// lacks committed entries (hashicorp/raft #248).
var errSuperseded = errors.New("cluster: a newer snapshot was installed in the meantime")

// snapshotKept is told of every snapshot that was written wholly, before raft uses it.
func (a *Log) snapshotKept(index, term uint64) error {
	pending, err := a.LogStore.LastIndex()
	if err == nil {
		err = a.AwaitWritten(pending) // not under the lock, which readers of the log need
	}
	if err != nil {
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if term < a.term || term == a.term && index < a.index {
		return errSuperseded
	}
	first, err := a.FirstIndex()
	if err != nil {
		return err
	}
	last, err := a.LogStore.LastIndex()
	if err != nil {
		return err
	}
	a.index, a.term, a.believed = index, term, max(last, a.believed)
	var entry raft.Log
	switch err := a.LogStore.GetLog(index, &entry); {
	case err == nil && entry.Term == term:
		return nil
	case errors.Is(err, errCorruptEntry):
		return nil // It was applied, so it agrees.
	case errors.Is(err, raft.ErrLogNotFound):
		last = min(last, index) // Entries behind the snapshot continue it.
	case err != nil:
		return err
	}
	if first == 0 || first > last {
		return nil
	}
	return a.LogStore.DeleteRange(first, last)
}

// ContradictionError says that a leader has other entries than this node has in its snapshot. A
// snapshot holds committed entries alone, so this node's data are wrong.
type ContradictionError struct{ Index, Term, Snapshot uint64 }

func (e *ContradictionError) Error() string {
	return fmt.Sprintf("cluster: the leader's log entry %d has term %d, which conflicts with this node's snapshot at index %d: "+
		"this node's data comes from a restore that no majority accepted, or from an old copy. "+
		"Remove this node from the cluster and start it with an empty data directory", e.Index, e.Term, e.Snapshot)
}

// TrimCovered takes out of a request of the present leader what the newest snapshot covers, and what
// raft would compare in vain, because the log holds it no more. All of it was committed, so the leader
// has the same (section 7 of the paper). raft may not have taken over a snapshot that just came: then
// it has not applied it.
func (a *Log) TrimCovered(r *raft.AppendEntriesRequest, applied uint64) error {
	if a == nil || r.PrevLogEntry == 0 && len(r.Entries) == 0 { // a heartbeat compares nothing
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if r.PrevLogEntry > a.index || applied < a.index {
		return nil
	}
	index, term, covered := r.PrevLogEntry, r.PrevLogTerm, 0
	for ; covered < len(r.Entries) && r.Entries[covered].Index <= a.index; covered++ {
		index, term = r.Entries[covered].Index, r.Entries[covered].Term
	}
	if term > a.term || index == a.index && term != a.term {
		return &ContradictionError{Index: index, Term: term, Snapshot: a.index}
	}
	// Without a previous entry raft compares the new ones alone.
	r.PrevLogEntry, r.PrevLogTerm, r.Entries = 0, 0, r.Entries[covered:]
	return nil
}

// Holds tells whether this node has all of the log up to this entry, in its snapshot or behind it.
func (a *Log) Holds(index, term, applied uint64) bool {
	if a == nil {
		return false
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if index <= a.index {
		return applied >= a.index && term <= a.term
	}
	var entry raft.Log
	return a.LogStore.GetLog(index, &entry) == nil && entry.Term == term
}

func (a *Log) GetLog(index uint64, log *raft.Log) error {
	err := a.LogStore.GetLog(index, log)
	if errors.Is(err, errCorruptEntry) {
		return raft.ErrLogNotFound // Only this exact error makes raft send a snapshot.
	}
	if !errors.Is(err, raft.ErrLogNotFound) {
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if index <= a.index || index > a.believed {
		return err
	}
	*log = raft.Log{Index: index, Type: raft.LogNoop} // No entry has term 0.
	return nil
}

func (a *Log) StoreLog(log *raft.Log) error { return a.StoreLogs([]*raft.Log{log}) }

func (a *Log) StoreLogs(logs []*raft.Log) error {
	if err := a.SyncVote(); err != nil {
		return err
	}
	err := a.LogStore.StoreLogs(logs)
	if err == nil {
		a.mu.Lock()
		a.believed = 0 // raft has a new end
		a.mu.Unlock()
	}
	return err
}

// DeleteRange of entries that are gone already is done.
func (a *Log) DeleteRange(lowest, highest uint64) error {
	last, err := a.LogStore.LastIndex()
	if err != nil {
		return err
	}
	if last == 0 || lowest > last {
		return nil
	}
	if err := a.SyncVote(); err != nil {
		return err
	}
	return a.LogStore.DeleteRange(lowest, highest)
}

// IsMonotonic passes on what the store says.
func (a *Log) IsMonotonic() bool {
	store, ok := a.LogStore.(raft.MonotonicLogStore)
	return ok && store.IsMonotonic()
}

// Snapshots tells the log of each snapshot. It offers raft the newest alone: the log behind an
// older one is gone, and raft would begin from that old state.
type Snapshots struct {
	raft.SnapshotStore
	log    *Log
	damage *damage
	dir    string // empty: they are no files
	// Renew asks for a new snapshot, since the newest cannot be read. Set before raft starts; nil: nobody.
	Renew func()
	// unread is why a snapshot could not be opened. raft does not pass it on.
	unread atomic.Pointer[error]
}

func (s *Snapshots) List() ([]*raft.SnapshotMeta, error) {
	list, err := s.SnapshotStore.List()
	if err != nil {
		return nil, err
	}
	s.log.mu.Lock()
	newest := raft.SnapshotMeta{Index: s.log.index, Term: s.log.term}
	s.log.mu.Unlock()
	if corrupt := s.damage.get().entry; corrupt > newest.Index { // raft would send the old one again and again
		return nil, fmt.Errorf("cluster: no snapshot covers the corrupt log entry %d yet", corrupt)
	}
	if newest.Index > 0 && (len(list) == 0 || newer(newest, raft.SnapshotMeta{Index: list[0].Index, Term: list[0].Term})) {
		return nil, s.failed(fmt.Errorf("cluster: cannot read the newest snapshot, at index %d", newest.Index))
	}
	return list[:min(1, len(list))], nil
}

func (s *Snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, state, err := s.SnapshotStore.Open(id)
	if err != nil {
		return nil, nil, s.failed(err)
	}
	if s.dir != "" {
		if err := verifyMeta(filepath.Join(s.dir, id), meta); err != nil {
			return nil, nil, s.failed(errors.Join(err, state.Close()))
		}
	}
	return meta, state, nil
}

func (s *Snapshots) failed(err error) error {
	s.unread.Store(&err)
	if s.Renew != nil {
		s.Renew()
	}
	return err
}

func (s *Snapshots) Create(version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration, configurationIndex uint64, wire raft.Transport) (raft.SnapshotSink, error) {
	if err := s.log.SyncVote(); err != nil {
		return nil, err
	}
	sink, err := s.SnapshotStore.Create(version, index, term, configuration, configurationIndex, wire)
	if err != nil {
		return nil, err
	}
	kept := &snapshotSink{SnapshotSink: sink, log: s.log, index: index, term: term}
	if s.dir != "" {
		kept.temporary = filepath.Join(s.dir, sink.ID()+temporarySuffix)
		kept.meta = metaText(&raft.SnapshotMeta{Version: version, ID: sink.ID(), Index: index, Term: term, Configuration: configuration, ConfigurationIndex: configurationIndex})
	}
	return kept, nil
}

type snapshotSink struct {
	raft.SnapshotSink
	log         *Log
	temporary   string // its directory until Close; empty: none
	meta        string // what the checksum of meta.json covers
	index, term uint64
	sealed      bool // raft closes a sink twice
}

func (s *snapshotSink) Close() error {
	if s.temporary != "" && !s.sealed {
		s.sealed = true
		// This also syncs the names in the directory, which raft doesn't do before it renames it.
		if err := checksum.Add(filepath.Join(s.temporary, snapshotMetaFile), s.meta); err != nil {
			return errors.Join(fmt.Errorf("cluster: write the checksum of a snapshot: %w", err), s.Cancel())
		}
	}
	if err := s.SnapshotSink.Close(); err != nil {
		return err
	}
	if err := s.log.snapshotKept(s.index, s.term); err != nil {
		return fmt.Errorf("cluster: the log is inconsistent with a snapshot: %w", err)
	}
	return nil
}

// agreeAtStart heals a log that an older version, or a crash between the two, left in contradiction to the newest snapshot.
func agreeAtStart(log *Log, snapshots raft.SnapshotStore) error {
	list, err := snapshots.List()
	if err != nil || len(list) == 0 {
		return err
	}
	if err := log.snapshotKept(list[0].Index, list[0].Term); err != nil {
		return fmt.Errorf("cluster: the log is inconsistent with the newest snapshot: %w", err)
	}
	log.believed = 0 // raft reads the end of the log anew
	return nil
}
