package pace

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// flood runs endless scans, in which sleeping stands for work. stop returns the time that they worked.
func flood(t *testing.T, p *Pacer, caller string, scans int) (stop func() time.Duration) {
	ctx, cancel := context.WithCancel(t.Context())
	var worked atomic.Int64
	var group sync.WaitGroup
	for range scans {
		group.Go(func() {
			read := p.NewRead(caller)
			defer read.Pause()
			for read.Yield(ctx) == nil && ctx.Err() == nil {
				time.Sleep(time.Millisecond)
				worked.Add(int64(time.Millisecond))
			}
		})
	}
	return func() time.Duration {
		cancel()
		group.Wait()
		return time.Duration(worked.Load())
	}
}

func TestHeavyCallersShareAQuarterOfTheProcessors(t *testing.T) {
	for _, processors := range []int{2, 8} {
		synctest.Test(t, func(t *testing.T) {
			const period = 10 * time.Second
			p := New(processors)
			stopFew, stopMany := flood(t, p, "few", 8), flood(t, p, "many", 200)
			time.Sleep(period)
			few, many := stopFew(), stopMany()
			slots := period * time.Duration(processors) / 4
			if all := few + many; all < slots || all > slots+2*(period/earnDivisor+2*maxCredit) || many > few*11/10 {
				t.Errorf("%d processors: the callers worked for %v and %v in %v", processors, few, many, period)
			}
		})
	}
}

func TestShortReadsDoNotWaitForScans(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := New(2)
		defer flood(t, p, "heavy", 10)()
		time.Sleep(time.Second)
		for caller, maxWait := range map[string]time.Duration{"light": 0, "heavy": 25 * slice} {
			read, began := p.NewRead(caller), time.Now()
			if err := read.Resume(t.Context()); err != nil || time.Since(began) > maxWait {
				t.Errorf("%s waited for %v: %v", caller, time.Since(began), err)
			}
			read.Pause()
		}
	})
}

func TestCancelledReadsLeaveNothingBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := New(2)
		stops := []func() time.Duration{flood(t, p, "a", 3), flood(t, p, "b", 3), flood(t, p, "c", 3)}
		time.Sleep(time.Second)
		for _, stop := range stops {
			stop()
		}
		time.Sleep(time.Minute)
		for i := range 10 * minSweep {
			read := p.NewRead(fmt.Sprint(i))
			if err := read.Resume(t.Context()); err != nil {
				t.Fatal(err)
			}
			read.Pause()
		}
		if len(p.slots) != cap(p.slots) || len(p.accounts) > minSweep || p.accounts["a"] != nil {
			t.Errorf("%d free slots, %d accounts", len(p.slots), len(p.accounts))
		}
	})
}
