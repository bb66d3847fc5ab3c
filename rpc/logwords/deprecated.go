// Package logwords describes log entries for operators. Its code has moved to package explain.
//
// Deprecated: Use [explain.LogEntry].
package logwords

import (
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/explain"
)

// Read describes an encoded batch, with one line for each command, and returns its format version.
//
// Deprecated: Use [explain.LogEntry].
func Read(data []byte) (rules uint32, lines []string) {
	entry := explain.LogEntry(raftstore.LogRecord{Type: "commands", Data: data})
	return entry.GetRules(), entry.GetLines()
}

// Lines describes a batch, with one line for each command.
//
// Deprecated: Use [explain.LogEntry].
func Lines(b *logv1.Batch) []string {
	data, err := proto.Marshal(b)
	if err != nil {
		return []string{"this batch cannot be encoded: " + err.Error()}
	}
	_, lines := Read(data)
	return lines
}
