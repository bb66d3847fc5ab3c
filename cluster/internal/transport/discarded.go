package transport

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
)

// Raft's elections rely on every voter having each entry that it acknowledged. A node that discarded
// an invalid last write at its start may not (Alagappan et al., "Protocol-Aware Recovery for
// Consensus-Based Storage", FAST 2018). So it supports a candidate, itself included, only if that
// log provably has every committed entry that the node may have lost:
//
//   - The log ends in a later term than the node had reached. The leader of that term had them.
//   - All other voters have reported where their logs end, and none is newer. A committed entry is
//     on at least one of them.
//   - The leader of that term, or of a later one, has run ever since, and its log is not newer. It had
//     every committed entry of those terms, and Raft never truncates one.
//
// Raft's own messages are the reports, so nodes of older versions take part: a request for a vote
// or pre-vote names the sender's last entry, and a granted pre-vote shows that the sender's log is not
// newer than this node's. Without a leader, every voter asks within an election timeout.
//
// The restriction ends when this node's own log meets one of these conditions, when it has all of a
// leader's log, or after DiscardedWait. Without that limit, a torn write and one lost voter would
// stop the cluster until an operator stepped in.

const (
	// DiscardedWait is how long a node waits for the missing reports, from the first election that it
	// holds up.
	DiscardedWait = 30 * time.Second
	// staleAfter is how long after a node's start a request from before its crash may still arrive.
	staleAfter = 2 * transportTimeout
)

// discarded is the state of that restriction. It is safe for concurrent use.
type discarded struct {
	self    raft.ServerID
	log     *raftstore.Log
	logger  hclog.Logger
	term    uint64 // no lost entry has a later one
	started time.Time

	mu       sync.Mutex
	ended    bool
	closed   bool      // the stores may be closed, so the restriction stays
	waiting  time.Time // since when; zero: no election was held up
	reported map[raft.ServerID]bool
	newest   logEnd // of the reported logs
	vouched  bool   // a former leader with all lost entries is among them
	clearing sync.WaitGroup
}

// newDiscarded returns nil if the log is complete.
func newDiscarded(self raft.ServerID, log *raftstore.Log, logger hclog.Logger) *discarded {
	term := log.DiscardedIn()
	if term == 0 {
		return nil
	}
	logger.Warn("the last write before a crash may be missing from this node's log; its vote is restricted until it has heard from the leader or all other voters")
	return &discarded{self: self, log: log, logger: logger, term: term, started: time.Now(), reported: make(map[raft.ServerID]bool)}
}

