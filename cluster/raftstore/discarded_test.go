package raftstore

import (
	"bytes"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
)

// Zeroing the sector of the last write is noticed wherever the write begins, even where it leaves
// nothing but zeros after the previous one. A kill without a fault is never mistaken for it, and
// raft-wal alone, as in older versions, opens the log and appends to it.
func TestZeroedLastWrite(t *testing.T) {
	aligned := 0
	for size := -8; size < sectorBytes; size += 8 { // -8: the lost write is the segment's first
		dir := filepath.Join(memoryDir(t), "data")
		must(t, os.Mkdir(dir, 0o700))
		s, err := openNode(dir, WAL)
		must(t, err)
		must(t, s.Stable.SetUint64(keyCurrentTerm, 2))
		last := uint64(0)
		if size >= 0 {
			last++
			must(t, s.Log.StoreLog(&raft.Log{Index: last, Term: 2, Data: bytes.Repeat([]byte{1}, sectorBytes+size)}))
		}
		before := copyOf(t, dir)
		must(t, s.Log.StoreLog(&raft.Log{Index: last + 1, Term: 2, Data: []byte("acknowledged")}))
		after := copyOf(t, dir)
		must(t, s.Close())
		name := strings.TrimPrefix(segmentsOf(t, dir)[0], dir+"/")

		before.write(t, dir)
		if discardedIn(t, dir, WAL) != 0 {
			t.Errorf("size %d: an intact log counts as cut short", size)
		}
		before.write(t, dir)
		old, err := openWithLibraries(dir, WAL)
		must(t, err)
		must(t, errors.Join(old.Log.StoreLog(&raft.Log{Index: last + 1, Term: 2}), old.Close()))
		if got, err := readNode(dir, WAL); err != nil || got.end() != last+1 {
			t.Errorf("size %d: after an older version appended, the log ends at %d: %v", size, got.end(), err)
		}

		if bytes.Contains(before[name], []byte(endMark)) {
			aligned++
		}
		at := bytes.Index(after[name], []byte("acknowledged")) &^ (sectorBytes - 1)
		clear(after[name][at : at+sectorBytes])
		after.write(t, dir)
		if term := discardedIn(t, dir, WAL); term != 2 {
			t.Errorf("size %d: the loss is recorded with term %d", size, term)
		}
	}
	if aligned != 2 {
		t.Errorf("%d logs ended at a sector boundary, want the empty one and one more", aligned)
	}
}

// bbolt ignores a transaction whose meta page is corrupt, and so loses the last write.
func TestCorruptMetaPageOfTheLog(t *testing.T) {
	w := usedNode(t, Bolt)
	killed := copyOf(t, w.dir)
	must(t, w.Close())
	if killed.write(t, w.dir); discardedIn(t, w.dir, Bolt) != 0 {
		t.Error("an intact log counts as cut short")
	}
	lost := 0
	for page := range 2 {
		files := maps.Clone(killed)
		files[boltLogFile] = bytes.Clone(killed[boltLogFile])
		files[boltLogFile][page*os.Getpagesize()+40] ^= 1
		files.write(t, w.dir)
		got, err := readNode(w.dir, Bolt)
		if must(t, err); got.end() < w.now.end() {
			lost++
		}
		if term := discardedIn(t, w.dir, Bolt); term != w.now.Term {
			t.Errorf("page %d: the node records term %d, want %d", page, term, w.now.Term)
		}
	}
	if lost != 1 {
		t.Errorf("%d of the two meta pages held the last write", lost)
	}
}
