package rpc

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/beat"
)

// A cold start begins when a queue needs a worker that it does not have. A job's wait does not tell
// when that was: the job may have waited for a pause, a limit or busy workers. So each node watches
// its own state. A node that restarts counts from its own start.

const watchColdStartsEvery = time.Second

// shortage is a period in which a queue has demand, and no worker can run its oldest job.
type shortage struct {
	sinceMs  int64
	oldest   fsm.JobID
	draining bool // a worker that served the job is still finishing others
}

type knownShortages struct {
	sync.Mutex
	byQueue map[string]shortage
}

// watchColdStarts notes when shortages begin and end, until ctx ends.
func (s *server) watchColdStarts(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-beat.After(watchColdStartsEvery):
			s.withinColdStart()
		}
	}
}

// withinColdStart updates the shortages, and returns the queues that have a cold start and no
// shortage that has outlasted it.
func (s *server) withinColdStart() map[string]bool {
	k := &s.shortages
	k.Lock()
	defer k.Unlock()
	var pools []fsm.Pool
	s.node.View(func(m *fsm.Machine) { pools = m.Pools() })
	now := s.node.Now()
	k.byQueue = s.findShortages(pools, k.byQueue, now)
	within := make(map[string]bool, len(pools))
	for _, pool := range pools {
		short, found := k.byQueue[pool.Queue]
		within[pool.Queue] = !found || now-short.sinceMs < pool.ColdStartMs
	}
	return within
}

// findShortages returns the current shortages. Those that continue keep their start from previous.
func (s *server) findShortages(pools []fsm.Pool, previous map[string]shortage, nowMs int64) map[string]shortage {
	if !slices.ContainsFunc(pools, func(p fsm.Pool) bool { return p.Oldest != 0 }) {
		return nil
	}
	demands, insight := s.demands(), s.node.Insight()
	reasons, found := insight.Reasons(), map[string]shortage{}
	for _, pool := range pools {
		if pool.Oldest == 0 || demands[pool.Queue] == 0 {
			continue
		}
		why := reasons.Of(pool.Oldest)
		if why == nil || why.Lane != nil {
			continue
		}
		draining := slices.ContainsFunc(why.Constraints, func(c fsm.Constraint) bool { return c.Kind == fsm.BoundWorkerDraining })
		if draining && demands[pool.Queue] <= pool.LiveClaims {
			continue // another worker could start nothing
		}
		short := shortage{sinceMs: nowMs, oldest: pool.Oldest, draining: draining}
		if before, continues := previous[pool.Queue]; continues {
			// Some autoscalers replace a worker only once it has exited. A worker may also have come
			// and gone since the last look.
			exited, served := before.draining && !draining, insight.JobWithoutPayload(before.oldest).GetStartedMs() >= before.sinceMs
			if !exited && !served {
				short.sinceMs = min(before.sinceMs, nowMs)
			}
		}
		found[pool.Queue] = short
	}
	return found
}
