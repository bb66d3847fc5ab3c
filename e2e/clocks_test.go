package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// clocks are the files from which nodes take how wrong their wall clocks are.
type clocks struct {
	dir string
	mu  sync.Mutex // a restart and the strobe can set the same clock
}

// apart is how far the nodes' wall clocks are from each other.
const apart = 3 * time.Second

func newClocks(dir string) *clocks { return &clocks{dir: dir} }

func (c *clocks) file(node int) string { return filepath.Join(c.dir, fmt.Sprintf("clock%d", node)) }

// env gives the node its file, which says at first that every second node is ahead.
func (c *clocks) env(node int) []string {
	if err := c.set(node, time.Duration(node%2)*apart); err != nil {
		panic(err)
	}
	return []string{"FAIRLANE_CLOCK_FILE=" + c.file(node)}
}

// set writes whole files only: a node never reads half of one.
func (c *clocks) set(node int, offset time.Duration) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	temporary := c.file(node) + ".new"
	if err := os.WriteFile(temporary, fmt.Appendf(nil, "%d 1\n", offset.Milliseconds()), 0o600); err != nil {
		return err
	}
	return os.Rename(temporary, c.file(node))
}

// strobe makes one clock after the other jump by 3 s, forth or back, until all work is done.
func (c *clocks) strobe(ctx context.Context, rng *rand.Rand, done *atomic.Bool) error {
	for !done.Load() {
		if err := sleep(ctx, 200*time.Millisecond); err != nil {
			return err
		}
		if err := c.set(rng.IntN(3), time.Duration(rng.IntN(2))*apart); err != nil {
			return err
		}
	}
	return nil
}

// sharedClock is one wall clock for all nodes of a cluster. A test prepares schedules that are due
// in an hour and then moves the clock, so that it need not guess how long preparing takes.
type sharedClock struct{ *clocks }

func (c sharedClock) env() string { return "FAIRLANE_CLOCK_FILE=" + c.file(0) }

// jumpTo moves the clock to a time, and returns how far it is then ahead of this process.
func (c sharedClock) jumpTo(t *testing.T, to time.Time) time.Duration {
	t.Helper()
	ahead := time.Until(to)
	if err := c.set(0, ahead); err != nil {
		t.Fatal(err)
	}
	return ahead
}
