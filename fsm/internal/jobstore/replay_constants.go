package jobstore

// What a job counts in the bytes of the state, beyond its own text. These numbers decide when
// quotas refuse and when eviction starts, so a change needs a new format version: see
// fsm/replay_constants.go.
const (
	// JobOverhead is for the record and its entries in the indexes.
	JobOverhead = 512
	// ErrorOverhead is for the error of one attempt.
	ErrorOverhead = 64

	progressOverhead  = 64
	labelOverhead     = 32
	resumeOverhead    = 64 // for a job's part in resuming
	watchedChildBytes = 8
	costOverhead      = 16  // for the cost of one attempt
	edgeOverhead      = 32  // for the index entry of one prerequisite
	uniqueOverhead    = 128 // for the index entry of a unique key
)
