package payloads

import (
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/fairlane-scheduler/fairlane/cluster/fault"
	"github.com/fairlane-scheduler/fairlane/cluster/internal/diskio"
	"github.com/fairlane-scheduler/fairlane/fsm"
)

const (
	// payloadFileBytes is the size of a full file, or a little more.
	payloadFileBytes = 16 << 20
	// payloadWrite bytes are handed to the disk at once. The system would do it half a minute later with hundreds
	// of megabytes, and all writes of the log would wait meanwhile.
	payloadWrite = 1 << 20
	// payloadRetry is how long payloads stay in memory after the disk did not take one.
	payloadRetry = 100 * time.Millisecond
	// payloadBlock bytes share one checksum. Checksums take 0.4% of the payloads' size in memory,
	// and reading one payload reads less than two blocks beyond it.
	payloadBlock = 1 << 10
)

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	// blockBuffers hold whole blocks while a part of them is read.
	blockBuffers = sync.Pool{New: func() any { return new([]byte) }}

	errNoPayloadRoom = errors.New("the log needs the remaining disk space")
)

// Files keep the payloads of jobs out of the node's memory. They are not durable: nothing is
// synced, and a restart rebuilds them from the log and the snapshot. A file is unlinked when it is
// created, so a crash leaves nothing behind. The garbage collector closes it, which frees its space,
// once no job and no snapshot refers to it.
//
// Only Raft's goroutine for the state machine calls Keep.
type Files struct {
	dir   string
	stall time.Duration
	log   hclog.Logger
	fatal func(error)
	// hasRoom reports whether the disk can spare size bytes.
	hasRoom   func(size int64) bool
	writeAt   func(file *os.File, data []byte, offset int64) (int, error)
	writeBack func(file *os.File, offset, size int64) error

	logged loggedPayloads
	buffer []byte // in which Keep joins payloads

	writing sync.Mutex   // guards the next three fields
	last    *payloadFile // that is being filled; nil: none
	granted int64        // bytes that may be written before hasRoom is asked again
	failed  time.Time    // when the disk last did not take a payload; zero: it takes them

	mu    sync.Mutex
	dirty []dirtyRange // guarded by mu; flush runs while it is not empty

	// opening guards the name that a file has for a moment.
	opening sync.Mutex
	// unwritable is set when a write failed although the disk seemed to have space.
	unwritable atomic.Bool
}

// dirtyRange is a part of a file that awaits write-back.
type dirtyRange struct {
	file     *os.File
	from, to int64
}

// payloadFile is an unlinked file, or a segment of the log.
type payloadFile struct {
	*os.File
	isLog      bool
	size, free atomic.Int64 // size stays 0 in a segment
	handed     int64        // bytes that were queued for write-back
	owner      *Files
}

// New returns a store whose files are in dir. It calls fatal with a *fault.RestartError if a file
// is corrupt or fails, or if a write takes longer than stall; 0 means diskio.DefaultStall.
func New(dir string, stall time.Duration, log hclog.Logger, fatal func(error)) *Files {
	p := &Files{
		dir: dir, stall: cmp.Or(stall, diskio.DefaultStall), log: log, fatal: fatal,
		hasRoom: func(int64) bool { return true }, writeAt: (*os.File).WriteAt, writeBack: diskio.WriteBack,
	}
	p.logged.files, p.logged.wake = p, make(chan struct{}, 1)
	return p
}

// Keep implements fsm.PayloadStore. While the disk is full or fails, payloads stay in memory. The
// node then reports a shortage, which stops new jobs.
func (p *Files) Keep(payloads [][]byte) fsm.StoredPayloads {
	if len(payloads) == 1 {
		if kept := p.logged.keep(payloads[0]); kept != nil {
			return kept
		}
	}
	if p.pauses() {
		return nil
	}
	data := p.buffer[:0]
	for _, payload := range payloads {
		data = append(data, payload...)
	}
	if cap(data) <= payloadWrite {
		p.buffer = data
	}
	if stored := p.write(data); stored != nil {
		return stored
	}
	return nil
}

