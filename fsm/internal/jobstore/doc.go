// Package jobstore keeps the job records of the state machine, and holds its hand-written codecs.
//
//	record.go     a job as the state machine reads and edits it, and its size
//	jobtable.go   all records by ID, in copy-on-write pages
//	nameindex.go  the jobs of a queue or a user
//	jobcode.go    the packed form of a record in a page, which never leaves the process
//	blobs.go      numbered byte strings, in memory or in a PayloadStore
//	values.go     payloads, results, output and checkpoints as such blobs
//	jobrecord.go  the protobuf form of a record in a snapshot
//	decode.go     the decoder of log entries
//
// The package is pure, like fsm, and knows nothing of the transitions between job states.
package jobstore
