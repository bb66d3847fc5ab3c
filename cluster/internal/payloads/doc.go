// Package payloads keeps the payloads of a node's jobs on disk instead of in memory. Results, output
// and checkpoint values are payloads to it too. Files is the node's fsm.PayloadStore. Nothing here
// is durable: a restart rebuilds it from the snapshot and the log.
//
//	files.go    unlinked temporary files, their checksums and their write-back
//	logged.go   large payloads, which are read from the log before they move to those files
//	status.go   where the payloads are now
//
// Raft's goroutine for the state machine applies each entry between Begin and End, and is the only
// caller of Keep. Allow, Check, Run and Status may run concurrently with it.
package payloads
