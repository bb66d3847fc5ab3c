package raftstore

import (
	"errors"
	"os"
	"path/filepath"

	walfs "github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/types"

	"github.com/fairlane-scheduler/fairlane/cluster/durable"
)

const (
	// zeroAheadBytes are written after the end of the log at a time.
	zeroAheadBytes = 256 << 10
	// maxSmallWriteBytes: for a larger write, writing its blocks twice costs more than it saves.
	maxSmallWriteBytes = 32 << 10
)

var zeros [zeroAheadBytes]byte

// segmentFiles is raft-wal's file system with cheaper appends. The files have the same bytes.
type segmentFiles struct{ walfs.FS }

// Create implements types.VFS.
func (s *segmentFiles) Create(dir, name string, size uint64) (types.WritableFile, error) {
	file, err := s.FS.Create(dir, name, size)
	if err != nil {
		return nil, err
	}
	if err := file.Close(); err != nil {
		return nil, err
	}
	return s.OpenWriter(dir, name)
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
	return &segmentFile{File: file, size: info.Size()}, nil
}

// segmentFile is a segment to which raft-wal appends, from one goroutine at a time.
//
// raft-wal preallocates a segment, but the first write to each block still changes the file's metadata, and
// so does its modification time. fsync then waits for the disk twice: for the data, then for the metadata.
// With blocks that were filled with zeros before, fdatasync has only the data to write.
type segmentFile struct {
	*os.File
	size    int64 // as preallocated
	written int64 // end of all that this process wrote, zeros included
	synced  bool  // the file and its name are durable
}

// WriteAt appends: raft-wal needs nothing after the end of a write, and reads zeros as the end of the log.
func (f *segmentFile) WriteAt(data []byte, offset int64) (int, error) {
	n, err := f.File.WriteAt(data, offset)
	end := offset + int64(n)
	if err != nil || end <= f.written {
		return n, err
	}
	f.written = end
	if n <= maxSmallWriteBytes && end < f.size {
		var ahead int
		ahead, err = f.File.WriteAt(zeros[:min(zeroAheadBytes, f.size-end)], end)
		f.written += int64(ahead)
	}
	return n, err
}

// Sync makes all writes durable, and the first time also the name of the file.
func (f *segmentFile) Sync() error {
	if f.synced {
		return syncData(f.File)
	}
	err := errors.Join(f.File.Sync(), durable.SyncDirectory(filepath.Dir(f.Name())))
	f.synced = err == nil
	return err
}
