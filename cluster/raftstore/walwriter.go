package raftstore

import (
	"errors"
	"sync/atomic"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/types"
)

// segmentWriter appends through raft-wal's writer, and reads through a verifying reader.
type segmentWriter struct {
	inner     atomic.Pointer[types.SegmentWriter]
	reader    *segmentReader
	filer     *verifyingFiler
	allocated int64 // bytes of the file that were reserved on the disk when it was opened
}

func (w *segmentWriter) writer() types.SegmentWriter { return *w.inner.Load() }

// Append implements types.SegmentWriter. The reader learns of the entries first, so that it has them
// as soon as LastIndex includes them.
func (w *segmentWriter) Append(entries []types.LogEntry) error {
	before := w.reader.contents.Load()
	after := before.Append(entries)
	w.reader.contents.Store(&after)
	if err := w.writer().Append(entries); err != nil {
		w.reader.contents.Store(before)
		return err
	}
	w.filer.disk.setSegmentRoom(w.allocated - int64(after.End))
	return nil
}

// Sealed implements types.SegmentWriter. raft-wal asks after each append, and rotates if it is true.
func (w *segmentWriter) Sealed() (sealed bool, indexStart uint64, err error) {
	sealed, indexStart, err = w.writer().Sealed()
	if err != nil || !sealed && w.reader.info.BaseIndex > w.filer.sealUpTo.Load() {
		return sealed, indexStart, err
	}
	indexStart, err = w.ForceSeal()
	return err == nil, indexStart, err
}

// ForceSeal implements types.SegmentWriter, and then releases raft-wal's writer. That has a buffer as
// large as its largest append, which raft-wal would keep for as long as the segment exists.
func (w *segmentWriter) ForceSeal() (indexStart uint64, err error) {
	writer := w.writer()
	if indexStart, err = writer.ForceSeal(); err != nil {
		return 0, err
	}
	w.inner.Store(new(types.SegmentWriter(sealedWriter{lastIndex: writer.LastIndex(), indexStart: indexStart})))
	return indexStart, writer.Close()
}

// LastIndex implements types.SegmentWriter.
func (w *segmentWriter) LastIndex() uint64 { return w.writer().LastIndex() }

// GetLog implements types.SegmentReader.
func (w *segmentWriter) GetLog(index uint64) (*types.PooledBuffer, error) {
	if index > w.LastIndex() {
		return nil, raft.ErrLogNotFound
	}
	return w.reader.GetLog(index)
}

func (w *segmentWriter) Close() error { return errors.Join(w.writer().Close(), w.reader.Close()) }

// sealedWriter is what raft-wal still asks of the writer of a sealed segment.
type sealedWriter struct{ lastIndex, indexStart uint64 }

func (sealedWriter) Append([]types.LogEntry) error              { return types.ErrSealed }
func (s sealedWriter) Sealed() (bool, uint64, error)            { return true, s.indexStart, nil }
func (s sealedWriter) ForceSeal() (uint64, error)               { return s.indexStart, nil }
func (s sealedWriter) LastIndex() uint64                        { return s.lastIndex }
func (sealedWriter) GetLog(uint64) (*types.PooledBuffer, error) { return nil, raft.ErrLogNotFound }
func (sealedWriter) Close() error                               { return nil }
