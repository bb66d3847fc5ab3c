package raftstore

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"hash/crc64"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/durable"
	"github.com/fairlane-scheduler/fairlane/cluster/internal/checksum"
)

// diskSnapshot is one in raft's file store.
type diskSnapshot struct {
	raft.SnapshotMeta
	CRC  []byte
	path string
}

// listSnapshots returns the snapshots in a directory, newest first. Only what their names say is
// set: ID, term and index.
func listSnapshots(dir string) (list []*diskSnapshot, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("cluster: list the snapshots: %w", err)
	}
	for _, entry := range entries {
		meta := raft.SnapshotMeta{ID: entry.Name()}
		var ms uint64
		if n, _ := fmt.Sscanf(meta.ID, "%d-%d-%d", &meta.Term, &meta.Index, &ms); n != 3 || !entry.IsDir() || strings.HasSuffix(meta.ID, temporarySuffix) {
			continue
		}
		list = append(list, &diskSnapshot{SnapshotMeta: meta, path: filepath.Join(dir, meta.ID)})
	}
	slices.SortFunc(list, func(a, b *diskSnapshot) int {
		if newer(a.SnapshotMeta, b.SnapshotMeta) {
			return -1
		}
		return 1
	})
	return list, nil
}

// newestSnapshot of a data directory by its name, which says term, index and time. nil: there is none.
// raft's file store passes over a snapshot that it cannot read and takes an older one.
func newestSnapshot(dir string) (*diskSnapshot, error) {
	list, err := listSnapshots(filepath.Join(dir, snapshotDirectory))
	if len(list) == 0 {
		return nil, err
	}
	return list[0], list[0].readMeta()
}

// readMeta reads and verifies meta.json. On an error, s is unchanged.
func (s *diskSnapshot) readMeta() error {
	path := filepath.Join(s.path, snapshotMetaFile)
	found := diskSnapshot{path: s.path}
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, &found)
	}
	if err == nil && (found.ID != s.ID || found.Index != s.Index || found.Term != s.Term || found.Version != raft.SnapshotVersionMax) {
		err = fmt.Errorf("it describes snapshot %q, with term %d, index %d and version %d", found.ID, found.Term, found.Index, found.Version)
	}
	if err == nil {
		err = verifyMeta(s.path, &found.SnapshotMeta)
	}
	if err == nil {
		*s = found
	}
	return damageOf(path, err)
}

// verifyMeta checks the metadata of the snapshot in a directory. raft's own checksum covers only the
// state, and not the members of the cluster.
func verifyMeta(dir string, meta *raft.SnapshotMeta) error {
	path, statePath := filepath.Join(dir, snapshotMetaFile), filepath.Join(dir, snapshotStateFile)
	if err := checksum.Verify(path, metaText(meta)); err != nil {
		return damageOf(path, err)
	}
	state, err := os.Stat(statePath)
	if err == nil && state.Size() != meta.Size {
		err = fmt.Errorf("it is %d bytes, but %s records %d", state.Size(), snapshotMetaFile, meta.Size)
	}
	return damageOf(statePath, err)
}

// metaText is what the checksum of meta.json covers. The size and checksum of the state are compared
// with the state instead.
func metaText(meta *raft.SnapshotMeta) string {
	text := fmt.Sprintf("%d %q %d %d %d\n", meta.Version, meta.ID, meta.Term, meta.Index, meta.ConfigurationIndex)
	for _, server := range meta.Configuration.Servers {
		text += fmt.Sprintf("%d %q %q\n", server.Suffrage, server.ID, server.Address)
	}
	return text
}

// open the state, once its checksum is verified.
func (s *diskSnapshot) open() (io.ReadCloser, error) {
	if err := s.verify(io.Discard); err != nil {
		return nil, err
	}
	return os.Open(filepath.Join(s.path, snapshotStateFile))
}

// verify checks the checksum of the state, and copies the state to watcher meanwhile.
func (s *diskSnapshot) verify(watcher io.Writer) error {
	path := filepath.Join(s.path, snapshotStateFile)
	file, err := os.Open(path)
	if err != nil {
		return damageOf(path, err)
	}
	defer file.Close()
	return s.verifyFrom(io.TeeReader(file, watcher))
}

// verifyFrom is verify with the state read from a reader.
func (s *diskSnapshot) verifyFrom(state io.Reader) error {
	// The struct hides the ReadFrom of io.Discard, which reads in small steps.
	_, err := io.CopyBuffer(struct{ io.Writer }{io.Discard}, s.verifying(state), make([]byte, min(s.Size+1, scrubStepBytes)))
	return damageOf(filepath.Join(s.path, snapshotStateFile), err)
}

// verifying returns a reader of the state that ends with an error instead of io.EOF if it is corrupt.
func (s *diskSnapshot) verifying(state io.Reader) io.Reader {
	return &verifyingReader{state, crc64.New(crc64.MakeTable(crc64.ECMA)), s.CRC}
}

type verifyingReader struct {
	state io.Reader
	sum   hash.Hash
	want  []byte
}

func (r *verifyingReader) Read(data []byte) (int, error) {
	n, err := r.state.Read(data)
	r.sum.Write(data[:n])
	if errors.Is(err, io.EOF) && !bytes.Equal(r.sum.Sum(nil), r.want) {
		err = fmt.Errorf("it doesn't match its checksum in %s", snapshotMetaFile)
	}
	return n, err
}

// sync makes the names of a snapshot durable. Its contents were synced before it got its name.
func (s *diskSnapshot) sync() error {
	if s.path == "" {
		return nil
	}
	return errors.Join(durable.SyncDirectory(s.path), durable.SyncDirectory(filepath.Dir(s.path)))
}

// removeHalfWritten deletes the snapshots that a former process did not finish. raft never does.
func removeHalfWritten(dir string) error {
	half, err := filepath.Glob(filepath.Join(dir, snapshotDirectory, "*"+temporarySuffix))
	for _, path := range half {
		err = errors.Join(err, os.RemoveAll(path))
	}
	if err != nil {
		return fmt.Errorf("cluster: delete a partially written snapshot: %w", err)
	}
	return nil
}

// newer is the order in which raft takes snapshots: by term, then index, then name.
func newer(a, b raft.SnapshotMeta) bool {
	switch {
	case a.Term != b.Term:
		return a.Term > b.Term
	case a.Index != b.Index:
		return a.Index > b.Index
	}
	return a.ID > b.ID
}
