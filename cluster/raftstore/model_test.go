package raftstore

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	wal "github.com/hashicorp/raft-wal"
)

// testSegmentBytes makes the log rotate every few appends.
const testSegmentBytes = 8 << 10

// memoryDir is a temporary directory in which syncs cost nothing, if the system has such a place.
func memoryDir(t *testing.T) string {
	dir, err := os.MkdirTemp("/dev/shm", "raftstore")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// model is what the stores of a node hold.
type model struct {
	Term          uint64
	Vote          string
	SnapshotIndex uint64
	Snapshot      string            // digest of its metadata and state
	Log           map[uint64]string // digests by index
}

func (m model) clone() model {
	m.Log = maps.Clone(m.Log)
	return m
}

// end is the last index of the log or the snapshot.
func (m model) end() uint64 {
	return slices.Max(append(slices.Collect(maps.Keys(m.Log)), m.SnapshotIndex))
}

func entryDigest(e *raft.Log) string {
	return fmt.Sprint(e.Term, e.Type, e.AppendedAt.UnixNano(), len(e.Data), crc32.ChecksumIEEE(e.Data))
}

func snapshotDigest(index, term uint64, members raft.Configuration, membersIndex uint64, state []byte) string {
	return fmt.Sprint(index, term, members, membersIndex, crc32.ChecksumIEEE(state))
}

// readModel reads everything that raft could read.
func readModel(s *Stores) (m model, err error) {
	m.Log = make(map[uint64]string)
	m.Term, _ = s.Stable.GetUint64(keyCurrentTerm)
	if candidate, err := s.Stable.Get(keyVoteCandidate); err == nil {
		term, _ := s.Stable.GetUint64(keyVoteTerm)
		m.Vote = fmt.Sprint(term, string(candidate))
	}
	list, err := s.Snapshots.List()
	if err != nil {
		return m, s.Explain(err, nil)
	}
	for _, newest := range list {
		meta, file, err := s.Snapshots.Open(newest.ID)
		if err != nil {
			return m, s.Explain(err, nil)
		}
		state, err := io.ReadAll(file)
		if err = errors.Join(err, file.Close()); err != nil {
			return m, err
		}
		m.SnapshotIndex, m.Snapshot = meta.Index, snapshotDigest(meta.Index, meta.Term, meta.Configuration, meta.ConfigurationIndex, state)
	}
	first, firstErr := s.Log.FirstIndex()
	last, lastErr := s.Log.LastIndex()
	for index := first; index > 0 && index <= last; index++ {
		var entry raft.Log
		if err := s.Log.GetLog(index, &entry); errors.Is(err, raft.ErrLogNotFound) {
			continue
		} else if err != nil {
			return m, err
		}
		m.Log[index] = entryDigest(&entry)
	}
	return m, errors.Join(firstErr, lastErr)
}

// between returns an error unless m has all that before and after share, and nothing that neither has.
func (m model) between(before, after model) error {
	switch {
	case m.Term != before.Term && m.Term != after.Term:
		return fmt.Errorf("term %d, want %d or %d", m.Term, before.Term, after.Term)
	case m.Vote != before.Vote && m.Vote != after.Vote:
		return fmt.Errorf("vote %q, want %q or %q", m.Vote, before.Vote, after.Vote)
	case m.Snapshot != before.Snapshot && m.Snapshot != after.Snapshot:
		return fmt.Errorf("snapshot %q, want %q or %q", m.Snapshot, before.Snapshot, after.Snapshot)
	}
	for index, digest := range m.Log {
		if digest != before.Log[index] && digest != after.Log[index] {
			return fmt.Errorf("entry %d is %q, want %q or %q", index, digest, before.Log[index], after.Log[index])
		}
	}
	for index := m.SnapshotIndex + 1; index <= max(m.end(), min(before.end(), after.end())); index++ {
		if m.Log[index] == "" {
			return fmt.Errorf("entry %d is lost", index)
		}
	}
	return nil
}

// openNode opens the stores as a starting node does.
func openNode(dir, store string) (*Stores, error) {
	if _, err := Identity(dir); err != nil {
		return nil, err
	}
	return Open(testConfig(dir, store))
}

func testConfig(dir, store string) Config {
	return Config{Dir: dir, LogStore: store, Logger: hclog.NewNullLogger(), Fatal: func(error) {}, WriteStall: 1 << 60,
		Disk: DiskConfig{Reserve: 1}, segmentBytes: testSegmentBytes}
}

// openWithLibraries opens the stores with the libraries only, as versions without checksums do.
func openWithLibraries(dir, store string) (*Stores, error) {
	stable, err := raftboltdb.New(raftboltdb.Options{Path: filepath.Join(dir, stableFile), BoltOptions: boltOptions()})
	if err != nil {
		return nil, err
	}
	var log interface {
		raft.LogStore
		io.Closer
	}
	if store == Bolt {
		log, err = openBolt(filepath.Join(dir, boltLogFile))
	} else {
		log, err = wal.Open(filepath.Join(dir, walDirectory), wal.WithSegmentSize(testSegmentBytes))
	}
	if err != nil {
		return nil, errors.Join(err, stable.Close())
	}
	snapshots, err := raft.NewFileSnapshotStoreWithLogger(dir, keptSnapshots, hclog.NewNullLogger())
	if err != nil {
		return nil, err
	}
	s, err := Over(log, stable, snapshots)
	s.closers = append([]io.Closer{stable, log}, s.closers...)
	return s, err
}
