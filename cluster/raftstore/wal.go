package raftstore

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"

	"github.com/fairlane-scheduler/fairlane/cluster/durable"
	"github.com/fairlane-scheduler/fairlane/cluster/internal/walformat"
)

// walLog is the log in raft-wal, with every read verified.
type walLog struct {
	*wal.WAL
	list  *segmentList
	filer *verifyingFiler
}

// openWAL repairs a scanned log and opens it for writing.
func openWAL(c Config, scanned *scannedWAL, disk *Disk) (_ *walLog, err error) {
	dir := scanned.dir
	defer blame(dir, &err)()
	if err := durable.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	path, buckets := filepath.Join(dir, metadb.FileName), []string{metadb.MetaBucket, metadb.StableBucket}
	if err := createBolt(path, buckets...); err != nil {
		return nil, err
	}
	t, err := openTable(path, disk, buckets...)
	if err != nil {
		return nil, err
	}
	list := &segmentList{table: t, dir: dir}
	// The list must be durable before the repair deletes a file that it no longer has.
	err = t.db.Sync()
	if err == nil {
		list.opening, err = scanned.repair(disk, c.Logger.Named("wal"))
	}
	if err == nil {
		err = list.CommitState(list.opening)
	}
	var log *wal.WAL
	filer := &verifyingFiler{Filer: segment.NewFiler(dir, &segmentFiles{disk: disk}), dir: dir, disk: disk, scanned: make(map[uint64]walformat.Contents)}
	if err == nil {
		for _, s := range scanned.segments {
			filer.scanned[s.ID] = s.Contents
		}
		log, err = wal.Open(dir, wal.WithLogger(c.Logger.Named("wal")), wal.WithMetaStore(list), wal.WithSegmentFiler(filer), wal.WithSegmentSize(c.segmentBytes))
	}
	if err != nil {
		return nil, errors.Join(damageOf(dir, err), t.Close())
	}
	return &walLog{log, list, filer}, nil
}