// mayVoteFor records a candidate's request for the given term, and reports whether Raft may decide it.
func (t *Transport) mayVoteFor(candidate raft.ServerID, term uint64, log logEnd) bool {
	d, r := t.discarded, t.raft.Load()
	if d == nil || r == nil {
		return d == nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if term > d.term { // An earlier request may predate the entries that its sender has as their leader.
		d.report(r, candidate, log)
	}
	return d.allows(r, log)
}

// CountPreVote records that a voter has granted this node's request for a pre-vote, and reports
// whether Raft may count it.
func (t *Transport) CountPreVote(voter raft.ServerID) bool {
	d, r := t.discarded, t.raft.Load()
	if d == nil || r == nil {
		return d == nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.report(r, voter, logEnd{})
	return d.allows(r, logEndOf(r))
}

// mayLead reports whether this node may support its own candidacy.
func (t *Transport) mayLead() bool {
	d, r := t.discarded, t.raft.Load()
	if d == nil || r == nil {
		return d == nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.allows(r, logEndOf(r))
}

// askFormerLeader finds out whether a voter's log alone proves what this node may have lost.
func (t *Transport) askFormerLeader(voter raft.Server) {
	if t.VoteRestriction() == "" {
		return
	}
	d := t.discarded
	if other, err := t.describe(voter); err == nil && other.Led >= d.term {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.report(t.raft.Load(), voter.ID, other.Log)
		d.vouched = true
	}
}

// VoteRestriction explains why this node may refuse to elect a leader. It is empty if it has no
// such reason.
func (t *Transport) VoteRestriction() string {
	d, r := t.discarded, t.raft.Load()
	if d == nil || r == nil {
		return ""
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.applies(r) {
		return ""
	}
	return fmt.Sprintf("it discarded its last log write after a crash, and waits for the leader or all other voters, "+
		"for at most %v once an election needs its vote: start the other nodes", DiscardedWait)
}

// report records a voter's log. The caller holds mu, as for allows, applies and end.
func (d *discarded) report(r *raft.Raft, voter raft.ServerID, log logEnd) {
	if hasVote(r.GetConfiguration().Configuration(), voter) {
		d.reported[voter] = true
	}
	if log.compare(d.newest) > 0 {
		d.newest = log
	}
}

// allReported reports whether only this node is missing among the reports of the voters. A node
// that has lost its configuration too can't know.
func (d *discarded) allReported(r *raft.Raft) bool {
	servers := r.GetConfiguration().Configuration().Servers
	return len(servers) > 0 && !slices.ContainsFunc(servers, func(s raft.Server) bool {
		return s.Suffrage == raft.Voter && s.ID != d.self && !d.reported[s.ID]
	})
}

// covers reports whether the reports prove that a log has every committed entry that this node lost.
func (d *discarded) covers(r *raft.Raft, log logEnd) bool {
	return (d.vouched || d.allReported(r)) && log.compare(d.newest) >= 0
}

// allows reports whether this node may help to elect a log.
func (d *discarded) allows(r *raft.Raft, log logEnd) bool {
	if !d.applies(r) || log.Term > d.term || d.covers(r, log) {
		return true
	}
	if _, leader := r.LeaderWithID(); leader == "" && d.waiting.IsZero() {
		d.waiting = time.Now()
		d.logger.Warn("not helping to elect a leader yet: a voter that has not responded may have entries that this node discarded. Start the other nodes",
			"waiting at most", DiscardedWait)
	}
	return false
}

// applies ends the restriction if it can, and reports whether it is still in force.
func (d *discarded) applies(r *raft.Raft) bool {
	if d.ended {
		return false
	}
	switch own := logEndOf(r); {
	case own.Term > d.term:
		d.end(hclog.Info, "it has the log of a later leader")
	case d.covers(r, own):
		d.end(hclog.Info, "no other voter has a newer log")
	case !d.waiting.IsZero() && time.Since(d.waiting) >= DiscardedWait:
		d.end(hclog.Warn, "the wait has timed out; if the discarded write was complete and only an absent voter has it, its entries are lost")
	}
	return !d.ended
}

func (d *discarded) end(level hclog.Level, reason string) {
	if !d.ended && !d.closed {
		// A slow write would hold up heartbeats. A crash before it only renews the restriction.
		d.clearing.Go(func() { _ = d.log.ClearDiscarded() }) // An error stops the node.
		d.ended = true
		d.logger.Log(level, "this node's vote is no longer restricted", "reason", reason)
	}
}

// reachesEnd reports whether a request, if it succeeds, leaves this node with all entries that it
// had received from that leader. Raft has one request in flight and fills it if it can. One without
// entries may instead be a notice of a commit (commits.go) that a later request has overtaken.
func (d *discarded) reachesEnd(request *raft.AppendEntriesRequest) bool {
	return d != nil && !isHeartbeat(request) && len(request.Entries) < MaxAppendEntries &&
		(len(request.Entries) > 0 || time.Since(d.started) > staleAfter)
}

func (d *discarded) caughtUp() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.end(hclog.Info, "it has caught up with the leader")
}

// close waits for a write to the stores that has begun, and prevents later ones.
func (d *discarded) close() {
	if d != nil {
		d.mu.Lock()
		d.closed = true
		d.mu.Unlock()
		d.clearing.Wait()
	}
}
