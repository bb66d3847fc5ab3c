package transport

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// commitDelay is how long a leader waits for another entry, which would tell a follower what is
	// committed, before it sends a request only for that. The follower's state lags by that much.
	commitDelay = 10 * time.Millisecond
	// outputDelay replaces it for entries that have only output, if nobody reads output at the follower.
	outputDelay = 100 * time.Millisecond
	// CommitRepeat is Raft's CommitTimeout: how often a leader repeats the commit index, in case a request
	// was lost. Each repetition costs as much as a log entry without its fsync.
	CommitRepeat = 500 * time.Millisecond
)

// commits tells followers that their last entries are committed. A follower learns that from the next
// request of its leader, but if no entry follows, Raft sends one only every CommitTimeout.
//
// It can't commit an entry that another leader replaced. A request names the last entry that the
// follower stored, by index and term. It is sent only if this node led in the request's term after
// the entry was committed. From then on every leader has that entry, so the request stays true
// however late it arrives, and a follower that has another entry there refuses it.
type commits struct {
	// committed returns the commit index, and whether this node leads in a term. It reads the index
	// first, because a later leader may commit another entry.
	committed func(term uint64) (index uint64, leads bool)
	// send may lower the request's commit index to what the follower may know by now.
	send func(raft.ServerID, raft.ServerAddress, *raft.AppendEntriesRequest)

	mu        sync.Mutex
	followers map[raft.ServerID]*follower
	timer     *time.Timer // of review; nil before the first
	due       time.Time   // of the timer; zero: it may be set to any time
	// awaited is the last entry that readers of output should get immediately.
	awaited uint64
	// The entries after outputFrom, up to outputTo, have only output.
	outputFrom, outputTo uint64
}

// follower is the end of another node's log, as far as this leader knows it.
type follower struct {
	at raft.ServerAddress
	// last names the last entry that the follower stored, and has no new ones. Its LeaderCommitIndex
	// is what the follower was told.
	last       raft.AppendEntriesRequest
	stored     time.Time
	sending    bool
	hasReaders bool
}

// OutputCommitted reports a committed entry that added output to jobs, or finished one. only: it has only output.
// last: no entry follows immediately.
func (t *Transport) OutputCommitted(index uint64, only, last bool) {
	t.commits.output(index, only, last)
}

func (c *commits) output(index uint64, only, last bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if last {
		c.awaited = index
	}
	if only {
		if index != c.outputTo+1 {
			c.outputFrom = index - 1
		}
		c.outputTo, c.due = index, time.Time{} // Postponing the timer saves a wake-up.
	}
	c.review()
}

// markReaders tells the leader whether this node has readers of output. The flag has a meaning for Raft
// only in a rejection, so older leaders ignore it.
func (t *Transport) markReaders(success *raft.AppendEntriesResponse) {
	success.NoRetryBackoff = t.hasReaders != nil && t.hasReaders()
}

// answered notes a request that a follower agreed to.
func (c *commits) answered(id raft.ServerID, at raft.ServerAddress, r *raft.AppendEntriesRequest, hasReaders bool) {
	index, term := r.PrevLogEntry, r.PrevLogTerm
	if n := len(r.Entries); n > 0 {
		index, term = r.Entries[n-1].Index, r.Entries[n-1].Term
	}
	if index == 0 {
		return // a heartbeat says nothing of the log
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	f := c.followers[id]
	if f == nil || f.last.Term < r.Term {
		f = &follower{}
		c.followers[id] = f
	}
	if r.Term < f.last.Term {
		return
	}
	if index > f.last.PrevLogEntry {
		f.at, f.stored = at, time.Now()
		told := f.last.LeaderCommitIndex
		f.last = *r
		f.last.Entries, f.last.PrevLogEntry, f.last.PrevLogTerm, f.last.LeaderCommitIndex = nil, index, term, told
	}
	f.last.LeaderCommitIndex = max(f.last.LeaderCommitIndex, r.LeaderCommitIndex)
	f.hasReaders = hasReaders
	c.review()
}

// delay returns how long after it stored its last entry a follower is told. The caller holds mu.
func (c *commits) delay(f *follower) time.Duration {
	told, stored := f.last.LeaderCommitIndex, f.last.PrevLogEntry
	switch {
	case f.hasReaders && told < c.awaited && c.awaited <= stored:
		return 0
	case !f.hasReaders && told >= c.outputFrom && stored <= c.outputTo:
		return outputDelay
	}
	return commitDelay
}

// review tells the followers that have waited long enough, and sets the timer for the others. The caller holds mu.
func (c *commits) review() {
	next := time.Duration(0)
	for id, f := range c.followers {
		if f.last.LeaderCommitIndex >= f.last.PrevLogEntry || f.sending {
			continue
		}
		wait := c.delay(f) - time.Since(f.stored)
		if wait <= 0 {
			index, leads := c.committed(f.last.Term)
			if !leads {
				delete(c.followers, id)
				continue
			}
			if index = min(index, f.last.PrevLogEntry); index > f.last.LeaderCommitIndex {
				f.sending = true
				request := f.last
				request.LeaderCommitIndex = index
				go c.tell(id, f.at, f, &request)
				continue
			}
			wait = commitDelay // a majority is slower than this follower
		}
		if next == 0 || wait < next {
			next = wait
		}
	}
	if next > 0 {
		c.reviewIn(next)
	}
}

// reviewIn sets the timer, unless it fires earlier anyway: each change can wake a thread. The caller holds mu.
func (c *commits) reviewIn(d time.Duration) {
	due := time.Now().Add(d)
	if !c.due.IsZero() && c.due.Before(due) {
		return
	}
	if c.due = due; c.timer != nil {
		c.timer.Reset(d)
		return
	}
	c.timer = time.AfterFunc(d, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.due = time.Time{}
		c.review()
	})
}

// tell a follower what is committed. If the request is lost, it counts as told: Raft repeats it.
func (c *commits) tell(id raft.ServerID, at raft.ServerAddress, f *follower, request *raft.AppendEntriesRequest) {
	wanted := request.LeaderCommitIndex
	c.send(id, at, request)
	if request.LeaderCommitIndex < wanted {
		time.Sleep(commitDelay) // This node's disk is behind.
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	f.sending = false
	f.last.LeaderCommitIndex = max(f.last.LeaderCommitIndex, request.LeaderCommitIndex)
	c.review()
}
