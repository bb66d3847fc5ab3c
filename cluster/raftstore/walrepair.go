package raftstore

import (
	"errors"
	"os"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft-wal/types"

	"github.com/fairlane-scheduler/fairlane/cluster/durable"
)

// repair completes what a crash interrupted, which raft-wal doesn't do, and returns the list of
// segments to open the log with. A crash during the repair leaves a log that can be repaired again.
func (w *scannedWAL) repair(disk *Disk, log hclog.Logger) (types.PersistentState, error) {
	state := types.PersistentState{NextSegmentID: w.nextSegmentID}
	for _, path := range w.unlisted { // first, since it frees disk space
		if err := durable.Remove(path); err != nil {
			return state, err
		}
	}
	for _, s := range w.segments {
		state.Segments = append(state.Segments, s.SegmentInfo)
	}
	if len(w.segments) == 0 {
		return state, nil
	}
	tail := w.segments[len(w.segments)-1]
	if tail.tornBytes > 0 {
		log.Warn("discarding an incomplete write at the end of the log", "file", tail.path, "last_index", tail.lastIndex(), "bytes", tail.tornBytes)
	}
	if err := errors.Join(createSegment(tail.path, tail.SizeLimit, disk), tail.flush()); err != nil {
		return state, err
	}
	if tail.Contents.IndexStart == 0 {
		return state, nil
	}
	log.Info("completing an interrupted rotation of the log", "file", tail.path)
	sealed, now := &state.Segments[len(state.Segments)-1], time.Now()
	sealed.MaxIndex, sealed.IndexStart, sealed.SealTime = tail.lastIndex(), tail.Contents.IndexStart, now
	state.Segments = append(state.Segments, types.SegmentInfo{
		ID: state.NextSegmentID, BaseIndex: sealed.MaxIndex + 1, MinIndex: sealed.MaxIndex + 1,
		Codec: sealed.Codec, SizeLimit: sealed.SizeLimit, CreateTime: now,
	})
	state.NextSegmentID++
	return state, nil
}

// flush erases the remains of a torn write, so that they are never read as frames, and makes the
// last batch durable, since raft will acknowledge it. That batch is written again: after a failed
// sync, Linux considers its pages clean although they aren't on the disk.
func (s *scannedSegment) flush() error {
	file, err := os.OpenFile(s.path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	data := make([]byte, s.End-s.LastBatch+s.tornBytes)
	if _, err = file.ReadAt(data[:s.End-s.LastBatch], int64(s.LastBatch)); err == nil {
		_, err = file.WriteAt(data, int64(s.LastBatch))
	}
	if err != nil {
		return errors.Join(err, file.Close())
	}
	return durable.Close(file)
}
