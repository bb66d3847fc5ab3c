package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/cluster/internal/transport"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

const (
	// promoteBehind is how many log entries a node may lack to count as caught up.
	promoteBehind = 256
	// contactAge is how old the last good answer of a healthy node may be.
	contactAge = time.Second
)

// AddNode makes a node a member, or changes the addresses of one. A new node gets the log first and becomes a voter when it
// has caught up and answers; AddNode does not wait for that. Leader only; may be repeated.
// rules are the highest that the node can apply; 0: it does not say.
func (n *Node) AddNode(ctx context.Context, id, raftAddress, apiAddress string, rules uint32) error {
	if id == "" || raftAddress == "" {
		return errors.New("cluster: a node needs an ID and a Raft address")
	}
	if !n.IsLeader() {
		return ErrNotLeader
	}
	if err := n.checkRules(id, rules); err != nil {
		return err
	}
	there, err := n.checkAddress(id, raftAddress, rules)
	if err != nil {
		return err
	}
	release, err := n.membership.hold(ctx)
	if err != nil {
		return err
	}
	defer release()
	r := n.roster()
	if err := n.checkNew(ctx, r, id); err != nil {
		return err
	}
	known := false
	for _, server := range r.servers {
		switch {
		case string(server.ID) == id && string(server.Address) == raftAddress:
			known = true
		case string(server.ID) == id:
			n.log.Info("a node's address changed", "id", id, "from", server.Address, "to", raftAddress)
		}
	}
	if !known {
		if r, err = n.vacate(ctx, r, raft.ServerAddress(raftAddress), raft.ServerID(id), there); err != nil {
			return err
		}
		if err := n.reconfigure(ctx, r, n.wire.Readdress(raft.ServerID(id), raft.ServerAddress(raftAddress), r.index)); err != nil {
			return err
		}
	}
	return n.recordNode(ctx, &logv1.SetNode{Id: id, RaftAddress: raftAddress, ApiAddress: apiAddress, Rules: rules})
}

// checkAddress refuses an address at which this leader does not reach the node: it would be a member that gets nothing. there: the node was seen at
// the address, so no other can be. A node that does not take calls there (InsideRules) is believed.
func (n *Node) checkAddress(id, raftAddress string, rules uint32) (there bool, err error) {
	if member, _ := serverOf(n.servers(), raft.ServerID(id)); rules < InsideRules || string(member.Address) == raftAddress || n.wasRemoved(id) {
		return false, nil
	}
	conn, err := n.wire.DialNode(transport.ServiceCalls, id, raftAddress, insideTime)
	if err != nil {
		return false, &UnsafeChangeError{
			Change: "joining", ID: id, Why: fmt.Sprintf("the leader cannot reach its Raft address %s: %v", raftAddress, err),
			Todo: "Open that port to the other nodes, or set --raft-advertise to an address that they can reach.",
		}
	}
	return true, conn.Close()
}

// checkNew refuses a node that was removed: also one whose removal the leader of then did not come to record.
func (n *Node) checkNew(ctx context.Context, r roster, id string) error {
	if n.wasRemoved(id) {
		return &RemovedError{ID: id}
	}
	if _, member := serverOf(r.servers, raft.ServerID(id)); member || n.rulesInForce() < memberRules || n.record(id) == nil {
		return nil
	}
	if err := n.forget(ctx, id); err != nil {
		return err
	}
	return &RemovedError{ID: id}
}

func membershipError(ctx context.Context, err error) error {
	switch {
	case ctx.Err() != nil:
		return fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipLost), errors.Is(err, raft.ErrRaftShutdown),
		errors.Is(err, raft.ErrLeadershipTransferInProgress), errors.Is(err, raft.ErrEnqueueTimeout):
		return proposalError(err)
	default:
		return fmt.Errorf("cluster: membership change: %w", err)
	}
}

// recordNode writes a node's addresses and rules into the replicated state, unless they are there.
func (n *Node) recordNode(ctx context.Context, node *logv1.SetNode) error {
	node = proto.CloneOf(node) // after an unknown outcome, the proposer may still be reading the previous attempt
	if known := n.record(node.GetId()); known != nil {
		if known.GetRaftAddress() == node.GetRaftAddress() && known.GetApiAddress() == node.GetApiAddress() && known.GetRules() == node.GetRules() {
			return nil
		}
		node.Demoted, node.Successor = known.GetDemoted(), known.GetSuccessor()
	}
	return n.setNode(ctx, node)
}

func (n *Node) setNode(ctx context.Context, node *logv1.SetNode) error {
	result, err := n.Propose(ctx, n.signed(ctx, &logv1.Command{Op: &logv1.Command_SetNode{SetNode: node}}))
	if err == nil && result.GetRefusal() != nil {
		err = fmt.Errorf("cluster: the record of node %s was rejected: %v", node.GetId(), result.GetRefusal())
	}
	return err
}

// servers of raft's latest configuration.
func (n *Node) servers() []raft.Server {
	future := n.raft.GetConfiguration() // answered at once, from memory
	if future.Error() != nil {
		return nil
	}
	return future.Configuration().Servers
}

