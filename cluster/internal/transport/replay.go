package transport

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// After a restart, a node applies its whole log since the last snapshot. Raft hands those entries to
// the state machine from its main goroutine, as soon as it knows that they are committed, and neither
// votes, appends nor transfers leadership until it is done. So a follower is told of them in steps,
// and a leader offers its place to a follower before it learns of them.

const (
	// replayStep is how many entries a follower commits at a time. A request may wait for that many
	// to be applied.
	replayStep = 2
	// replayingAbove unapplied entries, a node should leave leadership to another.
	replayingAbove = 64
	// yieldWait is how long a leader waits for the election that it asked for, and yieldPause how long
	// it then keeps any leadership, so that a follower that can't win costs only one election.
	yieldWait, yieldPause = time.Second, 10 * time.Second
	yieldPoll             = 2 * time.Millisecond
)

// replay is what a follower has yet to tell Raft. Only the goroutine that passes requests uses it.
type replay struct {
	// notice has the leader's header and term, and its commit index as far as the logs are known to match.
	notice raft.AppendEntriesRequest
	heard  time.Time // from the leader
}

// Replaying reports whether this node has many log entries to apply.
func (t *Transport) Replaying() bool {
	r := t.raft.Load()
	return r != nil && t.applied != nil && r.LastIndex() > t.applied()+replayingAbove
}

// limitCommit leaves old commits to replayNext, so that requests don't queue up behind each other.
// Once the log from before the start is applied, a request commits at least as many entries as it
// brings, so that the backlog can't keep growing.
func (t *Transport) limitCommit(request *raft.AppendEntriesRequest) {
	r := t.raft.Load()
	if r == nil {
		return
	}
	limit := r.AppliedIndex()
	if limit >= t.startedAt {
		limit += replayStep + uint64(len(request.Entries))
	}
	request.LeaderCommitIndex = min(request.LeaderCommitIndex, limit)
}

// accepted records a request that Raft accepted, and its commit index before limitCommit.
func (p *replay) accepted(request *raft.AppendEntriesRequest, commit uint64) {
	p.heard = time.Now()
	p.notice = raft.AppendEntriesRequest{RPCHeader: request.RPCHeader, Term: request.Term, LeaderCommitIndex: max(commit, p.notice.LeaderCommitIndex)}
}

// replayNext commits the next step, and returns false if there is none. Raft takes a step for a sign
// of life from the leader, so there are none while the leader is silent.
func (t *Transport) replayNext() bool {
	r := t.raft.Load()
	if r == nil || t.replay.notice.LeaderCommitIndex <= r.AppliedIndex() || r.State() != raft.Follower ||
		time.Since(t.replay.heard) >= r.ReloadableConfig().HeartbeatTimeout {
		return false
	}
	step, before := t.replay.notice, r.AppliedIndex()
	step.LeaderCommitIndex = min(step.LeaderCommitIndex, before+replayStep)
	_, ok := t.ask(&step, nil)
	return ok && r.AppliedIndex() > before
}

// yielding is a leader's last offer of its leadership.
type yielding struct {
	mu sync.Mutex
	at time.Time
}

// yieldIfReplaying is called when a follower has accepted a request, before Raft knows that. If the
// request has the first entry of the term, the follower now has this leader's whole log and can win.
// To Raft, the wait is a slow network.
func (t *Transport) yieldIfReplaying(follower raft.Server, request *raft.AppendEntriesRequest) {
	if len(request.Entries) == 0 {
		return
	}
	r, last := t.raft.Load(), request.Entries[len(request.Entries)-1]
	if last.Type != raft.LogNoop || last.Term != request.Term || !t.Replaying() || last.Index != r.LastIndex() ||
		!hasVote(r.GetConfiguration().Configuration(), follower.ID) {
		return
	}
	other, _ := t.describe(follower) // An error counts as not ready.
	t.yielding.mu.Lock()
	offer := other.Ready && t.leads(request.Term) && time.Since(t.yielding.at) > yieldPause
	if offer {
		t.yielding.at = time.Now()
	}
	offered := t.yielding.at
	t.yielding.mu.Unlock()
	if offer {
		t.logger.Warn("transferring leadership", "to", follower.ID, "reason", "this node is still applying its log")
		if t.TimeoutNow(follower.ID, follower.Address, &raft.TimeoutNowRequest{RPCHeader: request.RPCHeader}, &raft.TimeoutNowResponse{}) != nil {
			return
		}
	}
	for t.leads(request.Term) && time.Since(offered) < yieldWait {
		if !t.sleep(yieldPoll) {
			return
		}
	}
}

// AwaitYield returns once a new leader may append entries. One that is replaying must first commit
// the first entry of its term, or its log would be longer than that of the follower it yields to.
func (t *Transport) AwaitYield() {
	r := t.raft.Load()
	for term := r.CurrentTerm(); t.leads(term) && t.Replaying() && r.CommitIndex() < r.LastIndex(); {
		if !t.sleep(yieldPoll) {
			return
		}
	}
}
