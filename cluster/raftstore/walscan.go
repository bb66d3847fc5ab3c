package raftstore

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
	"golang.org/x/sync/errgroup"

	"github.com/fairlane-scheduler/fairlane/cluster/internal/walformat"
)

const maxParallelScans = 4

// scannedWAL is a log of raft-wal whose checksums were verified. Scanning changes no file.
type scannedWAL struct {
	dir           string
	nextSegmentID uint64
	segments      []*scannedSegment
	// unlisted are the files that a crash left behind. They hold no part of the log.
	unlisted []string
}

type scannedSegment struct {
	types.SegmentInfo
	walformat.Contents
	path string
	file *os.File // nil if it is the tail and was never created
	// tornBytes of an interrupted write follow the contents.
	tornBytes int
	// marked is true if endMark follows them instead.
	marked bool
}

func (s *scannedSegment) isTail() bool { return s.SealTime.IsZero() }

// lastIndex is BaseIndex - 1 for an empty segment.
func (s *scannedSegment) lastIndex() uint64 {
	if s.isTail() {
		return s.BaseIndex + uint64(len(s.Entries)) - 1
	}
	return s.MaxIndex
}

// scanWAL verifies the list of segments and every batch in them. progress is called before each
// segment is read.
func scanWAL(dir string, snapshotIndex uint64, progress func(path string, done, total int64)) (_ *scannedWAL, err error) {
	state, verified, err := readSegmentList(dir)
	if err != nil {
		return nil, err
	}
	w := &scannedWAL{dir: dir, nextSegmentID: state.NextSegmentID}
	defer func() {
		if err != nil {
			err = errors.Join(err, w.Close())
		}
	}()
	for _, info := range state.Segments {
		s := &scannedSegment{SegmentInfo: info, path: filepath.Join(dir, segment.FileName(info))}
		w.segments = append(w.segments, s)
		if _, err := os.Stat(s.path); errors.Is(err, fs.ErrNotExist) && s.coveredBy(snapshotIndex) {
			w.segments = nil // The log starts after it.
		}
	}
	if err := w.findUnlisted(); err != nil {
		return nil, err
	}
	var scanning errgroup.Group
	scanning.SetLimit(min(runtime.GOMAXPROCS(0), maxParallelScans))
	errs := make([]error, len(w.segments))
	for i, s := range w.segments {
		progress(s.path, int64(i), int64(len(w.segments)))
		scanning.Go(func() error {
			errs[i] = damageOf(s.path, s.scan(verified))
			if damage, ok := errors.AsType[*DamageError](errs[i]); ok && s.coveredBy(snapshotIndex) {
				damage.Todo = "The newest snapshot holds all of its entries: move this file out of the data directory and restart the node"
			}
			return errs[i]
		})
	}
	if scanning.Wait() != nil {
		slices.Reverse(errs) // The remedy for an older segment is of no use if a newer one is corrupt too.
		return nil, cmp.Or(errs...)
	}
	return w, nil
}

func (s *scannedSegment) coveredBy(snapshotIndex uint64) bool {
	return !s.isTail() && s.MaxIndex <= snapshotIndex
}

// readSegmentList reads wal-meta.db, and reports whether a checksum has verified it.
func readSegmentList(dir string) (state types.PersistentState, verified bool, err error) {
	path := filepath.Join(dir, metadb.FileName)
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return state, false, nil
	}
	r, err := readRecords(path, metadb.MetaBucket)
	if err != nil {
		return state, false, err
	}
	if text, ok := r.values[metadb.MetaKey]; ok {
		if err := json.Unmarshal(text, &state); err != nil {
			return state, false, &DamageError{Path: path, Cause: err}
		}
	}
	for i, s := range state.Segments {
		last := i == len(state.Segments)-1
		if s.ID >= state.NextSegmentID || s.BaseIndex == 0 || s.MinIndex < s.BaseIndex || s.SealTime.IsZero() != last ||
			!last && state.Segments[i+1].BaseIndex != s.MaxIndex+1 {
			return state, false, &DamageError{Path: path, Cause: fmt.Errorf("its record of segment %s is invalid", segment.FileName(s))}
		}
	}
	return state, r.verified, nil
}

// findUnlisted collects the segments that are not in the list. A crash can leave deleted ones, or a
// new and empty one. Entries in a new one mean that the list has lost an update.
func (w *scannedWAL) findUnlisted() error {
	files, err := segment.NewFiler(w.dir, &segmentFiles{}).List()
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return damageOf(w.dir, err)
	}
	for id, baseIndex := range files {
		path := filepath.Join(w.dir, segment.FileName(types.SegmentInfo{ID: id, BaseIndex: baseIndex}))
		if slices.ContainsFunc(w.segments, func(s *scannedSegment) bool { return s.path == path }) {
			continue
		}
		w.unlisted = append(w.unlisted, path)
		if id < w.nextSegmentID {
			continue
		}
		data, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		if len(trimZeros(data)) > 0 {
			return &DamageError{Path: filepath.Join(w.dir, metadb.FileName), Cause: fmt.Errorf("it doesn't list the segment %s", filepath.Base(path))}
		}
	}
	return nil
}

