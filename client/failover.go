package fairlane

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/fairlane-scheduler/fairlane/internal/endpoint"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// A leader that freezes or loses power does not close its connections. So while a request or stream
// is slow, the client keeps one long poll open at a follower, the witness, which responds as soon
// as there is a new leader. With each response, the client also checks any other node at which an
// attempt is slow. The Python and TypeScript SDKs do the same.
const (
	// slowAfter is how long an attempt is pending before the watch starts. No election is that fast.
	slowAfter = 250 * time.Millisecond
	// witnessWait is the length of one long poll, and witnessLimit the time for the response.
	witnessWait  = 30 * time.Second
	witnessLimit = time.Second
	// The pause after a round without a usable witness, as in an older cluster, doubles up to
	// maxWitnessPause.
	minWitnessPause = time.Second
	maxWitnessPause = time.Minute
)

var errFailover = errors.New("fairlane: the cluster has a new leader")

// tracked is a pending attempt or an open stream.
type tracked struct {
	target *node
	began  time.Time
	abort  func()
}

// failover is the state of the watch. nodes.mu guards it.
type failover struct {
	pending map[*tracked]struct{}
	active  bool   // a timer is set, or watch runs
	term    uint64 // of the last response; 0: there was none
	// pause is the last backoff, which outlasts a watch. Only the running watch uses it, without the lock.
	pause time.Duration
}

// track calls abort after a failover away from target, unless untrack was called. abort must not block.
func (n *nodes) track(target *node, abort func()) *tracked {
	f := &tracked{target: target, began: time.Now(), abort: abort}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.failover.pending[f] = struct{}{}
	if f.began.Sub(target.abandoned) < slowAfter && target != n.list[n.current] && target != n.list[n.near] {
		abort() // it was picked just before the failover
	}
	if !n.failover.active && len(n.list) > 1 {
		n.failover.active = true
		time.AfterFunc(slowAfter, n.watch)
	}
	return f
}

func (n *nodes) untrack(f *tracked) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.failover.pending, f)
}

// isSlow reports whether the watch is needed now. If not, it arranges for the next check.
func (n *nodes) isSlow() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	// Access through a socket comes from its permissions, which do not apply at other nodes.
	local := slices.ContainsFunc(n.list, func(one *node) bool { return endpoint.IsSocket(one.url) })
	if len(n.failover.pending) == 0 || local || n.alive.Err() != nil {
		n.failover.active = false
		return false
	}
	left := slowAfter
	for f := range n.failover.pending {
		if left = min(left, slowAfter-time.Since(f.began)); left <= 0 {
			return true
		}
	}
	time.AfterFunc(left, n.watch)
	return false
}

// watch polls a witness for as long as an attempt is slow. At most one runs at a time.
func (n *nodes) watch() {
	var witness *node
	var wait time.Duration
	for misses := 0; n.isSlow(); {
		if wait == 0 { // the first request to a witness does not wait, so a frozen one is skipped soon
			witness = n.nextWitness(witness)
		}
		if n.poll(witness, wait) {
			if wait > 0 {
				misses, n.failover.pause = 0, 0
			}
			wait = witnessWait
			continue
		}
		wait = 0
		misses++
		if misses >= n.given {
			misses, n.failover.pause = 0, min(max(2*n.failover.pause, minWitnessPause), maxWitnessPause)
			sleep(n.alive, jitter(n.failover.pause))
		}
	}
}

// nextWitness returns the endpoint after previous. The first is random, to spread the clients, but
// preferably not the one that gets the calls. A learnt address is never a witness: it may belong to
// another cluster by now.
func (n *nodes) nextWitness(previous *node) *node {
	n.mu.Lock()
	defer n.mu.Unlock()
	i := slices.Index(n.list, previous)
	if i < 0 {
		i = n.current + rand.N(max(n.given-1, 1))
	}
	return n.list[(i+1)%n.given]
}

// poll makes one request and acts on the response. It reports whether to keep the witness.
func (n *nodes) poll(witness *node, wait time.Duration) bool {
	ctx, cancel := context.WithTimeout(n.alive, wait+witnessLimit)
	defer cancel()
	n.mu.Lock()
	term, began := n.failover.term, time.Now()
	n.mu.Unlock()
	res, err := witness.WaitLeader(ctx, &fairlanev1.WaitLeaderRequest{Term: term, WaitMs: wait.Milliseconds()})
	if err != nil {
		return false
	}
	lasted, leader := time.Since(began) >= wait/2, leaderURL(res.GetLeaderUrl(), witness)
	leave := res.GetFailover() || res.GetLeaderUrl() != "" && slices.ContainsFunc(n.suspects(witness, leader), n.isUseless)
	n.mu.Lock()
	defer n.mu.Unlock()
	// A lower term comes from a node that lags, unless it lasts: then the cluster was replaced.
	if res.GetTerm() > term || wait > 0 && lasted {
		n.failover.term = res.GetTerm()
	}
	if leave {
		n.failOver(witness, leader)
	}
	isolated := wait > 0 && res.GetLeaderUrl() == ""
	return !res.GetIsLeader() && (lasted && !isolated || res.GetTerm() > term)
}

// suspects returns the nodes with a slow attempt, other than the two that are known to work.
func (n *nodes) suspects(witness *node, leader string) (found []*node) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for f := range n.failover.pending {
		if one := f.target; one != witness && one.url != leader && time.Since(f.began) >= slowAfter && !slices.Contains(found, one) {
			found = append(found, one)
		}
	}
	return found
}

// isUseless reports whether a node does not respond, or knows no leader. The cluster cannot report
// that about a machine that is no longer a member.
func (n *nodes) isUseless(one *node) bool {
	ctx, cancel := context.WithTimeout(n.alive, witnessLimit)
	defer cancel()
	res, err := one.WaitLeader(ctx, &fairlanev1.WaitLeaderRequest{})
	if err != nil {
		return errors.Is(ctx.Err(), context.DeadlineExceeded)
	}
	return res.GetTerm() == 0
}

// failOver moves everything to the two nodes that are known to work. It does not need to know the
// previous leader, whose endpoint may differ from the address that it advertised. n.mu is held.
func (n *nodes) failOver(witness *node, leader string) {
	works := func(one *node) bool { return one == witness || one.url == leader }
	at := slices.Index(n.list, witness)
	if !works(n.list[n.near]) {
		n.near = at
	}
	// A learnt leader gets calls only after passedOn has verified it.
	if i := slices.IndexFunc(n.list[:n.given], func(one *node) bool { return one.url == leader }); i >= 0 {
		n.current = i
	} else if n.list[n.current].url != leader {
		n.current = at
	}
	for _, one := range n.list {
		if !works(one) {
			one.abandoned = time.Now()
		}
	}
	for f := range n.failover.pending {
		if !works(f.target) {
			f.abort()
		}
	}
}
