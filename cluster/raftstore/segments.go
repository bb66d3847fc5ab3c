package raftstore

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"

	walfs "github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/types"

	"github.com/fairlane-scheduler/fairlane/cluster/durable"
	"github.com/fairlane-scheduler/fairlane/cluster/internal/diskio"
)

const (
	// zeroAheadBytes are written after the end of the log at a time.
	zeroAheadBytes = 256 << 10
	// maxSmallWriteBytes: for a larger write, writing its blocks twice costs more than it saves.
	maxSmallWriteBytes = 32 << 10
	// After a large write, zeros are written again only after smallWritesInRow small ones. Another large
	// write would replace them unused.
	smallWritesInRow = 8
	// A large write is split at multiples of writeStepBytes, into steps of up to twice that size.
	writeStepBytes = 128 << 10
	// sectorBytes is the smallest unit that a disk loses.
	sectorBytes = 512
)

var zeros [zeroAheadBytes]byte

// endMark follows a log that ends at a sector boundary, until the next write replaces it. Without
// it, a zeroed sector that held the last writes would look like space that was never used. raft-wal
// reads its zeros as the end of the log, so older versions open the file.
const endMark = "\x00\x00\x00\x00\x00\x00\x00\x00log end\n"

// markEnd writes the end mark into a segment that is opened for appending, if it needs one. If that
// fails, the node only waits for the other voters after a crash (discarded.go).
func markEnd(path string, end int) {
	if end%sectorBytes != 0 {
		return
	}
	if file, err := os.OpenFile(path, os.O_WRONLY, 0); err == nil {
		_, _ = file.WriteAt([]byte(endMark), int64(end))
		_ = durable.Close(file)
	}
}

// segmentFiles is raft-wal's file system with cheaper appends. Except for endMark, the files have
// the same bytes.
type segmentFiles struct {
	walfs.FS
	disk *Disk // nil: there is no reserve
}

// Create implements types.VFS.
func (s *segmentFiles) Create(dir, name string, size uint64) (types.WritableFile, error) {
	if err := createSegment(filepath.Join(dir, name), uint32(size), s.disk); err != nil {
		return nil, err
	}
	return s.OpenWriter(dir, name)
}

// Delete implements types.VFS.
func (s *segmentFiles) Delete(dir, name string) error {
	defer s.disk.stepped()
	if runtime.GOOS == "windows" { // raft-wal fails where a directory cannot be synced
		return os.Remove(filepath.Join(dir, name))
	}
	return s.FS.Delete(dir, name)
}

// createSegment makes sure that a segment durably exists at its full size. It preallocates the file
// if the disk has space for all of it. Otherwise the log can still use the space that is left.
func createSegment(path string, size uint32, disk *Disk) error {
	defer disk.stepped()
	return disk.withReserve(func() error {
		file, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
		if err != nil {
			return err
		}
		end, err := file.Seek(0, io.SeekEnd)
		if err == nil && end == 0 && allocate(file, int64(size)) != nil {
			err = file.Truncate(0) // releases a partial allocation
		}
		if err == nil && end < int64(size) {
			err = file.Truncate(int64(size))
		}
		if err != nil {
			return errors.Join(err, file.Close())
		}
		return durable.Close(file)
	})
}

// withReserve runs a write that can be repeated. If the disk is full, it releases the reserve and
// retries once.
func (d *Disk) withReserve(write func() error) error {
	err := write()
	if d != nil && errors.Is(err, syscall.ENOSPC) && d.giveUpReserve() {
		d.log.Warn("the disk is full: the reserve file was released", "error", err)
		return write()
	}
	return err
}

// OpenWriter implements types.VFS.
func (s *segmentFiles) OpenWriter(dir, name string) (types.WritableFile, error) {
	file, err := os.OpenFile(filepath.Join(dir, name), os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	info, err := file.Stat()
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return &segmentFile{File: file, disk: s.disk, size: info.Size()}, nil
}

// segmentFile is a segment to which raft-wal appends, from one goroutine at a time.
//
// raft-wal preallocates a segment, but the first write to each block still changes the file's metadata, and
// so does its modification time. fsync then waits for the disk twice: for the data, then for the metadata.
// With blocks that were filled with zeros before, fdatasync has only the data to write.
type segmentFile struct {
	*os.File
	disk       *Disk
	size       int64 // as preallocated
	written    int64 // end of all that this process wrote, zeros included
	afterLarge int   // counts down from smallWritesInRow
}

// WriteAt appends: raft-wal needs nothing after the end of a write, and reads zeros as the end of the log.
func (f *segmentFile) WriteAt(data []byte, offset int64) (n int, err error) {
	size := len(data)
	if end := offset + int64(size); end%sectorBytes == 0 && end < f.size {
		data = append(slices.Clip(data), endMark...)
	}
	err = f.disk.withReserve(func() error {
		n, err = f.writeInSteps(data, offset)
		return err
	})
	end := offset + int64(n)
	if n = min(n, size); n > maxSmallWriteBytes {
		f.afterLarge = smallWritesInRow
	} else {
		f.afterLarge = max(f.afterLarge-1, 0)
	}
	if err != nil || end <= f.written {
		return n, err
	}
	f.written = end
	if f.afterLarge == 0 && end < f.size {
		ahead, _ := f.File.WriteAt(zeros[:min(zeroAheadBytes, f.size-end)], end) // only an optimization
		f.written += int64(ahead)
	}
	return n, nil
}

// writeInSteps lets the disk start on a large write while the rest is still being copied.
func (f *segmentFile) writeInSteps(data []byte, offset int64) (written int, err error) {
	for {
		at := offset + int64(written)
		n, err := f.File.WriteAt(data[written:min(len(data), written+int(2*writeStepBytes-at%writeStepBytes))], at)
		if written += n; err != nil || written == len(data) {
			return written, err
		}
		diskio.StartWriteBack(f.File, at, int64(n))
	}
}

// Sync makes all writes durable. The name of the file is durable since createSegment.
func (f *segmentFile) Sync() error {
	defer f.disk.stepped()
	return syncData(f.File)
}
