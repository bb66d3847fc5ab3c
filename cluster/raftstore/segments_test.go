package raftstore

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	walfs "github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// writeRandomLog appends, truncates and reopens a log, and returns its segments by name.
func writeRandomLog(t *testing.T, seed uint64, files types.VFS) map[string][]byte {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
	dir, rng, last := t.TempDir(), rand.New(rand.NewPCG(seed, 0)), uint64(0)
	for range 5 {
		log, err := wal.Open(dir, wal.WithSegmentSize(3*zeroAheadBytes), wal.WithSegmentFiler(segment.NewFiler(dir, files)))
		check(err)
		store := func(size int) {
			last++
			check(log.StoreLog(&raft.Log{Index: last, Term: 1, Data: bytes.Repeat([]byte{byte(last) | 1}, size)}))
		}
		for range 40 {
			store(rng.IntN(4*maxSmallWriteBytes) >> rng.IntN(8))
			if rng.IntN(50) == 0 {
				check(log.DeleteRange(last, last))
				last--
			}
		}
		store(1) // waits until a full segment has its successor
		check(log.Close())
	}
	paths, err := filepath.Glob(filepath.Join(dir, "*.wal"))
	check(err)
	segments := map[string][]byte{}
	for _, path := range paths {
		segments[filepath.Base(path)], err = os.ReadFile(path)
		check(err)
	}
	return segments
}

// TestSegmentsAreUnchanged: the files are those of raft-wal's own file system, except
// for the end mark.
func TestSegmentsAreUnchanged(t *testing.T) {
	for _, seed := range testenv.Seeds(t, 3) {
		got, want := writeRandomLog(t, seed, &segmentFiles{}), writeRandomLog(t, seed, walfs.New())
		if len(got) != len(want) || len(want) < 3 {
			t.Fatalf("seed %d: %d segments, want %d and at least 3", seed, len(got), len(want))
		}
		for name := range want {
			if !bytes.Equal(bytes.ReplaceAll(got[name], []byte(endMark), zeros[:len(endMark)]), want[name]) {
				t.Errorf("seed %d: segment %s differs", seed, name)
			}
		}
	}
}

// TestZerosAhead: zeros follow a small write that reaches new blocks, unless a large one was recent. They
// never make the file longer.
func TestZerosAhead(t *testing.T) {
	const size = 2 * zeroAheadBytes
	path := filepath.Join(t.TempDir(), "segment")
	if err := os.WriteFile(path, bytes.Repeat([]byte{0xff}, size), 0o600); err != nil {
		t.Fatal(err)
	}
	file, err := new(segmentFiles).OpenWriter(filepath.Split(path))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	end := 0
	type step struct{ write, zeros int }
	steps := []step{{100, zeroAheadBytes}, {100, zeroAheadBytes - 100}, {zeroAheadBytes, 0}}
	for range smallWritesInRow - 1 {
		steps = append(steps, step{10, 0})
	}
	for _, c := range append(steps, step{10, zeroAheadBytes - 200 - 10*smallWritesInRow}) {
		if _, err := file.WriteAt(bytes.Repeat([]byte{1}, c.write), int64(end)); err != nil {
			t.Fatal(err)
		}
		end += c.write
		data, err := os.ReadFile(path)
		if ones, got := bytes.Count(data, []byte{1}), bytes.Count(data, []byte{0}); err != nil || len(data) != size || ones != end || got != c.zeros {
			t.Fatalf("%d bytes with %d of data and %d zeros, want %d, %d and %d (%v)", len(data), ones, got, size, end, c.zeros, err)
		}
	}
}

// TestLargeWriteInSteps: it has the same bytes, wherever it starts and ends.
func TestLargeWriteInSteps(t *testing.T) {
	const size = 8 * writeStepBytes
	data := make([]byte, 5*writeStepBytes)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	for _, c := range []struct{ offset, size int }{{0, 2*writeStepBytes + 8}, {writeStepBytes - 8, len(data)}, {8, 4*writeStepBytes - 16}} {
		path, want := filepath.Join(t.TempDir(), "segment"), make([]byte, size)
		if err := os.WriteFile(path, want, 0o600); err != nil {
			t.Fatal(err)
		}
		file, err := new(segmentFiles).OpenWriter(filepath.Split(path))
		if err != nil {
			t.Fatal(err)
		}
		n, err := file.WriteAt(data[:c.size], int64(c.offset))
		copy(want[c.offset:], data[:c.size])
		if got, _ := os.ReadFile(path); errors.Join(err, file.Close()) != nil || n != c.size || !bytes.Equal(got, want) {
			t.Errorf("%+v: %d bytes were written, or the file differs (%v)", c, n, err)
		}
	}
}

// A follower that catches up appends megabytes at a time, and keeps dozens of segments.
func TestSealedSegmentsKeepNoWriteBuffer(t *testing.T) {
	liveHeap := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	s, err := openNode(t.TempDir(), WAL)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	const segments = 24
	data, before := make([]byte, 1<<20), liveHeap()
	for index := range uint64(segments) {
		if err := s.log.StoreLog(&raft.Log{Index: index + 1, Term: 1, Data: data}); err != nil {
			t.Fatal(err)
		}
	}
	if grown := liveHeap() - before; grown > segments<<20/2 {
		t.Errorf("%d segments keep %d MiB in memory", segments, grown>>20)
	}
}
