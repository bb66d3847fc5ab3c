package cluster

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/durable"
	"github.com/fairlane-scheduler/fairlane/cluster/fault"
	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
)

// removedFile in a data directory says that its node was removed from its cluster: its state must not come back.
const removedFile = "removed"

// asidePrefix of the folders with the data of former nodes.
const asidePrefix = "removed-"

// checkRemoved refuses the data of a removed node; with Config.Rejoin they are set aside, and this node begins anew.
func checkRemoved(c Config) error {
	if c.Rejoin && c.Bootstrap {
		return fault.Settingsf("cluster: --rejoin joins an existing cluster, and --bootstrap creates a new one: use --join instead of --bootstrap")
	}
	path := filepath.Join(c.DataDir, removedFile)
	text, err := os.ReadFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("cluster: %w", err)
	case c.Rejoin:
		if c.AutoShrink { // removals are routine, and their copies would fill the disk
			if err := deleteAside(c.DataDir); err != nil {
				return fmt.Errorf("cluster: delete the data of earlier removals: %w", err)
			}
		}
		return setAside(c.DataDir)
	}
	id, _ := raftstore.NodeID(c.DataDir)
	return fmt.Errorf("cluster: %w (%s). Its data cannot be reused. To move the old data to %s and join as a new node, start with --rejoin",
		&RemovedError{ID: id}, strings.TrimSpace(string(text)), filepath.Join(c.DataDir, asidePrefix+"TIME"))
}

// setAside everything in a data directory, into a folder in it. The note of the removal goes last: a start that was cut short begins again.
func setAside(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	aside := filepath.Join(dir, asidePrefix+time.Now().UTC().Format("20060102T150405.000Z"))
	if err := durable.MkdirAll(aside, 0o700); err != nil {
		return fmt.Errorf("cluster: move the removed node's data aside: %w", err)
	}
	for _, entry := range entries {
		if name := entry.Name(); name != removedFile && !outlivesNode(name) {
			err = errors.Join(err, durable.Move(filepath.Join(dir, name), aside))
		}
	}
	if err == nil {
		err = durable.Move(filepath.Join(dir, removedFile), aside)
	}
	if err != nil {
		return fmt.Errorf("cluster: move the removed node's data aside: %w", err)
	}
	return nil
}

// deleteAside deletes the copies that setAside has completed.
func deleteAside(dir string) error {
	notes, err := fs.Glob(os.DirFS(dir), asidePrefix+"*/"+removedFile)
	for _, note := range notes {
		err = errors.Join(err, os.RemoveAll(filepath.Join(dir, filepath.Dir(note))))
	}
	return err
}

// outlivesNode reports whether an entry of a data directory stays when the node's data is set aside:
// earlier copies, the record of a repair, and the directory that the file system owns.
func outlivesNode(name string) bool {
	return strings.HasPrefix(name, asidePrefix) || strings.HasPrefix(name, "corrupt-") || strings.HasPrefix(name, "before-recover-") ||
		name == "repair" || name == "lost+found"
}

// watchRemoval ends this node once the configurations that it applies no longer have it, and the newest that it knows has not either. A node
// that catches up also applies configurations from before it came.
func (n *Node) watchRemoval() {
	for {
		select {
		case <-n.life.Done():
			return
		case <-n.machine.expelled:
		}
		if !n.isMember() {
			n.Expelled("recorded in its own log")
		}
	}
}

func (n *Node) isMember() bool {
	_, in := serverOf(n.servers(), raft.ServerID(n.id))
	return in
}

// Expelled ends this node for good: it was removed from the cluster, as said by somebody who must know. Its data directory is marked so that it
// does not come back. Config.OnFatal is told a *RemovedError, unless the node had asked for it: see Leave.
func (n *Node) Expelled(said string) {
	n.membership.once.Do(func() {
		text := fmt.Sprintf("removed from cluster %s, noticed %s: %s", n.config.ClusterName, time.Now().UTC().Format(time.RFC3339), said)
		if err := durable.WriteFile(filepath.Join(n.config.DataDir, removedFile), text+"\n"); err != nil {
			n.log.Error("could not record this node's removal in its data directory", "error", err)
		}
		if n.membership.leaving.Load() {
			close(n.membership.left)
			return
		}
		n.fatal(fmt.Errorf("%w (%s): to join again as a new node, start it with --rejoin", &RemovedError{ID: n.id}, text))
	})
}

// Leaving says whether this node asks to be removed: then its removal is no failure.
func (n *Node) Leaving(asks bool) { n.membership.leaving.Store(asks) }

// Left is closed when this node was removed on its own wish.
func (n *Node) Left() <-chan struct{} { return n.membership.left }
