package repair

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

const (
	// queryTime limits a request that a node answers from memory, and changeTime one that needs a
	// commit or other nodes.
	queryTime  = 2 * time.Second
	changeTime = 10 * time.Second
	// maxAddresses limits the addresses that one survey contacts.
	maxAddresses = 64
)

type client = fairlanev1connect.ClusterServiceClient

// dialPeer returns a client for the port between nodes, where a node needs no API key.
func (r *Repairer) dialPeer(clusterID, raftAddress string) client {
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) {
		return cluster.DialMember(r.Certs, clusterID, raftAddress)
	}}
	return fairlanev1connect.NewClusterServiceClient(&http.Client{Transport: transport, Timeout: changeTime}, "http://fairlane")
}

// joinPeers asks the nodes of --join for their raft addresses. It also returns what went wrong.
func (r *Repairer) joinPeers(ctx context.Context) (peers, problems []string) {
	transport, scheme := &http.Transport{DisableKeepAlives: true}, "http://"
	if r.Certs != nil {
		transport.TLSClientConfig, scheme = r.Certs.ClusterClient(), "https://"
	}
	for _, address := range r.JoinAddresses {
		for _, at := range resolve(ctx, address) {
			api := fairlanev1connect.NewClusterServiceClient(&http.Client{Transport: transport, Timeout: queryTime}, scheme+at)
			who, err := api.Introduce(ctx, &v1.IntroduceRequest{})
			if err != nil {
				problems = append(problems, fmt.Sprintf("%s: %v", at, err))
			}
			peers = union(peers, []string{who.GetRaftAddress()})
		}
	}
	return peers, problems
}

// resolve returns every address of a host name, because one name may stand for all nodes.
func resolve(ctx context.Context, address string) []string {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return []string{address}
	}
	ctx, cancel := context.WithTimeout(ctx, queryTime)
	defer cancel()
	found, err := net.DefaultResolver.LookupHost(ctx, host)
	if err != nil {
		return []string{address} // the request reports the error
	}
	found = found[:min(len(found), maxAddresses)]
	for i, ip := range found {
		found[i] = net.JoinHostPort(ip, port)
	}
	return found
}

// survey is what the reachable nodes of the cluster report.
type survey struct {
	// status is the leader's, or without a leader that of the longest log; nil: no node responded.
	status *v1.StatusResponse
	// leader is nil if no reachable node leads.
	leader client
	// removed: a node has applied the removal of this identity, so the removal is committed.
	removed bool
	// twin is the raft address of a running node with this identity.
	twin     string
	gossip   []string
	problems []string
}

// survey contacts the known peers, those of --join, and every member that they name.
func (r *Repairer) survey(ctx context.Context, id identity) survey {
	var s survey
	addresses, problems := r.joinPeers(ctx)
	addresses = union(addresses, id.Peers)
	for i := 0; i < min(len(addresses), maxAddresses) && ctx.Err() == nil; i++ {
		status, err := s.visit(ctx, r.dial(id.ClusterID, addresses[i]), id)
		if err != nil {
			s.problems = append(s.problems, fmt.Sprintf("%s: %v", addresses[i], err))
		}
		addresses = union(addresses, peersOf(status, id.NodeID))
	}
	for _, m := range s.status.GetMembers() {
		if m.GetNodeId() == id.NodeID {
			// Normally nothing listens there: it is the address of this process.
			_, _ = s.visit(ctx, r.dial(id.ClusterID, m.GetRaftAddress()), id)
		}
	}
	if s.status == nil {
		s.problems = append(s.problems, problems...)
	}
	return s
}

// visit adds one node's report to the survey.
func (s *survey) visit(ctx context.Context, peer client, id identity) (*v1.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTime)
	defer cancel()
	who, err := peer.Introduce(ctx, &v1.IntroduceRequest{NodeId: id.NodeID})
	if err != nil {
		return nil, err
	}
	if who.GetClusterId() != id.ClusterID {
		return nil, fmt.Errorf("that node is not a member of cluster %s", id.ClusterID)
	}
	status, err := peer.Status(ctx, &v1.StatusRequest{})
	if err != nil {
		return nil, err
	}
	s.removed = s.removed || who.GetRemoved()
	s.gossip = union(s.gossip, []string{who.GetGossipAddress()})
	if who.GetNodeId() == id.NodeID {
		s.twin = who.GetRaftAddress()
	}
	switch {
	case status.GetRole() == "leader" && (s.leader == nil || status.GetTerm() > s.status.GetTerm()):
		s.status, s.leader = status, peer
	case s.leader == nil && status.GetLastIndex() >= s.status.GetLastIndex():
		s.status = status
	}
	return status, nil
}

// peersOf returns the raft addresses of all members except self.
func peersOf(status *v1.StatusResponse, self string) (peers []string) {
	for _, m := range status.GetMembers() {
		if m.GetNodeId() != self {
			peers = append(peers, m.GetRaftAddress())
		}
	}
	return peers
}
