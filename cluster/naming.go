package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/cluster/fault"
	"github.com/fairlane-scheduler/fairlane/cluster/internal/checksum"
	"github.com/fairlane-scheduler/fairlane/cluster/internal/transport"
	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

const (
	// namingPause between two looks whether the cluster has a name.
	namingPause = time.Second
	// reserveRules know reserve_percent. Only a new cluster starts with newReservePercent: an upgraded one may already use that part.
	reserveRules, newReservePercent = 8, 5
	// certificateRules know certificates_need_key.
	certificateRules = 9
	// namingRules know NameCluster.
	namingRules = 5
	// earlyNameRules are those of nodes that take over the id that a cluster has from before its first leader: one of them that leads first draws no other.
	earlyNameRules = 6
)

// belonging is the cluster to which this node's data belong, from before its state says so: after a start the state is empty until a leader
// tells how much of the log counts.
type belonging struct {
	sync.Mutex
	id, name string // as in clusterFile; empty: not known
}

// MixedError says that a data directory got the state of another cluster than its own.
type MixedError struct{ Dir, Own, Other string }

func (e *MixedError) Error() string {
	return fmt.Sprintf("cluster: the data directory %s belongs to cluster %s, but holds the state of cluster %s. Remove this node from the cluster that it "+
		"does not belong to (fairlane cluster remove), and start it with an empty data directory", e.Dir, e.Own, e.Other)
}

// clusterID is empty until the cluster has one. It is known right after a start.
func (n *Node) clusterID() string {
	id, _ := n.belongsTo()
	return id
}

// belongsTo is Cluster, from the data directory as long as the state does not say it.
func (n *Node) belongsTo() (id, name string) {
	if n.machine != nil {
		if id, name := n.Cluster(); id != "" {
			return id, name
		}
	}
	n.belongs.Lock()
	defer n.belongs.Unlock()
	return n.belongs.id, n.belongs.name
}

// learnCluster finds out at a start to which cluster the data in the stores belong. Data without a log belong to none: the node that had them got nothing yet.
func (n *Node) learnCluster() error {
	last, err := n.stores.Log.LastIndex()
	if err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	snapshots, err := n.stores.Snapshots.List()
	if err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	if last == 0 && len(snapshots) == 0 {
		if n.config.Bootstrap && n.ownRules() >= namingRules {
			return n.beginCluster()
		}
		return nil
	}
	id, name, err := readCluster(n.config.DataDir)
	if err == nil && id == "" {
		id, name, err = loggedCluster(n.stores.Log)
	}
	n.belongs.Lock()
	defer n.belongs.Unlock()
	n.belongs.id, n.belongs.name = id, name
	return err
}

// beginCluster draws the id of a new cluster before its log begins.
func (n *Node) beginCluster() error {
	n.belongs.Lock()
	defer n.belongs.Unlock()
	if n.belongs.id != "" {
		return nil // of an earlier attempt
	}
	id, name := uuid.NewString(), n.config.ClusterName
	if err := writeCluster(n.config.DataDir, id, name); err != nil {
		return err
	}
	n.belongs.id, n.belongs.name = id, name
	return nil
}

// adopt the cluster of a node that wants to send raft's messages to this one, which it has in its configuration. The id is on the disk before the first
// entry. False: this node belongs to another cluster.
func (n *Node) adopt(id string) bool {
	if own, _ := n.Cluster(); own != "" {
		return own == id
	}
	n.belongs.Lock()
	defer n.belongs.Unlock()
	if n.belongs.id != "" || !n.Fresh() { // data without an id are of a cluster that had none yet
		return !transport.AreForeign(n.belongs.id, id)
	}
	if err := writeCluster(n.config.DataDir, id, n.config.ClusterName); err != nil {
		n.log.Warn("could not save the cluster ID", "error", err)
		return false
	}
	n.belongs.id, n.belongs.name = id, n.config.ClusterName
	return true
}

func writeCluster(dir, id, name string) error {
	if err := checksum.WriteFile(filepath.Join(dir, raftstore.ClusterFile), id+"\n"+name+"\n"); err != nil {
		return fmt.Errorf("cluster: save the cluster's identity: %w", err)
	}
	return nil
}

// readCluster gives what clusterFile says; empty: there is none.
func readCluster(dir string) (id, name string, err error) {
	path := filepath.Join(dir, raftstore.ClusterFile)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return "", "", nil
	}
	if err == nil {
		err = checksum.Verify(path, string(text))
	}
	if errors.Is(err, checksum.ErrMismatch) {
		return "", "", &raftstore.DamageError{Path: path, Cause: err}
	}
	if err != nil {
		return "", "", fmt.Errorf("cluster: read the cluster name: %w", err)
	}
	id, name, _ = strings.Cut(strings.TrimSuffix(string(text), "\n"), "\n")
	return id, name, nil
}

