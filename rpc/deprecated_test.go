package rpc

import (
	"slices"
	"testing"

	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

func TestDeprecatedNames(t *testing.T) {
	if reason, metadata, ok := ReasonOf(rpcerr.New(UnknownJob, "job", "7")); !ok || reason != Reason("UNKNOWN_JOB") || metadata["job"] != "7" {
		t.Errorf("got %q, %v, %v", reason, metadata, ok)
	}
	if !slices.ContainsFunc(Table, func(e Entry) bool { return e.Reason == NotLeader && e.Code == "FL1101" }) || Domain != "fairlane" {
		t.Errorf("the table of domain %q lacks FL1101", Domain)
	}
	if entry := LogEntryOf(raftstore.LogRecord{Index: 3, Term: 2}); entry.GetIndex() != 3 || entry.GetTerm() != 2 {
		t.Errorf("got %v", entry)
	}
}
