package space

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/durable"
)

const (
	// The names that raft's file snapshot store uses.
	temporarySuffix = ".tmp"
	stateFile       = "state.bin"
	// grantBytes of a snapshot are written between two checks of the disk.
	grantBytes = 1 << 20
)

// listSnapshots returns the directories of the complete snapshots, newest first, and of those that
// are being written.
func (m *Manager) listSnapshots() (complete, temporary []string) {
	entries, _ := os.ReadDir(m.files.SnapshotDir) // An unreadable directory has nothing to count.
	var found []raft.SnapshotMeta
	for _, entry := range entries {
		meta := raft.SnapshotMeta{ID: filepath.Join(m.files.SnapshotDir, entry.Name())}
		var millis uint64
		switch _, err := fmt.Sscanf(entry.Name(), "%d-%d-%d", &meta.Term, &meta.Index, &millis); {
		case err != nil || !entry.IsDir():
		case strings.HasSuffix(meta.ID, temporarySuffix):
			temporary = append(temporary, meta.ID)
		default:
			found = append(found, meta)
		}
	}
	slices.SortFunc(found, func(a, b raft.SnapshotMeta) int {
		return cmp.Or(cmp.Compare(b.Term, a.Term), cmp.Compare(b.Index, a.Index), cmp.Compare(b.ID, a.ID))
	})
	for _, meta := range found {
		complete = append(complete, meta.ID)
	}
	return complete, temporary
}

// indexOf returns the index of a snapshot that listSnapshots has returned.
func indexOf(dir string) (index uint64) {
	_, _ = fmt.Sscanf(filepath.Base(dir), "%d-%d", new(uint64), &index) // It has parsed this name.
	return index
}

// snapshotSizes returns the bytes of the newest complete snapshot, and of all others together.
func (m *Manager) snapshotSizes() (newest, others int64) {
	complete, temporary := m.listSnapshots()
	for i, dir := range slices.Concat(complete, temporary) {
		switch info, err := os.Stat(filepath.Join(dir, stateFile)); {
		case err != nil: // It was deleted or renamed meanwhile.
		case i == 0 && len(complete) > 0:
			newest = info.Size()
		default:
			others += info.Size()
		}
	}
	return newest, others
}

// deleteOldSnapshots deletes all complete snapshots but the newest. A node never starts from them.
func (m *Manager) deleteOldSnapshots() error {
	if !m.closing.TryLock() {
		return nil // The next check deletes them. This one must not wait for an fsync.
	}
	defer m.closing.Unlock()
	complete, _ := m.listSnapshots()
	if len(complete) < 2 {
		return nil
	}
	if err := errors.Join(durable.SyncDirectory(complete[0]), durable.SyncDirectory(m.files.SnapshotDir)); err != nil {
		return err
	}
	for _, dir := range complete[1:] {
		if err := os.RemoveAll(dir); err != nil {
			return err
		}
	}
	return nil
}

// Snapshots returns store with two additions: a snapshot fails before it takes the space that the
// log needs, and a failed snapshot leaves nothing behind. Raft's own store keeps the partial file,
// and keeps it open, if a write has failed.
func (m *Manager) Snapshots(store raft.SnapshotStore) raft.SnapshotStore {
	return guardedSnapshots{store, m}
}

type guardedSnapshots struct {
	raft.SnapshotStore
	manager *Manager
}

func (g guardedSnapshots) Create(version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration,
	configurationIndex uint64, transport raft.Transport,
) (raft.SnapshotSink, error) {
	m := g.manager
	last, err := m.files.Log.LastIndex()
	if err != nil {
		return nil, err
	}
	guarded := &guardedSink{manager: m}
	var expected int64 // The size of a snapshot from the leader or a backup is unknown.
	if index <= last {
		expected = m.snapshotBytes.Load()
	}
	if err := guarded.require(expected); err != nil {
		return nil, err
	}
	guarded.SnapshotSink, err = g.SnapshotStore.Create(version, index, term, configuration, configurationIndex, transport)
	if err != nil {
		_, temporary := m.listSnapshots()
		for _, dir := range temporary {
			if strings.HasPrefix(filepath.Base(dir), fmt.Sprintf("%d-%d-", term, index)) {
				err = errors.Join(err, os.RemoveAll(dir))
			}
		}
		return nil, err
	}
	return guarded, nil
}

type guardedSink struct {
	raft.SnapshotSink
	manager *Manager
	granted int64 // bytes that may be written before the next check
}

// require returns an error unless size more bytes fit.
func (s *guardedSink) require(size int64) error {
	if needs := size + s.manager.logShare(); !s.manager.obtain(needs) {
		return s.manager.full("a snapshot", needs)
	}
	return nil
}

func (s *guardedSink) Write(data []byte) (int, error) {
	size := int64(len(data))
	if s.granted < size {
		if err := s.require(max(size, grantBytes)); err != nil {
			return 0, err
		}
		s.granted = max(size, grantBytes)
	}
	s.granted -= size
	return s.SnapshotSink.Write(data)
}

func (s *guardedSink) Close() error {
	s.manager.closing.RLock()
	defer s.manager.closing.RUnlock()
	if err := s.SnapshotSink.Close(); err != nil {
		return errors.Join(err, s.discard())
	}
	return nil
}

func (s *guardedSink) Cancel() error { return errors.Join(s.SnapshotSink.Cancel(), s.discard()) }

// discard deletes the temporary directory, if it still exists.
func (s *guardedSink) discard() error {
	dir := filepath.Join(s.manager.files.SnapshotDir, s.ID()+temporarySuffix)
	// Truncating frees the space even if the file is still open.
	if err := os.Truncate(filepath.Join(dir, stateFile), 0); err != nil && !errors.Is(err, os.ErrNotExist) {
		return errors.Join(err, os.RemoveAll(dir))
	}
	return os.RemoveAll(dir)
}