// loggedCluster looks for the cluster's id in the log, for data directories without a clusterFile. It counts only with a later batch behind it: a leader has one
// in flight, so the one before was committed.
func loggedCluster(log raft.LogStore) (id, name string, err error) {
	first, err := log.FirstIndex()
	if err != nil {
		return "", "", fmt.Errorf("cluster: %w", err)
	}
	last, err := log.LastIndex()
	if err != nil {
		return "", "", fmt.Errorf("cluster: %w", err)
	}
	var named *logv1.NameCluster
	for index := first; index > 0 && index <= last; index++ {
		var entry raft.Log
		if err := log.GetLog(index, &entry); err != nil {
			return "", "", fmt.Errorf("cluster: log entry %d: %w", index, err)
		}
		batch := &logv1.Batch{}
		if entry.Type != raft.LogCommand || proto.Unmarshal(entry.Data, batch) != nil {
			continue // an entry that cannot be read ends the node when it is applied
		}
		if named != nil {
			return named.GetId(), named.GetName(), nil
		}
		for _, command := range batch.GetCommands() {
			if command.GetNameCluster() != nil {
				named = command.GetNameCluster()
			}
		}
	}
	return "", "", nil
}

// keepName gives the cluster its id and name, once all its members know how; then it is done.
func (l *leadership) keepName() {
	n := l.node
	look := time.NewTicker(namingPause)
	defer look.Stop()
	for {
		if id, _ := n.Cluster(); id != "" {
			return
		}
		if l.rules.Load() >= namingRules && l.recordAwait() == nil {
			name := &logv1.NameCluster{Id: cmp.Or(n.clusterID(), uuid.NewString()), Name: n.config.ClusterName}
			if l.rules.Load() >= KeyRules && n.young() {
				name.Auth = n.config.Auth
			}
			if l.rules.Load() >= reserveRules && n.young() {
				name.ReservePercent = newReservePercent
			}
			if n.config.CertificatesNeedKey && !n.config.AwaitRestore && n.young() {
				if name.CertificatesNeedKey = l.rules.Load() >= certificateRules; !name.GetCertificatesNeedKey() {
					n.log.Warn("--initial-certificates-need-key has no effect, because a node runs an older release; " +
						"upgrade it, and run fairlane cluster settings set certificates_need_key=true")
				}
			}
			result, err := n.Propose(l.ctx, &logv1.Command{Op: &logv1.Command_NameCluster{NameCluster: name}})
			switch {
			case err == nil && result.GetRefusal() == nil:
				return
			case err == nil:
				n.log.Warn("the cluster name was rejected", "name", name.GetName(), "refusal", result.GetRefusal())
			case l.ctx.Err() == nil:
				n.log.Warn("could not set the cluster name yet", "error", err)
			}
		}
		select {
		case <-look.C:
		case <-l.ctx.Done():
			return
		}
	}
}

// Cluster is the identity of this node's cluster as its own state has it; both are empty until it has one.
func (n *Node) Cluster() (id, name string) {
	n.View(func(m *fsm.Machine) { id, name = m.ClusterID() })
	return id, name
}

// rememberCluster writes the identity of the cluster into the data directory once this node knows it, and then is done.
func (n *Node) rememberCluster() {
	look := time.NewTicker(namingPause)
	defer look.Stop()
	for {
		if id, name := n.Cluster(); id != "" {
			if n.noteCluster(id, name) {
				return
			}
		}
		select {
		case <-look.C:
		case <-n.life.Done():
			return
		}
	}
}

// noteCluster is true when nothing is left to do. A node that runs with another name goes on: to stop it would cost a vote, and its next start
// is refused.
func (n *Node) noteCluster(id, name string) bool {
	known, called, err := readCluster(n.config.DataDir)
	switch {
	case err == nil && known == id && called == name:
		return true
	case err == nil && transport.AreForeign(known, id):
		n.fatal(&MixedError{Dir: n.config.DataDir, Own: known, Other: id})
		return true
	}
	if err := writeCluster(n.config.DataDir, id, name); err != nil {
		n.log.Warn("could not save the cluster name", "error", err)
		return false
	}
	n.log.Info("this node is a member of a cluster", "cluster", name, "id", id)
	if err := checkClusterName(n.config); err != nil {
		n.log.Error("this node's --cluster-name differs from the name of its cluster; its next start will fail", "error", err)
	}
	return true
}

// checkClusterName refuses to start on the state of another cluster than the one that this node was told.
func checkClusterName(c Config) error {
	id, name, err := readCluster(c.DataDir)
	if err != nil || id == "" {
		return err
	}
	return sameCluster(c, id, name)
}

func sameCluster(c Config, id, name string) error {
	if _, err := uuid.Parse(id); err != nil || name == "" {
		return &raftstore.DamageError{Path: filepath.Join(c.DataDir, raftstore.ClusterFile), Cause: errors.New("it does not identify the cluster that the data belongs to")}
	}
	if name == c.ClusterName {
		return nil
	}
	return fault.Settingsf("cluster: the state in %s belongs to cluster %q (ID %s), but this node was started for cluster %q: start it with --cluster-name %q, "+
		"or use an empty data directory to join the other cluster", c.DataDir, name, id, c.ClusterName, name)
}
