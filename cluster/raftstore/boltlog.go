package raftstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"github.com/fairlane-scheduler/fairlane/cluster/internal/checksum"
)

// The buckets of raft-boltdb.
const (
	boltLogs = "logs"
	boltConf = "conf"
)

// boltReader reads the log in raft-boltdb, which has a checksum in the Extensions field of each
// stored entry. Older versions ignore that field. Their entries have no checksum and are accepted.
type boltReader struct {
	*raftboltdb.BoltStore
	path string
}

// readBoltLog opens the log for reading, after it has checked the file's structure and that no
// entry after the snapshot is missing. Older versions left gaps before a snapshot.
func readBoltLog(path string, snapshotIndex uint64) (*boltReader, error) {
	previous, found := uint64(0), false
	_, err := walkBolt(path, func(bucket, key, _ []byte) error {
		switch {
		case string(bucket) == boltConf:
			return nil
		case string(bucket) != boltLogs:
			return fmt.Errorf("it has the unknown bucket %q", bucket)
		case key == nil:
			found = true
			return nil
		case len(key) != 8:
			return fmt.Errorf("%x is not a log index", key)
		}
		index := binary.BigEndian.Uint64(key)
		if previous > 0 && index > max(previous, snapshotIndex)+1 {
			return fmt.Errorf("entries %d to %d are missing: %w", previous+1, index-1, raft.ErrLogNotFound)
		}
		previous = index
		return nil
	})
	if err != nil || !found {
		return nil, err
	}
	store, err := openBoltWith(path, &bbolt.Options{Timeout: openTimeout, ReadOnly: true})
	if err != nil {
		return nil, err
	}
	return &boltReader{store, path}, nil
}

func entryChecksum(entry *raft.Log) []byte {
	header := make([]byte, 0, 40)
	for _, field := range [...]uint64{entry.Index, entry.Term, uint64(entry.Type), uint64(entry.AppendedAt.Unix()), uint64(entry.AppendedAt.Nanosecond())} {
		header = binary.BigEndian.AppendUint64(header, field)
	}
	return binary.BigEndian.AppendUint32(nil, checksum.Of(header, entry.Data))
}

// withExtensions returns copies of the entries with other Extensions: raft still uses the originals.
func withExtensions(entries []*raft.Log, extensions func(*raft.Log) []byte) []*raft.Log {
	copies := slices.Clone(entries)
	for i, entry := range entries {
		changed := *entry
		changed.Extensions = extensions(entry)
		copies[i] = &changed
	}
	return copies
}

func (l *boltReader) GetLog(index uint64, entry *raft.Log) error {
	_, err := l.read(index, entry)
	return err
}

// read is GetLog, and also reports whether the entry had a checksum.
func (l *boltReader) read(index uint64, entry *raft.Log) (verified bool, err error) {
	defer blame(l.path, &err)()
	var stored raft.Log
	switch err = l.BoltStore.GetLog(index, &stored); {
	case errors.Is(err, raft.ErrLogNotFound), isClosed(err):
		return false, err
	case err != nil:
	case stored.Index != index || stored.Term == 0 || stored.Type > raft.LogConfiguration:
		err = fmt.Errorf("it claims to be entry %d of term %d and type %d", stored.Index, stored.Term, stored.Type)
	case len(stored.Extensions) > 0 && !bytes.Equal(stored.Extensions, entryChecksum(&stored)):
		err = errChecksum
	}
	if err != nil {
		return false, &DamageError{Path: l.path, Cause: fmt.Errorf("log entry %d: %w", index, err)}
	}
	verified, stored.Extensions = len(stored.Extensions) > 0, nil
	*entry = stored
	return verified, nil
}
