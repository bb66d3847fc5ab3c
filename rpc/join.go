package rpc

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/cluster/certs"
	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/beat"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

const (
	joinTime     = 10 * time.Second
	joinPause    = 500 * time.Millisecond
	joinPauseMax = 5 * time.Second
	// memberPatience is how often a member without a leader asks in vain until it says so: all nodes may just be starting.
	memberPatience = 4
)

// finalRefusals of a Join: asking again gets the same answer.
var finalRefusals = map[rpcerr.Reason]bool{rpcerr.InvalidArgument: true, rpcerr.WrongCluster: true, rpcerr.NodeIDInUse: true, rpcerr.NodeRemoved: true}

// Join asks the nodes at the API addresses, one after the other, to add this node, until one of them has done it, one refuses for good, or ctx
// ends. It is safe to call for a node that is already a member: then its addresses are brought up to date. The handler of this node must be served
// meanwhile. bundle is nil without TLS. What keeps the node out is in its log and its status: see Node.Forming and Node.Foreign.
func Join(ctx context.Context, node *cluster.Node, bundle *certs.Bundle, addresses []string) error {
	if len(addresses) == 0 {
		return errors.New("join: no address to join")
	}
	j, close := newJoiner(node, bundle)
	defer close()
	node.Joining(addresses)
	pause := joinPause
	for asked := 1; ; asked++ {
		out, err := j.ask(ctx, addresses)
		if err != nil {
			node.Forming(out.why)
			return fmt.Errorf("join: %w", err)
		}
		_, _, led := node.Leader()
		switch {
		case out.foreign:
			node.Foreign(out.why)
		case out.why == "":
			node.Forming("")
			return nil
		case node.Fresh(), !led && asked >= memberPatience:
			node.Forming(out.why)
		default: // a member that has a leader, or that may find one in a moment, needs nobody at these addresses
			node.Forming("")
		}
		again := time.NewTimer(pause)
		select {
		case <-ctx.Done():
			again.Stop()
			return fmt.Errorf("join: %w; last responses: %s", ctx.Err(), out.why)
		case <-again.C:
		}
		pause = min(2*pause, joinPauseMax)
	}
}

// joiner asks nodes to add this one.
type joiner struct {
	node   *cluster.Node
	client *http.Client
	secure bool
}

func newJoiner(node *cluster.Node, bundle *certs.Bundle) (j *joiner, close func()) {
	client, close := outsideClient(bundle, joinTime)
	return &joiner{node, client, bundle != nil}, close
}

// notAdded is what came of asking; without a why the node was added.
type notAdded struct {
	why     string
	foreign bool // whoever answered belongs to another cluster than this node's data
}

// ask every address until one has added the node. An error: asking again is of no use.
func (j *joiner) ask(ctx context.Context, addresses []string) (out notAdded, final error) {
	var whys []string
	answers, foreigners, self := 0, 0, ""
	for _, address := range addresses {
		for _, at := range everyHost(ctx, address, j.secure) {
			err := j.askOne(ctx, at)
			if err == nil {
				return notAdded{}, nil
			}
			var foreign *foreignError
			reason, _, ok := rpcerr.ReasonOf(err)
			switch {
			case errors.Is(err, errSelf):
				self = at
				continue
			case errors.As(err, &foreign):
				foreigners++
				answers++
			case ok:
				answers++
			}
			whys = append(whys, at+": "+whyUnreached(err))
			if reason == rpcerr.NodeRemoved {
				j.node.Expelled("the cluster refused its request to join at " + at)
			}
			if finalRefusals[reason] {
				final = errors.Join(final, fmt.Errorf("%s: %w", at, err))
			}
		}
	}
	if final != nil {
		return notAdded{why: strings.Join(whys, "; ")}, final
	}
	if len(whys) == 0 {
		return notAdded{why: fmt.Sprintf("the only address to join, %s, is this node's own: list other nodes, or use --bootstrap to create a new cluster", self)}, nil
	}
	return notAdded{why: strings.Join(whys, "; "), foreign: foreigners > 0 && foreigners == answers && answers == len(whys)}, nil
}

var errSelf = errors.New("this is the node's own address")

// foreignError says that this node has data of another cluster than the one that it asked.
type foreignError struct{ own, ownName, other, otherName string }

func (e *foreignError) Error() string {
	return fmt.Sprintf("that node belongs to cluster %q (ID %s), but this node's data belongs to cluster %q (ID %s). To keep this node in its cluster, correct --join; "+
		"to move it to the other cluster, start it with an empty data directory and without --bootstrap", e.otherName, e.other, e.ownName, e.own)
}

