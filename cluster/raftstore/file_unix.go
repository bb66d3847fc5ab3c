//go:build unix

package raftstore

import (
	"errors"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

func mapFile(file *os.File, size int64) ([]byte, error) {
	return syscall.Mmap(int(file.Fd()), 0, int(size), syscall.PROT_READ, syscall.MAP_SHARED)
}

func unmapFile(data []byte) error { return syscall.Munmap(data) }

// allocatedBytes returns how much disk space a file occupies, or 0 if that is unknown.
func allocatedBytes(file *os.File) int64 {
	var stat syscall.Stat_t
	if syscall.Fstat(int(file.Fd()), &stat) != nil {
		return 0
	}
	return stat.Blocks * 512
}

// lastHole returns the offset of the hole at the end of a file, or its size if the file system
// reports none. Preallocated space that was never written counts as a hole.
func lastHole(file *os.File, size int64) int64 {
	for end := int64(0); ; {
		start, err := file.Seek(end, unix.SEEK_DATA)
		if errors.Is(err, syscall.ENXIO) {
			return end
		}
		if err == nil {
			end, err = file.Seek(start, unix.SEEK_HOLE)
		}
		if err != nil || end >= size || end <= start {
			return size
		}
	}
}
