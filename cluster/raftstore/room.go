package raftstore

import (
	"os"
	"path/filepath"

	"github.com/hashicorp/go-hclog"

	"github.com/fairlane-scheduler/fairlane/cluster/internal/space"
)

// HasRoom reports whether the disk of a data directory has size bytes free beside the reserve and what a
// leader needs. Where the system does not say how much is free, it does.
func HasRoom(dir string, limits DiskConfig, size uint64) bool {
	limits = newDisk(dir, limits, hclog.NewNullLogger()).limits
	free, _, known := hookRoom(dir)
	return !known || free >= size+limits.Reserve+uint64(float64(limits.LowWater)*lowWaterSlack)
}

// Files describes the stores to the node's space manager. It is for use by package cluster only.
func (s *Stores) Files() space.Files {
	files := space.Files{
		Dir: s.dir, SnapshotDir: s.Snapshots.dir, LogPath: s.logPath, Log: s.Log,
		Unused:  s.Disk.segmentRoom.Load,
		Free:    func() (uint64, uint64, bool) { return hookRoom(s.dir) },
		FreeIn:  hookRoom,
		Reserve: s.Disk.reserveBytes, ReleaseReserve: s.Disk.giveUpReserve,
	}
	if files.Bolt = s.bolt != nil; files.Bolt {
		files.Unused = func() int64 {
			stats := s.bolt.Stats()
			return int64(stats.FreePageN+stats.PendingPageN) * int64(os.Getpagesize())
		}
	}
	return files
}

// reserveBytes returns the size of the reserve file, or 0 if there is none.
func (d *Disk) reserveBytes() int64 {
	info, err := os.Stat(filepath.Join(d.dir, reserveFile))
	if err != nil {
		return 0
	}
	return info.Size()
}
