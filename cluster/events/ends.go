package events

import (
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// MaxAwaitedJobs bounds the jobs of all EndWatches of a node, which take about 60 bytes each.
const MaxAwaitedJobs = 1_000_000

// EndWatch signals that one of several jobs may have finished. It ignores their other changes, such
// as output, so it needs no pacing.
type EndWatch struct {
	feed  *Feed
	jobs  []uint64
	links []endLink // one for each job
	ended chan struct{}
}

// endLink is an element of the list of a job's watches.
type endLink struct {
	previous, next *endLink
	ended          chan<- struct{}
}

// WatchEnds watches jobs until Stop is called. Read their states after it returns. It returns false if
// there are too many watches.
func (f *Feed) WatchEnds(jobs []uint64) (*EndWatch, bool) {
	w := &EndWatch{feed: f, jobs: jobs, links: make([]endLink, len(jobs)), ended: make(chan struct{}, 1)}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.awaited+len(jobs) > MaxAwaitedJobs || !f.countWatch() {
		return nil, false
	}
	f.awaited += len(jobs)
	for i, job := range jobs {
		link := &w.links[i]
		if link.ended, link.next = w.ended, f.ends[job]; link.next != nil {
			link.next.previous = link
		}
		f.ends[job] = link
	}
	return w, true
}

// Ended delivers the signals. Several can arrive as one.
func (w *EndWatch) Ended() <-chan struct{} { return w.ended }

// Stop must be called once.
func (w *EndWatch) Stop() {
	f := w.feed
	f.mu.Lock()
	defer f.mu.Unlock()
	f.watches.Add(-1)
	f.awaited -= len(w.jobs)
	for i, job := range w.jobs {
		link := &w.links[i]
		if link.next != nil {
			link.next.previous = link.previous
		}
		switch {
		case link.previous != nil:
			link.previous.next = link.next
		case link.next != nil:
			f.ends[job] = link.next
		default:
			delete(f.ends, job)
		}
	}
}

// signal wakes a list, which can be empty. The caller holds Feed.mu.
func (l *endLink) signal() {
	for ; l != nil; l = l.next {
		poke(l.ended)
	}
}

// EndsJob reports whether an event leaves its job finished.
func EndsJob(e fsm.Event) bool { return e.State >= logv1.State_STATE_SUCCEEDED }
