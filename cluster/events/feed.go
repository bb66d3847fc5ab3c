package events

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/beat"
)

const (
	// maxWatches of one node; further ones are told to come back later.
	maxWatches = 50_000
	// maxTouched jobs whose output grew wait for the dispatcher by name; when they are more, every watch of a job is told.
	maxTouched = 65_536
	// dispatchStep is how many events the dispatcher looks at in one round.
	dispatchStep = 4096
	// dispatchRest is how much longer the dispatcher rests than it worked: it never takes more than a tenth of one processor.
	dispatchRest = 9
	// The dispatcher skips a rest below minRest, and rests for at most maxRest.
	minRest, maxRest = 100 * time.Microsecond, 250 * time.Millisecond
	// lookAgain is how often watched queues are looked at without an event: the user limits of a queue are freed in others too.
	lookAgain = time.Second
)

// Config of a feed. Zero values take the defaults.
type Config struct {
	// KeepEvents and KeepBytes bound the past events that are kept; 0: 65,536 and 64 MiB.
	KeepEvents, KeepBytes int
	// MaxWatches at the same time; 0: 50,000.
	MaxWatches int64
	// Closing ends every Watch.Wait, with the error Closed.
	Closing <-chan struct{}
	Closed  error
	// State gives the index of the last batch in the replicated state, ReadState the state with the position of the last event that it holds.
	StateIndex func() uint64
	ReadState  func(read func(*fsm.Machine, Position))
}

// Feed keeps the newest events of a node and tells watchers what changed: see the package comment.
type Feed struct {
	config Config
	ring   *ring
	poke   chan struct{} // to the dispatcher

	// watches is the number of them all; Apply pokes nobody while it is 0.
	watches atomic.Int64
	// kinds counts them by kind, for their pace.
	kinds [watchKinds]watchers

	// outputs are the jobs whose output grew since the dispatcher looked.
	outputs struct {
		sync.Mutex
		jobs map[fsm.JobID]struct{}
		all  bool
	}

	// workers are told of news of their sessions by Apply itself: it is rare, and must not wait for the dispatcher.
	workers struct {
		sync.Mutex
		bySession map[fsm.SessionID][]chan<- struct{}
	}

	mu         sync.Mutex
	all        *topic
	jobs       map[fsm.JobID]*topic
	queues     map[string]*topic
	prefixes   map[string]*topic
	ends       map[uint64]*endLink // by job
	awaited    int                 // the links in ends
	seen       uint64              // number of the first event that was not dispatched
	dispatched Position            // of the last one that was
	restores   uint64
	round      uint64
}

// New feed of a node whose state holds all events up to start.
func New(c Config, start Position) *Feed {
	c.MaxWatches = cmp.Or(c.MaxWatches, maxWatches)
	f := &Feed{
		config: c, ring: newRing(c.KeepEvents, c.KeepBytes, start), poke: make(chan struct{}, 1),
		all: &topic{}, jobs: make(map[fsm.JobID]*topic), queues: make(map[string]*topic), prefixes: make(map[string]*topic),
	}
	f.ends = make(map[uint64]*endLink)
	f.outputs.jobs = make(map[fsm.JobID]struct{})
	f.workers.bySession = make(map[fsm.SessionID][]chan<- struct{})
	return f
}

// Publish what a batch did. Called by Apply alone, after the state holds the batch.
func (f *Feed) Publish(o *fsm.Outcome) {
	f.ring.append(o)
	if len(o.News) > 0 {
		f.tellWorkers(o.News)
	}
	// A watch that is made after this look reads the ring and the state after it, and so finds what is published here.
	if f.watches.Load() == 0 {
		return
	}
	if len(o.Outputs) > 0 {
		f.outputs.Lock()
		for _, job := range o.Outputs {
			if len(f.outputs.jobs) >= maxTouched {
				f.outputs.all = true
				break
			}
			f.outputs.jobs[job] = struct{}{}
		}
		f.outputs.Unlock()
	}
	poke(f.poke)
}

// Restored says that a snapshot replaced the state.
func (f *Feed) Restored(at Position) {
	f.ring.restore(at)
	f.tellWorkers(nil)
	poke(f.poke)
}

// tellWorkers of news of their sessions; nil: all.
func (f *Feed) tellWorkers(sessions []fsm.SessionID) {
	f.workers.Lock()
	defer f.workers.Unlock()
	if sessions == nil {
		sessions = slices.Collect(maps.Keys(f.workers.bySession))
	}
	for _, session := range sessions {
		for _, news := range f.workers.bySession[session] {
			poke(news)
		}
	}
}

