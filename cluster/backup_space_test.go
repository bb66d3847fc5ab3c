package cluster

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
)

// backupDisk is a node whose free space depends only on its backups.
type backupDisk struct {
	*world
	node *Node
	dir  string
	// free is the free space without any backup, and size is that of one backup.
	free atomic.Int64
	size int64
	// shrink is taken off the free space while a backup is being written.
	shrink atomic.Int64
}

// newBackupDisk returns a node with a state of about the given size, and one backup of it.
func newBackupDisk(t *testing.T, keep, stateBytes int) *backupDisk {
	d := &backupDisk{dir: t.TempDir()}
	d.free.Store(1 << 40)
	d.world = newWorld(t, raftstore.WAL, 1, func(c *Config) {
		c.Backup, c.Logger = BackupConfig{Dir: d.dir, Keep: keep}, hclog.NewNullLogger()
		c.freeIn = func(string) (uint64, uint64, bool) {
			half, _ := namesLike(d.dir, backupTemporary)
			return uint64(d.free.Load() - filesBytes(d.dir, append(d.names(), half...)...) - int64(len(half))*d.shrink.Load()), 1 << 40, true
		}
	})
	d.node = d.leader()
	d.until("the first backup", func() bool { status, _ := d.node.Backups(); return !status.LastSuccess.IsZero() })
	first := d.names()[0]
	for range stateBytes / (256 << 10) {
		d.propose(d.node, upload("", 0, "", 256<<10))
	}
	d.size = filesBytes(d.dir, d.backUp())
	if err := removeBackup(d.dir, first); err != nil {
		t.Fatal(err)
	}
	return d
}

func (d *backupDisk) names() []string {
	names, _ := namesLike(d.dir, backupName)
	return names
}

// fit sizes the disk for the node and a number of backups.
func (d *backupDisk) fit(backups float64) {
	d.free.Store(d.node.measureBackupSpace().forNode + int64(backups*float64(d.size)))
}

func (d *backupDisk) backUp() string {
	d.t.Helper()
	time.Sleep(time.Millisecond) // Names have no finer time.
	path, err := d.node.backUp()
	if err != nil {
		d.t.Fatal(err)
	}
	return filepath.Base(path)
}

func (d *backupDisk) expect(names ...string) {
	d.t.Helper()
	if got := d.names(); !slices.Equal(got, names) {
		d.t.Fatalf("the backups are %v, want %v", got, names)
	}
}

func TestNewBackupReplacesOldOnes(t *testing.T) {
	d := newBackupDisk(t, 5, 1<<20)
	d.fit(3.5)
	var written []string
	for range 6 {
		written = append(written, d.backUp())
	}
	d.expect(written[3:]...)
	if text := d.node.backupShortfall(); !strings.Contains(text, "only 3 of 5") || !strings.Contains(text, "--backup-keep") {
		t.Errorf("the operator is told %q", text)
	}
	if d.fit(5.5); d.node.backupShortfall() != "" {
		t.Errorf("with enough space: %s", d.node.backupShortfall())
	}
}

// TestBackupThatDoesNotFit: it deletes nothing, whether that is known at its start or only later.
func TestBackupThatDoesNotFit(t *testing.T) {
	d := newBackupDisk(t, 5, backupStepBytes+1<<20)
	last := d.names()
	d.fit(1.5)
	err := d.node.attemptBackup()
	if err == nil || !strings.Contains(err.Error(), "too small") || !strings.Contains(err.Error(), "--backup-dir") {
		t.Fatal(err)
	}
	d.expect(last...)

	d.fit(2.5)
	d.shrink.Store(d.size)
	if _, err := d.node.backUp(); err == nil {
		t.Error("a backup took the space that the node needed meanwhile")
	}
	if files, _ := os.ReadDir(d.dir); len(files) != 1 {
		t.Errorf("the directory has %v", files)
	}
	d.expect(last...)
}

// TestBackupsGiveWay: when the node needs the space, all go but the newest one that is intact.
func TestBackupsGiveWay(t *testing.T) {
	d := newBackupDisk(t, 5, 1<<20)
	good, corrupt := d.backUp(), d.backUp()
	cutHalf(t, filepath.Join(d.dir, corrupt))
	d.fit(-10)
	d.until("a problem", func() bool {
		status, _ := d.node.Backups()
		return strings.Contains(status.Problem, "only 1 of 5")
	})
	d.expect(good)
}

// TestBackupAfterClockWasSetBack: the new one stays, although the other's name is later.
func TestBackupAfterClockWasSetBack(t *testing.T) {
	d := newBackupDisk(t, 1, 0)
	name := d.names()[0]
	if err := os.Rename(filepath.Join(d.dir, name), filepath.Join(d.dir, strings.Replace(name, "-2", "-3", 1))); err != nil {
		t.Fatal(err)
	}
	d.expect(d.backUp())
}
