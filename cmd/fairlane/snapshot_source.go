package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"sync"
	"sync/atomic"

	"github.com/fairlane-scheduler/fairlane/cluster/archive"
)

// maxReplayBytes of a piped backup are kept in memory for a retry. A temporary file is not an
// option, because a node's container has no writable directory for it.
const maxReplayBytes = 32 << 20

// backupSource is a backup to restore: a regular file, or a pipe such as stdin.
type backupSource struct {
	file *os.File // nil for stdin
	pipe *replay  // nil for a regular file
	size int64    // -1 for a pipe
}

// openBackup opens a path, or stdin for "-". Close the result.
func (a *app) openBackup(path string) (*backupSource, error) {
	if path == "-" {
		return &backupSource{pipe: &replay{in: a.in}, size: -1}, nil
	}
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	info, err := file.Stat()
	switch {
	case err != nil:
		return nil, errors.Join(err, file.Close())
	case info.Mode().IsRegular() || info.IsDir():
		return &backupSource{file: file, size: info.Size()}, nil
	}
	return &backupSource{file: file, pipe: &replay{in: file}, size: -1}, nil
}

func (b *backupSource) close() {
	if b.file != nil {
		_ = b.file.Close() // it was only read
	}
}

// reader starts at the beginning of the backup.
func (b *backupSource) reader() io.Reader {
	if b.pipe != nil {
		return &replayReader{source: b.pipe}
	}
	return io.NewSectionReader(b.file, 0, math.MaxInt64)
}

func (b *backupSource) canResend() bool { return b.pipe == nil || !b.pipe.overflowed.Load() }

// check verifies a whole file, but only the header of a pipe. The leader verifies both in full.
func (b *backupSource) check(name string) (header archive.Header, err error) {
	if b.pipe != nil {
		header, err = archive.ReadHeader(b.reader())
	} else {
		header, err = archive.Verify(bufio.NewReaderSize(b.reader(), 1<<20))
	}
	if err != nil {
		return header, fmt.Errorf("%s: %w", name, err)
	}
	return header, nil
}

// replay lets several readers read a stream from its beginning, until one has passed
// maxReplayBytes. They may run concurrently: an HTTP transport can still read after it has failed.
type replay struct {
	overflowed atomic.Bool

	mu   sync.Mutex
	in   io.Reader
	kept []byte
	read int64 // from in
}

type replayReader struct {
	source *replay
	offset int64
}

func (r *replayReader) Read(p []byte) (n int, err error) {
	s := r.source
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case r.offset < int64(len(s.kept)):
		n = copy(p, s.kept[r.offset:])
	case r.offset < s.read:
		return 0, errors.New("a backup of this size cannot be resent from a pipe: run the command again")
	default:
		n, err = s.in.Read(p)
		if s.read += int64(n); s.read <= maxReplayBytes {
			s.kept = append(s.kept, p[:n]...)
		} else {
			s.overflowed.Store(true)
		}
	}
	r.offset += int64(n)
	return n, err
}
