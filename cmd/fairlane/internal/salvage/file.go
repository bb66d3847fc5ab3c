package salvage

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster/archive"
	"github.com/fairlane-scheduler/fairlane/cluster/durable"
	"github.com/fairlane-scheduler/fairlane/fsm"
)

const bufferBytes = 1 << 20

// checkOutput protects existing files and the data directory.
func checkOutput(dir, path string) error {
	if _, err := os.Lstat(path); err == nil {
		return fmt.Errorf("%s already exists: choose another file name", path)
	}
	data, err := os.Stat(dir)
	if err != nil {
		return fmt.Errorf("cannot read the data directory: %w", err)
	}
	// The system resolves each "..", so symbolic links do not hide the data directory.
	var child os.FileInfo
	for at := filepath.Dir(path); ; at += "/.." {
		info, _ := os.Stat(at) // create reports a directory that cannot be used
		if info == nil || os.SameFile(info, child) {
			return nil
		}
		if os.SameFile(info, data) {
			return fmt.Errorf("%s is inside the data directory, which must stay unchanged: choose a file outside %s", path, dir)
		}
		child = info
	}
}

// create gives fill a temporary file that only its owner can read, and renames it to path if fill
// succeeds.
func create(path string, fill func(*os.File) error) error {
	file, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".*.new")
	if err != nil {
		return fmt.Errorf("%w: choose a file in an existing directory that you can write to", err)
	}
	defer os.Remove(file.Name()) // after the rename there is none
	if err := fill(file); err != nil {
		return errors.Join(err, file.Close())
	}
	return durable.Rename(file, path)
}

// verify makes the checks of a restore. A bug can break the state some entries before it causes a
// panic, and the operator must learn that before giving up the cluster.
func verify(ctx context.Context, file *os.File) error {
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return err
	}
	_, state, err := archive.Read(bufio.NewReaderSize(interruptible{ctx, file}, bufferBytes))
	if err == nil {
		err = reopen(state)
	}
	if err != nil && ctx.Err() == nil {
		return fmt.Errorf("the state before this entry cannot be restored: %w. Choose an earlier entry, or restore an earlier backup", err)
	}
	return ctx.Err()
}

func reopen(state *fsm.Machine) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("%v", cause)
		}
	}()
	now := time.Now().UnixMilli()
	_, err = fsm.Reopen(state, fsm.Reopening{Epoch: fsm.NextEpoch(state.Epoch(), now), NowMs: now})
	return err
}

// interruptible is a reader that fails once its context has ended.
type interruptible struct {
	ctx    context.Context
	source io.Reader
}

func (r interruptible) Read(p []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}
	return r.source.Read(p)
}
