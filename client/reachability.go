package fairlane

import (
	"sync"
	"sync/atomic"
	"time"
)

// The Python and TypeScript SDKs use the same times.
const (
	// registerPatience and heartbeatPatience are how long these requests fail before the first
	// warning. A failover takes less.
	registerPatience  = 2 * time.Second
	heartbeatPatience = 5 * time.Second
	warnEvery         = 30 * time.Second
	// probeAfter is how long claims or the stream fail before a heartbeat is sent early.
	probeAfter = 2 * time.Second
)

// reachability warns while a worker cannot reach the cluster. Only registrations and heartbeats
// report to it, because only they get a prompt response. They never run concurrently.
type reachability struct {
	worker  *Worker
	failing bool
	warned  bool
	since   instant       // of the first failure
	next    time.Duration // from since to the next warning
}

// failed records a failed attempt, and logs the message if a warning is due.
func (r *reachability) failed(message string, patience time.Duration, err error) {
	client := r.worker.client
	now := client.clock.now()
	if !r.failing {
		r.failing, r.since, r.next = true, now, patience
	}
	waited := now.since(r.since)
	if waited < r.next {
		return
	}
	r.warned, r.next = true, waited+warnEvery
	r.worker.config.logger.Warn(message, "endpoints", client.nodes.named(), "waited", waited.Round(time.Second), "err", err)
}

// reached ends an outage. Its message is a warning too, so that whoever saw the others sees it.
func (r *reachability) reached() {
	if r.warned {
		r.worker.config.logger.Warn("connected to the cluster", "waited", r.worker.client.clock.now().since(r.since).Round(time.Second))
	}
	r.failing, r.warned = false, false
}

// prober returns a function for the failed attempts of one claim or stream. If they persist, it
// requests a heartbeat, which an idle worker would otherwise send only an interval later.
func (l *workerSession) prober() func(*Error) {
	var since instant
	failing := false
	return func(*Error) {
		now := l.client.clock.now()
		if !failing {
			failing, since = true, now
		} else if now.since(since) >= probeAfter {
			since = now
			poke(l.news)
		}
	}
}

// outages warns while a client's requests and streams cannot reach the cluster, because they wait
// for as long as their context lasts. Safe for concurrent use.
type outages struct {
	workers atomic.Int32 // that are running; they have warnings of their own
	warned  atomic.Bool  // about an outage that has not ended

	mu       sync.Mutex
	warnedAt instant
}

// failing is the series of failed attempts of one request or stream.
type failing struct {
	began bool
	since instant
}

// failed records a failed attempt, and logs a warning if one is due.
func (c *Client) failed(series *failing, e *Error) {
	if e.isOverload() {
		*series = failing{}
		return
	}
	now, o := c.clock.now(), &c.outages
	if !series.began {
		*series = failing{began: true, since: now}
	}
	patience := heartbeatPatience
	if !c.nodes.met.Load() {
		patience = registerPatience
	}
	waited := now.since(series.since)
	if waited < patience || o.workers.Load() > 0 || c.alive.Err() != nil {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.warned.Swap(true) && now.since(o.warnedAt) < warnEvery {
		return
	}
	o.warnedAt = now
	c.logger.Warn("cannot reach the cluster; retrying", "endpoints", c.nodes.named(), "waited", waited.Round(time.Second), "err", e)
}

// reached records a response of the cluster, which ends an outage.
func (c *Client) reached() {
	c.nodes.met.Store(true)
	if c.outages.warned.Load() && c.outages.warned.Swap(false) {
		c.logger.Warn("connected to the cluster")
	}
}
