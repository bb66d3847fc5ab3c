// Package diskio holds what the log and the payload files share when they write to a disk: stall
// detection and incremental write-back.
package diskio

import (
	"sync"
	"time"
)

const (
	// DefaultStall is how long one write may take unless the node is configured otherwise.
	DefaultStall = 5 * time.Second
	// stallChecks is how often a write is checked before it counts as stalled. Each check counts as
	// the same fraction of the limit, so a frozen process is not mistaken for a hanging disk.
	stallChecks = 10
)

// Watch calls stalled, on another goroutine, unless done is called before the process has run for
// limit.
func Watch(limit time.Duration, stalled func()) (done func()) {
	return WatchSteps(limit, func() uint64 { return 0 }, stalled)
}

// WatchSteps is Watch for a write of several steps. The limit starts again whenever steps changes.
func WatchSteps(limit time.Duration, steps func() uint64, stalled func()) (done func()) {
	var (
		mu     sync.Mutex
		over   bool
		checks int
		seen   = steps()
		timer  *time.Timer
	)
	mu.Lock()
	defer mu.Unlock()
	timer = time.AfterFunc(limit/stallChecks, func() {
		mu.Lock()
		defer mu.Unlock()
		if over {
			return
		}
		if now := steps(); now != seen {
			seen, checks = now, -1
		}
		if checks++; checks < stallChecks {
			timer.Reset(limit / stallChecks)
			return
		}
		stalled()
	})
	return func() {
		timer.Stop()
		mu.Lock()
		over = true
		mu.Unlock()
	}
}
