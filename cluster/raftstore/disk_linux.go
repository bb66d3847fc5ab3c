package raftstore

import (
	"errors"
	"os"
	"syscall"

	"github.com/fairlane-scheduler/fairlane/cluster/internal/diskio"
)

// roomOf the file system that holds a directory: what this process may still use, and all of it.
func roomOf(dir string) (free, of uint64, ok bool) {
	var s syscall.Statfs_t
	if err := syscall.Statfs(dir, &s); err != nil {
		return 0, 0, false
	}
	return s.Bavail * uint64(s.Bsize), s.Blocks * uint64(s.Bsize), true
}

func allocate(file *os.File, size int64) error {
	err := syscall.Fallocate(int(file.Fd()), 0, 0, size)
	if errors.Is(err, syscall.EOPNOTSUPP) || errors.Is(err, syscall.ENOSYS) {
		return fill(file, size)
	}
	return err
}

// WriteOut begins to write a part of a file to the disk, and waits until what is before it is there, so that little is under way at any time. It
// promises nothing: fsync does.
func WriteOut(file *os.File, offset, size int64) {
	_ = diskio.WriteBack(file, offset, size) // The fsync that follows reports errors.
}

// syncData is fsync without the metadata that reading the file doesn't need, such as its times.
func syncData(file *os.File) error {
	for {
		err := syscall.Fdatasync(int(file.Fd()))
		if err == nil {
			return nil
		}
		if !errors.Is(err, syscall.EINTR) {
			return &os.PathError{Op: "fdatasync", Path: file.Name(), Err: err}
		}
	}
}
