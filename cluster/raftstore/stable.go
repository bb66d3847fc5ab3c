package raftstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/fairlane-scheduler/fairlane/cluster/durable"
)

// Keys of stable.db beside those of the vote.
var (
	// keyCurrentTerm is raft's own.
	keyCurrentTerm = []byte("CurrentTerm")
	// keyApplied is an index that this node has applied, so its log or snapshot reaches that far.
	keyApplied = []byte("Applied")
	// keyClosedAt is the last index of the log at a clean shutdown. It is deleted at the next start.
	keyClosedAt = []byte("ClosedAt")
	// keyDiscardedIn is what Log.DiscardedIn returns.
	keyDiscardedIn = []byte("DiscardedIn")
)

// stableStore is raft's StableStore in the format of raft-boltdb. Its file lock is the lock of the
// data directory.
type stableStore struct {
	*table
	fatal func(error)
}

func openStable(c Config, disk *Disk) (*stableStore, error) {
	path := filepath.Join(c.Dir, stableFile)
	t, err := openTable(path, disk, boltConf, boltLogs)
	if errors.As(err, new(*DamageError)) && creationWasInterrupted(c.Dir) {
		if err = os.Truncate(path, 0); err == nil {
			t, err = openTable(path, disk, boltConf, boltLogs)
		}
	}
	if err != nil {
		return nil, err
	}
	if err := durable.SyncDirectory(c.Dir); err != nil {
		return nil, errors.Join(err, t.Close())
	}
	return &stableStore{t, c.Fatal}, nil
}

// creationWasInterrupted reports whether stable.db is what a crash leaves of bbolt's first write: at
// most four pages, the first with the ID 0. The file is created before any other store.
func creationWasInterrupted(dir string) bool {
	if _, used := firstOf(dir, ClusterFile, boltLogFile, walDirectory, snapshotDirectory); used {
		return false
	}
	data, err := os.ReadFile(filepath.Join(dir, stableFile))
	return err == nil && len(data) <= 4*os.Getpagesize() && len(trimZeros(data[:min(8, len(data))])) == 0
}

func (s *stableStore) Set(key, value []byte) error {
	return s.SetAll(map[string][]byte{string(key): value})
}

// SetAll stores values atomically. It stops the node if the write fails: raft would panic or ignore
// the error.
func (s *stableStore) SetAll(values map[string][]byte) error {
	if s.has(values) { // Raft repeats its term at every start.
		return nil
	}
	err := s.setAll(values)
	if err != nil {
		err = s.disk.broken("a write of the term or vote", err)
		s.fatal(err)
	}
	return err
}

func (s *stableStore) Get(key []byte) ([]byte, error) {
	value, ok := s.get(key)
	if !ok {
		return nil, raftboltdb.ErrKeyNotFound
	}
	return value, nil
}

func (s *stableStore) SetUint64(key []byte, value uint64) error {
	return s.Set(key, numberBytes(value))
}

func (s *stableStore) GetUint64(key []byte) (uint64, error) {
	value, err := s.Get(key)
	if err != nil {
		return 0, err
	}
	return numberIn(value), nil
}

// begin starts a run on verified data. Its write also syncs what a killed process left in the page
// cache, and adds the checksum to a file that an older version wrote. If the log may
// have lost writes, that is recorded before opening the log erases the evidence.
func (s *stableStore) begin(hasState, mayHaveLostWrites bool) error {
	changes := map[string][]byte{string(keyClosedAt): nil}
	term, _ := s.get(keyCurrentTerm)
	// Bootstrapping writes term 1 and then the first entry. After a crash between the two, raft would
	// never bootstrap again. Nobody votes in term 1, so it is safe to forget.
	if !hasState && numberIn(term) == 1 {
		changes[string(keyCurrentTerm)] = nil
	}
	if mayHaveLostWrites && numberIn(term) > 1 { // Term 1 has no leader.
		changes[string(keyDiscardedIn)] = term
	}
	return s.setAll(changes)
}

// noteApplied raises the applied index. It never falls, although the state starts from the
// snapshot again after a restart.
func (s *stableStore) noteApplied(index uint64) error {
	if noted, _ := s.get(keyApplied); index <= numberIn(noted) {
		return nil
	}
	return s.setOnce(keyApplied, numberBytes(index))
}

// checkNumbers checks the records that are numbers. Only a file without a checksum can fail.
func (r records) checkNumbers() error {
	for _, key := range [][]byte{keyCurrentTerm, keyApplied} {
		if value, ok := r.values[string(key)]; ok && len(value) != 8 {
			return fmt.Errorf("its record %s has %d bytes", key, len(value))
		}
	}
	return nil
}

func (r records) number(key []byte) uint64 { return numberIn(r.values[string(key)]) }

func numberBytes(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }

// numberIn decodes numberBytes. A missing record is 0.
func numberIn(value []byte) uint64 {
	if len(value) != 8 {
		return 0
	}
	return binary.BigEndian.Uint64(value)
}
