package server

import (
	"errors"
	"math"
	"runtime/debug"
	"testing"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

// TestHeapPercent: the heap of a busy server grows to the floor or by half of what is live, that of an idle one by little.
func TestHeapPercent(t *testing.T) {
	const mb = 1 << 20
	for _, c := range []struct {
		live, perSecond uint64
		want            int
		least           bool
	}{
		{0, 1000 * mb, 9500, false}, {10 * mb, 1000 * mb, 860, false}, {32 * mb, 1000 * mb, 200, false}, {64 * mb, 1000 * mb, 50, false}, {1000 * mb, 1000 * mb, 50, false},
		{0, 0, 600, true}, {10 * mb, 0, 60, true}, {60 * mb, 2 * mb, 10, true}, {1000 * mb, 3 * mb, 10, true},
		{30 * mb, 10 * mb, 33, false}, {50 * mb, 10 * mb, 20, false}, {100 * mb, 2 * mb, 18, false}, {200 * mb, 2 * mb, 30, false}, {1000 * mb, 200 * mb, 50, false},
	} {
		if got, least := heapPercent(c.live, c.perSecond); got != c.want || least != c.least {
			t.Errorf("%d MiB live, %d MiB each second: %d percent, %v; want %d, %v", c.live/mb, c.perSecond/mb, got, least, c.want, c.least)
		}
	}
}

// TestUntilRest: memory goes back soon after a heavy load, and later if a collection is costly.
func TestUntilRest(t *testing.T) {
	const mb = 1 << 20
	for _, c := range []struct {
		live, perSecond uint64
		percent         int
		want            time.Duration
	}{
		{32 * mb, 1000 * mb, 100, time.Second / 2}, {32 * mb, 64 * mb, 100, time.Second}, {32 * mb, 8 * mb, 25, 2 * time.Second},
		{32 * mb, 0, 25, 2 * time.Second}, {320 * mb, 1000 * mb, 50, 15 * time.Second},
	} {
		if got := untilRest(c.live, c.perSecond, c.percent); got != c.want {
			t.Errorf("%d MiB live, %d MiB each second: %v, want %v", c.live/mb, c.perSecond/mb, got, c.want)
		}
	}
}

// TestLimitMemory: the cgroup's limit applies unless GOMEMLIMIT is set, and having none is not an error.
func TestLimitMemory(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	const limit = 100 << 30
	unreadable := errors.New("unreadable")
	for _, c := range []struct {
		variable       string
		cause, wantErr error
		want           int64
	}{
		{"", nil, nil, 90 << 30},
		{"off", nil, nil, math.MaxInt64},
		{"", memlimit.ErrNoLimit, nil, math.MaxInt64},
		{"", memlimit.ErrNoCgroup, nil, math.MaxInt64},
		{"", memlimit.ErrCgroupsNotSupported, nil, math.MaxInt64},
		{"", unreadable, unreadable, math.MaxInt64},
	} {
		t.Setenv("GOMEMLIMIT", c.variable)
		debug.SetMemoryLimit(math.MaxInt64)
		err := limitMemory(func() (uint64, error) { return limit, c.cause })
		if got := debug.SetMemoryLimit(-1); got != c.want || !errors.Is(err, c.wantErr) {
			t.Errorf("%+v: the limit is %d, error %v", c, got, err)
		}
	}
}
