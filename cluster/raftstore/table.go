package raftstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"go.etcd.io/bbolt"

	"github.com/fairlane-scheduler/fairlane/cluster/internal/checksum"
)

// keyChecksum holds the ID of the transaction that wrote it, a checksum of all other keys and
// values, and a checksum of those two. An older version ignores the key, so the transaction ID
// shows whether one has written to the table since.
const keyChecksum = "Checksum"

// records are the contents of a table.
type records struct {
	values map[string][]byte
	// verified is false if the table is new or was last written by a version without checksums.
	verified bool
	txID     uint64 // of the transaction that wrote them
}

// readRecords reads and verifies a table. The caller holds the lock of the data directory.
func readRecords(path, bucket string) (records, error) {
	r := records{values: make(map[string][]byte)}
	var buckets []string
	txID, err := walkBolt(path, func(name, key, value []byte) error {
		if key == nil {
			buckets = append(buckets, string(name))
		} else if string(name) == bucket {
			r.values[string(key)] = bytes.Clone(value)
		}
		return nil
	})
	if err != nil {
		return r, err
	}
	r.txID = txID
	if len(buckets) > 0 && !slices.Contains(buckets, bucket) {
		return r, &DamageError{Path: path, Cause: fmt.Errorf("its bucket %q is missing", bucket)}
	}
	stored, ok := r.values[keyChecksum]
	if !ok {
		return r, nil
	}
	delete(r.values, keyChecksum)
	r.verified = bytes.Equal(stored, checksumRecord(txID, r.values))
	outdated := len(stored) == 16 && binary.BigEndian.Uint32(stored[12:]) == checksum.Of(stored[:12]) && binary.BigEndian.Uint64(stored) < txID
	if !r.verified && !outdated {
		return r, &DamageError{Path: path, Cause: errChecksum}
	}
	return r, nil
}

func checksumRecord(txID uint64, values map[string][]byte) []byte {
	var all []byte
	for _, key := range slices.Sorted(maps.Keys(values)) {
		all = fmt.Appendf(all, "%q %x\n", key, values[key])
	}
	record := binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(nil, txID), checksum.Of(all))
	return binary.BigEndian.AppendUint32(record, checksum.Of(record))
}

// table is a small bbolt file with a checksum: stable.db or raft-wal's list of segments. It is read
// once and then served from memory. It is safe for concurrent use.
type table struct {
	db *bbolt.DB
	// buckets[0] has the records. Older versions expect the others to exist.
	buckets []string
	disk    *Disk

	// Changing records takes both locks, so that a read never waits for the disk.
	mu, reading sync.Mutex
	records
}

// openTable locks and verifies a table without changing it. It creates the file if there is none.
func openTable(path string, disk *Disk, buckets ...string) (t *table, err error) {
	defer blame(path, &err)()
	if err := checkBolt(path); err != nil {
		return nil, err
	}
	db, err := bbolt.Open(path, 0o600, boltOptions())
	if err != nil {
		return nil, boltError(path, err)
	}
	r, err := readRecords(path, buckets[0])
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return &table{db: db, buckets: buckets, disk: disk, records: r}, nil
}

func (t *table) get(key []byte) ([]byte, bool) {
	t.reading.Lock()
	defer t.reading.Unlock()
	value, ok := t.values[string(key)]
	return bytes.Clone(value), ok
}

// has reports whether the table already has all of these values.
func (t *table) has(values map[string][]byte) bool {
	for key, value := range values {
		if stored, ok := t.get([]byte(key)); !ok || !bytes.Equal(stored, value) {
			return false
		}
	}
	return true
}

// set durably stores a value; nil deletes the key.
func (t *table) set(key []byte, value []byte) error {
	return t.setAll(map[string][]byte{string(key): value})
}

// setAll is set for several values at once.
//
// It commits twice. If its newer meta page is corrupt, bbolt silently uses the previous transaction,
// so that one must have the values too.
func (t *table) setAll(changes map[string][]byte) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := t.commit(changes); err != nil {
		return err
	}
	return t.commit(nil)
}

// setOnce is set for a value that may be lost.
func (t *table) setOnce(key []byte, value []byte) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.commit(map[string][]byte{string(key): value})
}

// commit writes one transaction. The caller holds mu.
func (t *table) commit(changes map[string][]byte) (err error) {
	defer blame(t.db.Path(), &err)()
	defer t.disk.stepped()
	values := maps.Clone(t.values)
	for key, value := range changes {
		if delete(values, key); value != nil {
			values[key] = bytes.Clone(value)
		}
	}
	// A failed transaction on corrupt pages makes bbolt panic in a goroutine of its own.
	found, err := walkBolt(t.db.Path(), anyKey)
	if err = checkWritable(t.db.Path(), found, t.txID, err); err != nil {
		return err
	}
	err = t.disk.withReserve(func() error {
		return t.db.Update(func(tx *bbolt.Tx) error { return t.write(tx, values) })
	})
	if err == nil {
		t.reading.Lock()
		defer t.reading.Unlock()
		t.values, t.txID = values, found+1
	}
	return err
}

// scrub verifies the file, and rewrites it from memory if only its records are corrupt.
func (t *table) scrub() error {
	t.mu.Lock()
	r, err := readRecords(t.db.Path(), t.buckets[0])
	intact := err == nil && r.verified && r.txID == t.txID
	t.mu.Unlock()
	if intact {
		return nil
	}
	return t.set([]byte(keyChecksum), nil) // Any write replaces all records.
}

// write replaces all records, so that none is copied unverified from the file.
func (t *table) write(tx *bbolt.Tx, values map[string][]byte) error {
	if err := createBuckets(tx, t.buckets); err != nil {
		return err
	}
	if err := tx.DeleteBucket([]byte(t.buckets[0])); err != nil {
		return err
	}
	bucket, err := tx.CreateBucket([]byte(t.buckets[0]))
	if err != nil {
		return err
	}
	for key, value := range values {
		if err := bucket.Put([]byte(key), value); err != nil {
			return err
		}
	}
	return bucket.Put([]byte(keyChecksum), checksumRecord(uint64(tx.ID()), values))
}

// Close releases the lock.
func (t *table) Close() error { return t.db.Close() }
