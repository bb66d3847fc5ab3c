// Package headroom keeps one API key from using up a node's table of open or waiting requests.
//
// A key can take nine tenths of what the other callers have left free. So it is refused only when
// the table is nearly full and it holds at least nine times what remains. No fixed quota has to be
// chosen, and a second greedy key leaves something too.
package headroom

import (
	"sync"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Admits reports whether a holder can add size to a table. used includes what it holds already. One
// that holds nothing is always admitted: the table's own limit decides.
func Admits(held, size, used, limit int) bool {
	return held == 0 || 10*(held+size) <= 9*(limit-(used-held))
}

// Holder is an API key, or all keys with one prefix, so that a team gains nothing from having
// several. The zero value stands for the callers without a key, which are never refused.
type Holder struct{ name, prefix string }

// Of returns the holder of a key, which may be nil.
func Of(key *logv1.ApiKey) Holder {
	if prefix := key.GetPrefix(); prefix != "" {
		return Holder{prefix: prefix}
	}
	return Holder{name: key.GetName()}
}

// Counts are the entries of each holder. The zero value is empty. It is not safe for concurrent use.
type Counts[K comparable] map[K]int

// Add changes a count, and forgets it at 0.
func (c *Counts[K]) Add(key K, n int) {
	if *c == nil {
		*c = make(Counts[K])
	}
	if (*c)[key] += n; (*c)[key] == 0 {
		delete(*c, key)
	}
}

// Table counts open requests. It is safe for concurrent use.
type Table struct {
	// Name says in an error what the table counts.
	Name string
	// Limit is what the keys share. Table does not enforce it on the total.
	Limit int

	mu   sync.Mutex
	used int
	held Counts[Holder]
}

// Enter counts a request, unless its holder has too many. After true, call Leave.
func (t *Table) Enter(h Holder) bool { return t.EnterMany(h, 1) }

// EnterMany is Enter for n entries.
func (t *Table) EnterMany(h Holder, n int) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if h != (Holder{}) && !Admits(t.held[h], n, t.used, t.Limit) {
		return false
	}
	t.used += n
	t.held.Add(h, n)
	return true
}

// Leave ends a request that Enter has counted.
func (t *Table) Leave(h Holder) { t.LeaveMany(h, 1) }

// LeaveMany removes the entries that EnterMany has counted.
func (t *Table) LeaveMany(h Holder, n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.used -= n
	t.held.Add(h, -n)
}