// askOne asks who is there first: only the right cluster is asked to add this node.
func (j *joiner) askOne(ctx context.Context, address string) error {
	self := j.node.Introduction()
	there := dial(j.client, baseURL(address, j.secure))
	first, cancel := context.WithTimeout(ctx, discoverTime)
	who, err := there.Introduce(first, &v1.IntroduceRequest{NodeId: self.ID, Process: self.Process, ClusterName: self.ClusterName})
	cancel()
	switch {
	case connect.CodeOf(err) == connect.CodeUnimplemented: // of a version that cannot say it
	case err != nil:
		return err
	case who.GetProcess() == self.Process:
		return errSelf
	case self.ClusterID != "" && who.GetClusterId() != "" && who.GetClusterId() != self.ClusterID:
		return &foreignError{self.ClusterID, self.ClusterName, who.GetClusterId(), who.GetClusterName()}
	case self.ClusterName != "" && who.GetClusterName() != "" && who.GetClusterName() != self.ClusterName:
		return rpcerr.New(rpcerr.WrongCluster, "cluster", who.GetClusterName(), "expected", self.ClusterName)
	case who.GetFresh() && !j.node.Fresh():
		return errors.New("that node has no data, and this node already belongs to a cluster: start the other members with their data. " +
			"If a majority of them has permanently lost its data, see fairlane offline recover")
	case who.GetFresh():
		return errors.New("that node does not belong to a cluster yet: create one with --bootstrap on the first node, or with --bootstrap-expect on all nodes")
	}
	_, err = there.Join(ctx, joinRequest(j.node))
	if reason, _, _ := rpcerr.ReasonOf(err); reason == rpcerr.NoKey { // without certificates, who reaches the port between nodes is a node
		client, close := insideClient(j.node, joinTime)
		defer close()
		_, err = dial(client, "http://"+who.GetRaftAddress()).Join(ctx, joinRequest(j.node))
	}
	return err
}

func joinRequest(node *cluster.Node) *v1.JoinRequest {
	self := node.Introduction()
	return &v1.JoinRequest{
		NodeId: self.ID, RaftAddress: self.RaftAddress, ApiAddress: self.APIAddress, Rules: self.Rules,
		ClusterName: self.ClusterName, ClusterId: self.ClusterID, Process: self.Process,
	}
}

// outsideClient calls the API of other nodes; close gives its connections back.
func outsideClient(bundle *certs.Bundle, limit time.Duration) (client *http.Client, close func()) {
	transport := &http.Transport{DisableKeepAlives: true}
	if bundle != nil {
		transport.TLSClientConfig = bundle.ClusterClient()
	}
	return &http.Client{Transport: plainTransport{transport}, Timeout: limit}, transport.CloseIdleConnections
}

// insideClient calls the ports between nodes; close gives its connections back.
func insideClient(node *cluster.Node, limit time.Duration) (client *http.Client, close func()) {
	transport := &http.Transport{DialContext: node.DialInside, DisableKeepAlives: true}
	return &http.Client{Transport: transport, Timeout: limit}, transport.CloseIdleConnections
}

func checkJoin(r *v1.JoinRequest) error {
	var f fields
	f.requiredText("node_id", r.GetNodeId(), fsm.MaxTextBytes, "it identifies the node permanently")
	f.address("raft_address", r.GetRaftAddress())
	f.address("api_address", r.GetApiAddress())
	f.text("cluster_name", r.GetClusterName(), fsm.MaxTextBytes)
	f.text("cluster_id", r.GetClusterId(), fsm.MaxTextBytes)
	return f.result()
}

// join is how a node is added to the cluster. Adding it twice adds it once.
var join = onLeader(checkJoin, (*server).join, (*peer).Join, always)

func (s *server) join(ctx context.Context, r *v1.JoinRequest) (*v1.JoinResponse, error) {
	if err := s.admit(ctx, r); err != nil {
		return nil, err
	}
	var err error
	if r.GetStopping() {
		err = s.node.ReleaseVote(ctx, r.GetNodeId())
	} else {
		err = s.node.AddNode(ctx, r.GetNodeId(), r.GetRaftAddress(), r.GetApiAddress(), r.GetRules())
	}
	if err != nil {
		return nil, err
	}
	return &v1.JoinResponse{LeaderId: s.node.ID(), ClusterId: s.node.Introduction().ClusterID}, nil
}

// introduceTime bounds the look whether a node's id is in use elsewhere.
const introduceTime = time.Second