// Beside returns a store in the same files for a state that is read beside the node's own, on any goroutine.
func (p *Files) Beside() fsm.PayloadStore { return beside{p} }

type beside struct{ files *Files }

func (b beside) Keep(payloads [][]byte) fsm.StoredPayloads {
	if b.files.pauses() {
		return nil
	}
	if stored := b.files.write(slices.Concat(payloads...)); stored != nil {
		return stored
	}
	return nil
}

// pauses reports whether a write has just failed.
func (p *Files) pauses() bool {
	p.writing.Lock()
	defer p.writing.Unlock()
	return !p.failed.IsZero() && time.Since(p.failed) < payloadRetry
}

// write appends to the current file. It returns nil if the disk does not take the data now.
func (p *Files) write(data []byte) *storedPayloads {
	p.writing.Lock()
	defer p.writing.Unlock()
	stored, err := p.append(data)
	switch {
	case err != nil && p.failed.IsZero():
		p.log.Warn("cannot write payloads to disk; keeping new payloads, results, output and checkpoints in memory", "error", err)
	case err == nil && !p.failed.IsZero():
		p.log.Info("writing payloads to disk again")
	}
	if err != nil {
		p.granted, p.failed = 0, time.Now()
		p.unwritable.Store(!errors.Is(err, errNoPayloadRoom))
		if errors.Is(err, syscall.EIO) {
			p.exit("cannot be written", err)
		}
		return nil
	}
	p.failed = time.Time{}
	return stored
}

func (p *Files) append(data []byte) (*storedPayloads, error) {
	defer diskio.Watch(p.stall, p.stalled)()
	size := int64(len(data))
	if p.granted < size {
		if p.granted = max(size, payloadWrite); !p.hasRoom(p.granted) {
			return nil, errNoPayloadRoom
		}
	}
	p.granted -= size
	if p.last == nil || p.last.size.Load() >= payloadFileBytes {
		file, err := p.open()
		if err != nil {
			return nil, err
		}
		p.last = &payloadFile{File: file, owner: p}
	}
	f, at := p.last, p.last.size.Load()
	if _, err := p.writeAt(f.File, data, at); err != nil {
		return nil, err // The next write overwrites whatever this one left.
	}
	p.handOver(f, f.size.Add(size))
	return &storedPayloads{file: f, at: at, size: len(data), sums: blockSums(data)}, nil
}

func blockSums(data []byte) []uint32 {
	sums := make([]uint32, 0, (len(data)+payloadBlock-1)/payloadBlock)
	for block := range slices.Chunk(data, payloadBlock) {
		sums = append(sums, crc32.Checksum(block, castagnoli))
	}
	return sums
}

