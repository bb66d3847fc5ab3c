package raftstore

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/fairlane-scheduler/fairlane/cluster/fault"
)

const (
	// writesKept are the newest writes of the log of which DiskStatus tells.
	writesKept = 1024
	// lowWaterSlack times the low water must be free again before a node leads as before: room that comes and goes must not move the leadership.
	lowWaterSlack = 1.25
	// reserveFile lies in the data directory.
	reserveFile = "reserve"
)

// writeBounds of the histogram of the writes, inclusive. What took longer is in one more bucket.
var writeBounds = [...]time.Duration{
	100 * time.Microsecond, 250 * time.Microsecond, 500 * time.Microsecond, time.Millisecond, 2500 * time.Microsecond, 5 * time.Millisecond,
	10 * time.Millisecond, 25 * time.Millisecond, 50 * time.Millisecond, 100 * time.Millisecond, 250 * time.Millisecond, 500 * time.Millisecond,
	time.Second, 2500 * time.Millisecond, 5 * time.Second,
}

// DiskConfig keeps a full disk recoverable. Bytes.
type DiskConfig struct {
	// LowWater of free room below which this node does not lead; 0: 256 MiB. Reserve is a file that is given up when the disk is full; 0: 64 MiB.
	LowWater, Reserve uint64
}

// DiskStatus is how long the last writes of the log took, fsync included, and how much room there is.
type DiskStatus struct {
	Writes             int64
	P50, P99, Max      time.Duration
	FreeBytes, OfBytes uint64
	// Shortage says why the disk has too little space for new jobs. It is empty if there is enough.
	Shortage string
	// Slow says how long a write takes, if the disk is slow. It is empty otherwise.
	Slow string
}

// Disk measures the writes of the log and the room of the data directory, and keeps the reserve.
type Disk struct {
	dir    string
	limits DiskConfig
	log    hclog.Logger
	// segmentRoom is how many preallocated bytes raft-wal's tail segment has left.
	segmentRoom atomic.Int64
	steps       atomic.Uint64 // see stepped

	mu      sync.Mutex
	newest  []timedWrite // a ring
	next    int
	buckets [len(writeBounds) + 1]uint64
	sum     time.Duration
	writes  int64

	free, of uint64 // as of the last look
	known    bool
	low      bool
	gaveUp   bool // the reserve, since the process started
	warned   bool // that the reserve cannot be made
}

func newDisk(dir string, limits DiskConfig, log hclog.Logger) *Disk {
	limits.LowWater, limits.Reserve = cmp.Or(limits.LowWater, 256<<20), cmp.Or(limits.Reserve, 64<<20)
	return &Disk{dir: dir, limits: limits, log: log.Named("disk")}
}

// setSegmentRoom records how many preallocated bytes the tail segment has left.
func (d *Disk) setSegmentRoom(bytes int64) { d.segmentRoom.Store(max(bytes, 0)) }

// wrote one write of the log that took so long, fsync included.
func (d *Disk) wrote(took time.Duration, bytes int) {
	write := timedWrite{time.Now(), took, bytes}
	bucket, _ := slices.BinarySearch(writeBounds[:], took)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.buckets[bucket]++
	d.sum += took
	d.writes++
	if len(d.newest) < writesKept {
		d.newest = append(d.newest, write)
		return
	}
	d.newest[d.next] = write
	d.next = (d.next + 1) % writesKept
}

// Status as of the last look at the disk.
func (d *Disk) Status() DiskStatus {
	d.mu.Lock()
	s := DiskStatus{Writes: d.writes, FreeBytes: d.free, OfBytes: d.of}
	sorted := make([]time.Duration, len(d.newest))
	for i, write := range d.newest {
		sorted[i] = write.took
	}
	d.mu.Unlock()
	if n := len(sorted); n > 0 {
		slices.Sort(sorted)
		s.P50, s.P99, s.Max = sorted[(n-1)*50/100], sorted[(n-1)*99/100], sorted[n-1]
	}
	return s
}

// WriteStats are the writes of the log since this process started.
type WriteStats struct {
	// Bounds of the buckets, and how many writes took at most so long and longer than the bound before; the last of Counts has no bound.
	Bounds []time.Duration
	Counts []uint64
	Sum    time.Duration
}

// WriteStats since the process started.
func (d *Disk) WriteStats() WriteStats {
	d.mu.Lock()
	defer d.mu.Unlock()
	return WriteStats{Bounds: writeBounds[:], Counts: slices.Clone(d.buckets[:]), Sum: d.sum}
}

