package fsm

import (
	"fmt"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// PayloadStore keeps the payloads, results, output and checkpoint values of jobs outside of the memory
// that the garbage collector manages. It calls all of them payloads. It is no part of the state: a
// snapshot holds them all, and is the same with any store or none.
type PayloadStore interface {
	// Keep a copy of the payloads, one behind the other. nil: it can't now, and they stay in memory. Then
	// it must answer quickly, as it is asked again after each batch.
	Keep(payloads [][]byte) StoredPayloads
}

// StoredPayloads are what a store keeps of one call of Keep, until nothing refers to them.
type StoredPayloads interface {
	// Read fills data with the bytes from an offset on. It may run at the same time as anything else.
	Read(data []byte, offset int)
	// Free says that size bytes are not needed by the machine any more. Snapshots may still read them.
	Free(size int)
	// Sparse reports whether the store could free much room if the rest moved elsewhere.
	Sparse() bool
}

// tableStore adapts the result type of Keep, which is called once per page of jobs.
type tableStore struct{ store PayloadStore }

func (s tableStore) Keep(payloads [][]byte) jobstore.StoredPayloads { return s.store.Keep(payloads) }

func newJobTable(store PayloadStore) *jobstore.Table {
	if store == nil {
		return jobstore.NewTable(nil)
	}
	return jobstore.NewTable(tableStore{store})
}

// checkValues proves that the job table keeps no value that nothing refers to.
func (c *check) checkValues() error {
	values, bytes := c.m.jobs.KeptValues()
	found := func(v jobstore.Value) bool {
		if v.IsKept() {
			values, bytes = values-1, bytes-int64(v.Len())
		}
		return true
	}
	c.m.chunks.Scan(func(p piece) bool { return found(p.data) })
	c.m.streams.Scan(func(p piece) bool { return found(p.data) })
	c.m.checkpoints.Scan(func(one *checkpoint) bool { return found(one.Value) && found(one.Output) })
	if values != 0 || bytes != 0 {
		return fmt.Errorf("%d more values and %d more bytes are kept than are in use", values, bytes)
	}
	return nil
}

// BatchReader decodes log entries with fewer allocations than proto.Unmarshal, and with the same
// result. The zero value is ready to use. It is not safe for concurrent use.
type BatchReader struct{ reader jobstore.BatchReader }

// Read decodes an entry.
func (r *BatchReader) Read(data []byte) (*logv1.Batch, error) {
	r.reader.Borrow = false
	return r.reader.Read(data)
}

// Borrow is Read for an entry that never changes afterwards. Large payloads may point into it.
func (r *BatchReader) Borrow(data []byte) (*logv1.Batch, error) {
	r.reader.Borrow = true
	return r.reader.Read(data)
}
