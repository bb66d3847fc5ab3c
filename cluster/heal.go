package cluster

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/logonce"
	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
)

// firstHealPause lets the log start a new segment, so that one snapshot covers all of the corrupt
// one. The pause doubles up to maxSnapshotPause.
const firstHealPause = 50 * time.Millisecond

// scrub verifies this node's files again and again, so that corruption is found before they are needed.
func (n *Node) scrub() {
	warnings := logonce.New(n.log, logonce.RepeatAfter)
	for pause := n.config.Timing.ScrubPause; n.sleep(pause); {
		if err := n.stores.Scrub(n.life, pause); err != nil && n.life.Err() == nil && warnings.IsNew("scrub") {
			n.log.Warn("could not check the log and the snapshot for corruption", "error", err)
		}
	}
}

// heal replaces corrupt log entries and snapshots by a new snapshot whenever found is signaled.
func (n *Node) heal(found <-chan struct{}) {
	warnings := logonce.New(n.log, logonce.RepeatAfter)
	warn := func(err error) {
		if err != nil && n.life.Err() == nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) && warnings.IsNew("heal") {
			n.log.Warn("could not replace the corrupt data yet", "error", err)
		}
	}
	for {
		select {
		case <-found:
		case <-n.life.Done():
			return
		}
		for pause := firstHealPause; ; pause = min(2*pause, maxSnapshotPause) {
			healed, err := n.stores.Heal()
			if warn(err); healed || !n.sleep(pause) {
				break
			}
			warn(await(n.life, n.raft.Snapshot()))
		}
	}
}

// retireIfCorrupt stops a node whose files a snapshot can't replace, as soon as the cluster has a
// majority without it. Until then it serves, and is not eligible to lead. That also keeps two such
// nodes from stopping together: each waits until the others have had time to hear of it.
func (n *Node) retireIfCorrupt() {
	cause := n.stores.Unhealable()
	if cause == nil {
		return
	}
	servers, leader := n.servers(), n.leaderID()
	n.health.mu.Lock()
	if n.health.corruptSince.IsZero() {
		n.health.corruptSince = time.Now()
	}
	spare, others := time.Since(n.health.corruptSince) > heardAge && leader != "" && leader != n.id, 0
	for _, server := range servers {
		if id := string(server.ID); id != n.id && isVoter(server) {
			h := n.health.heard[id]
			spare = spare && n.health.missed[id] == 0 && time.Since(h.at) <= heardAge && !h.NotLeading && !h.Stopping
			others++
		}
	}
	n.health.mu.Unlock()
	if spare && others >= minVoters-1 {
		n.fatal(cause)
	}
}

// corruption explains why this node should not lead, or is empty.
func (n *Node) corruption() string {
	if damage, ok := errors.AsType[*raftstore.DamageError](n.stores.Unhealable()); ok {
		return damage.Path + " is corrupt, and the node will exit once two other voters are healthy: save a backup if the cluster has fewer"
	}
	return ""
}

// sleep returns false if the node stops first.
func (n *Node) sleep(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-n.life.Done():
		return false
	}
}
