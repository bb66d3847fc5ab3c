package offline

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster/durable"
)

const (
	// copyPrefix begins the name of a safety copy. Repair and --rejoin leave such entries in place.
	copyPrefix = "before-recover-"
	// partialCopy is its name until it is complete.
	partialCopy = copyPrefix + "partial"
)

// saveCopy copies a node's data durably to a new subdirectory, and returns its path. The data
// directory is the only place that is certain to be writable and persistent: it may be a volume in
// a read-only container.
func saveCopy(dir string, now time.Time) (string, error) {
	partial := filepath.Join(dir, partialCopy)
	target := filepath.Join(dir, copyPrefix+now.Format("20060102T150405.000Z"))
	err := os.RemoveAll(partial) // of an attempt that was interrupted
	if err == nil {
		err = copyData(dir, partial)
	}
	var copied *os.File
	if err == nil {
		copied, err = os.Open(partial)
	}
	if err == nil {
		err = durable.Rename(copied, target)
	}
	if err != nil {
		return "", errors.Join(err, os.RemoveAll(partial))
	}
	return target, nil
}

func copyData(from, to string) error {
	// Unlike filepath.WalkDir, this follows from if it is a symbolic link.
	return fs.WalkDir(os.DirFS(from), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && isNotData(name):
			return fs.SkipDir
		case entry.IsDir():
			return durable.MkdirAll(filepath.Join(to, name), 0o700)
		case entry.Type().IsRegular() && name != "reserve": // that file only occupies disk space
			return copyFile(filepath.Join(from, name), filepath.Join(to, name))
		}
		return nil // sockets and the like are not data
	})
}

// isNotData reports whether a subdirectory holds an earlier copy, or belongs to the file system.
func isNotData(name string) bool {
	return strings.HasPrefix(name, copyPrefix) || strings.HasPrefix(name, "removed-") || strings.HasPrefix(name, "corrupt-") || name == "lost+found"
}

func copyFile(from, to string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(to, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	if _, err := io.Copy(out, in); err != nil {
		return errors.Join(err, out.Close())
	}
	return durable.Close(out)
}
