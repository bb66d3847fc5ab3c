package pace

import (
	"context"
	"runtime"
	"sync"
	"time"
)

const (
	// turnsPerProcessor is more than one, so that a read that waits for the disk leaves no processor idle.
	turnsPerProcessor = 2
	// yieldEvery is how long successive turns keep a processor while other goroutines wait for it.
	yieldEvery = time.Millisecond
)

// Turns keeps a crowd of responses from starving the rest of the process.
//
// Go runs goroutines in the order in which they became runnable. If one event wakes 5,000 readers,
// every step of a commit waits until all of them have encoded their response. With turns, the crowd
// waits here instead of in the scheduler's queue. Unlike a Pacer, Turns never leaves a processor idle.
//
// The zero value is ready, and is safe for concurrent use.
type Turns struct {
	mu sync.Mutex
	// slots holds, for each free slot, when it last yielded the processor.
	slots chan time.Time
	lines map[Line]*line
}

// Line names those who wait in order of arrival. Lines alternate, however long they are.
type Line struct {
	Caller string
	// Urgent responses do not wait behind their caller's reads.
	Urgent bool
}

type line struct {
	front   chan struct{} // limits those that hold or wait for a slot
	members int
}

// Take waits for a turn, and runs read in it. read must not wait for the network or take another turn.
// What the goroutine does next counts as part of the turn until it blocks, because its successor runs
// on the same processor. If ctx ends first, Take returns the error of ctx and does not run read.
func (t *Turns) Take(ctx context.Context, name Line, read func()) error {
	l := t.join(name)
	defer t.leave(name, l)
	select {
	case l.front <- struct{}{}:
		defer func() { <-l.front }()
	case <-ctx.Done():
		return ctx.Err()
	}
	yielded := <-t.slots // soon, because each line has only a few ahead
	defer func() { t.slots <- yielded }()
	if time.Since(yielded) > yieldEvery {
		runtime.Gosched() // with the slot, so that the crowd blocks and everything else runs
		yielded = time.Now()
	}
	read()
	return nil
}

// Len returns the number of calls of Take that have not returned.
func (t *Turns) Len() (n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, l := range t.lines {
		n += l.members
	}
	return n
}

func (t *Turns) join(name Line) *line {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.slots == nil {
		t.slots, t.lines = make(chan time.Time, turnsPerProcessor*runtime.GOMAXPROCS(0)), make(map[Line]*line)
		for range cap(t.slots) {
			t.slots <- time.Time{}
		}
	}
	l := t.lines[name]
	if l == nil {
		l = &line{front: make(chan struct{}, cap(t.slots))}
		t.lines[name] = l
	}
	l.members++
	return l
}

func (t *Turns) leave(name Line, l *line) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if l.members--; l.members == 0 {
		delete(t.lines, name)
	}
}
