package raftstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"

	"github.com/fairlane-scheduler/fairlane/cluster/internal/diskio"
	"github.com/fairlane-scheduler/fairlane/cluster/internal/walformat"
)

const (
	// scrubStepBytes are verified between two pauses.
	scrubStepBytes = 1 << 20
	// boltEntryBytes of a file cost as much CPU time as looking up one entry in raft-boltdb.
	boltEntryBytes = 32 << 10
)

// Scrub verifies once what the next start would read, and records what is corrupt for Heal and
// Unhealable. It pauses after each MiB. An error means that it could not finish, not corruption.
func (s *Stores) Scrub(ctx context.Context, pause time.Duration) error {
	tables := []*table{s.stable.table}
	if log, ok := s.log.(*walLog); ok {
		tables = append(tables, log.list.table)
	}
	pace := &pacer{ctx: ctx, pause: pause}
	var errs []error
	for _, t := range tables {
		if err := t.scrub(); errors.As(err, new(*DamageError)) {
			s.damage.inFile(err)
		} else {
			errs = append(errs, err)
		}
	}
	return errors.Join(append(errs, s.log.scrub(s.damage.applied(), pace, s.damage), s.scrubSnapshot(pace))...)
}

// scrubSnapshot verifies the newest snapshot. A node never starts from an older one.
func (s *Stores) scrubSnapshot(pace *pacer) error {
	newest, err := s.newestInUse()
	if newest != nil && err == nil {
		err = newest.verifyFrom(io.NewSectionReader(pace.file(filepath.Join(newest.path, snapshotStateFile)), 0, newest.Size))
	}
	if newest == nil || !isCorruption(err) {
		return err
	}
	if now, _ := s.newestInUse(); now != nil && now.path == newest.path { // Otherwise it may have been deleted.
		s.damage.inSnapshot(newest.path, err)
	}
	return nil
}

// scrub implements diskLog.
func (l *walLog) scrub(upTo uint64, pace *pacer, found *damage) error {
	last, err := l.LastIndex()
	if err != nil {
		return err
	}
	for _, s := range l.list.segments() {
		through := min(upTo, last)
		if !s.SealTime.IsZero() {
			through = s.MaxIndex
		}
		path := filepath.Join(l.list.dir, segment.FileName(s))
		index, err := scrubSegment(path, s, through, pace)
		if err = damageOf(path, err); err != nil && !isCorruption(err) {
			return err
		}
		isListed := slices.ContainsFunc(l.list.segments(), func(now types.SegmentInfo) bool { return now.ID == s.ID })
		if err != nil && isListed && index <= upTo {
			found.inEntry(index, err)
		}
	}
	return nil
}

// scrubSegment verifies a segment through an index. With an error, it returns the first index that
// it could not verify.
func scrubSegment(path string, s types.SegmentInfo, through uint64, pace *pacer) (uint64, error) {
	info, err := os.Stat(path)
	if err != nil {
		return s.BaseIndex, err
	}
	if s.SealTime.IsZero() && info.Size() < int64(s.SizeLimit) {
		return s.BaseIndex, fmt.Errorf("it is %d bytes, expected %d", info.Size(), s.SizeLimit)
	}
	c, _, err := walformat.ScanThrough(pace.file(path), int(info.Size()), s.BaseIndex, through)
	next := s.BaseIndex + uint64(len(c.Entries))
	if err == nil && next <= through {
		err = fmt.Errorf("log entry %d, written at byte %d: %w", next, c.End, errChecksum)
	}
	return max(s.BaseIndex, min(next, through)), err
}

// scrub implements diskLog.
func (l *boltLog) scrub(upTo uint64, pace *pacer, found *damage) error {
	for index := l.first.Load(); index > 0 && index <= min(upTo, l.last.Load()); index = max(index+1, l.first.Load()) {
		var entry raft.Log
		switch err := l.GetLog(index, &entry); {
		case isCorruption(err):
			found.inEntry(index, err)
		case errors.Is(err, raft.ErrLogNotFound):
			if index, err = behindGap(l, index, l.last.Load()); err != nil || index == 0 {
				return err
			}
			index--
		case err != nil:
			return err
		}
		if err := pace.spend(boltEntryBytes + len(entry.Data)); err != nil {
			return err
		}
	}
	return nil
}

// pacer slows a scrub down.
type pacer struct {
	ctx   context.Context
	pause time.Duration
	spent int      // bytes since the last pause
	last  struct { // read of a file
		name   string
		offset int64
		bytes  int
	}
}

// spend pauses if a step is complete.
func (p *pacer) spend(bytes int) error {
	for p.spent += bytes; p.spent >= scrubStepBytes; p.spent -= scrubStepBytes {
		select {
		case <-time.After(p.pause):
		case <-p.ctx.Done():
			return context.Canceled
		}
	}
	return nil
}

func (p *pacer) file(path string) io.ReaderAt { return pacedFile{p, path} }

// pacedFile reads from the disk and not from the page cache. It opens the file for each read, so
// that a deleted file frees its space at once.
type pacedFile struct {
	*pacer
	name string
}

// ReadAt pauses for the previous read, unless this one repeats it. A scan that is stuck at corrupt
// bytes reads more and more of what follows, and should report them soon.
func (f pacedFile) ReadAt(data []byte, offset int64) (int, error) {
	if f.last.name != f.name || f.last.offset != offset {
		if err := f.spend(f.last.bytes); err != nil {
			return 0, err
		}
	}
	f.last.name, f.last.offset, f.last.bytes = f.name, offset, len(data)
	file, err := os.Open(f.name)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	diskio.Evict(file, offset, int64(len(data)))
	return file.ReadAt(data, offset)
}
