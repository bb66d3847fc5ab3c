package fairlanetest

import (
	"cmp"
	"slices"
	"strings"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// wait is a wait that a handler has begun.
type wait struct {
	*fairlanev1.NewWait
	number, order uint64
	deadline      time.Duration // on the job's clock
	suspends      bool          // the job is suspended for it
}

func (c *Checkpoints) nextOrder() uint64 {
	c.lastOrder++
	return c.lastOrder
}

// endOf reports whether a wait is over, and ranks it among those that are. c.mu is held.
func (c *Checkpoints) endOf(w *wait) (rank int, over bool) {
	switch kind, name, _ := strings.Cut(w.GetName(), ":"); kind {
	case "signal":
		rank, over = c.index[key{fairlane.CheckpointSignal, name}]
		return rank, over
	case "sleep":
		return len(c.list), w.deadline <= c.clock
	}
	return len(c.list), !slices.ContainsFunc(w.GetChildren(), func(id uint64) bool {
		i := id - firstChildID
		return i < uint64(len(c.children)) && c.outcomes[c.children[i].GetChildName()] == nil
	})
}

// poll begins waits, and orders those that are over. c.mu is held.
func (c *Checkpoints) poll(waits []*fairlanev1.NewWait) (statuses []*fairlanev1.WaitStatus) {
	var polled, ended []*wait
	ranks := map[*wait]int{}
	for _, given := range waits {
		i := slices.IndexFunc(c.waits, func(w *wait) bool { return w.GetName() == given.GetName() })
		if i < 0 {
			i = len(c.waits)
			c.waits = append(c.waits, &wait{NewWait: given, number: c.nextOrder(), deadline: c.clock + time.Duration(given.GetTimeoutMs())*time.Millisecond})
		}
		w := c.waits[i]
		polled = append(polled, w)
		if rank, over := c.endOf(w); over && w.order == 0 {
			ended, ranks[w] = append(ended, w), rank
		}
	}
	slices.SortStableFunc(ended, func(a, b *wait) int { return cmp.Compare(ranks[a], ranks[b]) })
	for _, w := range ended {
		w.order = c.nextOrder()
	}
	for _, w := range polled {
		statuses = append(statuses, &fairlanev1.WaitStatus{Number: w.number, Order: w.order, After: w.GetAfter()})
	}
	return statuses
}

// earliest returns the wait of this kind that the job is suspended for and that ends first, or nil.
func (c *Checkpoints) earliest(kind string) (first *wait) {
	for _, w := range c.waits {
		if w.suspends && strings.HasPrefix(w.GetName(), kind) && (first == nil || w.deadline < first.deadline) {
			first = w
		}
	}
	return first
}

// suspend returns the first signal among the waits and its timeout, or else the first sleep's length.
func (c *Checkpoints) suspend(numbers []uint64) (signal string, delay time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, w := range c.waits {
		w.suspends = slices.Contains(numbers, w.number)
	}
	if w := c.earliest("signal:"); w != nil {
		return strings.TrimPrefix(w.GetName(), "signal:"), time.Duration(w.GetTimeoutMs()) * time.Millisecond
	}
	if w := c.earliest("sleep:"); w != nil {
		delay = w.deadline - c.clock
	}
	return "", delay
}

// passTime ends the first sleep of a suspended job, unless the test has ended another of its waits.
// c.mu is held.
func (c *Checkpoints) passTime() {
	for _, w := range c.waits {
		if _, over := c.endOf(w); over && w.suspends {
			return
		}
	}
	if w := c.earliest("sleep:"); w != nil {
		c.clock = w.deadline
	}
}
