package full_test

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
)

// The gauges of a node, in bytes. The disk includes unlinked files, but no backups.
const (
	resident = iota
	disk
	logFiles
	snapshots
	unlinked
	backups
	gauges
)

type reading [gauges]int64

func (r reading) String() string {
	return fmt.Sprintf("RSS %d MiB; disk %d MiB (log %d, snapshots %d, unlinked %d); backups %d MiB",
		r[resident]>>20, r[disk]>>20, r[logFiles]>>20, r[snapshots]>>20, r[unlinked]>>20, r[backups]>>20)
}

type sample struct {
	progress float64
	reading
}

// meter measures every node twice a second, and logs the test's progress.
type meter struct {
	t         *testing.T
	nodes     []*harness.Node
	backupDir func(node int) string
	service   *service
	// stop ends the measurements. Only then may report and checkLevel be called.
	stop func()

	mu        sync.Mutex // also held while a node's process is replaced
	samples   [][]sample // by node
	highWater []int64    // by node: the kernel's peak RSS, over all of its processes
}

func startMeter(t *testing.T, nodes []*harness.Node, backupDir func(int) string, service *service) *meter {
	t.Helper()
	m := &meter{t: t, nodes: nodes, backupDir: backupDir, service: service, samples: make([][]sample, len(nodes)), highWater: make([]int64, len(nodes))}
	stopped := make(chan struct{})
	var running sync.WaitGroup
	m.stop = sync.OnceFunc(func() {
		close(stopped)
		running.Wait()
	})
	t.Cleanup(m.stop)
	running.Go(func() {
		began, logged := time.Now(), time.Now()
		for {
			select {
			case <-stopped:
				return
			case <-time.After(500 * time.Millisecond):
			}
			if lines := m.measureAll(); time.Since(logged) > 20*time.Second {
				logged = time.Now()
				t.Logf("%.0f s, %.2f times the state: %v%s", time.Since(began).Seconds(), service.progress(), service, lines)
			}
		}
	})
	return m
}

// across runs a function that replaces a node's process.
func (m *meter) across(n *harness.Node, replace func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.measure(n)
	replace()
}

func (m *meter) measureAll() (lines string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, n := range m.nodes {
		lines += fmt.Sprintf("\nnode %d: %v", n.Number, m.measure(n))
	}
	return lines
}

// measure records a sample. The caller holds mu.
func (m *meter) measure(n *harness.Node) (r reading) {
	var errs []error
	read := func(bytes int64, err error) int64 {
		errs = append(errs, err)
		return bytes
	}
	usage, err := n.Usage()
	r[resident] = read(usage.Resident, err)
	r[logFiles], r[snapshots], r[unlinked] = read(n.DiskUse("wal")), read(n.DiskUse("snapshots")), read(n.UnlinkedUse())
	r[disk] = read(n.DiskUse(".")) + r[unlinked]
	files, _ := os.ReadDir(m.backupDir(n.Number)) // missing before the first backup
	for _, file := range files {
		if info, err := file.Info(); err == nil {
			r[backups] += info.Size()
		}
	}
	m.highWater[n.Number] = max(m.highWater[n.Number], read(n.PeakResident()))
	m.service.check(fmt.Sprintf("measuring node %d", n.Number), errors.Join(errs...))
	m.samples[n.Number] = append(m.samples[n.Number], sample{m.service.progress(), r})
	return r
}

// summarize returns the peak and the mean of each gauge within a range of progress.
func summarize(samples []sample, from, to float64) (peak, mean reading) {
	var count int64
	for _, s := range samples {
		if from <= s.progress && s.progress <= to {
			count++
			for g, value := range s.reading {
				peak[g], mean[g] = max(peak[g], value), mean[g]+value
			}
		}
	}
	for g := range mean {
		mean[g] /= max(count, 1)
	}
	return peak, mean
}

func (m *meter) report() {
	m.t.Logf("%.2f times the state: %v", m.service.progress(), m.service)
	for node, samples := range m.samples {
		last := samples[len(samples)-1]
		peak, _ := summarize(samples, 0, last.progress)
		m.t.Logf("node %d:\nhighest RSS (VmHWM): %d MiB\npeaks: %v\nfinal: %v", node, m.highWater[node]>>20, peak, last.reading)
	}
}

// checkLevel compares the two halves of the time since the last restart. A restart compacts the stored
// values, and disk use then rises and falls with each snapshot, so it is compared with its earlier peak.
func (m *meter) checkLevel(since float64) {
	for node, samples := range m.samples {
		end := samples[len(samples)-1].progress
		earlyPeak, early := summarize(samples, since, (since+end)/2)
		peak, late := summarize(samples, (since+end)/2, end)
		m.t.Logf("node %d since the last restart:\nfirst half, mean:  %v\nsecond half, mean: %v\nsecond half, peak: %v", node, early, late, peak)
		if late[resident] > early[resident]*5/4+32<<20 {
			m.t.Errorf("the memory of node %d does not level off", node)
		}
		if late[disk] > earlyPeak[disk]+128<<20 {
			m.t.Errorf("the disk use of node %d does not level off", node)
		}
	}
}
