package rpc

import (
	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/explain"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// Names of earlier releases, kept so that code that uses them still compiles.

// Entry has moved.
//
// Deprecated: Use [rpcerr.Entry].
type Entry = rpcerr.Entry

// Reason has moved.
//
// Deprecated: Use [rpcerr.Reason].
type Reason = rpcerr.Reason

// Domain has moved.
//
// Deprecated: Use [rpcerr.Domain].
const Domain = rpcerr.Domain

// Table has moved.
//
// Deprecated: Use [rpcerr.Table].
var Table = rpcerr.Table

// ReasonOf has moved.
//
// Deprecated: Use [rpcerr.ReasonOf].
func ReasonOf(err error) (reason Reason, metadata map[string]string, ok bool) {
	return rpcerr.ReasonOf(err)
}

// LogEntryOf has moved.
//
// Deprecated: Use [explain.LogEntry].
func LogEntryOf(record raftstore.LogRecord) *v1.LogEntry {
	return explain.LogEntry(record)
}

// These reasons have moved.
//
// Deprecated: Use the constants of the same names in package rpcerr.
const (
	BacklogFull        = rpcerr.BacklogFull
	BadArchive         = rpcerr.BadArchive
	BadLanes           = rpcerr.BadLanes
	BadSpec            = rpcerr.BadSpec
	Busy               = rpcerr.Busy
	ClockNotAhead      = rpcerr.ClockNotAhead
	ClusterTooOld      = rpcerr.ClusterTooOld
	ForeignArchive     = rpcerr.ForeignArchive
	Internal           = rpcerr.Internal
	InvalidArgument    = rpcerr.InvalidArgument
	KeyReused          = rpcerr.KeyReused
	LogCompacted       = rpcerr.LogCompacted
	LostClaim          = rpcerr.LostClaim
	Malformed          = rpcerr.Malformed
	MaxInstances       = rpcerr.MaxInstances
	NeverFires         = rpcerr.NeverFires
	NoDecision         = rpcerr.NoDecision
	NoDigest           = rpcerr.NoDigest
	NoLeader           = rpcerr.NoLeader
	NodeIDInUse        = rpcerr.NodeIDInUse
	NodeRemoved        = rpcerr.NodeRemoved
	NotAWorker         = rpcerr.NotAWorker
	NotAll             = rpcerr.NotAll
	NotLeader          = rpcerr.NotLeader
	NotPermitted       = rpcerr.NotPermitted
	NumberReused       = rpcerr.NumberReused
	OutputGap          = rpcerr.OutputGap
	QueueNotEmpty      = rpcerr.QueueNotEmpty
	RestoreRefused     = rpcerr.RestoreRefused
	SessionEnded       = rpcerr.SessionEnded
	SessionReplaced    = rpcerr.SessionReplaced
	ShuttingDown       = rpcerr.ShuttingDown
	SlowWatcher        = rpcerr.SlowWatcher
	StaleConfiguration = rpcerr.StaleConfiguration
	StaleRevision      = rpcerr.StaleRevision
	StateFull          = rpcerr.StateFull
	TimedOut           = rpcerr.TimedOut
	TooLarge           = rpcerr.TooLarge
	TooManyOpen        = rpcerr.TooManyOpen
	TooManyTicks       = rpcerr.TooManyTicks
	TooOld             = rpcerr.TooOld
	TraceEnded         = rpcerr.TraceEnded
	TransferFailed     = rpcerr.TransferFailed
	UnknownCoordinator = rpcerr.UnknownCoordinator
	UnknownJob         = rpcerr.UnknownJob
	UnknownLane        = rpcerr.UnknownLane
	UnknownMethod      = rpcerr.UnknownMethod
	UnknownNode        = rpcerr.UnknownNode
	UnknownOutcome     = rpcerr.UnknownOutcome
	UnknownQueue       = rpcerr.UnknownQueue
	UnknownSchedule    = rpcerr.UnknownSchedule
	UnknownWorker      = rpcerr.UnknownWorker
	UnsafeChange       = rpcerr.UnsafeChange
	WrongCluster       = rpcerr.WrongCluster
	WrongState         = rpcerr.WrongState
)
