package repair

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/internal/beat"
)

// recordEvery is how often a running node compares the members with its record of them.
const recordEvery = time.Second

// identity says who a node is and where its cluster was last seen. It is the content of membersFile.
type identity struct {
	NodeID    string `json:"node_id"`
	ClusterID string `json:"cluster_id"`
	// Peers are the raft addresses of the other members.
	Peers []string `json:"peers"`
}

// Node is a running node. *cluster.Node implements it.
type Node interface {
	Status() cluster.Status
	Introduction() cluster.Introduction
	Forming(why string)
	Discovered(gossipAddresses []string)
	Expelled(said string)
}

// memberIdentity returns false until the node is in its own configuration and knows its cluster.
func memberIdentity(node Node) (identity, bool) {
	self := node.Introduction()
	id, member := identity{NodeID: self.ID, ClusterID: self.ClusterID}, false
	for _, m := range node.Status().Members {
		if m.ID == self.ID {
			member = true
		} else {
			id.Peers = append(id.Peers, m.RaftAddress)
		}
	}
	return id, member && id.ClusterID != ""
}

// RecordMembers keeps membersFile current until ctx ends. It does so with automatic repair off too,
// so that an operator can turn it on after the corruption was found.
func (r *Repairer) RecordMembers(ctx context.Context, node Node) {
	path := filepath.Join(r.Dir, membersFile)
	var recorded identity
	_ = readRecord(path, &recorded) // a missing or corrupt record is written again
	for last := false; ; last = pause(ctx, beat.Until(recordEvery)) != nil {
		now, ok := memberIdentity(node)
		if ok && (now.NodeID != recorded.NodeID || now.ClusterID != recorded.ClusterID || !slices.Equal(now.Peers, recorded.Peers)) {
			if err := writeRecord(path, now); err == nil {
				recorded = now
			} else if r.logged.IsNew(membersFile) {
				r.Logger.Warn("the addresses of the members were not recorded; a repair may need --join", "error", err)
			}
		}
		if last {
			return
		}
	}
}

// identify reads who the node in the directory is. It fails if there is any doubt, because the
// identity is about to be removed from the cluster.
func (r *Repairer) identify(corrupt string) (identity, error) {
	if name := filepath.Base(corrupt); name == nodeIDFile || name == raftstore.ClusterFile {
		return identity{}, fmt.Errorf("%s is the corrupt file", name)
	}
	nodeID, err := raftstore.NodeID(r.Dir)
	if err != nil {
		return identity{}, err
	}
	text, err := os.ReadFile(filepath.Join(r.Dir, raftstore.ClusterFile))
	if err != nil {
		return identity{}, err
	}
	clusterID, _, _ := strings.Cut(string(text), "\n")
	if err := uuid.Validate(clusterID); err != nil {
		return identity{}, fmt.Errorf("the file %s contains no cluster ID: %w", raftstore.ClusterFile, err)
	}
	id := identity{NodeID: nodeID, ClusterID: clusterID}
	var recorded identity
	_ = readRecord(filepath.Join(r.Dir, membersFile), &recorded) // older versions wrote none
	for _, witness := range []identity{recorded, r.state.identity} {
		if witness.NodeID != "" && (witness.NodeID != id.NodeID || witness.ClusterID != id.ClusterID) {
			return identity{}, fmt.Errorf("it was recorded as node %s of cluster %s, but its files identify it as node %s of cluster %s",
				witness.NodeID, witness.ClusterID, id.NodeID, id.ClusterID)
		}
		id.Peers = union(id.Peers, witness.Peers)
	}
	return id, nil
}

// union appends the addresses of more that list does not have.
func union(list, more []string) []string {
	for _, address := range more {
		if address != "" && !slices.Contains(list, address) {
			list = append(list, address)
		}
	}
	return list
}
