package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// probeEvery is the interval between the starts of a probe's enqueues.
	probeEvery = 10 * time.Millisecond
	// probeLimit ends an enqueue without a response, which limits how many are in flight.
	probeLimit = 10 * time.Second
	// steadyJobs that were due after a fault must get through before the cluster counts as recovered.
	steadyJobs = 15
	// recoveryLimit is longer than RabbitMQ's tick timeout of 60 to 75 s.
	recoveryLimit = 90 * time.Second
)

// window is a span of time, in the unit of oneStart.
type window struct{ from, to time.Duration }

func now() time.Duration { return time.Duration(time.Now().UnixNano()) }

// probe enqueues a job every probeEvery through one node, and records the acknowledgements. It
// never resends: the next enqueue is the retry. The time at which a job was due is its ID.
type probe struct {
	via  atomic.Int64 // the node
	stop func()

	mu      sync.Mutex
	acked   []oneStart // in the order of the acknowledgements
	failure error      // of the enqueue that ended last
}

// startProbe starts a probe. A serial one waits for each response before it starts the next enqueue.
func startProbe(ctx context.Context, c replicated, serial bool) *probe {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	p := &probe{stop: func() { cancel(); running.Wait() }}
	enqueue := func(due time.Duration) {
		ctx, cancel := context.WithTimeout(ctx, probeLimit)
		defer cancel()
		err := c.put(ctx, int(p.via.Load()), due)
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.failure = err; err == nil {
			p.acked = append(p.acked, oneStart{due: due, at: now()})
		}
	}
	running.Go(func() {
		tick := time.NewTicker(probeEvery)
		defer tick.Stop()
		for ; ctx.Err() == nil; <-tick.C {
			if due := now(); serial {
				enqueue(due)
			} else {
				running.Go(func() { enqueue(due) })
			}
		}
	})
	return p
}

// acks returns the acknowledged enqueues so far.
func (p *probe) acks() []oneStart {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clip(p.acked)
}

// awaitSteady is the function of that name for the probe's enqueues.
func (p *probe) awaitSteady(ctx context.Context, since time.Duration) error {
	err := awaitSteady(ctx, func() ([]oneStart, error) { return p.acks(), nil }, since)
	if err != nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		return errors.Join(err, p.failure)
	}
	return nil
}

// awaitSteady waits until steadyJobs records were due after since. One would not do, because a
// signal takes a moment to stop a process.
func awaitSteady(ctx context.Context, records func() ([]oneStart, error), since time.Duration) error {
	for limit := now() + recoveryLimit; ctx.Err() == nil; pause(ctx, 50*time.Millisecond) {
		all, err := records()
		if err != nil {
			return err
		}
		count := 0
		for _, r := range all {
			if r.due > since {
				count++
			}
		}
		if count >= steadyJobs {
			return nil
		}
		if now() > limit {
			return fmt.Errorf("only %d jobs got through in %v", count, recoveryLimit)
		}
	}
	return ctx.Err()
}

// longestGap returns the longest time between two consecutive acknowledgements that overlaps w.
func longestGap(acks []oneStart, w window) (longest time.Duration) {
	for i := 1; i < len(acks); i++ {
		if acks[i].at > w.from && acks[i-1].at < w.to {
			longest = max(longest, acks[i].at-acks[i-1].at)
		}
	}
	return longest
}

// slowestStart returns the longest time from enqueue to start of the jobs that were waiting during
// w. If a job started twice, the first start counts.
func slowestStart(starts []oneStart, w window) (slowest time.Duration) {
	seen := make(map[time.Duration]bool)
	for _, s := range starts {
		if !seen[s.due] && s.at > w.from && s.due < w.to {
			slowest = max(slowest, s.at-s.due)
		}
		seen[s.due] = true
	}
	return slowest
}

// verify fails unless the cluster has every acknowledged job, and returns their number.
func (p *probe) verify(ctx context.Context, c replicated) (int, error) {
	p.stop()
	ctx, cancel := context.WithTimeout(ctx, readyLimit)
	defer cancel()
	var mu sync.Mutex
	missing := make(map[time.Duration]bool)
	for _, ack := range p.acked {
		missing[ack.due] = true
	}
	err := c.read(ctx, func(id time.Duration) {
		mu.Lock()
		defer mu.Unlock()
		if delete(missing, id); len(missing) == 0 {
			cancel()
		}
	})
	switch {
	case len(missing) == 0:
		return len(p.acked), nil
	case err != nil:
		return 0, fmt.Errorf("reading the jobs back: %w", err)
	}
	return 0, fmt.Errorf("%d of %d acknowledged jobs are lost", len(missing), len(p.acked))
}
