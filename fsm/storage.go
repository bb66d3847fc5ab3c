package fsm

import (
	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// PayloadStore keeps payloads of jobs outside of the memory that the garbage collector manages. It is no
// part of the state: a snapshot holds all payloads, and is the same with any store or none.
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
