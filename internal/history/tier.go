package history

import (
	"cmp"
	"slices"
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm"
)

const (
	// maxRows is the number of queues that a finished step keeps.
	maxRows = 200
	// maxTallies is the number of queues that the open step counts, besides the previous step's.
	maxTallies = 2000
)

// tier is the history at one resolution.
type tier struct {
	stepMs, keepMs int64
	steps          []step // finished, oldest first; a step without transitions is omitted

	// The open step.
	atMs       int64
	cluster    tally
	queues     map[string]*tally // nil if there is no open step
	last       *tally            // of the previous transition, which is usually in the same queue
	overflowed bool
}

// step is what happened from atMs to the next step.
type step struct {
	atMs    int64
	cluster row
	rows    []row // sorted by queue
	partial bool  // a queue without a row may have had transitions
}

func (s *step) find(queue string) *row {
	at, found := slices.BinarySearchFunc(s.rows, queue, func(r row, name string) int { return strings.Compare(r.queue, name) })
	if !found {
		return nil
	}
	return &s.rows[at]
}

func (t *tier) add(move *fsm.Transition, cluster *fsm.Backlog) {
	if t.queues == nil || move.AtMs >= t.atMs+t.stepMs {
		t.open(move.AtMs - move.AtMs%t.stepMs)
	}
	t.cluster.add(move, cluster)
	if t.last == nil || t.last.queue != move.Queue {
		t.last = t.tallyOf(move.Queue)
	}
	if t.last != nil {
		t.last.add(move, &move.Backlog)
	}
}

// tallyOf returns nil if there is no space for the queue. The previous step's queues always have
// space, so that a burst in many small queues does not displace the busy ones.
func (t *tier) tallyOf(queue string) *tally {
	if known := t.queues[queue]; known != nil {
		return known
	}
	if len(t.queues) >= maxTallies && (len(t.steps) == 0 || t.steps[len(t.steps)-1].find(queue) == nil) {
		t.overflowed = true
		return nil
	}
	fresh := &tally{}
	fresh.queue = strings.Clone(queue) // the original can be part of a large log entry
	t.queues[fresh.queue] = fresh
	return fresh
}

// open finishes the open step, drops those that have expired, and starts another.
func (t *tier) open(atMs int64) {
	if t.queues != nil {
		t.steps = append(t.steps, t.summary(maxRows))
	}
	t.steps = slices.DeleteFunc(t.steps, func(s step) bool { return s.atMs < atMs-t.keepMs })
	t.atMs, t.cluster, t.queues, t.last, t.overflowed = atMs, tally{}, make(map[string]*tally), nil, false
}

// summary returns the open step with its most active queues.
func (t *tier) summary(limit int) step {
	active := make([]*tally, 0, len(t.queues))
	for _, one := range t.queues {
		active = append(active, one)
	}
	out := step{atMs: t.atMs, cluster: t.cluster.summary(), partial: t.overflowed || len(active) > limit}
	if len(active) > limit {
		slices.SortFunc(active, func(a, b *tally) int {
			return cmp.Or(cmp.Compare(b.Activity(), a.Activity()), strings.Compare(a.queue, b.queue))
		})
		active = active[:limit]
	}
	slices.SortFunc(active, func(a, b *tally) int { return strings.Compare(a.queue, b.queue) })
	out.rows = make([]row, len(active))
	for i, one := range active {
		out.rows[i] = one.summary()
	}
	return out
}

// since returns the steps that end after an instant, including the open one. Finished steps never
// change, so the result can be read without the lock.
func (t *tier) since(ms int64) []step {
	var list []step
	for _, s := range t.steps {
		if s.atMs+t.stepMs > ms {
			list = append(list, s)
		}
	}
	if t.queues != nil && t.atMs+t.stepMs > ms {
		list = append(list, t.summary(len(t.queues)))
	}
	return list
}
