package cluster

import (
	"errors"
	"slices"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/fault"
)

// Code written for e439b8b passes the old type names to today's functions and fields.
var (
	_ = Config{Disk: DiskConfig{Reserve: 1}, Gossip: GossipConfig{Listen: ":0"}, LogStore: StoreBolt}
	_ = Status{Disk: DiskStatus{Writes: 1}}
	_ = FreshSet{Others: []GossipMember{{ID: "a"}}}
	_ = LogPage{Entries: make([]LogRecord, 0, MostLogEntries)}
	_ = Self{Receive: func(h Hello) *StrangerError { return &StrangerError{Wanted: h.To} }}
	_ = []error{&CloneError{}, &NoEntryError{}, &ResetError{}, &UnconfirmedError{}}
	_ = []WatchKind{WatchEvents, WatchJobs, WatchQueues}

	_ func(*Node, Topic, WatchKind) (*Watch, error) = (*Node).Watch
	_ func(*Watch) *QueueView                       = (*Watch).Queue
	_ func(*Node) WriteStats                        = (*Node).WriteStats
)

func TestDeprecatedNames(t *testing.T) {
	w := newWorld(t, StoreWAL, 1, nil)
	n := w.leader()
	w.propose(n, enqueue(2))

	newest, _ := n.Newest()
	if parsed, err := ParsePosition(newest.String()); err != nil || parsed != newest {
		t.Errorf("position %v is parsed as %v, %v", newest, parsed, err)
	}
	if list, _, err := n.Events().Read(n.OldestEvents(), 100, func(*Event) bool { return true }); err != nil || len(list) == 0 {
		t.Errorf("%d events after the oldest position, %v", len(list), err)
	}
	if code := ExitCode(&RestartError{Err: errors.New("restart")}); code != fault.ExitRestart {
		t.Errorf("exit status %d", code)
	}
	members, err := ConfigurationMembers(raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "a:1"}}}))
	if err != nil || !slices.Equal(members, []Member{{ID: "a", RaftAddress: "a:1", Voter: true}}) {
		t.Errorf("members %v, %v", members, err)
	}

	dir := n.config.DataDir
	w.close(n)
	stored, err := OpenOffline(dir)
	if err != nil {
		t.Fatal(err)
	}
	if err := stored.Close(); err != nil || stored.LogStore != StoreWAL {
		t.Errorf("log store %q, %v", stored.LogStore, err)
	}
	survey, err := SurveyOffline(dir)
	if err != nil || survey.NodeID != n.ID() || survey.Jobs != 2 {
		t.Errorf("survey %+v, %v", survey, err)
	}
	if recovered, err := RecoverOffline(dir, hclog.NewNullLogger()); err != nil || recovered.Epoch <= survey.Epoch {
		t.Errorf("recovered %+v, %v", recovered, err)
	}
}

// The transport has an error type of its own; callers of this package must get the exported one.
func TestDialReturnsStrangerError(t *testing.T) {
	n := newWorld(t, StoreWAL, 1, nil).leader()
	_, err := DialMember(nil, "another cluster", n.Status().RaftAddress)
	if refused, ok := errors.AsType[*StrangerError](err); !ok || !refused.Foreign() || refused.Found != n.ID() {
		t.Errorf("got %T: %v", err, err)
	}
}