// scan verifies the segment. If preallocated is true, the file was synced at its full size before
// it was listed. Older versions list it first, so a crash may have left it missing or short.
func (s *scannedSegment) scan(preallocated bool) error {
	file, err := os.Open(s.path)
	if errors.Is(err, fs.ErrNotExist) && s.isTail() && !preallocated {
		return nil
	}
	if err != nil {
		return err
	}
	s.file = file
	info, err := file.Stat()
	if err != nil {
		return err
	}
	if s.isTail() && preallocated && info.Size() < int64(s.SizeLimit) {
		return fmt.Errorf("it is %d bytes, expected %d", info.Size(), s.SizeLimit)
	}
	used, err := usedBytes(file, info.Size())
	if err != nil {
		return err
	}
	var rest []byte
	if s.Contents, rest, err = walformat.Scan(file, int(used), s.BaseIndex); err != nil {
		return err
	}
	if s.marked = string(rest) == endMark; s.isTail() && !s.marked {
		s.tornBytes = len(rest)
	}
	next := s.BaseIndex + uint64(len(s.Entries))
	if next <= s.lastIndex() || next < s.MinIndex || s.isTail() && s.FollowedByValidBatch(rest, s.BaseIndex) {
		return fmt.Errorf("log entry %d, written at byte %d: %w", next, s.End, errChecksum)
	}
	return nil
}

// usedBytes returns the size of a segment without the zeros after its last frame.
func usedBytes(file *os.File, size int64) (int64, error) {
	buffer := make([]byte, zeroAheadBytes)
	for end := lastHole(file, size); end > 0; {
		start := max(0, end-zeroAheadBytes)
		if _, err := file.ReadAt(buffer[:end-start], start); err != nil {
			return 0, err
		}
		if n := len(trimZeros(buffer[:end-start])); n > 0 {
			return min(size, (start+int64(n)+7)&^7), nil // A frame is aligned, and can end with zeros.
		}
		end = start
	}
	return 0, nil
}

// trimZeros is bytes.TrimRight of zeros, but fast enough for a whole segment.
func trimZeros(data []byte) []byte {
	const step = 4 << 10
	for len(data) >= step && bytes.Equal(data[len(data)-step:], zeros[:step]) {
		data = data[:len(data)-step]
	}
	return bytes.TrimRight(data, "\x00")
}

// readEntry returns an encoded entry of a segment, in buffer if that is large enough.
func readEntry(file *os.File, entries []walformat.Entry, baseIndex, index uint64, buffer []byte) ([]byte, error) {
	if index < baseIndex || index-baseIndex >= uint64(len(entries)) {
		return nil, raft.ErrLogNotFound
	}
	data, err := entries[index-baseIndex].Read(file, buffer)
	if errors.Is(err, os.ErrClosed) { // The segment was deleted meanwhile.
		return nil, raft.ErrLogNotFound
	}
	if err != nil {
		return nil, damageOf(file.Name(), fmt.Errorf("log entry %d: %w", index, err))
	}
	return data, nil
}

// FirstIndex returns 0 for an empty log.
func (w *scannedWAL) FirstIndex() (uint64, error) {
	if len(w.segments) == 0 || w.segments[0].lastIndex() < w.segments[0].MinIndex {
		return 0, nil
	}
	return w.segments[0].MinIndex, nil
}

// LastIndex returns 0 for an empty log.
func (w *scannedWAL) LastIndex() (uint64, error) {
	if first, err := w.FirstIndex(); first == 0 {
		return 0, err
	}
	return w.segments[len(w.segments)-1].lastIndex(), nil
}

func (w *scannedWAL) GetLog(index uint64, entry *raft.Log) error {
	for _, s := range w.segments {
		if index < s.MinIndex || index > s.lastIndex() {
			continue
		}
		data, err := readEntry(s.file, s.Entries, s.BaseIndex, index, nil)
		if err != nil {
			return err
		}
		return damageOf(s.path, new(wal.BinaryCodec).Decode(data, entry))
	}
	return raft.ErrLogNotFound
}

func (w *scannedWAL) Close() error {
	var errs []error
	for _, s := range w.segments {
		if s.file != nil {
			errs, s.file = append(errs, s.file.Close()), nil
		}
	}
	return errors.Join(errs...)
}
