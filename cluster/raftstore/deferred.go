package raftstore

import (
	"bytes"
	"maps"
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// deferredStore writes a term and the vote in it together, without blocking Raft. Raft would write
// them one after the other, first on the candidate and then on the voter, with four fsyncs each.
//
// Nothing that depends on them may happen before sync returns. The log and the snapshots call it
// before they change. Package transport calls it before it grants or counts a vote, and before it
// sends anything as the leader. So a crash can lose only a term in which the node has promised
// nothing, as if the message with that term had never arrived.
type deferredStore struct {
	raft.StableStore

	mu      sync.Mutex
	changed sync.Cond
	// latest has every value that was deferred, and pending those that no write has taken yet. Both
	// are nil until writes are deferred.
	latest, pending map[string][]byte
	sets, written   uint64 // counts of the deferred values, and of those that are durable
	writing         bool
	err             error // why nothing is written any more
}

func newDeferredStore(store raft.StableStore) *deferredStore {
	s := &deferredStore{StableStore: store}
	s.changed.L = &s.mu
	return s
}

// DeferVotes lets Raft continue before its term and vote are durable. From then on, the caller must
// call SyncVote before this node grants a vote, counts one, or sends a request as the leader. A nil
// log defers nothing.
func (a *Log) DeferVotes() {
	if a == nil || a.stable == nil {
		return
	}
	a.stable.mu.Lock()
	defer a.stable.mu.Unlock()
	if a.stable.latest == nil {
		a.stable.latest, a.stable.pending = map[string][]byte{}, map[string][]byte{}
	}
}

// SyncVote returns once Raft's term and vote are durable. A failure stops the node.
func (a *Log) SyncVote() error {
	if a == nil || a.stable == nil {
		return nil
	}
	return a.stable.sync()
}

func (s *deferredStore) SetUint64(key []byte, value uint64) error {
	if bytes.Equal(key, keyCurrentTerm) && s.put(key, numberBytes(value)) {
		return nil
	}
	return s.StableStore.SetUint64(key, value)
}

func (s *deferredStore) Set(key, value []byte) error {
	if bytes.Equal(key, keyVote) && s.put(key, value) {
		go func() { _ = s.sync() }() // A candidate writes while its voters do. The next sync has the error.
		return nil
	}
	return s.StableStore.Set(key, value)
}

// put defers a write, or returns false if writes are not deferred.
func (s *deferredStore) put(key, value []byte) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.latest != nil && !bytes.Equal(s.latest[string(key)], value) {
		s.latest[string(key)], s.pending[string(key)] = value, value
		s.sets++
	}
	return s.latest != nil
}

func (s *deferredStore) deferred(key []byte) ([]byte, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	value, ok := s.latest[string(key)]
	return bytes.Clone(value), ok
}

func (s *deferredStore) Get(key []byte) ([]byte, error) {
	if value, ok := s.deferred(key); ok {
		return value, nil
	}
	return s.StableStore.Get(key)
}

func (s *deferredStore) GetUint64(key []byte) (uint64, error) {
	if value, ok := s.deferred(key); ok {
		return numberIn(value), nil
	}
	return s.StableStore.GetUint64(key)
}

// sync waits until all values that were set before the call are durable.
func (s *deferredStore) sync() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for wanted := s.sets; s.err == nil && s.written < wanted; {
		if s.writing {
			s.changed.Wait()
			continue
		}
		values, sets := s.pending, s.sets
		s.pending, s.writing = map[string][]byte{}, true
		s.mu.Unlock()
		err := s.write(values)
		s.mu.Lock()
		s.written, s.writing, s.err = sets, false, err
		s.changed.Broadcast()
	}
	return s.err
}

func (s *deferredStore) write(values map[string][]byte) error {
	if store, ok := s.StableStore.(interface{ SetAll(map[string][]byte) error }); ok {
		return store.SetAll(values)
	}
	for _, key := range slices.Sorted(maps.Keys(values)) { // the term first
		if err := s.StableStore.Set([]byte(key), values[key]); err != nil {
			return err
		}
	}
	return nil
}

// Close writes what is pending. Raft must have ended.
func (s *deferredStore) Close() error { return s.sync() }
