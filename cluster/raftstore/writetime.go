package raftstore

import (
	"slices"
	"time"
)

const (
	// RecentWrites covers the writes of the last recentWindow, but at least recentCount writes.
	recentWindow = 5 * time.Second
	recentCount  = 3
	// A write of more than writeUnit bytes counts with its time per writeUnit.
	writeUnit = 1 << 20
)

// timedWrite is one write of the log, including its fsync.
type timedWrite struct {
	ended time.Time
	took  time.Duration
	bytes int
}

func (w timedWrite) perUnit() time.Duration { return w.took / time.Duration(1+w.bytes/writeUnit) }

// RecentWrites describes how fast the log's disk is now.
type RecentWrites struct {
	// Median is 0 until there have been enough writes.
	Median time.Duration
	// Last is the time that the newest write took, and LastAt is when it ended.
	Last   time.Duration
	LastAt time.Time
}

// RecentWrites returns the times of the writes of the last few seconds.
func (d *Disk) RecentWrites() (r RecentWrites) {
	var times []time.Duration
	from := time.Now().Add(-recentWindow)
	d.mu.Lock()
	for i, n := 1, len(d.newest); i <= n; i++ {
		w := d.newest[(d.next-i+n)%n]
		if i == 1 {
			r.Last, r.LastAt = w.perUnit(), w.ended
		}
		if i > recentCount && w.ended.Before(from) {
			break
		}
		times = append(times, w.perUnit())
	}
	d.mu.Unlock()
	if len(times) >= recentCount {
		slices.Sort(times)
		r.Median = times[(len(times)-1)/2]
	}
	return r
}

// stepped records that a write of the log has made progress. A rotation or truncation takes ten
// fsyncs or more, so a slow disk would otherwise be mistaken for one that hangs.
func (d *Disk) stepped() {
	if d != nil {
		d.steps.Add(1)
	}
}