func isVoter(server raft.Server) bool    { return server.Suffrage == raft.Voter }
func isNonvoter(server raft.Server) bool { return !isVoter(server) }

const (
	// healthyAge is how old the last answer of a voter may be that counts as healthy when the members change.
	healthyAge = 3 * time.Second
	// memberRules are those since which the state remembers who was removed, demoted and succeeded.
	memberRules = 5
)

// membership is what a node knows of changes to the members, beside raft's configuration.
type membership struct {
	changing chan struct{} // has room for the one change under way
	leaving  atomic.Bool   // this node asked to be removed
	stopping atomic.Bool   // this node is shutting down
	left     chan struct{} // closed when it was
	once     sync.Once     // of the removal of this node
}

func newMembership() *membership {
	return &membership{changing: make(chan struct{}, 1), left: make(chan struct{})}
}

// hold lets nobody else change the members until release is called.
func (m *membership) hold(ctx context.Context) (release func(), err error) {
	select {
	case m.changing <- struct{}{}:
		return func() { <-m.changing }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// tryHold is hold for duties that come again: false when another change is under way.
func (m *membership) tryHold() (release func(), ok bool) {
	select {
	case m.changing <- struct{}{}:
		return func() { <-m.changing }, true
	default:
		return nil, false
	}
}

// configuration is the newest committed configuration of raft. It implements raft.ConfigurationStore for the machine.
type configuration struct {
	self  raft.ServerID
	index atomic.Uint64
	// expelled is told when this node was a member and is none any longer; has room for one signal.
	expelled chan struct{}
	member   bool // raft's goroutine alone
	// changed is told of each configuration; has room for one signal.
	changed chan struct{}
}

func newConfiguration() *configuration {
	return &configuration{expelled: make(chan struct{}, 1), changed: make(chan struct{}, 1)}
}

// StoreConfiguration is called by raft when a configuration is committed.
func (c *configuration) StoreConfiguration(index uint64, servers raft.Configuration) {
	c.seen(index)
	poke(c.changed)
	switch _, in := serverOf(servers.Servers, c.self); {
	case in:
		c.member = true
	case c.member:
		c.member = false
		poke(c.expelled)
	}
}

// seen a configuration at this index. It only rises.
func (c *configuration) seen(index uint64) {
	for {
		now := c.index.Load()
		if index <= now || c.index.CompareAndSwap(now, index) {
			return
		}
	}
}

// openedSnapshots notes the configuration of every snapshot from which raft begins: the log before it is never applied here.
type openedSnapshots struct {
	raft.SnapshotStore
	configuration *configuration
	progress      *Progress
}

func (s openedSnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, content, err := s.SnapshotStore.Open(id)
	if err == nil {
		s.configuration.seen(meta.ConfigurationIndex)
		content = s.progress.reading("reading the snapshot", meta.Size, content)
	}
	return meta, content, err
}

// roster is the members as one change sees them.
type roster struct {
	index   uint64 // of the configuration
	servers []raft.Server
}

// roster of now. The index is read first: when the members change in between, raft refuses what was made from the older one.
func (n *Node) roster() roster {
	index := n.machine.configuration.index.Load()
	return roster{index, n.servers()}
}

func serverOf(servers []raft.Server, id raft.ServerID) (raft.Server, bool) {
	at := slices.IndexFunc(servers, func(s raft.Server) bool { return s.ID == id })
	if at < 0 {
		return raft.Server{}, false
	}
	return servers[at], true
}

// without a server.
func (r roster) without(id raft.ServerID) []raft.Server {
	return slices.DeleteFunc(slices.Clone(r.servers), func(s raft.Server) bool { return s.ID == id })
}

// with a server as a voter, or as a non-voter.
func (r roster) with(id raft.ServerID, suffrage raft.ServerSuffrage) []raft.Server {
	servers := slices.Clone(r.servers)
	for i := range servers {
		if servers[i].ID == id {
			servers[i].Suffrage = suffrage
		}
	}
	return servers
}

// answers tells whether a node answered this leader a short while ago.
func (n *Node) answers(id raft.ServerID) bool {
	return string(id) == n.id || time.Since(n.wire.Contact(id).Answered) <= healthyAge
}

// record of a node in the replicated state; nil: none.
func (n *Node) record(id string) (node *logv1.SetNode) {
	n.View(func(m *fsm.Machine) { node = nodeOf(m.Nodes(), id) })
	return node
}

// mark changes the record of a node. Leader only, under rules 5.
func (n *Node) mark(ctx context.Context, server raft.Server, change func(*logv1.SetNode)) error {
	node := &logv1.SetNode{Id: string(server.ID), RaftAddress: string(server.Address)}
	if known := n.record(node.GetId()); known != nil {
		node = proto.CloneOf(known)
	}
	change(node)
	return n.setNode(ctx, node)
}

// rulesInForce of this leadership; 0: this node does not lead.
func (n *Node) rulesInForce() uint32 {
	if l := n.leading.Load(); l != nil {
		return l.rules.Load()
	}
	return 0
}
