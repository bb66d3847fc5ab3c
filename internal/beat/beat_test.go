package beat

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestLoopsWakeTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for start := time.Duration(0); start < time.Second; start += 7 * time.Millisecond {
			time.Sleep(start)
			for _, period := range []time.Duration{time.Second / 2, time.Second, 5 * time.Second} {
				began := time.Now()
				woke := <-After(period)
				if waited := woke.Sub(began); !woke.Truncate(period).Equal(woke) || waited < period/100 || waited > period*101/100 {
					t.Fatalf("period %v: woke at %v after %v", period, woke, waited)
				}
			}
		}
	})
}
