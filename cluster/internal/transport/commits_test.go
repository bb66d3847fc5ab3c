package transport

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// TestFollowersHearOfCommits: a follower is told of a commit once, and only if nothing else told it before.
func TestFollowersHearOfCommits(t *testing.T) {
	const term = 3
	for _, c := range []struct {
		name    string
		entries int           // that the follower stores, one every 3 ms
		slow    time.Duration // until a majority has the last one
		bounded time.Duration // from the commit until a request may say so
		lost    bool          // the leadership is, before the commit
		want    int
	}{
		{"one entry", 1, 0, 0, false, 1},
		{"many entries", 50, 0, 0, false, 1},
		{"a slow majority", 1, 500 * time.Millisecond, 0, false, 1},
		{"a slow leader", 2, 0, 500 * time.Millisecond, false, 1},
		{"another leader", 1, 0, 0, true, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var mu sync.Mutex // of what follows
				var commit uint64
				var since time.Time // of the commit
				leads := true
				var told []*raft.AppendEntriesRequest
				commits := &commits{followers: make(map[raft.ServerID]*follower)}
				commits.committed = func(of uint64) (uint64, bool) {
					mu.Lock()
					defer mu.Unlock()
					return commit, leads && of == term
				}
				commits.send = func(id raft.ServerID, at raft.ServerAddress, r *raft.AppendEntriesRequest) {
					mu.Lock()
					if time.Since(since) < c.bounded {
						r.LeaderCommitIndex--
					} else {
						told = append(told, r)
					}
					mu.Unlock()
					commits.answered(id, at, r, false)
				}
				last := uint64(0)
				for range c.entries {
					r := &raft.AppendEntriesRequest{Term: term, PrevLogEntry: last, PrevLogTerm: term, LeaderCommitIndex: last}
					last++
					r.Entries = []*raft.Log{{Index: last, Term: term}}
					commits.answered("b", "at b", r, false)
					time.Sleep(3 * time.Millisecond)
				}
				mu.Lock()
				leads = !c.lost
				mu.Unlock()
				time.Sleep(c.slow)
				synctest.Wait()
				if len(told) > 0 {
					t.Errorf("told before the commit, or while entries came: %+v", told[0])
				}
				mu.Lock()
				commit, since = last, time.Now()
				mu.Unlock()
				time.Sleep(time.Hour)
				synctest.Wait()
				if len(told) != c.want {
					t.Fatalf("told %d times, want %d", len(told), c.want)
				}
				for _, r := range told {
					if r.Term != term || r.PrevLogEntry != last || r.PrevLogTerm != term || len(r.Entries) > 0 || r.LeaderCommitIndex != last {
						t.Errorf("told: %+v", r)
					}
				}
			})
		})
	}
}

// TestReadersOfOutputHearFirst: only a follower that has readers is told of output without a delay.
func TestReadersOfOutputHearFirst(t *testing.T) {
	for name, c := range map[string]struct {
		readers, output, only, last bool
		want                        time.Duration
	}{
		"readers":                    {true, true, true, true, 0},
		"readers and other commands": {true, true, false, true, 0},
		"another entry follows":      {true, true, true, false, commitDelay},
		"readers without output":     {true, false, false, true, commitDelay},
		"no readers":                 {false, true, true, true, outputDelay},
		"no readers, other commands": {false, true, false, true, commitDelay},
	} {
		t.Run(name, func(t *testing.T) {
			inGroup(t, 3, func(g *group) {
				leader := g.leader()
				follower := g.members[(slices.Index(g.members, leader)+1)%3]
				follower.readers.Store(c.readers)
				// If writes took no time, one follower could commit an entry before it is sent to the other,
				// which would then get the entry and its commit in one request.
				for _, m := range g.members {
					if m != leader {
						m.writeTime.Store(int64(time.Millisecond))
					}
				}
				for range 3 {
					entry := leader.Apply([]byte("x"), 0)
					if err := entry.Error(); err != nil {
						g.t.Fatal(err)
					}
					committed := time.Now()
					if c.output {
						leader.wire.OutputCommitted(entry.Index(), c.only, c.last)
					}
					for synctest.Wait(); follower.CommitIndex() < entry.Index(); synctest.Wait() {
						time.Sleep(time.Millisecond)
					}
					if took := time.Since(committed); took != c.want {
						g.t.Errorf("the follower learned of the commit after %v, want %v", took, c.want)
					}
				}
			})
		})
	}
}
