package pace

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// TestCrowdStarvesNobody wakes a crowd on one processor, beside a goroutine that stands for the steps
// of a commit. A slower machine only lets fewer responses pass a step.
func TestCrowdStarvesNobody(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	const crowd = 1000
	var (
		turns     Turns
		responded atomic.Int64
		all       sync.WaitGroup
	)
	wake := make(chan struct{})
	for range crowd {
		all.Go(func() {
			<-wake
			_ = turns.Take(t.Context(), Line{}, func() {})
			for began := time.Now(); time.Since(began) < yieldEvery/4; { // encoding follows the turn
				responded.Load()
			}
			responded.Add(1)
		})
	}
	close(wake)
	var passed []int64
	for before := int64(0); before < crowd; {
		runtime.Gosched()
		now := responded.Load()
		passed, before = append(passed, now-before), now
	}
	all.Wait()
	if worst := slices.Max(passed); worst > 40 {
		t.Errorf("one step waited for %d of %d responses", worst, crowd)
	}
}

// TestLinesAlternate: another line passes a crowd, and who gives up leaves nothing behind.
func TestLinesAlternate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var turns Turns
		var all sync.WaitGroup
		ctx, cancel := context.WithCancel(t.Context())
		for range 100 * runtime.GOMAXPROCS(0) {
			all.Go(func() {
				err := turns.Take(ctx, Line{Caller: "crowd"}, func() { time.Sleep(time.Second) })
				if err != nil && !errors.Is(err, context.Canceled) {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		for _, line := range []Line{{Caller: "other"}, {Caller: "crowd", Urgent: true}} {
			began := time.Now()
			if err := turns.Take(ctx, line, func() {}); err != nil || time.Since(began) > time.Second {
				t.Errorf("%+v waited for %v: %v", line, time.Since(began), err)
			}
		}
		cancel()
		began := time.Now()
		if all.Wait(); time.Since(began) > 2*time.Second || len(turns.lines) > 0 {
			t.Errorf("the crowd left after %v, and %d lines remain", time.Since(began), len(turns.lines))
		}
	})
}