func (l *walLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

func (l *walLog) StoreLogs(entries []*raft.Log) error {
	// An older leader on raft-boltdb forwards the checksums that it finds in its log.
	if slices.ContainsFunc(entries, func(e *raft.Log) bool { return len(e.Extensions) > 0 }) {
		entries = withExtensions(entries, func(*raft.Log) []byte { return nil })
	}
	err := l.WAL.StoreLogs(entries)
	// raft-wal rotates in the background, and only logs why that failed.
	if cause := l.list.failure.Load(); cause != nil && errors.Is(err, wal.ErrSealed) {
		return fmt.Errorf("start a new segment: %w", *cause)
	}
	return err
}

// Locate returns the file and the offset of the data of an entry that is written and committed. Those
// bytes never change. Only raft-wal has such a place.
func (s *Stores) Locate(entry *raft.Log) (path string, offset int64, ok bool) {
	l, ok := s.log.(*walLog)
	if !ok {
		return "", 0, false
	}
	for _, info := range slices.Backward(l.list.segments()) {
		if info.BaseIndex > entry.Index {
			continue
		}
		if open, ok := l.filer.readers.Load(info.ID); ok {
			r := open.(*segmentReader)
			if entries, i := r.contents.Load().Entries, entry.Index-info.BaseIndex; i < uint64(len(entries)) {
				return r.file.Name(), entries[i].DataOffset(entry), true
			}
		}
		break
	}
	return "", 0, false
}

// isolate implements diskLog. A segment is verified as a whole at the next start, so all of it must go.
func (l *walLog) isolate(index uint64) (through uint64, held bool, err error) {
	l.filer.sealUpTo.Store(index)
	for _, s := range slices.Backward(l.list.segments()) {
		if s.BaseIndex > index {
			continue
		}
		if through = s.MaxIndex; s.SealTime.IsZero() {
			through, err = l.LastIndex()
		}
		return through, true, err
	}
	return 0, false, nil
}

// Close waits for a rotation in progress. raft-wal would abandon it, and older versions can't open
// the log then.
func (l *walLog) Close() error {
	return errors.Join(l.DeleteRange(math.MaxUint64, math.MaxUint64), l.WAL.Close())
}

// segmentList is raft-wal's MetaStore with a checksum. It creates a segment's file before it lists
// the segment, so a listed file that is missing or short has lost data.
type segmentList struct {
	*table
	dir     string
	opening types.PersistentState
	current atomic.Pointer[[]types.SegmentInfo]
	failure atomic.Pointer[error] // of the last failed commit
}

// segments returns the committed list, which must not be changed.
func (l *segmentList) segments() []types.SegmentInfo { return *l.current.Load() }

// Load implements types.MetaStore.
func (l *segmentList) Load(string) (types.PersistentState, error) { return l.opening, nil }

// CommitState implements types.MetaStore.
func (l *segmentList) CommitState(state types.PersistentState) error {
	text, err := json.Marshal(state)
	if n := len(state.Segments); n > 0 && err == nil {
		tail := state.Segments[n-1]
		err = createSegment(filepath.Join(l.dir, segment.FileName(tail)), tail.SizeLimit, l.disk)
	}
	if err == nil {
		err = l.set([]byte(metadb.MetaKey), text)
	}
	if err != nil {
		l.failure.Store(&err)
		return err
	}
	l.current.Store(new(slices.Clone(state.Segments)))
	return nil
}

// GetStable implements types.MetaStore. Term and vote are in stable.db.
func (*segmentList) GetStable([]byte) ([]byte, error) { return nil, errors.ErrUnsupported }

// SetStable implements types.MetaStore.
func (*segmentList) SetStable(_, _ []byte) error { return errors.ErrUnsupported }

// verifyingFiler leaves writing to raft-wal, and replaces its readers by ones that verify each entry.
type verifyingFiler struct {
	*segment.Filer
	dir  string
	disk *Disk
	// scanned has the contents of the segments that wal.Open has yet to open, by ID.
	scanned map[uint64]walformat.Contents
	// sealUpTo makes the next append the last one of a segment that starts at or before this index.
	sealUpTo atomic.Uint64
	// readers has the *segmentReader of each open segment, by ID.
	readers sync.Map
}

// Create implements types.SegmentFiler. segmentList has created the file already.
func (f *verifyingFiler) Create(info types.SegmentInfo) (types.SegmentWriter, error) {
	return f.RecoverTail(info)
}

// RecoverTail implements types.SegmentFiler.
func (f *verifyingFiler) RecoverTail(info types.SegmentInfo) (types.SegmentWriter, error) {
	reader, err := f.open(info)
	if err != nil {
		return nil, err
	}
	writer, err := f.Filer.RecoverTail(info)
	if err != nil {
		return nil, errors.Join(damageOf(reader.file.Name(), err), reader.Close())
	}
	w := &segmentWriter{reader: reader, filer: f, allocated: min(allocatedBytes(reader.file), int64(info.SizeLimit))}
	w.inner.Store(&writer)
	f.disk.setSegmentRoom(w.allocated - int64(reader.contents.Load().End))
	if n := uint64(len(reader.contents.Load().Entries)); max(writer.LastIndex()+1, info.BaseIndex) != info.BaseIndex+n {
		err := fmt.Errorf("it ends at entry %d, after %d entries were verified", writer.LastIndex(), n)
		return nil, errors.Join(&DamageError{Path: reader.file.Name(), Cause: err}, w.Close())
	}
	markEnd(reader.file.Name(), reader.contents.Load().End)
	f.disk.stepped()
	return w, nil
}

// Open implements types.SegmentFiler.
func (f *verifyingFiler) Open(info types.SegmentInfo) (types.SegmentReader, error) {
	return f.open(info)
}

func (f *verifyingFiler) open(info types.SegmentInfo) (*segmentReader, error) {
	file, err := os.Open(filepath.Join(f.dir, segment.FileName(info)))
	if err != nil {
		return nil, err
	}
	r, contents := &segmentReader{file: file, info: info, filer: f}, f.scanned[info.ID]
	delete(f.scanned, info.ID)
	r.contents.Store(&contents)
	f.readers.Store(info.ID, r)
	return r, nil
}

// entryBuffers hold an encoded entry until raft-wal has decoded it.
var entryBuffers = sync.Pool{New: func() any { return new([]byte) }}

type segmentReader struct {
	file     *os.File
	info     types.SegmentInfo
	filer    *verifyingFiler
	contents atomic.Pointer[walformat.Contents]
}

// GetLog implements types.SegmentReader.
func (r *segmentReader) GetLog(index uint64) (*types.PooledBuffer, error) {
	if index < r.info.MinIndex {
		return nil, raft.ErrLogNotFound
	}
	buffer := entryBuffers.Get().(*[]byte)
	data, err := readEntry(r.file, r.contents.Load().Entries, r.info.BaseIndex, index, *buffer)
	if err != nil {
		entryBuffers.Put(buffer)
		return nil, err
	}
	*buffer = data
	return &types.PooledBuffer{Bs: data, CloseFn: func() { entryBuffers.Put(buffer) }}, nil
}

func (r *segmentReader) Close() error {
	r.filer.readers.CompareAndDelete(r.info.ID, r)
	return r.file.Close()
}
