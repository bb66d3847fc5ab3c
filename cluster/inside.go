package cluster

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster/certs"
	"github.com/fairlane-scheduler/fairlane/cluster/internal/transport"
	"github.com/fairlane-scheduler/fairlane/fsm"
)

// StrangerError reports a refused connection: the node at the address is not the intended one, or
// the two nodes do not belong to the same cluster. Nothing was sent.
type StrangerError transport.StrangerError

func (e *StrangerError) Error() string { return (*transport.StrangerError)(e).Error() }

// Foreign reports whether the two nodes belong to different clusters.
func (e *StrangerError) Foreign() bool { return (*transport.StrangerError)(e).Foreign() }

// dialed converts the transport's refusal to the type that callers of this package can match.
func dialed(conn net.Conn, err error) (net.Conn, error) {
	if refused, ok := errors.AsType[*transport.StrangerError](err); ok {
		return nil, (*StrangerError)(refused)
	}
	return conn, err
}

// InsideRules are the lowest of a node that serves calls on the port between nodes; older ones serve them at their API only.
const InsideRules = 5

// insideTime is how long a connection to another node may take, the handshake included.
const insideTime = time.Second

// Calls gives the connections of other nodes that speak HTTP. They are closed by Shutdown.
func (n *Node) Calls() net.Listener { return n.wire.Calls() }

// Certs of this node; nil: no TLS.
func (n *Node) Certs() *certs.Bundle { return n.config.Certs }

// DialInside makes a connection to the port between nodes at an address, for calls over HTTP, with TLS if this node has it. It takes at most a second.
// *StrangerError: a node of another cluster is there.
func (n *Node) DialInside(ctx context.Context, _, address string) (net.Conn, error) {
	limit := insideTime
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline))
	}
	return dialed(n.wire.DialNode(transport.ServiceCalls, "", address, limit))
}

// DialMember is DialInside for a process that runs no node. bundle is nil without TLS. It returns a
// *StrangerError if the node at the address belongs to another cluster than clusterID.
func DialMember(bundle *certs.Bundle, clusterID, raftAddress string) (net.Conn, error) {
	return dialed(transport.DialMember(bundle, clusterID, raftAddress, insideTime))
}

// LeaderInside gives the address of the leader's port between nodes. serves: it is another node and takes calls there.
func (n *Node) LeaderInside() (raftAddress string, serves bool) {
	at, id := n.raft.LeaderWithID()
	if id == "" || string(id) == n.id {
		return "", false
	}
	if n.clusterID() != "" { // A cluster with an ID has no older node, whatever a replayed state says.
		return string(at), true
	}
	n.View(func(m *fsm.Machine) {
		leader := nodeOf(m.Nodes(), string(id))
		// The state of a node that reads its log, or of a cluster that was just formed, may not know the leader yet.
		serves = leader == nil || leader.GetRules() >= InsideRules
	})
	return string(at), serves
}

// receive decides whether a connection to this node may go on; nil: it may. Its caller may be anybody who reaches the port.
func (n *Node) receive(h transport.Hello) *transport.StrangerError {
	refused := &transport.StrangerError{Wanted: h.To, Found: n.id, Own: h.Cluster, Other: n.clusterID()}
	switch another := h.To != "" && h.To != n.id; {
	case refused.Foreign(), another:
		if refused.Foreign() && another {
			n.soughtBy(h)
		}
		return refused
	case h.Service == transport.ServiceRaft && n.WasRemoved(h.From):
		// After a recovery of one node the others may still run, with a log that is no longer this cluster's.
		refused.Removed = true
		return refused
	case h.Service == transport.ServiceRaft && h.Cluster != "":
		if !n.adopt(h.Cluster) {
			refused.Other = n.clusterID()
			return refused
		}
	}
	return nil
}
