package cluster

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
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
}

type backups struct {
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
		n.backups.status.LastSuccess = newest
		wait = min(c.Every, max(0, time.Until(newest.Add(c.Every))))
	}
	timer := time.NewTimer(wait)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-n.life.Done():
			return
		}
		// An archive would lack what is already committed, or would hide the one to restore.
		if n.machine.applied() == 0 || !n.CaughtUp() || n.AwaitsRestore() {
			timer.Reset(min(c.Every, backupLook))
			continue
		}
		path, err := n.backUp()
		n.backups.mu.Lock()
		if err != nil {
			n.backups.status.Failures++
			timer.Reset(min(c.Every, backupRetry))
		} else {
			n.backups.status.LastSuccess = time.Now()
			timer.Reset(c.Every)
		}
		n.backups.mu.Unlock()
		if err != nil {
			n.log.Error("backup failed", "directory", c.Dir, "error", err)
		} else {
			n.log.Info("backup written", "file", path)
		}
	}
}

// backUp writes one archive of this node's own state, whole or not at all, and deletes the oldest beyond those that are kept.
func (n *Node) backUp() (path string, err error) {
	c := n.config.Backup
	if err := durable.MkdirAll(c.Dir, 0o700); err != nil {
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
	file, err := os.OpenFile(filepath.Join(c.Dir, ".fairlane-backup-"+n.id+".new"), os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return "", err
	}
	defer os.Remove(file.Name()) // after the rename there is none
	_, err = n.WriteArchive(file, now, c.Version)
	if err != nil {
		return "", errors.Join(err, file.Close())
	}
	path = filepath.Join(c.Dir, fmt.Sprintf("fairlane-%s-%020d-%s.archive", time.Now().UTC().Format(backupTime), now.header.Index, n.id))
	if err := durable.Rename(file, path); err != nil {
		return "", err
	}
	return path, n.removeOldBackups()
}

// removeOldBackups deletes the oldest archives of this node beyond those that are kept. Those of nodes that
// are no longer in the cluster count as this node's: otherwise they would stay for ever.
func (n *Node) removeOldBackups() error {
	id, _ := n.Cluster()
	members := n.servers()
	names, err := n.backupsOf(func(h archive.Header) bool {
		member := slices.ContainsFunc(members, func(s raft.Server) bool { return string(s.ID) == h.NodeID })
		return h.NodeID == n.id || h.ClusterID == id && id != "" && len(members) > 0 && !member
	})
	if err != nil {
		return err
	}
	dir := n.config.Backup.Dir
	old := names[:max(0, len(names)-n.config.Backup.Keep)]
	half, err := namesLike(dir, backupTemporary)
	for _, name := range half {
		if info, err := os.Stat(filepath.Join(dir, name)); err == nil && time.Since(info.ModTime()) > backupAbandoned {
			old = append(old, name)
		}
	}
	for _, name := range old {
		if e := os.Remove(filepath.Join(dir, name)); !errors.Is(e, fs.ErrNotExist) { // another node may have been quicker
			err = errors.Join(err, e)
		}
	}
	return err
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
