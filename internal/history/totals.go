package history

import (
	"cmp"
	"slices"
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm"
)

// MaxLabels is the number of queues that have totals of their own.
const MaxLabels = 100

// BoundsMs are the inclusive upper bounds of the buckets of Durations.
var BoundsMs = [...]int64{10, 100, 500, 1000, 5000, 15_000, 60_000, 300_000, 900_000, hourMs, 4 * hourMs}

// Durations is a histogram. Its last bucket has no upper bound.
type Durations struct {
	Buckets [len(BoundsMs) + 1]uint64
	SumMs   int64
}

func (d *Durations) add(ms int64) {
	at := 0
	for at < len(BoundsMs) && BoundsMs[at] < ms {
		at++
	}
	d.Buckets[at]++
	d.SumMs += ms
}

// Totals only increase, as counters in Prometheus must.
type Totals struct {
	Counts[uint64]
	Wait, Run Durations
}

func (t *Totals) add(move *fsm.Transition) {
	t.count(move)
	switch {
	case startsAttempt(move):
		t.Wait.add(move.SpanMs)
	case endsAttempt(move):
		t.Run.add(move.SpanMs)
	}
}

// labelled counts each transition once: for its queue if that has a label, or else for the others.
type labelled struct {
	byQueue map[string]*Totals
	others  Totals
	scraped bool
	// last belongs to the previous transition, which is usually in the same queue.
	last      *Totals
	lastQueue string
}

func (l *labelled) of(queue string) *Totals {
	if l.last == nil || l.lastQueue != queue {
		l.last, l.lastQueue = l.find(queue), queue
	}
	return l.last
}

func (l *labelled) find(queue string) *Totals {
	own := l.byQueue[queue]
	if own == nil {
		if len(l.byQueue) >= MaxLabels {
			return &l.others
		}
		own = &Totals{}
		l.byQueue[strings.Clone(queue)] = own
	}
	return own
}

// Load is how busy a queue is, in any unit.
type Load struct {
	Queue string
	Load  int64
}

// Busiest returns the MaxLabels queues with the highest load. It reorders the list.
func Busiest(queues []Load) []Load {
	slices.SortFunc(queues, func(a, b Load) int { return cmp.Or(cmp.Compare(b.Load, a.Load), strings.Compare(a.Queue, b.Queue)) })
	return queues[:min(len(queues), MaxLabels)]
}

// Relabel gives the labels to the busiest of all queues, and returns their totals and those of the
// others. A queue loses its label only to one that is more than twice as busy, so that series do
// not come and go. A queue's totals start at 0 when it gets its label.
func (s *Store) Relabel(queues []Load) (byQueue map[string]Totals, others Totals) {
	s.mu.Lock()
	defer s.mu.Unlock()
	queues = slices.Clone(queues)
	for i, q := range queues {
		if s.totals.byQueue[q.Queue] != nil {
			queues[i].Load = 2*q.Load + 1
		}
	}
	kept := make(map[string]*Totals, MaxLabels)
	byQueue = make(map[string]Totals, MaxLabels)
	for _, q := range Busiest(queues) {
		kept[q.Queue] = cmp.Or(s.totals.byQueue[q.Queue], &Totals{})
		byQueue[q.Queue] = *kept[q.Queue]
	}
	s.totals.byQueue, s.totals.scraped, s.totals.last = kept, true, nil
	return byQueue, s.totals.others
}
