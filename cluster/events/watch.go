package events

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
)

// WatchKind says what a watch looks at. Each kind has a budget of messages, shared by its watches.
type WatchKind uint8

// The kinds of watches.
const (
	WatchEvents WatchKind = iota
	WatchJobs
	WatchQueues

	watchKinds = iota
)

// budgets are the messages per second that a node makes for all watches of a kind together.
var budgets = [watchKinds]int64{WatchEvents: 20_000, WatchJobs: 20_000, WatchQueues: 3_000}

// leastGap below which a watch does not wait at all.
const leastGap = time.Millisecond

// Topic of a watch: one job, one queue, or, when both are empty, everything.
type Topic struct {
	Job   fsm.JobID
	Queue string
	// Prefix narrows everything to the events whose queue, schedule or worker has it, or that have none.
	Prefix string
	// Owner names the team or API key whose share of the budget the watch uses.
	Owner string
}

// Watch signals that something changed in its topic. It is used by one goroutine, which reads what changed from the feed: a signal
// carries nothing, and several changes may come as one.
type Watch struct {
	feed    *Feed
	name    Topic
	topic   *topic
	kind    WatchKind
	share   *atomic.Int64 // watches of its owner and kind
	at      int           // in topic.watches; guarded by Feed.mu
	changed chan struct{}
	// soonest is when the pace of the watch allows its next message.
	soonest time.Time
}

// MaxWatches returns how many watches can be open at the same time.
func (f *Feed) MaxWatches() int64 { return f.config.MaxWatches }

// Watch a topic from now on. What happened before is to be read after this returns. Stop must be called. False: there are too many watches.
func (f *Feed) Watch(name Topic, kind WatchKind) (*Watch, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.countWatch() {
		return nil, false
	}
	w := &Watch{feed: f, name: name, kind: kind, share: f.kinds[kind].add(name.Owner, 1), changed: make(chan struct{}, 1)}
	switch {
	case name.Job != 0:
		w.topic = topicOf(f.jobs, name.Job, "")
	case name.Queue != "":
		w.topic = topicOf(f.queues, name.Queue, name.Queue)
	case name.Prefix != "":
		w.topic = topicOf(f.prefixes, name.Prefix, "")
	default:
		w.topic = f.all
	}
	w.topic.add(w)
	return w, true
}

// countWatch counts a new watch, unless there are too many. The caller holds mu.
func (f *Feed) countWatch() bool {
	if f.watches.Load() >= f.config.MaxWatches {
		return false
	}
	if f.watches.Load() == 0 { // the dispatcher slept: nobody waits for what happened meanwhile
		f.seen, f.dispatched = f.ring.tail()
		_, f.restores = f.ring.now()
	}
	f.watches.Add(1)
	return true
}

func topicOf[K comparable](topics map[K]*topic, key K, queue string) *topic {
	if topics[key] == nil {
		topics[key] = &topic{queue: queue}
	}
	return topics[key]
}

// Stop the watch; once.
func (w *Watch) Stop() {
	f := w.feed
	f.mu.Lock()
	defer f.mu.Unlock()
	f.watches.Add(-1)
	f.kinds[w.kind].add(w.name.Owner, -1)
	if !w.topic.remove(w) {
		return
	}
	switch {
	case w.name.Job != 0:
		delete(f.jobs, w.name.Job)
	case w.name.Queue != "":
		delete(f.queues, w.name.Queue)
	case w.name.Prefix != "":
		delete(f.prefixes, w.name.Prefix)
	}
}

// WatchSession pokes news, which needs room for one, each time that a heartbeat of the worker's session would bring news
// (fsm.Outcome.News), until stop is called.
func (f *Feed) WatchSession(session fsm.SessionID, news chan<- struct{}) (stop func()) {
	w := &f.workers
	w.Lock()
	defer w.Unlock()
	w.bySession[session] = append(w.bySession[session], news)
	return func() {
		w.Lock()
		defer w.Unlock()
		left := slices.DeleteFunc(w.bySession[session], func(one chan<- struct{}) bool { return one == news })
		if w.bySession[session] = left; len(left) == 0 {
			delete(w.bySession, session)
		}
	}
}

