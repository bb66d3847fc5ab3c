package rpc

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/cluster/certs"
	"github.com/fairlane-scheduler/fairlane/cluster/gossip"
	"github.com/fairlane-scheduler/fairlane/fsm"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const (
	discoverTime     = 2 * time.Second
	discoverPause    = 250 * time.Millisecond
	discoverPauseMax = 15 * time.Second
	// hostsTried bounds the addresses of one name.
	hostsTried = 16
	// gossipLooks may go by until a node that answers at its API has to be known by gossip.
	gossipLooks = 4
)

// Discover asks the nodes at the API addresses where their gossip is, and tells it to this node's, until ctx ends: often while nobody is known,
// else now and then. All addresses of a name are asked.
func Discover(ctx context.Context, node *cluster.Node, bundle *certs.Bundle, addresses []string) {
	client, close := outsideClient(bundle, discoverTime)
	defer close()
	pause := discoverPause
	for look := 1; ; look++ {
		var asked sync.WaitGroup
		for _, address := range addresses {
			asked.Go(func() {
				for _, at := range everyHost(ctx, address, bundle != nil) {
					why := discoverAt(ctx, client, bundle != nil, node, at)
					if why == noGossip && look < gossipLooks {
						why = ""
					}
					node.JoinAddress(at, why)
				}
			})
		}
		asked.Wait()
		pause = min(2*pause, discoverPauseMax)
		if len(node.Gossiping()) > 0 {
			pause = discoverPauseMax
		}
		again := time.NewTimer(pause)
		select {
		case <-ctx.Done():
			again.Stop()
			return
		case <-again.C:
		}
	}
}

// noGossip is said of a node that answers at its API.
const noGossip = "that node is reachable, but gossip between the two nodes fails: check that its gossip port is open for UDP and TCP, and that both have the same --gossip-keys"

// discoverAt gives why the node at an address is not found by gossip; empty: it is, or it is this one.
func discoverAt(ctx context.Context, client *http.Client, secure bool, node *cluster.Node, at string) (why string) {
	answer, err := dial(client, baseURL(at, secure)).Introduce(ctx, &v1.IntroduceRequest{NodeId: node.ID(), Process: node.Process()})
	switch {
	case err != nil:
		return whyUnreached(err)
	case answer.GetProcess() == node.Process():
		return ""
	case answer.GetGossipAddress() == "":
		return "that node runs with --gossip off, and nodes need gossip to discover each other"
	}
	node.Discovered([]string{answer.GetGossipAddress()})
	if answer.GetClusterName() != node.Introduction().ClusterName {
		return fmt.Sprintf("that node belongs to cluster %q, and this node to %q (--cluster-name)", answer.GetClusterName(), node.Introduction().ClusterName)
	}
	if !slices.ContainsFunc(node.Gossiping(), func(m gossip.Member) bool { return m.ID == answer.GetNodeId() }) {
		return noGossip
	}
	return ""
}

// everyHost gives host:port for each address of the host's name. With TLS the name itself is asked too: the certificate may have only that.
func everyHost(ctx context.Context, address string, secure bool) []string {
	host, port, err := net.SplitHostPort(address)
	if err != nil || net.ParseIP(host) != nil {
		return []string{address}
	}
	ctx, cancel := context.WithTimeout(ctx, discoverTime)
	defer cancel()
	found, err := net.DefaultResolver.LookupHost(ctx, host)
	if err != nil {
		return []string{address} // the dial says why
	}
	var out []string
	if secure {
		out = append(out, address)
	}
	for _, ip := range found[:min(len(found), hostsTried)] {
		out = append(out, net.JoinHostPort(ip, port))
	}
	return out
}

// checkIntroduce: who asks may be unknown, and need not say who it is.
func checkIntroduce(r *v1.IntroduceRequest) error {
	var f fields
	f.text("node_id", r.GetNodeId(), fsm.MaxTextBytes)
	f.text("cluster_name", r.GetClusterName(), fsm.MaxTextBytes)
	return f.result()
}

// introduce answers at once, whether or not there is a leader.
func (s *server) introduce(_ context.Context, r *v1.IntroduceRequest) (*v1.IntroduceResponse, error) {
	self := s.node.Introduction()
	return &v1.IntroduceResponse{
		NodeId: self.ID, Process: self.Process, ClusterName: self.ClusterName, ClusterId: self.ClusterID,
		Fresh: self.Fresh, BootstrapExpect: uint32(self.BootstrapExpect),
		RaftAddress: self.RaftAddress, ApiAddress: self.APIAddress, GossipAddress: self.GossipAddress,
		ClockMs: self.ClockMillis, LeaderId: self.LeaderID, Rules: self.Rules, AppliedIndex: self.AppliedIndex,
		LeaderUnreachableMs: s.node.LeaderUnreachable().Milliseconds(), NotLeading: s.node.NotLeading() != "" || s.node.Replaying(),
		Removed: r.GetNodeId() != "" && s.node.WasRemoved(r.GetNodeId()), Stopping: s.node.Stopping(),
		WriteUs: s.node.WriteTime().Microseconds(),
	}, nil
}