// Dispatch until ctx ends.
func (f *Feed) Dispatch(ctx context.Context) {
	again := time.NewTimer(beat.Until(lookAgain))
	defer again.Stop()
	var rested time.Time
	for {
		select {
		case <-f.poke:
		case <-again.C:
			again.Reset(beat.Until(lookAgain))
			f.lookAtQueues()
			continue
		case <-ctx.Done():
			return
		}
		if pause := time.Until(rested); pause > minRest {
			select {
			case <-time.After(pause):
			case <-ctx.Done():
				return
			}
		}
		began := time.Now()
		if f.dispatchRound() {
			poke(f.poke)
		}
		rested = time.Now().Add(min(dispatchRest*time.Since(began), maxRest))
	}
}

// WatchesJobs reports whether a client is waiting for a job or its output at this node.
func (f *Feed) WatchesJobs() bool { return f.kinds[WatchJobs].all.Load() > 0 }

// dispatchRound pokes the watches of what happened since the last round. more: events are left for another one.
func (f *Feed) dispatchRound() (more bool) {
	f.outputs.Lock()
	var grown map[fsm.JobID]struct{}
	if len(f.outputs.jobs) > 0 {
		grown, f.outputs.jobs = f.outputs.jobs, make(map[fsm.JobID]struct{})
	}
	everyJob := f.outputs.all
	f.outputs.all = false
	f.outputs.Unlock()

	f.mu.Lock()
	defer f.mu.Unlock()
	f.round++
	everyQueue, lastName := false, "\x00"
	next, to, lost, more := f.ring.touched(f.seen, dispatchStep, func(e *Event) {
		if t := f.jobs[e.Job]; t != nil {
			t.touch(f.round)
		}
		if EndsJob(e.Event) {
			f.ends[uint64(e.Job)].signal()
		}
		if t := f.queues[e.Queue]; t != nil && e.Queue != "" {
			t.touch(f.round)
		}
		if name := cmp.Or(e.Queue, e.Schedule, e.Worker); len(f.prefixes) > 0 && name != lastName {
			lastName = name
			f.touchPrefixes(name)
		}
		everyQueue = everyQueue || e.Kind == fsm.SettingsChanged
	})
	if _, restores := f.ring.now(); restores != f.restores {
		f.restores, lost = restores, true
	}
	if next != f.seen || lost {
		f.all.touch(f.round)
	}
	// Now and then a watch of a prefix reads past the others' events, before the ring drops them.
	if step := uint64(max(cmp.Or(f.config.KeepEvents, defaultEvents)/8, 1)); lost || next/step != f.seen/step {
		f.touchPrefixes("")
	}
	f.seen, f.dispatched = next, to
	if lost {
		for _, watches := range f.ends {
			watches.signal()
		}
	}
	if lost || everyJob {
		for _, t := range f.jobs {
			t.touch(f.round)
		}
	} else {
		for job := range grown {
			if t := f.jobs[job]; t != nil {
				t.touch(f.round)
			}
		}
	}
	if lost || everyQueue {
		for _, t := range f.queues {
			t.touch(f.round)
		}
	}
	return more
}

// lookAtQueues pokes the watches of queues that changed without an event of their own.
func (f *Feed) lookAtQueues() {
	f.mu.Lock()
	var watched []*topic
	for _, t := range f.queues {
		if t.views > 0 {
			watched = append(watched, t)
		}
	}
	f.mu.Unlock()
	for _, t := range watched {
		if !f.changed(t) {
			continue
		}
		f.mu.Lock()
		f.round++
		t.touch(f.round)
		f.mu.Unlock()
	}
}

// topic is what a watch is about. Its watches share what is made for them. Guarded by Feed.mu but for view.
type topic struct {
	queue   string
	watches []*Watch
	views   int    // watches that look at the queue
	round   uint64 // in which its watches were poked last

	viewing sync.Mutex
	view    *QueueView // guarded by viewing
}

// touch signals every watch, once in a round. The caller holds Feed.mu.
func (t *topic) touch(round uint64) {
	if t.round == round {
		return
	}
	t.round = round
	for _, w := range t.watches {
		poke(w.changed)
	}
}

func (t *topic) add(w *Watch) {
	w.at = len(t.watches)
	t.watches = append(t.watches, w)
	if w.kind == WatchQueues {
		t.views++
	}
}

func (t *topic) remove(w *Watch) (empty bool) {
	last := len(t.watches) - 1
	t.watches[w.at] = t.watches[last]
	t.watches[w.at].at = w.at
	t.watches[last] = nil
	t.watches = t.watches[:last]
	if w.kind == WatchQueues {
		t.views--
	}
	return last == 0
}

// poke a channel with room for one signal.
func poke(signal chan<- struct{}) {
	select {
	case signal <- struct{}{}:
	default:
	}
}