// Look at the room that is left. It says why the node should not lead; empty: nothing keeps it.
func (d *Disk) Look() string {
	free, of, ok := hookRoom(d.dir)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.free, d.of, d.known = free, of, ok
	low := d.limits.LowWater
	if d.low {
		low = uint64(float64(low) * lowWaterSlack)
	}
	d.low = ok && free < low
	if !d.low {
		return ""
	}
	return fmt.Sprintf("%s has %s free of %s, and a leader needs %s: free up space on that disk", d.dir, inBytes(free), inBytes(of), inBytes(low))
}

// room in words, as it is now.
func (d *Disk) room() string {
	free, of, ok := hookRoom(d.dir)
	if !ok {
		return "the free space on its disk is unknown"
	}
	return fmt.Sprintf("%d bytes (%s) of %s are free in %s", free, inBytes(free), inBytes(of), d.dir)
}

// broken explains a failed write, and gives up the reserve when the disk is full, so that the next start has room to compact the log.
func (d *Disk) broken(doing string, cause error) error {
	if errors.As(cause, new(*DamageError)) {
		return cause // A restart would not help.
	}
	err := fmt.Errorf("%s failed: %w; %s", doing, cause, d.room())
	if errors.Is(cause, syscall.ENOSPC) && d.giveUpReserve() {
		err = fmt.Errorf("%w; the %s reserve file was released so that the node can start again: free up more disk space", err, inBytes(d.limits.Reserve))
	}
	return &fault.RestartError{Err: err}
}

// KeepReserve makes the file if there is room for it beside what a leader needs. It is not an error if there is not.
func (d *Disk) KeepReserve() {
	path := filepath.Join(d.dir, reserveFile)
	if info, err := os.Stat(path); err == nil && uint64(info.Size()) == d.limits.Reserve {
		return
	}
	free, _, ok := hookRoom(d.dir)
	if !ok || free < d.limits.Reserve+uint64(float64(d.limits.LowWater)*lowWaterSlack) {
		return
	}
	err := makeReserve(path, d.limits.Reserve)
	d.mu.Lock()
	defer d.mu.Unlock()
	if err != nil && !d.warned {
		d.log.Warn("could not reserve space for a full disk", "file", path, "error", err)
	}
	d.warned = err != nil
	if err == nil {
		d.gaveUp = false
	}
}

// makeReserve writes the file whole or not at all: half of one must not pass for a reserve after a crash.
func makeReserve(path string, size uint64) error {
	half := path + ".new"
	file, err := os.OpenFile(half, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	err = errors.Join(allocate(file, int64(size)), file.Close())
	if err == nil {
		err = os.Rename(half, path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(half))
	}
	return nil
}

// fill a file with zeros, for file systems that cannot allocate without writing.
func fill(file *os.File, size int64) error {
	zeros := make([]byte, 1<<20)
	for size > 0 {
		n, err := file.Write(zeros[:min(size, int64(len(zeros)))])
		if err != nil {
			return err
		}
		size -= int64(n)
	}
	return nil
}

// giveUpReserve tells whether there was one.
func (d *Disk) giveUpReserve() bool {
	if os.Remove(filepath.Join(d.dir, reserveFile)) != nil {
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.gaveUp = true
	return true
}

// openWithReserve opens the stores. What a full disk does not let be opened is tried once more without the reserve.
func (d *Disk) openWithReserve(open func() (*Stores, error)) (*Stores, error) {
	if free, _, ok := hookRoom(d.dir); ok && free < d.limits.Reserve && d.giveUpReserve() {
		d.log.Warn("the disk is almost full: releasing the reserve file", "free", inBytes(free), "reserve", inBytes(d.limits.Reserve))
	}
	s, err := open()
	if err != nil && errors.Is(err, syscall.ENOSPC) && d.giveUpReserve() {
		d.log.Warn("the disk is full: releasing the reserve file", "reserve", inBytes(d.limits.Reserve), "error", err)
		s, err = open()
	}
	if errors.Is(err, syscall.ENOSPC) {
		err = &fault.RestartError{Err: fmt.Errorf("%w; %s: free up disk space and restart the node", err, d.room())}
	}
	return s, err
}

// GaveUpReserve the reserve in the life of this process, and not made it again.
func (d *Disk) GaveUpReserve() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.gaveUp
}

// inBytes writes a size for people.
func inBytes(n uint64) string {
	switch {
	case n >= 10<<30:
		return fmt.Sprintf("%d GiB", n>>30)
	case n >= 10<<20:
		return fmt.Sprintf("%d MiB", n>>20)
	case n >= 10<<10:
		return fmt.Sprintf("%d KiB", n>>10)
	}
	return fmt.Sprintf("%d bytes", n)
}
