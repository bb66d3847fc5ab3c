package transport

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// commitDelay is how long a leader waits for another entry, which would tell a follower what is
	// committed, before it says so alone. What a follower's readers and watchers see is that much behind.
	commitDelay = 10 * time.Millisecond
	// CommitRepeat is raft's CommitTimeout: how often a leader says the same again, news or not. It
	// is for what was lost on the way. Each time costs as much as a log entry without its fsync.
	CommitRepeat = 500 * time.Millisecond
)

// commits tells followers that their last entries are committed. A follower learns it from the next
// request of its leader. If no entry follows, raft repeats it every CommitTimeout, for ever. commits
// says it once.
//
// It can't commit an entry that another leader replaced. A request names the last entry that the
// follower stored, by index and term. It goes out only if this node led in the request's term after
// the entry was committed. From then on every leader has that entry, so the request stays true
// however late it arrives, and a follower that has another entry there refuses it.
type commits struct {
	// committed gives the commit index, and whether this node leads in a term. It reads the index
	// first: what a later leader commits may be another entry.
	committed func(term uint64) (index uint64, leads bool)
	// send may lower the request's commit index to what the follower may know by now.
	send func(raft.ServerID, raft.ServerAddress, *raft.AppendEntriesRequest)

	mu        sync.Mutex
	followers map[raft.ServerID]*follower
	timer     *time.Timer // of look; nil before the first
	waits     bool        // the timer runs
}

// follower is the end of another node's log, as far as this leader knows it.
type follower struct {
	at raft.ServerAddress
	// last names the last entry that the follower stored, and has no new ones. Its LeaderCommitIndex
	// is what the follower was told.
	last    raft.AppendEntriesRequest
	stored  time.Time
	sending bool
}

// knowsAll tells whether the follower was told that its last entry is committed.
func (f *follower) knowsAll() bool { return f.last.LeaderCommitIndex >= f.last.PrevLogEntry }

// answered notes a request that a follower agreed to.
func (c *commits) answered(id raft.ServerID, at raft.ServerAddress, r *raft.AppendEntriesRequest) {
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
	if !f.knowsAll() {
		c.lookIn(commitDelay)
	}
}

// lookIn so long, unless a look is due already. The caller holds mu.
func (c *commits) lookIn(d time.Duration) {
	switch {
	case c.waits:
		return
	case c.timer == nil:
		c.timer = time.AfterFunc(d, c.look)
	default:
		c.timer.Reset(d)
	}
	c.waits = true
}

// look which followers have waited long enough, and come again while one waits.
func (c *commits) look() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waits = false
	next := time.Duration(0)
	for id, f := range c.followers {
		if f.knowsAll() || f.sending {
			continue
		}
		wait := commitDelay - time.Since(f.stored)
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
		c.lookIn(next)
	}
}

// tell a follower what is committed. If the request is lost, it counts as told: raft repeats it.
func (c *commits) tell(id raft.ServerID, at raft.ServerAddress, f *follower, request *raft.AppendEntriesRequest) {
	c.send(id, at, request)
	c.mu.Lock()
	defer c.mu.Unlock()
	f.sending = false
	f.last.LeaderCommitIndex = max(f.last.LeaderCommitIndex, request.LeaderCommitIndex)
	if !f.knowsAll() {
		c.lookIn(commitDelay)
	}
}
