package fsm

import "github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"

// PayloadStore keeps job payloads outside of the memory that the garbage collector manages. It is
// not part of the state: a snapshot holds all payloads, and is the same with any store or none.
type PayloadStore = jobstore.PayloadStore

// StoredPayloads are the payloads that a PayloadStore keeps for one call of Keep.
type StoredPayloads = jobstore.StoredPayloads

// BatchReader decodes log entries: Read returns the same batch as proto.Unmarshal, with fewer
// allocations. The zero value is ready to use. It is not safe for concurrent use.
type BatchReader = jobstore.BatchReader
