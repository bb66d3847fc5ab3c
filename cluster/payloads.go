package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/fairlane-scheduler/fairlane/cluster/fault"
	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/fsm"
)

const (
	// payloadFileBytes is the size of a full file, or a little more.
	payloadFileBytes = 16 << 20
	// payloadWrite bytes are handed to the disk at once. The system would do it half a minute later with hundreds
	// of megabytes, and all writes of the log would wait meanwhile.
	payloadWrite = 1 << 20
	// payloadRetry is how long payloads stay in memory after the disk did not take one.
	payloadRetry = time.Minute
)

// payloadFiles keep payloads of waiting jobs out of the node's memory. They are no part of its durable
// data: nothing is flushed, and after a restart the log and the snapshot make them anew. A file has no
// name from the moment it is made, so a crash leaves nothing. It is closed, which frees its room, by the
// garbage collector: once no job and no snapshot refers to it.
//
// Only raft's goroutine for the machine calls Keep.
type payloadFiles struct {
	dir   string
	disk  raftstore.DiskConfig
	log   hclog.Logger
	fatal func(error)

	last     *payloadFile // that is being filled; nil: none
	buffer   []byte       // in which Keep joins payloads
	writing  atomic.Bool  // a part of a file is on its way to the disk
	writeOut func(file *os.File, offset, size int64)
	failed   time.Time // when the disk last did not take a payload; zero: it takes them
}

// payloadFile is a file without a name. Raft's goroutine alone uses the numbers.
type payloadFile struct {
	*os.File
	size, free int64
	handed     int64 // bytes that were handed to the disk
	fatal      func(error)
}

func newPayloadFiles(c Config, fatal func(error)) *payloadFiles {
	return &payloadFiles{dir: c.DataDir, disk: c.Disk, log: c.Logger.Named("payloads"), fatal: fatal, writeOut: raftstore.WriteOut}
}

// Keep implements fsm.PayloadStore. While the disk is full or fails, payloads stay in memory.
func (p *payloadFiles) Keep(payloads [][]byte) fsm.StoredPayloads {
	if !p.failed.IsZero() && time.Since(p.failed) < payloadRetry {
		return nil
	}
	data := p.buffer[:0]
	for _, payload := range payloads {
		data = append(data, payload...)
	}
	if cap(data) <= payloadWrite {
		p.buffer = data
	}
	stored, err := p.append(data)
	switch {
	case err != nil && p.failed.IsZero():
		p.log.Warn("payloads of waiting jobs stay in memory until the disk takes them", "error", err)
	case err == nil && !p.failed.IsZero():
		p.log.Info("the disk takes payloads of waiting jobs again")
	}
	if err != nil {
		p.last, p.failed = nil, time.Now()
		return nil
	}
	p.failed = time.Time{}
	return stored
}

func (p *payloadFiles) append(data []byte) (*storedPayloads, error) {
	if p.last == nil || p.last.size >= payloadFileBytes {
		file, err := p.open(len(data))
		if err != nil {
			return nil, err
		}
		p.last = &payloadFile{File: file, fatal: p.fatal}
	}
	f := p.last
	if _, err := f.WriteAt(data, f.size); err != nil {
		return nil, err
	}
	stored := &storedPayloads{f, f.size}
	f.size += int64(len(data))
	p.handOver(f)
	return stored, nil
}

// handOver begins to write to the disk what was added to a file, unless a write is under way: the next call
// takes more then.
func (p *payloadFiles) handOver(f *payloadFile) {
	if f.size-f.handed < payloadWrite || !p.writing.CompareAndSwap(false, true) {
		return
	}
	offset, size := f.handed, f.size-f.handed
	f.handed = f.size
	go func() {
		p.writeOut(f.File, offset, size)
		p.writing.Store(false)
	}()
}

// open makes a file and deletes its name.
func (p *payloadFiles) open(size int) (*os.File, error) {
	if !raftstore.HasRoom(p.dir, p.disk, uint64(max(size, payloadFileBytes))) {
		return nil, errors.New("the disk has no room beside what the log needs")
	}
	path := filepath.Join(p.dir, "payloads.tmp")
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, err
	}
	if err := os.Remove(path); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

// storedPayloads begin at an offset of a file.
type storedPayloads struct {
	file *payloadFile
	at   int64
}

// Read implements fsm.StoredPayloads. If the disk can't read, this process ends: the next one makes the
// payloads anew.
func (s *storedPayloads) Read(data []byte, offset int) {
	if _, err := s.file.ReadAt(data, s.at+int64(offset)); err != nil {
		err = &fault.RestartError{Err: fmt.Errorf("the payload of a job can't be read: %w", err)}
		s.file.fatal(err)
		panic(err)
	}
}

// Free implements fsm.StoredPayloads.
func (s *storedPayloads) Free(size int) { s.file.free += int64(size) }

// Sparse implements fsm.StoredPayloads: a full file of which a quarter is left is worth copying the rest.
func (s *storedPayloads) Sparse() bool {
	return s.file.size >= payloadFileBytes && s.file.free > s.file.size/4*3
}
