package fairlane

import (
	"log/slog"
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
	r.logger().Warn(message, "endpoints", client.nodes.named(), "waited", waited.Round(time.Second), "err", err)
}

// reached ends an outage. Its message is a warning too, so that whoever saw the others sees it.
func (r *reachability) reached() {
	if r.warned {
		r.logger().Warn("connected to the cluster", "waited", r.worker.client.clock.now().since(r.since).Round(time.Second))
	}
	r.failing, r.warned = false, false
}

func (r *reachability) logger() *slog.Logger {
	return orDefault(r.worker.unnamed).With("worker", r.worker.config.name)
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
