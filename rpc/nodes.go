package rpc

import (
	"context"
	"errors"
	"sync"
	"time"

	"connectrpc.com/connect"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/internal/beat"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/pace"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

const (
	// reportTime is how long a member may take to say what it knows of itself.
	reportTime = 2 * time.Second
	// verifyWait for members that are behind, unless the caller says another.
	verifyWait = 10 * time.Second
	// lookTime is how long a member may take to say who it is.
	lookTime = time.Second
)

// listNodes asks every member at the same time and answers when all did, at the latest after reportTime. It needs no leader.
func (s *server) listNodes(ctx context.Context, _ *v1.ListNodesRequest) (*v1.ListNodesResponse, error) {
	members := s.node.Status().Members
	out := &v1.ListNodesResponse{Nodes: make([]*v1.NodeReport, len(members))}
	ctx, cancel := context.WithTimeout(ctx, reportTime)
	defer cancel()
	s.eachMember(members, func(i int, member cluster.Member) {
		report := &v1.NodeReport{Member: memberAnswer(member)}
		out.Nodes[i] = report
		if member.ID == s.node.ID() {
			report.Status, _ = s.status(ctx, &v1.StatusRequest{}) // it cannot fail
			return
		}
		p, err := s.memberPeer(member)
		if err == nil {
			report.Status, err = p.Status(ctx, &v1.StatusRequest{})
		}
		if err == nil && report.Status.GetNodeId() != member.ID {
			report.Status, err = nil, errors.New("a different node responds at its address: "+report.Status.GetNodeId())
		}
		if err != nil {
			report.Unreachable = whyUnreachable(ctx, err)
		}
	})
	return out, nil
}

func checkVerify(r *v1.VerifyRequest) error {
	var f fields
	f.between("wait_ms", r.GetWaitMs(), 0, maxWaitMs, "ms")
	return f.result()
}

// verify logs a marker and compares what every member's state was at its index. It changes nothing.
func (s *server) verify(ctx context.Context, r *v1.VerifyRequest) (*v1.VerifyResponse, error) {
	wait := verifyWait
	if ms := r.GetWaitMs(); ms != 0 {
		wait = time.Duration(ms) * time.Millisecond
	}
	marker, err := checkpoint.serve(ctx, s, &v1.CheckpointRequest{})
	if err != nil {
		return nil, err
	}
	// After the marker: a node that joins meanwhile gets the state of some index before it, or is no member yet.
	members := s.node.Status().Members
	out := &v1.VerifyResponse{Index: marker.GetIndex(), Digests: make([]*v1.NodeDigest, len(members))}
	ctx, cancel := context.WithTimeout(ctx, wait+reportTime)
	defer cancel()
	request := &v1.DigestRequest{Index: marker.GetIndex(), WaitMs: wait.Milliseconds()}
	s.eachMember(members, func(i int, member cluster.Member) {
		out.Digests[i] = s.digestOf(ctx, member, request)
	})
	out.Equal = sameDigest(out.Digests)
	return out, nil
}

// sameDigest of all; a member without one, or no member at all, is no proof.
func sameDigest(lines []*v1.NodeDigest) bool {
	for _, line := range lines {
		if line.GetProblem() != "" || line.GetDigest() == "" || line.GetDigest() != lines[0].GetDigest() {
			return false
		}
	}
	return len(lines) > 0
}

// digestOf asks one member; a refusal becomes the problem of its line.
func (s *server) digestOf(ctx context.Context, member cluster.Member, request *v1.DigestRequest) *v1.NodeDigest {
	line := &v1.NodeDigest{NodeId: member.ID}
	var answer *v1.DigestResponse
	var err error
	if member.ID == s.node.ID() {
		answer, err = s.digest(ctx, request)
	} else {
		var p *peer
		if p, err = s.memberPeer(member); err == nil {
			answer, err = p.Digest(ctx, request)
		}
	}
	switch {
	case err != nil:
		line.Problem = whyUnreachable(ctx, err)
	case answer.GetNodeId() != member.ID:
		line.Problem = "a different node responds at its address: " + answer.GetNodeId()
	default:
		line.Digest = answer.GetDigest()
	}
	return line
}

// eachMember calls ask for every member at the same time and returns when all have returned. There are few members.
func (s *server) eachMember(members []cluster.Member, ask func(i int, member cluster.Member)) {
	var asking sync.WaitGroup
	for i, member := range members {
		asking.Go(func() { ask(i, member) })
	}
	asking.Wait()
}

// memberPeer is how a member is called by another one.
func (s *server) memberPeer(member cluster.Member) (*peer, error) {
	if p := s.member(member); p != nil {
		return p, nil
	}
	return nil, errors.New("its address is not known yet")
}

// whyUnreachable is a sentence without the words of the protocol.
func whyUnreachable(ctx context.Context, err error) string {
	var answer *connect.Error
	if reason, _, ok := rpcerr.ReasonOf(err); ok && reason != rpcerr.TimedOut && errors.As(err, &answer) {
		return answer.Message()
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) || errors.Is(err, context.DeadlineExceeded) {
		return "timed out waiting for a response"
	}
	return whyUnreached(err)
}

func memberAnswer(m cluster.Member) *v1.Member {
	return &v1.Member{
		NodeId: m.ID, RaftAddress: m.RaftAddress, ApiAddress: m.APIAddress, Voter: m.Voter, Leader: m.Leader, Rules: m.Rules,
	}
}

// neighbours asks all other members for their status, again and again until ctx ends, and passes the answers to
// the node. A slow member does not delay the others.
func (s *server) neighbours(ctx context.Context) {
	asked := time.Now()
	for {
		select {
		case <-ctx.Done():
			return
		case <-beat.After(cluster.AskEvery):
		}
		if time.Since(asked) < cluster.CalmEvery-cluster.AskEvery/2 && s.node.AllWell() {
			continue
		}
		asked = time.Now()
		self := s.node.Introduction()
		request := &v1.IntroduceRequest{NodeId: self.ID, Process: self.Process, ClusterName: self.ClusterName}
		var asking sync.WaitGroup
		for _, member := range s.node.Status().Members {
			if member.ID != self.ID {
				asking.Go(func() { s.ask(ctx, member, request) })
			}
		}
		asking.Wait()
	}
}

// ask one member. A node of a former version answers that it does not know the call: it is there, and nothing is known of it.
func (s *server) ask(ctx context.Context, member cluster.Member, request *v1.IntroduceRequest) {
	p := s.member(member)
	if p == nil {
		return // nobody knows its address yet
	}
	limit, cancel := context.WithTimeout(ctx, lookTime)
	defer cancel()
	began := time.Now()
	said, err := p.Introduce(limit, request)
	took := time.Since(began)
	switch {
	case ctx.Err() != nil:
	case err == nil && said.GetNodeId() == member.ID && said.GetRemoved():
		// A leader sends nothing to a node that it has removed: its own log may never say so.
		s.node.Expelled("reported by node " + member.ID)
	case err == nil && said.GetNodeId() == member.ID:
		s.node.Heard(cluster.Neighbour{
			ID: member.ID, ClockMillis: said.GetClockMs(), RoundTrip: took, LeaderID: said.GetLeaderId(),
			LeaderUnreachable: time.Duration(said.GetLeaderUnreachableMs()) * time.Millisecond, NotLeading: said.GetNotLeading(),
			AppliedIndex: said.GetAppliedIndex(), Stopping: said.GetStopping(), WriteTime: time.Duration(said.GetWriteUs()) * time.Microsecond,
		})
	case err != nil && connect.IsWireError(err):
		s.node.Reached(member.ID)
	default:
		s.node.Missed(member.ID)
	}
}

// member gives the other node for calls between nodes; nil while its address is not known.
func (s *server) member(m cluster.Member) *peer {
	if m.Rules >= cluster.InsideRules && m.RaftAddress != "" {
		return s.peers.inside(m.RaftAddress)
	}
	if m.APIAddress == "" {
		return nil
	}
	return s.peers.at(m.APIAddress)
}

// Changes of the members are made by the leader. Each may be sent twice: a second one finds it done, or the configuration changed.

// knownNodes are the last answers of listNodes, for what must not wait for a node that is away.
type knownNodes struct {
	sync.Mutex
	at      time.Time // of the question
	heard   time.Time // of the answers
	nodes   []*v1.NodeReport
	pending chan struct{} // closed when the present question is answered; nil: there is none
}

const (
	// nodesFresh is how long they stand.
	nodesFresh = 3 * time.Second
	// nodesOld is when they say nothing any more: the caller waits for new ones, at most reportTime. A page that is open asks more often.
	nodesOld = 15 * time.Second
)

// lastNodes gives what the members said a moment ago, and asks them anew when that was too long ago.
func (s *server) lastNodes(ctx context.Context) []*v1.NodeReport {
	k := &s.nodes
	k.Lock()
	if k.pending == nil && time.Since(k.at) > nodesFresh {
		answered := make(chan struct{})
		k.pending, k.at = answered, time.Now()
		go func() {
			asNode := access.With(context.WithoutCancel(ctx), nil)  // the answer is for all callers
			found, _ := s.listNodes(asNode, &v1.ListNodesRequest{}) // it cannot fail, and ends after reportTime
			k.Lock()
			defer k.Unlock()
			k.nodes, k.heard, k.pending = found.GetNodes(), time.Now(), nil
			close(answered)
		}()
	}
	nodes, pending, old := k.nodes, k.pending, time.Since(k.heard) > nodesOld
	k.Unlock()
	if pending == nil || !old {
		return nodes
	}
	pace.From(ctx).Pause()
	defer func() { _ = pace.From(ctx).Resume(ctx) }() // if ctx has ended, the response is discarded
	select {
	case <-pending:
	case <-ctx.Done():
	}
	k.Lock()
	defer k.Unlock()
	return k.nodes
}

func checkListLeaderChanges(r *v1.ListLeaderChangesRequest) error {
	var f fields
	f.between("limit", int64(r.GetLimit()), 0, maxPage, "changes (0 means all)")
	return f.result()
}

// leaderChangesOf another node that leads. One of a former version remembers none.
func leaderChangesOf(p *peer, ctx context.Context, r *v1.ListLeaderChangesRequest) (*v1.ListLeaderChangesResponse, error) {
	out, err := p.ListLeaderChanges(ctx, r)
	if reason, _, _ := rpcerr.ReasonOf(err); reason == rpcerr.UnknownMethod {
		return &v1.ListLeaderChangesResponse{}, nil
	}
	return out, err
}

var causeAnswers = map[cluster.ElectionCause]v1.LeaderChangeCause{
	cluster.HandedOver: v1.LeaderChangeCause_LEADER_CHANGE_CAUSE_HANDED_OVER, cluster.LeaderLost: v1.LeaderChangeCause_LEADER_CHANGE_CAUSE_LOST,
}

// listLeaderChanges on the node that leads: it was there when the last one happened.
func (s *server) listLeaderChanges(ctx context.Context, r *v1.ListLeaderChangesRequest) (*v1.ListLeaderChangesResponse, error) {
	out, c := &v1.ListLeaderChangesResponse{}, access.From(ctx)
	for _, change := range s.node.LeaderChanges() {
		if r.GetLimit() > 0 && len(out.Changes) == int(r.GetLimit()) {
			break
		}
		answer := &v1.LeaderChange{
			Term: change.Term, Index: change.Index, AtMs: change.AtMs, FormerIndex: change.FormerIndex, FormerMs: change.FormerMs,
			LeaderId: change.LeaderID, FormerId: change.FormerID, Claims: int64(change.Claims), Kept: int64(change.Claims - change.Lost), EntriesMs: change.Entries,
			Cause: causeAnswers[change.Cause],
		}
		for _, late := range change.Late {
			if c.SeesAll() || c.Owns(late.User) && c.CoversSchedule(s.FindSchedule(late.Schedule)) {
				answer.Late = append(answer.Late, &v1.LateFire{Schedule: late.Schedule, FireMs: late.FireMs, AtMs: late.AtMs, Job: uint64(late.Job)})
			}
		}
		out.Changes = append(out.Changes, answer)
	}
	return out, nil
}
