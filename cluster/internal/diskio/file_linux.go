package diskio

import (
	"errors"
	"io/fs"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// WriteBack waits until the bytes before offset are on the disk, and starts writing the next size
// bytes. It returns the write errors that the kernel has recorded for the file. Unlike fsync, it
// does not make anything durable.
func WriteBack(file *os.File, offset, size int64) error {
	if offset > 0 {
		if err := syncRange(file, 0, offset, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT); err != nil {
			return err
		}
	}
	if size == 0 {
		return nil
	}
	return syncRange(file, offset, size, unix.SYNC_FILE_RANGE_WRITE)
}

// StartWriteBack starts writing a range to the disk, without waiting. It leaves errors for the next sync to report.
func StartWriteBack(file *os.File, offset, size int64) {
	_ = syncRange(file, offset, size, unix.SYNC_FILE_RANGE_WRITE)
}

func syncRange(file *os.File, offset, size int64, flags int) error {
	conn, err := file.SyscallConn()
	if err != nil {
		return err
	}
	var failed error
	if err := conn.Control(func(fd uintptr) { failed = unix.SyncFileRange(int(fd), offset, size, flags) }); err != nil {
		return err
	}
	switch {
	case failed == nil, errors.Is(failed, unix.EINTR):
		return nil
	case errors.Is(failed, errors.ErrUnsupported), errors.Is(failed, unix.EINVAL), errors.Is(failed, unix.EPERM):
		return nil // Some sandboxes lack or forbid the call. The kernel then writes back on its own.
	}
	return os.NewSyscallError("sync_file_range", failed)
}

// Allocated returns the bytes that a file occupies on its disk. Holes do not count.
func Allocated(info fs.FileInfo) int64 {
	if stat, ok := info.Sys().(*syscall.Stat_t); ok {
		return stat.Blocks * 512
	}
	return info.Size()
}

// SameDevice reports whether two paths exist and are on one file system.
func SameDevice(a, b string) bool {
	var first, second syscall.Stat_t
	return syscall.Stat(a, &first) == nil && syscall.Stat(b, &second) == nil && first.Dev == second.Dev
}

// Evict drops a part of a file from the page cache, so that the next read comes from the disk. Pages
// that are not written yet, or are only partly in the range, stay.
func Evict(file *os.File, offset, size int64) {
	_ = unix.Fadvise(int(file.Fd()), offset, size, unix.FADV_DONTNEED) // It is only advice.
}
