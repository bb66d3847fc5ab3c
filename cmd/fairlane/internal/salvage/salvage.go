// Package salvage implements fairlane offline backup: it saves the state before a log entry from
// the data directory of a stopped node. See docs/howto/apply-panic.md.
//
// The result is an ordinary backup. Its restore raises the epoch and skips job IDs, so the fencing
// tokens and IDs that the omitted entries issued are not reused.
package salvage

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster/archive"
	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/buildinfo"
	"github.com/fairlane-scheduler/fairlane/internal/logentry"
)

// Request says what to save.
type Request struct {
	// Dir is only read. File must be outside it, and must not exist.
	Dir, File string
	// Before is the index of the first entry to leave out.
	Before uint64
	// Progress receives a line for each step, and one a second while the log is replayed.
	Progress func(format string, args ...any)
}

// Result describes a saved backup.
type Result struct {
	File    string         `json:"file"`
	Backup  archive.Header `json:"backup"`
	LeftOut LeftOut        `json:"left_out"`
}

// Save writes the backup and verifies that it can be restored. The file appears only when both have
// succeeded. The whole state is held in memory, including the payloads.
func Save(ctx context.Context, r Request) (_ Result, err error) {
	if err := checkOutput(r.Dir, r.File); err != nil {
		return Result{}, err
	}
	r.Progress("checking the log in %s", r.Dir)
	disk, err := raftstore.OpenOffline(r.Dir)
	if err != nil {
		return Result{}, err
	}
	defer func() { err = errors.Join(err, disk.Close()) }()
	if err := checkIndex(disk, r.Before); err != nil {
		return Result{}, err
	}
	result := Result{File: r.File}
	if result.LeftOut, err = summarize(ctx, disk, r.Before); err != nil {
		return Result{}, err
	}
	err = create(r.File, func(file *os.File) error {
		if result.Backup, err = r.write(ctx, disk, file); err != nil {
			return err
		}
		r.Progress("verifying the backup")
		return verify(ctx, file)
	})
	return result, err
}

// checkIndex requires the entry itself to be in the log. A node that lacks it cannot have reported
// it, so the end of its log may be incomplete or uncommitted.
func checkIndex(disk *raftstore.Offline, before uint64) error {
	const otherwise = "use the data directory of a node that reported the entry, or restore an earlier backup"
	switch {
	case disk.Last <= disk.Snapshot:
		return fmt.Errorf("the log has no entry after the snapshot at index %d: %s", disk.Snapshot, otherwise)
	case before <= disk.Snapshot:
		return fmt.Errorf("entry %d is already part of the snapshot at index %d: choose an index from %d to %d, %s",
			before, disk.Snapshot, disk.Snapshot+1, disk.Last, otherwise)
	case before > disk.Last:
		return fmt.Errorf("entry %d is not in the log, which ends at index %d: check the index, %s", before, disk.Last, otherwise)
	}
	return nil
}

func (r Request) write(ctx context.Context, disk *raftstore.Offline, file *os.File) (header archive.Header, err error) {
	if header.NodeID, err = raftstore.NodeID(r.Dir); err != nil {
		return header, err
	}
	if header.Term, err = disk.Term(); err != nil {
		return header, err
	}
	state, err := r.replay(ctx, disk)
	if err != nil {
		return header, err
	}
	if state.AppliedIndex() == 0 {
		return header, fmt.Errorf("the cluster had no state before entry %d: check the index, or start a new cluster", r.Before)
	}
	header.Index, header.Epoch, header.Rules = state.AppliedIndex(), state.Epoch(), state.Rules()
	header.ClusterID, header.ClusterName = state.ClusterID()
	header.Version, header.MadeMs = buildinfo.Version, time.Now().UnixMilli()
	r.Progress("writing %s", r.File)
	out := bufio.NewWriterSize(file, bufferBytes)
	if header, err = archive.Write(out, header, state.Snapshot()); err != nil {
		return header, err
	}
	return header, out.Flush()
}

// replay applies the entries between the newest snapshot and r.Before.
func (r Request) replay(ctx context.Context, disk *raftstore.Offline) (*fsm.Machine, error) {
	state := fsm.New()
	if disk.Snapshot > 0 {
		r.Progress("reading the snapshot at index %d", disk.Snapshot)
		snapshot, err := disk.OpenSnapshot()
		if err != nil {
			return nil, err
		}
		defer snapshot.Close()
		if state, err = fsm.Restore(interruptible{ctx, snapshot}); err != nil {
			return nil, fmt.Errorf("read the snapshot: %w", err)
		}
	}
	var reported time.Time
	return state, disk.Batches(r.Before-1, func(index uint64, data []byte) error {
		if time.Since(reported) >= time.Second {
			reported = time.Now()
			r.Progress("applying entry %d of %d", index, r.Before-1)
		}
		if _, _, err := logentry.Apply(state, r.Dir, index, data); err != nil {
			return err
		}
		return ctx.Err()
	})
}
