package server

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

// A server under load lets its heap grow to one and a half times what is live, so that it seldom
// collects. One that has less to do gives that memory back: it grows by what is allocated in a second,
// or in more of them if much is live, since each collection takes longer then.
const (
	// heapFloor is the size, in bytes, up to which the heap of a busy server may grow however little of it is
	// live. A node with few jobs keeps about 10 MiB, and would collect them dozens of times a second.
	heapFloor = 96 << 20
	// busyPercent is half of Go's own. Most of a large heap are jobs, which have no pointers to follow: to
	// collect it more often costs little.
	busyPercent = 50
	// leastGrowth in bytes, and leastPercent of what is live, are how much the heap of an idle server grows.
	leastGrowth  = 6 << 20
	leastPercent = 10
	// heapRest times the expected time between collections have passed without one: the server has less to do.
	heapRest = 2
	// smallHeap is how many live bytes are cheap enough to collect each second.
	smallHeap = 32 << 20
	// maxSecondsApart bounds untilNext.
	maxSecondsApart = 30
)

// heap sets how much the heap of this process grows until it is collected.
type heap struct {
	mu        sync.Mutex
	percent   int       // that is set
	collected time.Time // the last time
	allocated uint64    // bytes until then, ever
	rest      *time.Timer
}

// keepHeap does so for the life of the process. GOGC in the environment wins: then only the
// memory limit is set.
func keepHeap() {
	if err := limitMemory(memlimit.FromCgroup); err != nil {
		fmt.Fprintf(os.Stderr, "fairlane: the container's memory limit is ignored: %v. Set GOMEMLIMIT instead.\n", err)
	}
	if os.Getenv("GOGC") != "" {
		return
	}
	h := &heap{percent: 100, collected: time.Now()}
	h.rest = time.AfterFunc(heapRest*time.Second, debug.FreeOSMemory)
	h.look()
}

// limitMemory sets Go's soft memory limit to 90% of the cgroup's, unless GOMEMLIMIT is set. The
// rest is left for memory that Go does not manage.
func limitMemory(cgroup memlimit.Provider) error {
	_, err := memlimit.Set(memlimit.WithProvider(cgroup))
	if errors.Is(err, memlimit.ErrNoCgroup) || errors.Is(err, memlimit.ErrCgroupsNotSupported) || errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return err
}

// look runs after each garbage collection: it leaves an object without references, and Go calls it when the
// collector finds the object.
func (h *heap) look() {
	h.mu.Lock()
	defer h.mu.Unlock()
	now, live, allocated := time.Now(), heapMetric("/gc/heap/live:bytes"), heapMetric("/gc/heap/allocs:bytes")
	perSecond := uint64(float64(allocated-h.allocated) / max(now.Sub(h.collected).Seconds(), 1e-3))
	percent, least := heapPercent(live, perSecond)
	h.collected, h.allocated = now, allocated
	if apart := percent - h.percent; apart > h.percent/4 || -apart > h.percent/4 { // each change stops the process for a moment
		h.percent = percent
		debug.SetGCPercent(percent)
	}
	if h.rest.Stop(); !least {
		h.rest.Reset(untilRest(live, perSecond, h.percent))
	}
	sign := new([4]uint64) // large enough not to share its place with objects that live
	runtime.AddCleanup(sign, (*heap).look, h)
}

// heapPercent is how much the heap may grow, in percent of what is live, when so many bytes are allocated
// each second. least: it can't be less.
func heapPercent(live, perSecond uint64) (percent int, least bool) {
	live = max(live, 1<<20)
	lowest := max(leastGrowth, live*leastPercent/100)
	most := live * busyPercent / 100
	if live < heapFloor {
		most = max(most, heapFloor-live)
	}
	growth := min(max(perSecond*untilNext(live), lowest), most)
	return int(growth * 100 / live), growth <= lowest
}

// untilRest is how long after a collection the load counts as over, unless another collection comes. The end
// of a heavy load is noticed sooner, but a short pause in it doesn't count.
func untilRest(live, perSecond uint64, percent int) time.Duration {
	usual := float64(untilNext(live))
	expected := float64(live) * float64(percent) / 100 / float64(max(perSecond, 1))
	return time.Duration(heapRest * min(max(expected, usual/4), usual) * float64(time.Second))
}

// untilNext gives the seconds between two collections of a server that isn't busy. Collecting a large
// heap delays many calls, so it must be rare enough to stay out of their 99th percentile.
func untilNext(live uint64) uint64 {
	times := max(1, live/smallHeap)
	return min(times*times, maxSecondsApart)
}

func heapMetric(name string) uint64 {
	sample := []metrics.Sample{{Name: name}}
	metrics.Read(sample)
	if sample[0].Value.Kind() != metrics.KindUint64 {
		return 0 // unknown to this version of Go
	}
	return sample[0].Value.Uint64()
}
