package cluster

import (
	"errors"
	"runtime"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster/internal/space"
	"github.com/fairlane-scheduler/fairlane/cluster/logonce"
	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/beat"
)

const (
	// checkSpaceBytes of log make a node check its disk before the next regular check.
	checkSpaceBytes = 2 << 20
	// lastingShortage is how long a shortage lasts before the node stops leading. A snapshot
	// usually ends a shorter one.
	lastingShortage = 2 * time.Second
	// The pause after a failed early snapshot doubles from the minimum to the maximum.
	minSnapshotPause, maxSnapshotPause = time.Second, time.Minute
	// Forced garbage collections are at least collectPause apart, and take at most one part in
	// collectShare of the time.
	collectPause, collectShare = 2 * time.Second, 20
)

// byteSignal signals each time the log has grown by a number of bytes.
type byteSignal struct {
	every, count int
	due          chan struct{}
}

func newByteSignal(every int) byteSignal {
	return byteSignal{every: every, due: make(chan struct{}, 1)}
}

// add is called by one goroutine only.
func (s *byteSignal) add(bytes int) {
	if s.count += bytes; s.count >= s.every {
		s.count = 0
		poke(s.due)
	}
}

// manageSpace puts the log, the snapshots and the payload files under one manager. It is called
// before raft starts.
func (n *Node) manageSpace() {
	files := n.stores.Files()
	if freeIn := n.config.freeIn; freeIn != nil {
		files.FreeIn, files.Free = freeIn, func() (uint64, uint64, bool) { return freeIn(files.Dir) }
	}
	n.space, n.backups.tight = space.New(files), make(chan struct{}, 1)
	n.stores.Snapshots.SnapshotStore = n.space.Snapshots(n.stores.Snapshots.SnapshotStore)
	n.machine.payloads.Attach(n.space.HasRoom, n.stores.Locate)
}

// watchSpace trims the log, checks the disk and takes early snapshots until the node stops.
func (n *Node) watchSpace() {
	var (
		snapshot  chan error // the outcome of the running snapshot; nil if none runs
		estimated int64      // its size
		pause     time.Duration

		snapshotAfter, collectAfter time.Time
	)
	warnings := logonce.New(n.log, logonce.RepeatAfter)
	for {
		state := space.State{Applied: n.machine.applied(), SnapshotIndex: n.snapshotIndex}
		n.View(func(m *fsm.Machine) { state.Bytes = m.SnapshotBytes() })
		compacted := n.space.Compact(n.expiredIndex(), n.snapshotIndex)
		verdict, err := n.space.Check(state)
		if err := errors.Join(compacted, err); err != nil && warnings.IsNew("space") {
			n.log.Warn("could not free disk space", "error", err)
		}
		n.machine.payloads.Allow(verdict.Ample)
		if !verdict.Ample {
			poke(n.backups.tight)
		}
		if verdict.Shortage == "" {
			if err := n.machine.payloads.Check(); err != nil {
				verdict.Shortage = n.config.DataDir + " does not accept payload files: " + err.Error()
			}
		}
		n.setShortage(verdict.Shortage)
		now := time.Now()
		if verdict.Snapshot && snapshot == nil && now.After(snapshotAfter) {
			n.log.Info("taking a snapshot early to free disk space")
			done := make(chan error, 1)
			snapshot, estimated = done, state.Bytes
			n.running.Go(func() { done <- await(n.life, n.raft.Snapshot()) })
		}
		if verdict.Shortage != "" && now.After(collectAfter) {
			runtime.GC() // closes the payload files that no job refers to
			collectAfter = now.Add(max(collectPause, collectShare*time.Since(now)))
		}
		select {
		case <-n.life.Done():
			return
		case <-beat.After(healthLook):
		case <-n.machine.checkSpace.due:
		case err := <-snapshot: // Raft has logged an error.
			if snapshot = nil; err == nil {
				n.space.Calibrate(estimated)
				pause = 0
			} else {
				pause = min(max(2*pause, minSnapshotPause), maxSnapshotPause)
			}
			snapshotAfter = time.Now().Add(pause)
		}
	}
}

func (n *Node) setShortage(shortage string) {
	n.health.mu.Lock()
	if n.health.shortage == "" {
		n.health.shortSince = time.Now()
	}
	n.health.shortage = shortage
	n.health.mu.Unlock()
	n.judgeDisks()
}

// hasLastingShortage reports whether this node should stop leading. The caller holds mu.
func (h *health) hasLastingShortage() bool {
	return h.shortage != "" && time.Since(h.shortSince) >= lastingShortage
}
