package ports

import (
	"runtime"
	"testing"
)

// The kernel holds the locks, so two calls compete as two processes would.
func TestNoPortIsGivenTwice(t *testing.T) {
	seen := make(map[int]bool)
	for i := range 300 {
		port, release, err := Reserve(100)
		if err != nil || seen[port] || seen[port+100] {
			t.Fatalf("ports %d and %d, given before: %v and %v, error: %v", port, port+100, seen[port], seen[port+100], err)
		}
		seen[port], seen[port+100] = true, true
		t.Cleanup(release)
		if i%100 == 0 {
			runtime.GC()
		}
	}
}
