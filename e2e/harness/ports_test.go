package harness

import "testing"

// Two allocators stand for two test processes.
func TestNoPortIsGivenTwice(t *testing.T) {
	var allocators [2]ports
	seen := make(map[int]bool)
	for i := range 1000 {
		port, err := allocators[i%2].free()
		if err != nil || seen[port] {
			t.Fatalf("port %d, given before: %v, error: %v", port, seen[port], err)
		}
		seen[port] = true
	}
	for i := range allocators {
		for _, lock := range allocators[i].locks {
			lock.Close()
		}
	}
}
