package raftstore

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
)

func TestRecentWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDisk("", DiskConfig{}, hclog.NewNullLogger())
		for _, c := range []struct {
			name         string
			count, bytes int
			took, want   time.Duration
		}{
			{"too few writes", 2, 100, time.Second, 0},
			{"a fast disk", 3000, 100, time.Millisecond, time.Millisecond},
			{"one long pause", 1, 100, time.Minute, time.Millisecond},
			{"a slow disk", 30, 100, 200 * time.Millisecond, 200 * time.Millisecond},
			{"large writes", 30, 9 << 20, 200 * time.Millisecond, 20 * time.Millisecond},
			{"a very slow disk", 2, 100, 4 * time.Second, 4 * time.Second},
		} {
			for range c.count {
				time.Sleep(c.took)
				d.wrote(c.took, c.bytes)
			}
			if got := d.RecentWrites().Median; got != c.want {
				t.Errorf("%s: %v, want %v", c.name, got, c.want)
			}
		}
	})
}

func TestASlowWriteOfManyStepsIsNoStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stalled := make(chan error, 1)
		s := &failStop{disk: &Disk{}, stall: 5 * time.Second, fatal: func(err error) { stalled <- err }}
		defer s.watch("a truncation")()
		for range 10 {
			time.Sleep(4 * time.Second)
			s.disk.stepped()
		}
		if len(stalled) != 0 {
			t.Fatal(<-stalled)
		}
		if time.Sleep(6 * time.Second); len(stalled) == 0 {
			t.Error("a write that stopped making progress was not noticed")
		}
	})
}