// gap between two messages of one watch: the budget of its kind, shared by all of them.
func (w *Watch) gap() time.Duration {
	gap := time.Duration(w.feed.kinds[w.kind].rivals(w.share)) * time.Second / time.Duration(budgets[w.kind])
	if gap < leastGap {
		return 0
	}
	return gap
}

// spread a gap by a quarter in both directions, so that watches which were signalled together do not send together for ever.
func spread(gap time.Duration) time.Duration {
	if gap == 0 {
		return 0
	}
	return gap*3/4 + rand.N(gap/2)
}

// Wait until something changed and the pace allows another message, at least least after the former. tick ends it too, with
// changed = false. Errors: Config.Closed and that of ctx.
func (w *Watch) Wait(ctx context.Context, least time.Duration, tick <-chan time.Time) (changed bool, err error) {
	select {
	case <-w.changed:
	case <-tick:
		return false, nil
	case <-ctx.Done():
		return false, ctx.Err()
	case <-w.feed.config.Closing:
		return false, w.feed.config.Closed
	}
	now := time.Now()
	if pause := w.soonest.Sub(now); pause > 0 {
		timer := time.NewTimer(pause)
		defer timer.Stop()
		select {
		case <-timer.C:
			now = now.Add(pause)
		case <-tick:
			poke(w.changed)
			return false, nil
		case <-ctx.Done():
			return false, ctx.Err()
		case <-w.feed.config.Closing:
			return false, w.feed.config.Closed
		}
		select {
		case <-w.changed: // what is read now holds that too
		default:
		}
	}
	if gap := max(spread(w.gap()), least); gap > 0 {
		w.soonest = now.Add(gap)
	}
	return true, nil
}

// Idle gives the position up to which nothing more happened in the topic than what was read after the last Wait. False when a
// signal waits.
func (w *Watch) Idle() (Position, bool) {
	f := w.feed
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.dispatched, len(w.changed) == 0
}

// Read events after a position for which match holds, at most most, and the position to read on from. match runs under a lock and must be
// quick. The error is a *ResetError.
func (f *Feed) Read(after Position, most int, match func(*Event) bool) (events []Event, to Position, err error) {
	return f.ring.read(after, most, match)
}

// Newest position of the events of this node, and how often a snapshot replaced its state: then more changed than the events say.
func (f *Feed) Newest() (end Position, restores uint64) { return f.ring.now() }

// Oldest is the position after which every event is kept here.
func (f *Feed) Oldest() Position { return f.ring.oldest() }

// QueueView is a queue at one position.
type QueueView struct {
	fsm.QueueStatus
	At Position
	// Version rises when more changed than how long the oldest job waits.
	Version uint64
	// Gone: there is no such queue.
	Gone bool
}

// Queue gives the watched queue as it is now. All watches of it share the view, which is made once for each log index. It
// must not be changed.
func (w *Watch) Queue() *QueueView { return w.feed.queueView(w.topic) }

func (f *Feed) queueView(t *topic) *QueueView {
	t.viewing.Lock()
	defer t.viewing.Unlock()
	if t.view != nil && t.view.At.Index == f.config.StateIndex() {
		return t.view
	}
	fresh := &QueueView{}
	f.config.ReadState(func(m *fsm.Machine, at Position) {
		var known bool
		fresh.QueueStatus, known = m.QueueStatus(t.queue)
		fresh.At, fresh.Gone = at, !known
	})
	if old := t.view; old != nil {
		fresh.Version = old.Version
		if !fresh.equal(old) {
			fresh.Version++
		}
	} else {
		fresh.Version = 1
	}
	t.view = fresh
	return fresh
}

// changed looks at a watched queue.
func (f *Feed) changed(t *topic) bool {
	t.viewing.Lock()
	var former uint64
	if t.view != nil {
		former = t.view.Version
	}
	t.viewing.Unlock()
	return f.queueView(t).Version != former
}

// equal but for how long the oldest job waits.
func (v *QueueView) equal(o *QueueView) bool {
	return v.Gone == o.Gone && v.Users == o.Users && v.LiveClaims == o.LiveClaims && v.Retrying == o.Retrying && v.HasWork == o.HasWork &&
		proto.Equal(v.QueueStatus.Queue, o.QueueStatus.Queue)
}
