package fairlane

import (
	"context"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const (
	// maxGroupWaits is the cluster's limit on the IDs of a WaitResults request.
	maxGroupWaits = 256
	// groupFlights allows one request that waits, and one that replaces it.
	groupFlights = 2
	// resultPoll is below the keepalive interval of a stream, so the same proxy timeouts suffice.
	resultPoll = 15 * time.Second
	// unsharedFor is how long each wait has its own stream after WaitResults was rejected.
	unsharedFor = time.Minute
)

// sharedWaits lets the waits of a client share WaitResults requests. It is safe for concurrent use.
type sharedWaits struct {
	mu            sync.Mutex // also guards the groups and their waits
	groups        []*waitGroup
	unsharedUntil instant
}

// waitGroup is the waits that one request can name. It ends with its last wait.
type waitGroup struct {
	client  *Client
	number  uint64
	ctx     context.Context
	cancel  context.CancelFunc
	waits   map[*resultWait]bool
	flights int
	failure error // of the latest attempt
}

type resultWait struct {
	id      uint64
	flights int // the open requests that name it
	// done gets nil if the wait needs its own stream.
	done chan *fairlanev1.JobResult
}

// waitResult returns a finished job. Only its outcome and its sealed result are always set.
func (c *Client) waitResult(ctx context.Context, id JobID) (*JobInfo, error) {
	w := &resultWait{id: uint64(id), done: make(chan *fairlanev1.JobResult, 1)}
	g := c.joinWaits(w)
	if g == nil {
		return c.waitSealed(ctx, id)
	}
	select {
	case one := <-w.done:
		if one == nil {
			return c.waitSealed(ctx, id)
		}
		result := slices.Clone(one.GetResult()) // several waits can get it
		return &JobInfo{Id: w.id, State: one.GetState(), Result: result, Error: one.GetError(), Redacted: one.GetRedacted()}, fromBody(one.GetUnknown())
	case <-ctx.Done():
		c.waits.mu.Lock()
		defer c.waits.mu.Unlock()
		g.end(w, nil)
		return nil, gaveUp(ctx, g.failure)
	}
}

// joinWaits returns nil if the wait cannot share a request.
func (c *Client) joinWaits(w *resultWait) *waitGroup {
	s := &c.waits
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.shared == nil || w.id == 0 || c.clock.now().mono < s.unsharedUntil.mono {
		return nil
	}
	i := slices.IndexFunc(s.groups, func(g *waitGroup) bool { return len(g.waits) < maxGroupWaits })
	if i < 0 {
		g := &waitGroup{client: c, number: rand.Uint64() | 1, waits: map[*resultWait]bool{}}
		g.ctx, g.cancel = context.WithCancel(c.alive)
		i, s.groups = len(s.groups), append(s.groups, g)
	}
	g := s.groups[i]
	if g.waits[w] = true; g.flights < groupFlights {
		g.flights++
		go g.poll()
	}
	return g
}

// end removes a wait, unless it has ended. The lock is held.
func (g *waitGroup) end(w *resultWait, result *fairlanev1.JobResult) {
	if !g.waits[w] {
		return
	}
	w.done <- result
	if delete(g.waits, w); len(g.waits) == 0 {
		s := &g.client.waits
		s.groups = slices.DeleteFunc(s.groups, func(other *waitGroup) bool { return other == g })
		time.AfterFunc(streamFarewell, g.cancel) // a request that is about to return keeps its connection
	}
}

// poll sends requests while there is a wait that no other request names.
func (g *waitGroup) poll() {
	for {
		runtime.Gosched() // for the callers that one response has woken together
		waits, ids := g.nextRequest()
		if len(waits) == 0 {
			return
		}
		res, err := g.send(ids)
		g.accept(waits, res, err)
	}
}

func (g *waitGroup) nextRequest() (waits []*resultWait, ids []uint64) {
	g.client.waits.mu.Lock()
	defer g.client.waits.mu.Unlock()
	waits = slices.Collect(maps.Keys(g.waits))
	if !slices.ContainsFunc(waits, func(w *resultWait) bool { return w.flights == 0 }) {
		g.flights--
		return nil, nil
	}
	for _, w := range waits {
		w.flights++
		ids = append(ids, w.id)
	}
	slices.Sort(ids)
	return waits, slices.Compact(ids)
}

func (g *waitGroup) send(ids []uint64) (*fairlanev1.WaitResultsResponse, error) {
	ctx, cancel := context.WithCancel(g.ctx)
	defer cancel()
	// The interrupt never comes. With one, an attempt ends when its node is suspected.
	k := &call{client: g.client, limit: resultPoll + attemptLimit, harmless: true, interrupt: make(chan struct{})}
	k.failed = func(e *Error) {
		g.client.waits.mu.Lock()
		defer g.client.waits.mu.Unlock()
		if g.failure = e; e.isMismatch() || e.status == connect.CodeUnimplemented || e.status == connect.CodePermissionDenied {
			cancel() // a proxy may not know the method
		}
	}
	req := &fairlanev1.WaitResultsRequest{Ids: ids, WaitMs: resultPoll.Milliseconds(), Group: g.number}
	return do(ctx, k, (*node).WaitResults, func(bool) *fairlanev1.WaitResultsRequest { return req })
}

// accept ends the waits that have a result. After an error, each wait continues on its own stream,
// which works with an older cluster, and otherwise reports the cause.
func (g *waitGroup) accept(waits []*resultWait, res *fairlanev1.WaitResultsResponse, err error) {
	results := make(map[uint64]*fairlanev1.JobResult, len(res.GetResults()))
	for _, one := range res.GetResults() {
		results[one.GetId()] = one
	}
	s := &g.client.waits
	s.mu.Lock()
	defer s.mu.Unlock()
	if g.failure = nil; err != nil && g.ctx.Err() == nil {
		s.unsharedUntil = g.client.clock.now().add(unsharedFor)
	}
	for _, w := range waits {
		if w.flights--; err != nil || results[w.id] != nil {
			g.end(w, results[w.id])
		}
	}
}
