// Package history keeps what happened to jobs in the last hour and day, for charts, alerts and
// metrics. Each node builds its own from the log entries that it applies, by the entries' times, so
// a node that replays or catches up on the log fills in its history too. It is not part of the
// replicated state, and it has no timer: an idle cluster spends nothing on it.
//
// Its memory is bounded. Each step keeps the whole cluster and its maxRows most active queues; for
// the other queues, that step is unknown.
package history

import (
	"math"
	"slices"
	"sync"

	"github.com/fairlane-scheduler/fairlane/fsm"
)

// Range selects a period and its resolution.
type Range int

// The ranges that are kept.
const (
	Hour Range = iota
	Day
)

const (
	hourMs = 3_600_000
	// maxSpans and maxLeaderChanges are kept, the newest.
	maxSpans         = 64
	maxLeaderChanges = 256
)

// span is a period that this node has observed without a break.
type span struct{ fromMs, toMs int64 }

// Store is one node's history. It is safe for concurrent use. Times are Unix milliseconds.
type Store struct {
	startedMs int64 // when the process started; older entries are a replay

	mu            sync.Mutex
	lastMs        int64  // of the newest entry; 0 if there was none
	spans         []span // never empty; the last one is open
	tiers         [2]tier
	backlog       fsm.Backlog // of the cluster
	leaderChanges []int64
	totals        labelled
}

// New returns the history of a node that starts now, with an empty state.
func New(nowMs int64) *Store {
	s := &Store{startedMs: nowMs, totals: labelled{byQueue: make(map[string]*Totals)}}
	s.startOver(nowMs)
	return s
}

func (s *Store) startOver(nowMs int64) {
	s.tiers = [2]tier{Hour: {stepMs: 15_000, keepMs: hourMs}, Day: {stepMs: 300_000, keepMs: 24 * hourMs}}
	s.spans, s.leaderChanges = []span{{nowMs, math.MaxInt64}}, nil
}

// Observe counts a transition. Pass it to fsm.Machine.Observe.
func (s *Store) Observe(t fsm.Transition) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.advance(t.AtMs)
	s.backlog.Add(t.Change, 1)
	for i := range s.tiers {
		s.tiers[i].add(&t, &s.backlog)
	}
	// Prometheus has already seen what is replayed. A scrape also ends the replay, in case this
	// node's clock is ahead of the leader's.
	if t.AtMs >= s.startedMs || s.totals.scraped {
		s.totals.of(t.Queue).add(&t)
	}
}

// Applied notes the time of an entry after it is applied.
func (s *Store) Applied(atMs int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.advance(atMs)
}

// LeaderChanged notes a new leader's first entry before it is applied.
func (s *Store) LeaderChanged(atMs int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	atMs = max(atMs, s.lastMs)
	if s.lastMs < s.startedMs { // the whole cluster may have been down
		s.interrupt(min(atMs, s.startedMs))
	}
	s.leaderChanges = appendBounded(s.leaderChanges, atMs, maxLeaderChanges)
}

// Restored notes that a snapshot replaced the state. What led to it is unknown.
func (s *Store) Restored(nowMs int64, backlog fsm.Backlog) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.interrupt(nowMs)
	s.backlog = backlog
}

// interrupt ends the open span at the newest entry, and opens another.
func (s *Store) interrupt(resumeMs int64) {
	s.spans[len(s.spans)-1].toMs = s.lastMs
	s.spans = appendBounded(s.spans, span{max(resumeMs, s.lastMs), math.MaxInt64}, maxSpans)
}

func (s *Store) advance(atMs int64) {
	if atMs < s.lastMs { // an operator set the clock back
		s.startOver(atMs)
	}
	s.lastMs = atMs
	open := &s.spans[len(s.spans)-1]
	open.fromMs = min(open.fromMs, atMs)
}

// covered returns how much of a period was observed.
func (s *Store) covered(fromMs, toMs int64) (ms int64) {
	for _, known := range s.spans {
		ms += max(0, min(toMs, known.toMs)-max(fromMs, known.fromMs))
	}
	return ms
}

func appendBounded[T any](list []T, item T, limit int) []T {
	if len(list) == limit {
		list = slices.Delete(list, 0, 1)
	}
	return append(list, item)
}
