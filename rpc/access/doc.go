// Package access decides what a caller may do, and how much of an answer is his.
//
//	role.go    roles, and the sets of them that the table of methods names
//	caller.go  who calls, and whose jobs are his
//	scope.go   which queues, kinds and names a key covers
//	redact*.go one function for each message: what of it a caller sees
//
// It knows callers and messages, and neither HTTP nor the log: package rpc finds out who calls, and package fsm holds the keys and
// judges each command again, so that a revoked key has no effect from the next log entry on.
package access
