package transport

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// raft 1.7.3 departs from the Raft paper in what it does with some requests of other nodes. This
// file corrects the requests: those that this node sends, for followers of an older version, and
// those that it receives, from leaders of an older version.
// The comment of package raftstore lists the cases.

const (
	// voteLossLook is how often a leader looks whether the loss of a vote is committed.
	voteLossLook = 2 * time.Millisecond
	// voteLossWait is how long one request waits for it.
	voteLossWait = time.Second
)

var ErrVoteLoss = errors.New("cluster: the configuration that demotes this node is not committed yet")

// Correct a request before it is sent to node id.
func (t *Transport) Correct(id raft.ServerID, request *raft.AppendEntriesRequest) error {
	if err := t.log.SyncVote(); err != nil { // The only voter wins without counting a vote.
		return err
	}
	if err := awaitVoteLoss(t.raft.Load(), id, request); err != nil {
		return err
	}
	boundCommit(request)
	request.LeaderCommitIndex = t.log.Written(request.LeaderCommitIndex)
	return nil
}

// boundCommit lowers the leader's commit index to the last entry that the request compares (figure
// 2 of the paper, AppendEntries, rule 5). raft goes up to the end of the follower's log instead. The
// entries behind may differ from the leader's, and would be applied though they were never committed.
func boundCommit(r *raft.AppendEntriesRequest) {
	r.LeaderCommitIndex = min(r.LeaderCommitIndex, r.PrevLogEntry+uint64(len(r.Entries)))
}

// awaitVoteLoss returns once the other voters have committed the configurations among entries that
// take the vote of node id. If the leader were lost earlier, this node could have the longest log:
// it would refuse its vote to all others, and raft does not let it stand for election itself.
func awaitVoteLoss(leader *raft.Raft, id raft.ServerID, request *raft.AppendEntriesRequest) error {
	for _, e := range request.Entries {
		if leader == nil || e.Type != raft.LogConfiguration || hasVote(raft.DecodeConfiguration(e.Data), id) {
			continue
		}
		for end := time.Now().Add(voteLossWait); leader.CommitIndex() < e.Index; time.Sleep(voteLossLook) {
			// A later configuration may have given the vote back: then the commit can need this node. In one
			// term no configuration follows before the commit. raft sends the entry a moment before its own
			// configuration changes, so that one proves nothing of an entry of this term.
			if e.Term < request.Term && hasVote(leader.GetConfiguration().Configuration(), id) {
				break
			}
			if leader.State() != raft.Leader || time.Now().After(end) {
				return ErrVoteLoss // raft tries again as long as it leads.
			}
		}
	}
	return nil
}

func hasVote(c raft.Configuration, id raft.ServerID) bool {
	return slices.ContainsFunc(c.Servers, func(s raft.Server) bool { return s.ID == id && s.Suffrage == raft.Voter })
}

// Consumer gives raft the requests of other nodes, corrected.
func (t *Transport) Consumer() <-chan raft.RPC {
	t.consume.Do(func() { t.receiving.Go(t.receive) })
	return t.received
}

// receive corrects requests until the transport closes. It passes them on one at a time, which costs
// nothing: raft answers one before it takes the next. So no snapshot is installed between the
// correction of a request and its answer.
func (t *Transport) receive() {
	now := make(chan struct{})
	close(now)
	for {
		if len(t.later) > 0 {
			rpc := t.later[0]
			t.later = slices.Delete(t.later, 0, 1)
			t.handle(rpc)
			continue
		}
		var again <-chan struct{}
		if t.replayNext() || len(t.later) > 0 {
			again = now
		}
		select {
		case <-again:
		case rpc := <-t.requests:
			t.later = append(t.later, rpc)
		case of := <-t.early.start:
			t.startElection(of)
		case <-t.closing:
			return
		}
	}
}

