package cluster

import "sync"

// broadcast wakes any number of goroutines. The zero value is ready for use.
type broadcast struct {
	mu     sync.Mutex
	signal chan struct{} // nil: nobody waits
}

// next returns a channel that the next fire closes.
func (b *broadcast) next() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.signal == nil {
		b.signal = make(chan struct{})
	}
	return b.signal
}

func (b *broadcast) fire() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.signal != nil {
		close(b.signal)
		b.signal = nil
	}
}