// admit checks who wants to join, at the leader: a node of this cluster, and not a copy of one that runs.
func (s *server) admit(ctx context.Context, r *v1.JoinRequest) error {
	self := s.node.Introduction()
	if name := r.GetClusterName(); name != "" && name != self.ClusterName {
		return rpcerr.New(rpcerr.WrongCluster, "cluster", self.ClusterName, "expected", name)
	}
	if id := r.GetClusterId(); id != "" && self.ClusterID != "" && id != self.ClusterID {
		return rpcerr.New(rpcerr.WrongCluster, "cluster", self.ClusterID, "expected", id)
	}
	if r.GetProcess() == 0 {
		return nil // of a former version
	}
	members := s.node.Status().Members
	isMember := slices.ContainsFunc(members, func(m cluster.Member) bool { return m.ID == r.GetNodeId() })
	if !isMember && r.GetClusterId() == "" && self.ClusterID != "" && !s.node.WasRemoved(r.GetNodeId()) {
		if err := s.admitUnnamed(ctx, r, self); err != nil {
			return err
		}
	}
	for _, member := range members {
		if member.ID != r.GetNodeId() || member.RaftAddress == r.GetRaftAddress() {
			continue
		}
		ask, cancel := context.WithTimeout(ctx, introduceTime)
		other, err := s.peers.inside(member.RaftAddress).Introduce(ask, &v1.IntroduceRequest{NodeId: self.ID, ClusterName: self.ClusterName})
		cancel()
		if err == nil && other.GetNodeId() == r.GetNodeId() && other.GetProcess() != r.GetProcess() {
			return rpcerr.New(rpcerr.NodeIDInUse, "node_id", r.GetNodeId(), "address", member.RaftAddress)
		}
	}
	return nil
}

// admitUnnamed looks at a node that says nothing of a cluster: it has no data, or its version does not know at once whose they are.
func (s *server) admitUnnamed(ctx context.Context, r *v1.JoinRequest, self cluster.Introduction) error {
	ask, cancel := context.WithTimeout(ctx, introduceTime)
	defer cancel()
	other, err := s.peers.inside(r.GetRaftAddress()).Introduce(ask, &v1.IntroduceRequest{NodeId: self.ID, ClusterName: self.ClusterName})
	var stranger *cluster.StrangerError
	switch {
	case errors.As(err, &stranger) && stranger.Foreign():
		return rpcerr.New(rpcerr.WrongCluster, "cluster", self.ClusterID, "expected", stranger.Other)
	case err != nil, other.GetNodeId() != r.GetNodeId(), other.GetFresh():
		return nil // AddNode says whether the node is there
	case other.GetClusterId() == "":
		return rpcerr.New(rpcerr.UnsafeChange, "change", "joining", "node_id", r.GetNodeId(), "why", "it has data but does not yet know which cluster the data belongs to",
			"todo", "The node retries automatically. If the error persists, start it with an empty data directory.")
	case other.GetClusterId() != self.ClusterID:
		return rpcerr.New(rpcerr.WrongCluster, "cluster", self.ClusterID, "expected", other.GetClusterId())
	}
	return nil
}

const (
	// announceEvery is how often a node looks whether the cluster knows what it can apply and where it is.
	announceEvery = time.Second
	// announceSoon is the first pause; while the cluster does not know it, commands may wait for that.
	announceSoon = 50 * time.Millisecond
)

// announce tells the leader what this node can apply and where it is, until the replicated state says so: a node that was upgraded in its place, or
// that came back elsewhere, joins nobody, and a leader of a former version does not write down the rules.
func (s *server) announce(ctx context.Context) {
	pause := announceSoon
	look := time.NewTimer(pause)
	defer look.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-look.C:
		}
		leader, _, known := s.node.Leader()
		if pause = min(2*pause, announceEvery); !known {
			pause = announceSoon
		}
		look.Reset(min(pause, beat.Until(announceEvery)))
		if !known || leader == s.node.ID() || s.node.Announced() && s.node.Located() { // a leader records itself
			continue
		}
		call, cancel := context.WithTimeout(ctx, joinTime)
		_, err := join.serve(call, s, joinRequest(s.node))
		cancel()
		if reason, _, _ := rpcerr.ReasonOf(err); reason == rpcerr.NodeRemoved {
			s.node.Expelled("reported by the leader")
			return
		}
		if err != nil && ctx.Err() == nil {
			s.log.Debug("could not report this node's format version and addresses to the leader", "error", err)
		}
	}
}