func (t *Transport) handle(rpc raft.RPC) {
	if err := t.checkSender(rpc.Command); err != nil {
		rpc.Respond(nil, err)
		return
	}
	var reachesEnd bool
	var commit uint64
	switch request := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		reachesEnd = t.discarded.reachesEnd(request)
		boundCommit(request)
		commit = request.LeaderCommitIndex
		t.limitCommit(request)
		if applied, now := t.progress(); request.Term >= now {
			if err := t.log.TrimCovered(request, applied); err != nil {
				rpc.Respond(nil, err)
				t.fatal(err)
				return
			}
		}
	case *raft.InstallSnapshotRequest:
		if applied, _ := t.progress(); t.log.Holds(request.LastLogIndex, request.LastLogTerm, applied) {
			t.skipSnapshot(rpc, request)
			return
		}
	case *raft.RequestPreVoteRequest:
		log := logEnd{request.LastLogTerm, request.LastLogIndex}
		if !t.mayVoteFor(raft.ServerID(request.ID), request.Term, log) || t.Voting() {
			_, term := t.progress()
			rpc.Respond(&raft.RequestPreVoteResponse{Term: term}, nil)
			return
		}
		t.forgetLostLeader()
		t.admitCandidate(&request.RPCHeader, log)
	case *raft.RequestVoteRequest:
		log := logEnd{request.LastLogTerm, request.LastLogIndex}
		if !t.mayVoteFor(raft.ServerID(request.ID), request.Term, log) || t.isOutdated(request.Term, log) {
			_, term := t.progress()
			rpc.Respond(&raft.RequestVoteResponse{Term: term}, nil)
			return
		}
		t.forgetLostLeader()
		t.nameCandidate(&request.RPCHeader)
		t.admitCandidate(&request.RPCHeader, log)
	case *raft.TimeoutNowRequest:
		if err := t.checkTransfer(request); err != nil {
			rpc.Respond(nil, err)
			return
		}
	}
	if r, ok := t.ask(rpc.Command, rpc.Reader); ok {
		if answer, _ := r.Response.(*raft.AppendEntriesResponse); answer != nil && answer.Success {
			t.markReaders(answer)
			t.replay.accepted(rpc.Command.(*raft.AppendEntriesRequest), commit)
			if reachesEnd {
				t.discarded.caughtUp()
			}
		}
		if answer, _ := r.Response.(*raft.RequestVoteResponse); answer != nil && answer.Granted {
			t.grantVote(rpc, answer)
			return
		}
		rpc.RespChan <- r // It has room for one.
	}
}

// ask raft to handle a request. ok is false when the transport is closed. A slow disk or a large snapshot can
// keep raft busy for long. Meanwhile the transport answers the heartbeats of the leader that sent the request,
// so that it stays the leader. Other requests wait.
func (t *Transport) ask(command any, data io.Reader) (r raft.RPCResponse, ok bool) {
	response := make(chan raft.RPCResponse, 1)
	select {
	case t.received <- raft.RPC{Command: command, Reader: data, RespChan: response}:
	case <-t.closing:
		return r, false
	}
	for {
		select {
		case r = <-response:
			return r, true
		case other := <-t.requests:
			if !t.answerHeartbeat(other, command) {
				t.later = append(t.later, other)
			}
		case <-t.closing:
			return r, false
		}
	}
}

// answerHeartbeat answers a heartbeat if it comes from the leader whose request keeps raft busy, in the same term.
// It is safe: raft handles one request at a time, so this node can't have voted in a later term.
func (t *Transport) answerHeartbeat(rpc raft.RPC, busy any) bool {
	request, ok := rpc.Command.(*raft.AppendEntriesRequest)
	if !ok || !isHeartbeat(request) {
		return false
	}
	var leader []byte
	var term uint64
	switch busy := busy.(type) {
	case *raft.AppendEntriesRequest:
		leader, term = busy.ID, busy.Term
	case *raft.InstallSnapshotRequest:
		leader, term = busy.ID, busy.Term
	default:
		return false
	}
	if _, now := t.progress(); request.Term != term || now != term || !bytes.Equal(request.ID, leader) {
		return false
	}
	t.replay.heard = time.Now()
	rpc.Respond(&raft.AppendEntriesResponse{RPCHeader: raft.RPCHeader{ProtocolVersion: request.ProtocolVersion}, Term: term, Success: true}, nil)
	return true
}

// progress of raft: the index up to which the log is applied, and the term; zero while raft starts.
func (t *Transport) progress() (applied, term uint64) {
	if r := t.raft.Load(); r != nil {
		return r.AppliedIndex(), r.CurrentTerm()
	}
	return 0, 0
}

// skipSnapshot answers a request to install a snapshot of which this node has everything: it came
// late, or twice. raft would go back to that state and delete the entries behind it, which the leader
// may count as stored here. The paper keeps them (figure 13, rule 6). What remains is a heartbeat.
func (t *Transport) skipSnapshot(rpc raft.RPC, request *raft.InstallSnapshotRequest) {
	r, ok := t.ask(&raft.AppendEntriesRequest{RPCHeader: request.RPCHeader, Term: request.Term, Leader: request.Leader}, nil)
	if !ok {
		return
	}
	if heard, ok := r.Response.(*raft.AppendEntriesResponse); ok {
		r.Response = &raft.InstallSnapshotResponse{RPCHeader: heard.RPCHeader, Term: heard.Term, Success: heard.Success}
	}
	go func() { // The sender hears the answer after its last byte was read.
		_, _ = io.Copy(io.Discard, rpc.Reader) // If this fails, so does the answer.
		rpc.RespChan <- r
	}()
}
