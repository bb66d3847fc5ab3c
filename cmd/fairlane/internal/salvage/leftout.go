package salvage

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/internal/logentry"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/explain"
)

// LeftOut describes the entries that a backup omits, without payloads or secrets. They are not
// applied, so it lists what was requested, including what the cluster would have rejected.
type LeftOut struct {
	FirstIndex uint64 `json:"first_index"`
	LastIndex  uint64 `json:"last_index"`
	// FirstEntry has a line for each command of the first entry, with its sender.
	FirstEntry []string        `json:"first_entry"`
	Commands   logentry.Counts `json:"commands"`
	// Jobs counts the jobs of enqueue requests by kind. It excludes those of schedules and retries.
	Jobs logentry.Counts `json:"jobs"`
	// AccessChanges has a line for each change to an API key or to authentication.
	AccessChanges []string `json:"access_changes"`
}

// summarize describes the log from an index to its end.
func summarize(ctx context.Context, disk *raftstore.Offline, from uint64) (LeftOut, error) {
	out := LeftOut{
		FirstIndex: from, LastIndex: disk.Last,
		FirstEntry: []string{}, Commands: logentry.Counts{}, Jobs: logentry.Counts{}, AccessChanges: []string{},
	}
	for index := from; index <= disk.Last && ctx.Err() == nil; index++ {
		record, err := disk.Entry(index)
		if err != nil {
			return out, err
		}
		if index == from {
			out.FirstEntry = append(out.FirstEntry, explain.LogEntry(record).GetLines()...)
		}
		if record.Type == "commands" {
			out.add(record)
		}
	}
	return out, ctx.Err()
}

func (out *LeftOut) add(record raftstore.LogRecord) {
	batch := &logv1.Batch{}
	if proto.Unmarshal(record.Data, batch) != nil {
		out.Commands["unreadable"]++
		return
	}
	out.Commands.AddCommands(batch)
	var lines []string
	for i, command := range batch.GetCommands() {
		for _, job := range command.GetEnqueue().GetJobs() {
			out.Jobs[job.GetKind()]++
		}
		for _, child := range command.GetEnqueueChildren().GetChildren() {
			out.Jobs[child.GetJob().GetKind()]++
		}
		if changesAccess(command) {
			if lines == nil {
				lines = explain.LogEntry(record).GetLines()
			}
			out.AccessChanges = append(out.AccessChanges, lines[i])
		}
	}
}

func changesAccess(command *logv1.Command) bool {
	if settings := command.GetSetSettings().GetSettings(); settings != nil {
		return settings.Auth != nil || settings.CertificatesNeedKey != nil
	}
	if put := command.GetPutKey(); put != nil {
		return !put.GetSecret().GetSession() // a sign-in to the dashboard needs no action
	}
	return command.GetRevokeKey() != nil
}
