package transport

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// A vote is written to disk, which can take longer than any election timeout that suits fast disks.
// So a candidate restarts its timer while it waits for the voters that promised their vote, and a
// node that is busy with one election neither starts nor supports another. Like Raft's timers, this
// decides only when elections start.

const (
	// voteAttempts is how often a running voter is asked, each time for transportTimeout.
	voteAttempts = 6
	// resultWait is how long after storing its vote a node waits to hear from the winner.
	resultWait = 250 * time.Millisecond
)

// ballot is this node's part in the current election.
type ballot struct {
	mu       sync.Mutex
	promised map[raft.ServerID]uint64 // the term of each voter's latest granted pre-vote
	open     map[*voteRequest]bool    // requests that await their response
	refused  uint64                   // the last term in which a voter refused
	storing  int                      // goroutines that wait for this node's own vote
	stored   time.Time
}

type voteRequest struct {
	voter raft.ServerID
	term  uint64
	// direct means that there was no pre-vote, as in a transfer or an early election.
	direct bool
}

func (b *ballot) update(change func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.open == nil {
		b.open, b.promised = map[*voteRequest]bool{}, map[raft.ServerID]uint64{}
	}
	change()
}

// awaits reports whether the election should wait for this response. The caller holds mu.
func (b *ballot) awaits(r *raft.Raft, v *voteRequest) bool {
	return r != nil && r.State() == raft.Candidate && r.CurrentTerm() == v.term &&
		(b.promised[v.voter] == v.term || v.direct && b.refused != v.term)
}

// Voting reports whether this node takes part in an election that is still being decided.
func (t *Transport) Voting() (voting bool) {
	b, r := &t.ballot, t.raft.Load()
	b.update(func() {
		voting = b.storing > 0 || r != nil && time.Since(b.stored) < min(resultWait, r.ReloadableConfig().HeartbeatTimeout/2)
		for v := range b.open {
			voting = voting || b.awaits(r, v)
		}
	})
	return voting
}

// RequestPreVote implements raft.WithPreVote.
func (t *Transport) RequestPreVote(id raft.ServerID, target raft.ServerAddress, request *raft.RequestPreVoteRequest, answer *raft.RequestPreVoteResponse) error {
	at, err := t.where(id, target)
	if err != nil || t.Voting() {
		return err
	}
	if err := t.heardOf(id, at, pastHangUps(func() error { return t.NetworkTransport.RequestPreVote(id, at, request, answer) })); err != nil {
		return err
	}
	t.askFormerLeader(raft.Server{ID: id, Address: target})
	if answer.Granted = answer.Granted && t.CountPreVote(id); answer.Granted {
		t.ballot.update(func() { t.ballot.promised[id] = request.Term })
	}
	return nil
}

// RequestVote implements raft.Transport.
func (t *Transport) RequestVote(id raft.ServerID, target raft.ServerAddress, request *raft.RequestVoteRequest, answer *raft.RequestVoteResponse) error {
	at, err := t.where(id, target)
	if err != nil {
		return err
	}
	b, v, done := &t.ballot, &voteRequest{voter: id, term: request.Term, direct: request.LeadershipTransfer}, make(chan struct{})
	b.update(func() { b.open[v] = true })
	defer b.update(func() { delete(b.open, v) })
	defer close(done)
	go t.extendElection(v, done)
	for range voteAttempts {
		began := time.Now()
		err = pastHangUps(func() error { return t.NetworkTransport.RequestVote(id, at, request, answer) })
		if err == nil || time.Since(began) < transportTimeout || !t.Voting() { // Raft's decoder hides the type of a timeout.
			break
		}
		if _, silent := t.describe(raft.Server{ID: id, Address: target}); silent != nil {
			break
		}
	}
	if t.heardOf(id, at, err) != nil {
		return err
	}
	if answer.Granted = t.CountVote() && answer.Granted; !answer.Granted {
		b.update(func() { b.refused = max(b.refused, v.term) })
	}
	return nil
}

// CountVote waits until this candidate's vote for itself is durable, and reports whether Raft may
// count the vote of another node.
func (t *Transport) CountVote() bool { return t.storeVote()() == nil && t.mayLead() }

// storeVote returns a function that waits until this node's vote is durable, and must be called once.
func (t *Transport) storeVote() (wait func() error) {
	b := &t.ballot
	b.update(func() { b.storing++ })
	return func() error {
		defer b.update(func() { b.storing, b.stored = b.storing-1, time.Now() })
		return t.log.SyncVote()
	}
}

// grantVote responds once the vote is durable. Other requests continue meanwhile, so a node whose
// vote wasn't needed learns of the winner at once.
func (t *Transport) grantVote(rpc raft.RPC, granted *raft.RequestVoteResponse) {
	wait := t.storeVote()
	t.receiving.Go(func() {
		err := wait()
		granted.Granted = err == nil
		rpc.Respond(granted, err)
	})
}

// extendElection keeps the election timer from expiring while a response is worth waiting for.
func (t *Transport) extendElection(v *voteRequest, done <-chan struct{}) {
	for r := t.raft.Load(); r != nil; {
		select {
		case <-done:
			return
		case <-time.After(r.ReloadableConfig().ElectionTimeout / 4):
		}
		t.ballot.update(func() {
			if t.ballot.awaits(r, v) {
				restartElectionTimer(r)
			}
		})
	}
}

// restartElectionTimer uses the only way that Raft offers: a candidate restarts its timer if the
// election timeout has changed, and checks that when the heartbeat timeout falls. A nanosecond is
// enough, and keeps the configuration valid.
func restartElectionTimer(r *raft.Raft) {
	c := r.ReloadableConfig()
	c.ElectionTimeout++
	c.HeartbeatTimeout++
	_ = r.ReloadConfig(c)
	c.HeartbeatTimeout--
	_ = r.ReloadConfig(c)
}
