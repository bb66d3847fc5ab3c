package repair

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster/durable"
)

// Names in the data directory. Package cluster leaves stateFile and the copies in place on --rejoin.
const (
	stateFile   = "repair"
	membersFile = "members"
	copyPrefix  = "corrupt-"

	nodeIDFile  = "node_id"
	reserveFile = "reserve"
)

// errChecksum is the error of a record that is not what was written.
var errChecksum = errors.New("its checksum does not match")

// writeRecord replaces a file atomically with one line of JSON and one with its checksum.
func writeRecord(path string, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return durable.WriteFile(path, withChecksum(string(text)))
}

func withChecksum(line string) string {
	return fmt.Sprintf("%s\n%08x\n", line, crc32.ChecksumIEEE([]byte(line)))
}

// readRecord reads a file that writeRecord wrote.
func readRecord(path string, value any) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	line, _, _ := strings.Cut(string(text), "\n")
	if string(text) != withChecksum(line) {
		return errChecksum
	}
	return json.Unmarshal([]byte(line), value)
}

const (
	// lockWait is how long a process that is exiting may still hold the directory.
	lockWait  = 3 * time.Second
	lockRetry = 50 * time.Millisecond
)

var errLocked = errors.New("locked")

// lockDirectory takes an exclusive lock on the directory itself, which lasts until it is closed.
// The locks of the stores can't do this job: their files may be corrupt, and they are moved.
// It returns nil if the file system can't lock a directory.
func lockDirectory(ctx context.Context, dir string) (io.Closer, error) {
	for began := time.Now(); ; {
		if lock, err := tryLock(dir); !errors.Is(err, errLocked) {
			return lock, err
		}
		if time.Since(began) > lockWait {
			return nil, fmt.Errorf("%s is in use: is another fairlane process using this data directory?", dir)
		}
		if err := pause(ctx, lockRetry); err != nil {
			return nil, err
		}
	}
}

func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// copies lists the subdirectories that earlier repairs left.
func copies(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	var names []string
	for _, entry := range entries {
		if entry.IsDir() && strings.HasPrefix(entry.Name(), copyPrefix) {
			names = append(names, entry.Name())
		}
	}
	return names, err
}

// moveData moves the old node's files into the copy. It may be repeated after a crash.
func (r *Repairer) moveData() error {
	target := filepath.Join(r.Dir, r.state.Copy)
	if err := durable.MkdirAll(target, 0o700); err != nil {
		return err
	}
	r.stepDone("create the copy")
	// The reserve holds no data, and the new node needs the disk space for its own.
	if err := durable.Remove(filepath.Join(r.Dir, reserveFile)); err != nil {
		return err
	}
	entries, err := os.ReadDir(r.Dir)
	if err != nil {
		return err
	}
	// The identity goes first, so that no version of Fairlane starts on the files that remain.
	names := []string{nodeIDFile}
	for _, entry := range entries {
		if name := entry.Name(); name != nodeIDFile && !r.stays(name) {
			names = append(names, name)
		}
	}
	for _, name := range names {
		if err := durable.Move(filepath.Join(r.Dir, name), target); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		r.stepDone("move " + name)
	}
	return nil
}

// stays reports whether an entry of the data directory is left for the new node. With "auth-on" it
// requires API keys from its first request on, before it has the cluster's settings.
func (r *Repairer) stays(name string) bool {
	if name == stateFile || name == "auth-on" || name == "lost+found" || strings.HasPrefix(name, copyPrefix) || strings.HasPrefix(name, "removed-") ||
		strings.HasPrefix(name, "before-recover-") {
		return true
	}
	entry, err := os.Stat(filepath.Join(r.Dir, name))
	return err == nil && slices.ContainsFunc(r.Keep, func(path string) bool { return contains(entry, path) })
}

// contains reports whether entry is the file at path or one of its parent directories.
func contains(entry fs.FileInfo, path string) bool {
	if path == "" {
		return false
	}
	at, err := filepath.Abs(path)
	for ; err == nil && at != filepath.Dir(at); at = filepath.Dir(at) {
		if info, err := os.Stat(at); err == nil && os.SameFile(entry, info) {
			return true
		}
	}
	return false
}
