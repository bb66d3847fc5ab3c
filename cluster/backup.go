package cluster

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/archive"
	"github.com/fairlane-scheduler/fairlane/cluster/durable"
)

const (
	// backupRetry after one that failed.
	backupRetry = time.Minute
	// backupLook while this node has no state yet, or is behind.
	backupLook = time.Second
)

// Names of the archives that nodes write by themselves. Sorted by name they are sorted by age. Nodes of
// one cluster, or of several, may share a directory, so the id of the node is in the name; former versions
// left it out. Other files in the directory are never touched.
var (
	backupName      = regexp.MustCompile(`^fairlane-\d{8}T\d{6}\.\d{3}Z-\d{20}(-[0-9a-f-]{36})?\.archive$`)
	backupTemporary = regexp.MustCompile(`^\.fairlane-backup-[0-9a-f-]+\.new$`)
)

// backupAbandoned is how old a half-written archive is when nobody writes it any longer.
const backupAbandoned = 24 * time.Hour

const backupTime = "20060102T150405.000Z"

// BackupStatus of the archives that this node writes by itself.
type BackupStatus struct {
	// LastSuccess is the zero time before the first one since the process began, if there is none from before.
	LastSuccess time.Time
	Failures    uint64
	// Problem gives the cause and a remedy if the last backup failed, or if the disk has space for fewer
	// than BackupConfig.Keep. Otherwise it is empty.
	Problem string
}

type backups struct {
	// tight is signaled while the node's disk is short of ample space.
	tight chan struct{}

	mu     sync.Mutex
	status BackupStatus
}

// Backups tells how the archives of this node go; ok is false when it writes none.
func (n *Node) Backups() (status BackupStatus, ok bool) {
	n.backups.mu.Lock()
	defer n.backups.mu.Unlock()
	return n.backups.status, n.config.Backup.Dir != ""
}

// BackupInterval returns the time between this node's automatic backups.
func (n *Node) BackupInterval() time.Duration { return n.config.Backup.Every }

// keepBackups writes an archive every so often until the node's life ends. The time counts from the newest one there is, so that restarts neither
// add any nor leave any out.
func (n *Node) keepBackups() {
	c := n.config.Backup
	if c.Dir == "" {
		return
	}
	wait := time.Duration(0)
	if newest, ok := n.newestBackup(); ok {
		n.updateBackups(func(s *BackupStatus) { s.LastSuccess = newest })
		wait = min(c.Every, max(0, time.Until(newest.Add(c.Every))))
	}
	timer, review := time.NewTimer(wait), time.NewTicker(backupRetry)
	defer timer.Stop()
	defer review.Stop()
	tight := n.backups.tight
	var failure error // of the last attempt
	for {
		select {
		case <-n.life.Done():
			return
		case <-review.C:
			tight = n.backups.tight
		case <-tight:
			if n.makeBackupRoom(0) != nil { // The next backup runs into the same error, and reports it.
				tight = nil // Nothing more can be deleted now.
			}
		case <-timer.C:
			tight = n.backups.tight
			// An archive would lack what is already committed, or would hide the one to restore.
			if n.machine.applied() == 0 || !n.CaughtUp() || n.AwaitsRestore() {
				timer.Reset(min(c.Every, backupLook))
				continue
			}
			if failure = n.attemptBackup(); failure != nil {
				timer.Reset(min(c.Every, backupRetry))
			} else {
				timer.Reset(c.Every)
			}
		}
		n.reviewBackups(failure)
	}
}

func (n *Node) updateBackups(change func(*BackupStatus)) {
	n.backups.mu.Lock()
	defer n.backups.mu.Unlock()
	change(&n.backups.status)
}

// attemptBackup is backUp, with the outcome logged and counted.
func (n *Node) attemptBackup() error {
	path, err := n.backUp()
	switch {
	case err == nil:
		n.updateBackups(func(s *BackupStatus) { s.LastSuccess = time.Now() })
		n.log.Info("backup written", "file", path)
	case n.life.Err() == nil:
		n.updateBackups(func(s *BackupStatus) { s.Failures++ })
		n.log.Error("backup failed", "directory", n.config.Backup.Dir, "error", err)
	}
	return err
}

// reviewBackups updates BackupStatus.Problem. failure is the error of the last attempt, or nil.
func (n *Node) reviewBackups(failure error) {
	const failed = "the last backup failed: "
	var problem, before string
	if failure != nil {
		problem = failed + failure.Error()
	} else {
		problem = n.backupShortfall()
	}
	n.updateBackups(func(s *BackupStatus) { before, s.Problem = s.Problem, problem })
	if failure == nil && problem != "" && (before == "" || strings.HasPrefix(before, failed)) {
		n.log.Warn("cannot keep all backups", "reason", problem)
	}
}

