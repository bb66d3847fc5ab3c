package cluster

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster/events"
	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func watch(t testing.TB, n *Node, name events.Topic, kind events.WatchKind) *events.Watch {
	t.Helper()
	w, err := n.Watch(name, kind)
	if err != nil {
		t.Fatal(err)
	}
	return w
}

// next waits for a signal.
func (w *world) next(watch *events.Watch) {
	w.t.Helper()
	if _, err := watch.Wait(w.limit(hangLimit), 0, nil); err != nil {
		w.t.Fatal(err)
	}
}

// TestWatchTopics: each watch is told of its own topic, and reads the state that holds what it was told of.
func TestWatchTopics(t *testing.T) {
	w := newWorld(t, raftstore.WAL, 1, nil)
	n := w.nodes[0]
	session := w.worker(n, "worker", 1)
	job := w.propose(n, enqueue(1)).GetEnqueue().GetOutcomes()[0].GetJob()
	mine, other := watch(t, n, events.Topic{Job: fsm.JobID(job)}, events.WatchJobs), watch(t, n, events.Topic{Job: 999}, events.WatchJobs)
	queue, otherQueue := watch(t, n, events.Topic{Queue: "default"}, events.WatchQueues), watch(t, n, events.Topic{Queue: "other"}, events.WatchQueues)
	all := watch(t, n, events.Topic{}, events.WatchEvents)
	for _, watch := range []*events.Watch{mine, other, queue, otherQueue, all} {
		defer watch.Stop()
	}
	before, _ := n.Events().Newest()
	fence := w.propose(n, claim(session)).GetClaim().GetFence()
	for _, watch := range []*events.Watch{mine, queue, all} {
		w.next(watch)
	}
	if state := w.stateOf(n, job); state != logv1.State_STATE_RUNNING {
		t.Errorf("told of a change, the job is %v", state)
	}
	list, to, err := n.Events().Read(before, 10, func(*events.Event) bool { return true })
	if err != nil || len(list) != 1 || list[0].Kind != fsm.JobClaimed || list[0].Fence != fsm.Fence(fence) || to != list[0].Position || list[0].WallMs == 0 {
		t.Errorf("events %+v to %v, %v", list, to, err)
	}
	w.propose(n, finish(session, fence))
	w.next(mine)
	w.until("the queue to be seen empty", func() bool { v := queue.Queue(); return !v.Gone && v.QueueStatus.Queue.GetCounts().GetSucceeded() == 1 })
	if at, idle := other.Idle(); !idle || before == at {
		t.Errorf("the watch of another job: idle %v at %v", idle, at)
	}
	if !otherQueue.Queue().Gone {
		t.Error("there is a queue that nobody made")
	}
	w.close(n)
	if _, err := mine.Wait(t.Context(), 0, nil); err != nil && !errors.Is(err, ErrShutdown) {
		t.Error(err)
	}
	if _, err := other.Wait(t.Context(), 0, nil); !errors.Is(err, ErrShutdown) {
		t.Errorf("after the shutdown: %v", err)
	}
	if _, err := n.Watch(events.Topic{}, events.WatchEvents); !errors.Is(err, ErrShutdown) {
		t.Errorf("a new watch after the shutdown: %v", err)
	}
}

// TestQueueViewIsShared: all watches of a queue get the same view at the same index.
func TestQueueViewIsShared(t *testing.T) {
	w := newWorld(t, raftstore.WAL, 1, nil)
	n := w.nodes[0]
	w.propose(n, enqueue(1))
	a, b := watch(t, n, events.Topic{Queue: "default"}, events.WatchQueues), watch(t, n, events.Topic{Queue: "default"}, events.WatchQueues)
	defer a.Stop()
	defer b.Stop()
	first := a.Queue()
	if b.Queue() != first || first.Version != 1 {
		t.Errorf("two views of one index: %p %p", first, b.Queue())
	}
	w.propose(n, checkpoint())
	if second := a.Queue(); second == first || second.Version != first.Version {
		t.Errorf("nothing of the queue changed: %+v", second)
	}
	w.propose(n, enqueue(1))
	if third := b.Queue(); third.Version != first.Version+1 || third.QueueStatus.Queue.GetCounts().GetPending() != 2 {
		t.Errorf("the queue changed: %+v", third)
	}
}

// BenchmarkWatchQueue: 10,000 watchers of one queue, each in a goroutine of its own as in a stream, while jobs come.
func BenchmarkWatchQueue(b *testing.B) {
	for _, watches := range []int{0, 10_000} {
		b.Run(fmt.Sprint(watches), func(b *testing.B) {
			w := newWorld(b, raftstore.WAL, 1, nil)
			n := w.nodes[0]
			w.propose(n, enqueue(1))
			var frames atomic.Int64
			ctx := b.Context()
			heap := heapBytes()
			for range watches {
				watch := watch(b, n, events.Topic{Queue: "default"}, events.WatchQueues)
				go func() {
					defer watch.Stop()
					for {
						watch.Queue()
						frames.Add(1)
						if _, err := watch.Wait(ctx, 0, nil); err != nil {
							return
						}
					}
				}()
			}
			heap = heapBytes() - heap
			began, busy := time.Now(), cpuTime()
			frames.Store(0)
			for b.Loop() {
				w.propose(n, enqueue(1))
			}
			seconds := time.Since(began).Seconds()
			if watches > 0 {
				b.ReportMetric(float64(heap)/float64(watches), "bytes/watch")
			}
			b.ReportMetric(float64(frames.Load())/seconds, "frames/s")
			b.ReportMetric((cpuTime()-busy).Seconds()/seconds*100, "%cpu")
		})
	}
}
