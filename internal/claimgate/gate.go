// Package claimgate lets "fairlane work" keep a registered worker from claiming jobs, without adding
// to the SDK's public API.
package claimgate

import (
	"context"
	"sync"
)

// Gate decides whether a worker claims jobs. The zero value is closed, and a nil Gate is always open.
// It is safe for concurrent use.
type Gate struct {
	mu      sync.Mutex
	open    bool
	changed chan struct{}
}

// Set opens or closes the gate. A claim that is already on its way can still bring a job.
func (g *Gate) Set(open bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.open != open && g.changed != nil {
		close(g.changed)
		g.changed = nil
	}
	g.open = open
}

// State reports whether the gate is open. The channel is closed when that changes.
func (g *Gate) State() (open bool, changed <-chan struct{}) {
	if g == nil {
		return true, nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.changed == nil {
		g.changed = make(chan struct{})
	}
	return g.open, g.changed
}

// IsOpen is State without the channel.
func (g *Gate) IsOpen() bool {
	open, _ := g.State()
	return open
}

type key struct{}

// With returns a context for the Run method of a worker that obeys g.
func With(ctx context.Context, g *Gate) context.Context { return context.WithValue(ctx, key{}, g) }

// From returns the gate that was passed to With, or nil.
func From(ctx context.Context) *Gate {
	g, _ := ctx.Value(key{}).(*Gate)
	return g
}
