package transport

import (
	"cmp"
	"errors"
	"strconv"
	"time"

	"github.com/hashicorp/raft"
)

// Raft 1.7.3 refuses its vote to a candidate that its own configuration doesn't list as a voter,
// however old that configuration is. A voter that missed a membership change then refuses the new
// member, which in turn refuses the voter's shorter log, and a majority never elects a leader.
//
// So the membership check is waived for a candidate whose log is newer than this node's.
//
// This is safe because Raft's proof doesn't use the check. A server handles requests without
// consulting its configuration (Ongaro's thesis, section 4.1), and a candidate counts only the voters
// of its own. Everything that the proof does use is still decided by the library: the term, one
// persisted vote per term, and the log comparison.
//
// A removed or demoted node gains nothing. If it has the entry that took its vote, it doesn't stand.
// If it lacks that entry, its log is older than that of every node that has it committed, so those
// refuse as before, without raising their term. They overlap with every majority that it could
// ask, so it fails the pre-vote. And a node that hears from a leader still refuses any candidate.

// logEnd is the last entry of a log, or of its snapshot.
type logEnd struct{ Term, Index uint64 }

// compare orders logs as voters do.
func (a logEnd) compare(b logEnd) int {
	return cmp.Or(cmp.Compare(a.Term, b.Term), cmp.Compare(a.Index, b.Index))
}

// logEndOf returns what Raft compares with a candidate's log. Only Stats exposes the terms.
func logEndOf(r *raft.Raft) logEnd {
	stats := r.Stats()
	read := func(prefix string) (end logEnd) {
		end.Term, _ = strconv.ParseUint(stats[prefix+"_term"], 10, 64)
		end.Index, _ = strconv.ParseUint(stats[prefix+"_index"], 10, 64)
		return end
	}
	log, snapshot := read("last_log"), read("last_snapshot")
	if log.Index >= snapshot.Index {
		return log
	}
	return snapshot
}

// admitCandidate lets a request for a vote or pre-vote pass the membership check if the candidate's
// log is newer. Raft uses the ID in these requests for that check only, so any voter's will do.
func (t *Transport) admitCandidate(candidate *raft.RPCHeader, log logEnd) {
	r := t.raft.Load()
	if r == nil {
		return
	}
	members := r.GetConfiguration().Configuration()
	if hasVote(members, raft.ServerID(candidate.ID)) || log.compare(logEndOf(r)) <= 0 {
		return
	}
	for _, server := range members.Servers {
		if server.Suffrage == raft.Voter {
			candidate.ID = []byte(server.ID)
			return
		}
	}
}

// nameCandidate adds a candidate's ID to its address. Raft records a vote under the address, and would
// grant it again in the same term, without comparing logs, to another node that took that address.
// The current leader keeps its plain address, by which Raft exempts it from the check for a live leader.
func (t *Transport) nameCandidate(candidate *raft.RPCHeader) {
	if r := t.raft.Load(); r != nil && len(candidate.ID) > 0 && len(candidate.Addr) > 0 {
		if _, leader := r.LeaderWithID(); leader != raft.ServerID(candidate.ID) {
			candidate.Addr = []byte(withID(raft.ServerID(candidate.ID), raft.ServerAddress(candidate.Addr)))
		}
	}
}

// isOutdated reports whether a candidate in this node's term has an older log. Raft repeats a vote
// without comparing logs, but a candidate that crashed before it stored its term can stand in that
// term again, with another log.
func (t *Transport) isOutdated(term uint64, log logEnd) bool {
	r := t.raft.Load()
	return r != nil && term == r.CurrentTerm() && log.compare(logEndOf(r)) < 0
}

// forgetLostLeader lets a candidate vote again after its leader has gone. Raft remains a candidate when
// the leader of its term sends it a snapshot, or anything during a leadership transfer, but records
// that leader. Only a follower's timer clears the record, so it would refuse all votes from then on.
// A heartbeat from nobody clears it too, and changes neither the term, the vote nor the log.
func (t *Transport) forgetLostLeader() {
	r := t.raft.Load()
	if r == nil || r.State() != raft.Candidate || time.Since(r.LastContact()) < r.ReloadableConfig().HeartbeatTimeout {
		return
	}
	if _, leader := r.LeaderWithID(); leader != "" {
		t.ask(&raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}, Term: r.CurrentTerm()}, nil)
	}
}

var errStaleTransfer = errors.New("cluster: the leadership transfer is outdated: this node follows another leader")

// checkTransfer refuses a TimeoutNow that arrives after its sender was replaced. The request has no
// term, and Raft would depose the current leader.
func (t *Transport) checkTransfer(request *raft.TimeoutNowRequest) error {
	if r := t.raft.Load(); r != nil {
		if _, leader := r.LeaderWithID(); leader != "" && len(request.ID) > 0 && leader != raft.ServerID(request.ID) {
			return errStaleTransfer
		}
	}
	return nil
}
