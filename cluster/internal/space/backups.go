package space

import (
	"math"

	"github.com/fairlane-scheduler/fairlane/cluster/internal/diskio"
)

// samePoolBytes is how closely the free space of two directories must agree for them to count as
// one disk. Subvolumes, datasets and overlays share their space under different device numbers.
const samePoolBytes = 1 << 20

// BackupRoom returns the bytes that backups in dir may still take, and the bytes that they must
// leave free for a node with a state of the given size. room is negative if they have taken too
// much, and very large if the system does not report free space.
//
// On the node's own disk they leave ample space: beside the next snapshot, that is the most that the
// log grows by until then. The space for the node is 0 on another disk.
func (m *Manager) BackupRoom(dir string, stateBytes int64) (room, forNode int64) {
	_, before := m.snapshotSizes()
	free, _, known := m.files.FreeIn(dir)
	if !known {
		return math.MaxInt64 / 2, 0
	}
	own, _, _ := m.files.Free()
	if max(free, own)-min(free, own) >= samePoolBytes && !diskio.SameDevice(dir, m.files.Dir) {
		return int64(free), 0
	}
	// A snapshot that is being written, or is superseded, is part of the protected space. It may
	// have been deleted during this measurement.
	_, after := m.snapshotSizes()
	forNode = required(stateBytes) + max(ampleBytes, stateBytes)
	return int64(free) + max(before, after) - forNode, forNode
}
