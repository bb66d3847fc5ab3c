package cluster

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/fsm"
)

// Automatic backups get only the disk space that the node does not need. Nobody knows how far the
// state will grow, so the oldest ones are deleted whenever it does, down to the last good one.

const (
	// backupStepBytes of a backup are written between two checks of the disk.
	backupStepBytes = 4 << 20
	// backupOverhead is more than a backup adds to the state.
	backupOverhead = 64 << 10
	// Some file systems report the space of a deleted file only seconds later.
	freedWait, freedLook = 5 * time.Second, 50 * time.Millisecond

	backupRemedy = "free up or enlarge that disk, or move --backup-dir to another one"
)

// backupSpace is one measurement of the backup directory's disk, in bytes.
type backupSpace struct {
	dir string
	// room is what backups may still take, after forNode. It is negative if they have too much.
	room, forNode int64
	// next is the estimated size of a backup of the present state.
	next int64
}

func (n *Node) measureBackupSpace() backupSpace {
	var state int64
	n.View(func(m *fsm.Machine) { state = m.SnapshotBytes() })
	s := backupSpace{dir: n.config.Backup.Dir, next: state + backupOverhead}
	s.room, s.forNode = n.space.BackupRoom(s.dir, state)
	return s
}

func (s backupSpace) disk() string {
	if s.forNode == 0 {
		return "the disk of " + s.dir
	}
	return fmt.Sprintf("the disk of %s, on which the node needs %d MiB free,", s.dir, s.forNode>>20)
}

func (s backupSpace) lacks(missing int64) error {
	return fmt.Errorf("%s is %d MiB too small for a new backup of %d MiB: %s", s.disk(), missing>>20+1, s.next>>20+1, backupRemedy)
}

// backupShortfall explains why fewer backups fit than the node should keep, or is empty.
func (n *Node) backupShortfall() string {
	s, keep := n.measureBackupSpace(), int64(n.config.Backup.Keep)
	fit := max(s.room, 0) / s.next
	if fit >= keep {
		return ""
	}
	names, _ := n.ownBackups() // The next backup reports a directory that cannot be read.
	if fit += int64(len(names)); fit >= keep {
		return ""
	}
	return fmt.Sprintf("%s has space for only %d of %d backups: lower --backup-keep, %s", s.disk(), fit, keep, backupRemedy)
}

// makeBackupRoom deletes this node's oldest backups until size more bytes fit, and returns an error
// if they don't. It deletes nothing in vain, except with size 0, which gives the node what it can.
func (n *Node) makeBackupRoom(size int64) error {
	s := n.measureBackupSpace()
	missing := size - s.room
	if missing <= 0 {
		return nil
	}
	names, err := n.ownBackups()
	if err != nil {
		return err
	}
	if len(names) < 2 {
		return s.lacks(missing)
	}
	if gain := filesBytes(s.dir, names[:len(names)-1]...); size > 0 && gain < missing {
		return s.lacks(missing - gain)
	}
	good := n.lastGoodBackup(names)
	if err := n.life.Err(); err != nil {
		return err
	}
	var freed int64
	s = n.measureBackupSpace() // The verification took a while.
	for _, name := range names {
		if name == good || s.room+freed >= size {
			continue
		}
		freed += filesBytes(s.dir, name)
		if err := removeBackup(s.dir, name); err != nil {
			return err
		}
		n.log.Warn("deleted a backup early for lack of disk space", "file", filepath.Join(s.dir, name))
	}
	// Otherwise the next call would delete more backups for the same bytes.
	for end := time.Now().Add(freedWait); n.measureBackupSpace().room < s.room+freed/2 && freed > 0; {
		if time.Now().After(end) || !n.sleep(freedLook) {
			break
		}
	}
	if missing = size - s.room - freed; missing > 0 {
		return s.lacks(missing)
	}
	return nil
}

// filesBytes returns the total size of those files that exist.
func filesBytes(dir string, names ...string) (size int64) {
	for _, name := range names {
		if info, err := os.Stat(filepath.Join(dir, name)); err == nil {
			size += info.Size()
		}
	}
	return size
}

// lastGoodBackup returns the newest backup whose checksum matches, or the newest if none does.
func (n *Node) lastGoodBackup(names []string) string {
	for _, name := range slices.Backward(names) {
		if isIntactBackup(n.life, filepath.Join(n.config.Backup.Dir, name)) {
			return name
		}
	}
	return names[len(names)-1]
}

// isIntactBackup checks the SHA-256 that ends a backup. archive.Read would load the state into memory.
func isIntactBackup(ctx context.Context, path string) bool {
	file, err := os.Open(path)
	if err != nil {
		return false
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return false
	}
	sum := sha256.New()
	for left := info.Size() - sha256.Size; left > 0; left -= backupStepBytes {
		if _, err := io.CopyN(sum, file, min(left, backupStepBytes)); err != nil || ctx.Err() != nil {
			return false
		}
	}
	trailer, err := io.ReadAll(file)
	return err == nil && bytes.Equal(trailer, sum.Sum(nil))
}

// backupWriter fails before a backup takes space that the node has come to need meanwhile. It hands
// the file to the disk in steps, so that writes of the log never wait behind all of it.
type backupWriter struct {
	node             *Node
	file             *os.File
	written, checked int64
}

func (w *backupWriter) Write(data []byte) (int, error) {
	if step := w.written - w.checked; step >= backupStepBytes {
		raftstore.WriteOut(w.file, w.checked, step)
		w.checked = w.written
		if err := w.node.makeBackupRoom(1); err != nil {
			return 0, err
		}
	}
	n, err := w.file.Write(data)
	w.written += int64(n)
	return n, err
}
