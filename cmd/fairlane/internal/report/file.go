package report

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/supervise"
)

const maxBytes = 64 << 10

// File is the report of one attempt. It is in a private directory, so that the command can replace
// it and no other user can.
type File struct{ Dir string }

// Create creates an empty report in the directory for temporary files. The caller must Remove it.
func Create() (File, error) {
	temp, err := filepath.Abs(os.TempDir()) // the command may change its directory
	if err != nil {
		return File{}, err
	}
	dir, err := os.MkdirTemp(temp, supervise.FileDirPrefix)
	if err != nil {
		return File{}, err
	}
	f := File{dir}
	if err := os.WriteFile(f.Path(), nil, 0o600); err != nil {
		return File{}, errors.Join(err, f.Remove())
	}
	return f, nil
}

// Path is where the command writes.
func (f File) Path() string { return filepath.Join(f.Dir, "report") }

// Remove deletes the report and its directory.
func (f File) Remove() error {
	if os.Remove(f.Path()) == nil && os.Remove(f.Dir) == nil { // the usual case, which also works under Wine 8
		return nil
	}
	return os.RemoveAll(f.Dir)
}

// Read parses the report as Parse does. A deleted report is an empty one.
func (f File) Read() (Report, error) {
	file, err := os.OpenFile(f.Path(), os.O_RDONLY|openFlags, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return Report{}, nil
	}
	if err != nil {
		return Report{}, fmt.Errorf("expected a readable regular file: %w", err)
	}
	defer file.Close()
	if info, err := file.Stat(); err != nil || !info.Mode().IsRegular() {
		return Report{}, errors.New("expected a regular file; write to the file instead of replacing it")
	}
	raw, err := io.ReadAll(io.LimitReader(file, maxBytes+1))
	if err != nil {
		return Report{}, err
	}
	if len(raw) > maxBytes {
		return Report{}, fmt.Errorf("the file is larger than %d KiB; write only the final values to it", maxBytes>>10)
	}
	return Parse(raw, time.Now())
}
