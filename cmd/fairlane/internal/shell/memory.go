package shell

import (
	"fmt"
	"time"
)

// memoryPoll is how often the memory of a command is measured.
const memoryPoll = 100 * time.Millisecond

// MemoryError is a command that was killed because its processes exceeded Command.MemoryBytes.
type MemoryError struct{ UsedBytes, LimitBytes uint64 }

func (e *MemoryError) Error() string {
	const mebibyte = 1 << 20
	return fmt.Sprintf("the job used %d MiB, more than its declared memory of %.10g MiB, so its process was killed",
		(e.UsedBytes+mebibyte-1)/mebibyte, float64(e.LimitBytes*1000/mebibyte)/1000)
}

// watchMemory kills the tree if it uses more than limitBytes, unless that is 0. The returned function
// stops watching, and returns a *MemoryError if the tree was killed.
func watchMemory(t *tree, limitBytes uint64) (stop func() error) {
	if limitBytes == 0 {
		return func() error { return nil }
	}
	stopped, result := make(chan struct{}), make(chan error, 1)
	go func() {
		defer close(result)
		measure, tick := newMeter(t), time.NewTicker(memoryPoll)
		defer tick.Stop()
		for {
			select {
			case <-stopped:
				return
			case <-tick.C:
			}
			if used := measure(limitBytes); used > limitBytes {
				t.kill()
				result <- &MemoryError{used, limitBytes}
				return
			}
		}
	}()
	return func() error {
		close(stopped)
		return <-result
	}
}

// meter returns the memory that a tree's processes use, in bytes. It may overestimate, as long as
// the result stays within limitBytes.
type meter func(limitBytes uint64) uint64
