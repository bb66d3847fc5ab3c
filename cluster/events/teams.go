package events

import (
	"sync/atomic"

	"github.com/fairlane-scheduler/fairlane/fsm"
)

// One team's watches neither slow down another's, nor wake up for another's events.

// watchers counts the watches of one kind. Feed.mu guards byOwner.
type watchers struct {
	all, owners atomic.Int64
	byOwner     map[string]*atomic.Int64
}

// add changes the number of an owner's watches, and returns its counter.
func (w *watchers) add(owner string, n int64) *atomic.Int64 {
	if w.byOwner == nil {
		w.byOwner = make(map[string]*atomic.Int64)
	}
	own := w.byOwner[owner]
	if own == nil {
		own = new(atomic.Int64)
		w.byOwner[owner] = own
	}
	if own.Add(n) == 0 {
		delete(w.byOwner, owner)
	}
	w.all.Add(n)
	w.owners.Store(int64(len(w.byOwner)))
	return own
}

// rivals is the number by which a watch divides the budget: an owner gets its watches' share of it,
// or an equal share if that is more. Together they therefore get at most twice the budget.
func (w *watchers) rivals(own *atomic.Int64) int64 {
	return min(w.all.Load(), own.Load()*w.owners.Load())
}

// touchPrefixes signals the watches of every prefix of a name, or of all prefixes for the empty name.
// The caller holds Feed.mu.
func (f *Feed) touchPrefixes(name string) {
	if name == "" {
		for _, t := range f.prefixes {
			t.touch(f.round)
		}
	}
	for n := range min(len(name), fsm.MaxPrefixBytes) {
		if t := f.prefixes[name[:n+1]]; t != nil {
			t.touch(f.round)
		}
	}
}