// backUp writes one archive of this node's own state, whole or not at all, and deletes the oldest beyond those that are kept.
func (n *Node) backUp() (path string, err error) {
	if n.fault.Load() != nil { // No older backup gives way to one that cannot be taken.
		return "", errBroken
	}
	c := n.config.Backup
	if err := durable.MkdirAll(c.Dir, 0o700); err != nil {
		return "", err
	}
	temporary := ".fairlane-backup-" + n.id + ".new"
	if err := removeBackup(c.Dir, temporary); err != nil { // A crash may have left it.
		return "", err
	}
	if err := n.makeBackupRoom(n.measureBackupSpace().next); err != nil {
		return "", err
	}
	var now Captured
	n.machine.mu.Lock()
	if n.fault.Load() != nil { // The state may contain half of an entry.
		n.machine.mu.Unlock()
		return "", errBroken
	}
	now = captured(n.machine.state, n.machine.state.Snapshot())
	n.machine.mu.Unlock()
	file, err := os.OpenFile(filepath.Join(c.Dir, temporary), os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return "", err
	}
	defer os.Remove(file.Name()) // after the rename there is none
	_, err = n.WriteArchive(&backupWriter{node: n, file: file}, now, c.Version)
	if err != nil {
		return "", errors.Join(err, file.Close())
	}
	path = filepath.Join(c.Dir, fmt.Sprintf("fairlane-%s-%020d-%s.archive", time.Now().UTC().Format(backupTime), now.header.Index, n.id))
	if err := durable.Rename(file, path); err != nil {
		return "", err
	}
	return path, n.removeOldBackups(filepath.Base(path))
}

// ownBackups returns the names of the archives that this node may delete, the oldest first. Those of nodes that
// are no longer in the cluster count as this node's: otherwise they would stay for ever.
func (n *Node) ownBackups() ([]string, error) {
	id, _ := n.Cluster()
	members := n.servers()
	return n.backupsOf(func(h archive.Header) bool {
		member := slices.ContainsFunc(members, func(s raft.Server) bool { return string(s.ID) == h.NodeID })
		return h.NodeID == n.id || h.ClusterID == id && id != "" && len(members) > 0 && !member
	})
}

// removeOldBackups deletes the oldest archives of this node beyond those that are kept. The one just
// written stays, even if its name is not the last because the clock was set back.
func (n *Node) removeOldBackups(written string) error {
	names, err := n.ownBackups()
	if err != nil {
		return err
	}
	names = slices.DeleteFunc(names, func(name string) bool { return name == written })
	dir := n.config.Backup.Dir
	old := names[:max(0, len(names)-max(0, n.config.Backup.Keep-1))]
	half, err := namesLike(dir, backupTemporary)
	for _, name := range half {
		if info, err := os.Stat(filepath.Join(dir, name)); err == nil && time.Since(info.ModTime()) > backupAbandoned {
			old = append(old, name)
		}
	}
	for _, name := range old {
		err = errors.Join(err, removeBackup(dir, name))
	}
	return err
}

// removeBackup accepts a missing file: another node may have been quicker.
func removeBackup(dir, name string) error {
	if err := os.Remove(filepath.Join(dir, name)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// backupsOf gives the names of the archives whose header is wanted, the oldest first. Files that are no archives are left out.
func (n *Node) backupsOf(wanted func(archive.Header) bool) ([]string, error) {
	names, err := namesLike(n.config.Backup.Dir, backupName)
	return slices.DeleteFunc(names, func(name string) bool {
		file, err := os.Open(filepath.Join(n.config.Backup.Dir, name))
		if err != nil {
			return true
		}
		defer file.Close()
		header, err := archive.ReadHeader(file)
		return err != nil || !wanted(header)
	}), err
}

// namesLike the pattern of regular files, sorted.
func namesLike(dir string, pattern *regexp.Regexp) (names []string, err error) {
	list, err := os.ReadDir(dir)
	for _, entry := range list {
		if entry.Type().IsRegular() && pattern.MatchString(entry.Name()) {
			names = append(names, entry.Name())
		}
	}
	slices.Sort(names)
	return names, err
}

// newestBackup of this node, by its name.
func (n *Node) newestBackup() (at time.Time, ok bool) {
	names, _ := n.backupsOf(func(h archive.Header) bool { return h.NodeID == n.id })
	if len(names) == 0 {
		return time.Time{}, false
	}
	last := names[len(names)-1]
	at, err := time.Parse(backupTime, last[len("fairlane-"):len("fairlane-")+len(backupTime)])
	return at, err == nil
}
