package rpc

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/explain"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// describeLog serves ReadLog. It may return fewer entries than requested, to limit the response.
func (s *server) describeLog(ctx context.Context, r *v1.ReadLogRequest) (*v1.ReadLogResponse, error) {
	limit := int(r.GetLimit())
	if limit == 0 {
		limit = logEntries
	}
	page, err := s.node.ReadLog(ctx, r.GetFrom(), limit, time.Duration(r.GetWaitMs())*time.Millisecond)
	var none *raftstore.NoEntryError
	if errors.As(err, &none) {
		return nil, rpcerr.New(rpcerr.LogCompacted, "index", number(none.Index), "node_id", s.node.ID(), "first", number(none.First), "last", number(none.Last))
	}
	if err != nil {
		return nil, s.failure(err)
	}
	out := &v1.ReadLogResponse{FirstIndex: page.First, LastIndex: page.Last, CommitIndex: page.Commit}
	text := 0
	for _, record := range page.Entries {
		entry := explain.NamedLogEntry(record, s.node.View)
		for i, line := range entry.GetLines() {
			if text += len(line); text > maxLogText && len(out.Entries) == 0 {
				entry.Lines = append(entry.Lines[:i:i], fmt.Sprintf("and %d more lines that do not fit in one response", len(entry.Lines)-i))
				break
			}
		}
		if text += fieldNameBytes; text > maxLogText && len(out.Entries) > 0 {
			break
		}
		out.Entries = append(out.Entries, entry)
	}
	return out, nil
}
