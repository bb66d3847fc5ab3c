package offline

import (
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/owner"
	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Recovered says what a recovery made.
type Recovered struct {
	// Copy is the directory to which the data were copied before.
	Copy  string
	Epoch uint32
	// Index up to which the state goes.
	Index uint64
}

// Recover makes a cluster of one node out of the data directory of a node that does not run, after a majority was lost for good. The
// directory is copied first, to a subdirectory. All entries of its log count, committed or not; all claims and sessions end, and the epoch rises.
// Job IDs continue above all that the cluster issued, including those in entries that this node lacks.
// The other nodes must not come back with their data: they would form a second cluster.
func Recover(dir string, logger hclog.Logger) (_ Recovered, err error) {
	survey, err := Look(dir)
	if err != nil {
		return Recovered{}, err
	}
	if survey.LastIndex == 0 || len(survey.Members) == 0 {
		return Recovered{}, fmt.Errorf("cluster: %s holds no cluster state: there is nothing to recover", dir)
	}
	now := time.Now().UTC()
	dir = filepath.Clean(dir)
	var out Recovered
	if out.Copy, err = saveCopy(dir, now); err != nil {
		return out, fmt.Errorf("cluster: copy the data before recovery: %w. Nothing was changed. %s must be writable and have free space for a copy of the data", err, dir)
	}
	defer func() { err = errors.Join(err, owner.KeepAll(dir, dir)) }()
	var broken error // of a store: raft is told too, and gives up
	stores, err := raftstore.OpenToRecover(raftstore.Config{
		Dir: dir, LogStore: survey.LogStore, Logger: logger, Fatal: func(err error) { broken = errors.Join(broken, err) },
	})
	if err != nil {
		return out, err
	}
	defer func() { err = errors.Join(err, stores.Close()) }()
	r := &recovery{replica: newReplica(dir), survey: survey, nowMs: now.UnixMilli()}
	alone := raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(survey.NodeID), Address: r.address()}}}
	_, wire := raft.NewInmemTransport(alone.Servers[0].Address)
	settings := raft.DefaultConfig()
	settings.LocalID, settings.Logger = alone.Servers[0].ID, logger.Named("raft")
	if err = raft.RecoverCluster(settings, r, stores.Log, stores.Stable, stores.Snapshots, wire, alone); err != nil {
		err = stores.Explain(err, nil)
	}
	if err = errors.Join(err, broken, r.err, wire.Close()); err != nil {
		return out, fmt.Errorf("cluster: recover %s: %w. The original data is in %s", dir, err, out.Copy)
	}
	out.Epoch, out.Index = r.epoch, survey.StateIndex
	return out, raftstore.ClearRestore(dir)
}

// recovery is a machine whose snapshot is its state in a higher epoch, with one node.
type recovery struct {
	*replica
	survey Survey
	nowMs  int64
	epoch  uint32
}

// address of the node in the last configuration. The node corrects it when it starts elsewhere.
func (r *recovery) address() raft.ServerAddress {
	for _, m := range r.survey.Members {
		if m.ID == r.survey.NodeID {
			return raft.ServerAddress(m.RaftAddress)
		}
	}
	return "127.0.0.1:0" // it was no member any longer
}

func (r *recovery) Snapshot() (raft.FSMSnapshot, error) {
	if r.err != nil {
		return nil, r.err
	}
	o := fsm.Reopening{Epoch: fsm.NextEpoch(r.state.Epoch(), r.nowMs), NowMs: r.nowMs}
	o.Note = &logv1.Note{Action: "recover_cluster", About: []*logv1.Param{{Key: "node_id", Value: r.survey.NodeID}}}
	o.ClusterID, o.ClusterName = r.state.ClusterID()
	if own := recordOf(r.state, r.survey.NodeID); own != nil {
		o.Nodes = []*logv1.SetNode{own}
	}
	// The others are gone with their data: should one come back with them, it is told so.
	for _, id := range r.state.RemovedNodes() {
		if id != r.survey.NodeID {
			o.Removed = append(o.Removed, id)
		}
	}
	if r.state.Rules() >= removalRules {
		o.Removed = withOthers(o.Removed, r.survey)
	}
	state, err := fsm.Reopen(r.state, o)
	if err != nil {
		return nil, err
	}
	r.epoch = state.Epoch()
	return raftstore.State{Of: state.Snapshot()}, nil
}

// removalRules are those since which the state remembers who was removed.
const removalRules = 5

// withOthers adds the other members to the removed nodes, and lets the oldest go when they are too many.
func withOthers(removed []string, s Survey) []string {
	known := make(map[string]bool)
	for _, id := range removed {
		known[id] = true
	}
	for _, m := range s.Members {
		if m.ID != s.NodeID && !known[m.ID] {
			removed = append(removed, m.ID)
		}
	}
	return removed[max(0, len(removed)-fsm.MaxRemovedNodes):]
}
