// Package offline is for the data directory of a node that does not run: what lies in it, and how it becomes a cluster of its own
// after a majority was lost.
package offline

import (
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/logentry"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Survey says what lies in the data directory of a node that does not run.
type Survey struct {
	Dir, NodeID, LogStore string
	// Term that the node had seen, and that of the last entry.
	Term, LastTerm uint64
	// LastIndex of log or snapshot, whichever is later. How much of the log was committed only a running cluster knows.
	LastIndex, FirstIndex, SnapshotIndex uint64
	// ConfigurationIndex of the members below; 0: none is known.
	ConfigurationIndex uint64
	Members            []Member
	// StateIndex of the last batch. The rest is of the state with the whole log.
	StateIndex             uint64
	Epoch, Rules           uint32
	ClusterID, ClusterName string
	Jobs                   int64 // that wait or run
}

// Member of the cluster, as the node knows it.
type Member struct {
	raftstore.Member
	APIAddress string
}

// Look at the data directory of a node that does not run, and apply its log in memory. Nothing is changed.
func Look(dir string) (_ Survey, err error) {
	o, err := raftstore.OpenOffline(dir)
	if err != nil {
		return Survey{}, err
	}
	defer func() { err = errors.Join(err, o.Close()) }()
	s := Survey{Dir: dir, LogStore: o.LogStore, FirstIndex: o.First, SnapshotIndex: o.Snapshot, LastIndex: max(o.Last, o.Snapshot)}
	if s.NodeID, err = raftstore.NodeID(dir); err != nil {
		return s, err
	}
	if s.Term, err = o.Term(); err != nil {
		return s, err
	}
	members, configuration, lastTerm, err := o.Members()
	if err != nil {
		return s, err
	}
	s.ConfigurationIndex, s.LastTerm = configuration, lastTerm
	state, err := stateOf(dir, o)
	if err != nil {
		return s, err
	}
	s.StateIndex, s.Epoch, s.Rules = state.AppliedIndex(), state.Epoch(), state.Rules()
	s.ClusterID, s.ClusterName = state.ClusterID()
	for _, q := range state.Queues() {
		c := q.GetCounts()
		s.Jobs += c.GetScheduled() + c.GetPending() + c.GetRunning()
	}
	for _, m := range members {
		s.Members = append(s.Members, Member{m, recordOf(state, m.ID).GetApiAddress()})
	}
	return s, nil
}

// recordOf a node in the replicated state; nil: none.
func recordOf(state *fsm.Machine, id string) *logv1.SetNode {
	for _, node := range state.Nodes() {
		if node.GetId() == id {
			return node
		}
	}
	return nil
}

// stateOf a node with its whole log: entries at its end may never have been committed.
func stateOf(dir string, o *raftstore.Offline) (_ *fsm.Machine, err error) {
	replay := newReplica(dir)
	snapshot, err := o.OpenSnapshot()
	if err != nil {
		return nil, err
	}
	if snapshot != nil {
		if err := replay.Restore(snapshot); err != nil {
			return nil, err
		}
	}
	err = o.Batches(max(o.Last, o.Snapshot), func(index uint64, data []byte) error {
		replay.Apply(&raft.Log{Index: index, Type: raft.LogCommand, Data: data})
		return replay.err
	})
	return replay.state, err
}

// replica is a machine that nobody serves. The first error stays.
type replica struct {
	dir   string
	state *fsm.Machine
	err   error
}

func newReplica(dir string) *replica { return &replica{dir: dir, state: fsm.New()} }

// Apply implements raft.FSM.
func (r *replica) Apply(log *raft.Log) any {
	if r.err != nil || log.Type != raft.LogCommand {
		return nil
	}
	if _, _, err := logentry.Apply(r.state, r.dir, log.Index, log.Data); err != nil {
		r.err = fmt.Errorf("cluster: %w", err)
	}
	return nil
}

// Restore implements raft.FSM; raft tries older snapshots when it fails.
func (r *replica) Restore(source io.ReadCloser) (err error) {
	defer source.Close()
	state, err := fsm.Restore(source)
	if err != nil {
		return fmt.Errorf("cluster: read the snapshot: %w", err)
	}
	r.state = state
	return nil
}

// Snapshot implements raft.FSM.
func (r *replica) Snapshot() (raft.FSMSnapshot, error) {
	return nil, errors.New("cluster: a replay is read-only")
}
