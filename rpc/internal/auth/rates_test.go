package auth

import (
	"testing"
	"testing/synctest"
	"time"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// TestRateOnAFakeClock checks that a caller who waits for each response is slowed, not refused.
func TestRateOnAFakeClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		use := newKeyUse()
		use.limit(&logv1.ApiKey{CallsPerSecond: 10})
		began := time.Now()
		for call := 1; call <= 40; call++ {
			if err := use.take(t.Context(), "n", "slow", 0); err != nil {
				t.Fatalf("call %d: %v", call, err)
			}
			want := time.Duration(max(0, call-20)) * 100 * time.Millisecond // after a burst of 20
			if got := time.Since(began).Round(time.Millisecond); got != want {
				t.Fatalf("call %d was served after %v, want %v", call, got, want)
			}
		}
	})
}