// handOver queues what was added to a file for write-back, and starts flush unless it runs.
func (p *Files) handOver(f *payloadFile, size int64) {
	if size-f.handed < payloadWrite && size < payloadFileBytes {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.dirty = append(p.dirty, dirtyRange{f.File, f.handed, size}); len(p.dirty) == 1 {
		go p.flush()
	}
	f.handed = size
}

// flush writes back the queued ranges. It does so in small steps, so that a long queue is not
// mistaken for a stall. An error stops the node: the kernel may drop pages that it could not write.
func (p *Files) flush() {
	step := func(file *os.File, offset, size int64) {
		done := diskio.Watch(p.stall, p.stalled)
		err := p.writeBack(file, offset, size)
		done()
		if err != nil {
			p.exit("cannot be written", err)
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.dirty) > 0 {
		r := p.dirty[0]
		p.mu.Unlock()
		for at := r.from; at < r.to; at += 2 * payloadWrite {
			step(r.file, at, min(r.to-at, 2*payloadWrite))
		}
		if r.to >= payloadFileBytes {
			step(r.file, r.to, 0) // Only waiting for the last write reveals its error.
		}
		p.mu.Lock()
		p.dirty = slices.Delete(p.dirty, 0, 1)
	}
}

func (p *Files) stalled() {
	p.exit("cannot be written", fmt.Errorf("a write did not complete within %v: the disk is unresponsive", p.stall))
}

// exit stops the node with the status that asks for a restart.
func (p *Files) exit(problem string, cause error) { p.fatal(p.restartError(problem, cause)) }

func (p *Files) restartError(problem string, cause error) error {
	return &fault.RestartError{Err: fmt.Errorf(
		"a temporary payload file in %s %s: %w. Restart the node, which rebuilds the file from the snapshot and the log, and check the disk",
		p.dir, problem, cause)}
}

// unreadable returns the error with which the node stops after a failed read.
func (f *payloadFile) unreadable(cause error) error {
	if !f.isLog {
		return f.owner.restartError("is corrupt or unreadable", cause)
	}
	return &fault.RestartError{Err: fmt.Errorf(
		"a payload in %s is corrupt or unreadable: %w. Restart the node, which verifies its log, and check the disk", f.Name(), cause)}
}

// open makes a file and deletes its name.
func (p *Files) open() (*os.File, error) {
	p.opening.Lock()
	defer p.opening.Unlock()
	return diskio.CreateUnnamed(filepath.Join(p.dir, "payloads.tmp"))
}

// Check returns why payloads cannot be written, such as an exceeded quota, or nil. It tests the
// disk itself after a failure, because Keep is not called while enqueues are refused. It may run
// concurrently with Keep.
func (p *Files) Check() error {
	if !p.unwritable.Load() {
		return nil
	}
	file, err := p.open()
	if err != nil {
		return err
	}
	_, err = p.writeAt(file, make([]byte, payloadWrite), 0)
	if err = errors.Join(err, file.Close()); err == nil {
		p.unwritable.Store(false)
	}
	return err
}

// storedPayloads are size bytes at an offset of a file.
type storedPayloads struct {
	file *payloadFile
	at   int64
	size int
	sums []uint32 // CRC-32C of each block; the last block may be short
}

// Read implements fsm.StoredPayloads. It never returns bytes other than those that were written:
// the process exits instead, and the next one rebuilds the files.
func (s *storedPayloads) Read(data []byte, offset int) {
	if err := s.read(data, offset); err != nil {
		clear(data)
		err = s.file.unreadable(err)
		s.file.owner.fatal(err)
		panic(err)
	}
}

func (s *storedPayloads) read(data []byte, offset int) error {
	from := offset / payloadBlock * payloadBlock
	to := min((offset+len(data)+payloadBlock-1)/payloadBlock*payloadBlock, s.size)
	if to-from == len(data) {
		return s.readBlocks(data, from)
	}
	buffer := blockBuffers.Get().(*[]byte)
	defer blockBuffers.Put(buffer)
	*buffer = slices.Grow((*buffer)[:0], to-from)[:to-from]
	if err := s.readBlocks(*buffer, from); err != nil {
		return err
	}
	copy(data, (*buffer)[offset-from:])
	return nil
}

// readBlocks reads and verifies whole blocks.
func (s *storedPayloads) readBlocks(data []byte, offset int) error {
	if _, err := s.file.ReadAt(data, s.at+int64(offset)); err != nil {
		return err
	}
	for block := range slices.Chunk(data, payloadBlock) {
		if crc32.Checksum(block, castagnoli) != s.sums[offset/payloadBlock] {
			return fmt.Errorf("checksum mismatch at offset %d", s.at+int64(offset))
		}
		offset += payloadBlock
	}
	return nil
}

// Free implements fsm.StoredPayloads.
func (s *storedPayloads) Free(size int) { s.file.free.Add(int64(size)) }

// Sparse implements fsm.StoredPayloads: a full file of which a quarter is left is worth copying the rest.
func (s *storedPayloads) Sparse() bool {
	size := s.file.size.Load()
	return size >= payloadFileBytes && s.file.free.Load() > size/4*3
}
