package raftstore

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/fault"
	"github.com/fairlane-scheduler/fairlane/cluster/internal/checksum"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

var sweepFaults = flag.Int("sweep.faults", 300, "faults for each log store and way of stopping")

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// dirCopy has the files of a data directory by their relative paths.
type dirCopy map[string][]byte

func copyOf(t *testing.T, dir string) dirCopy {
	t.Helper()
	files := make(dirCopy)
	must(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() && name != reserveFile {
			files[name], err = os.ReadFile(filepath.Join(dir, name))
		}
		return err
	}))
	return files
}

func (c dirCopy) write(t *testing.T, dir string) {
	t.Helper()
	must(t, os.RemoveAll(dir))
	for name, data := range c {
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700))
		must(t, os.WriteFile(filepath.Join(dir, name), data, 0o600))
	}
}

// usedNode returns the open stores of a node with two snapshots, several segments and a vote. The
// entries of its last three appends are not known to be applied.
func usedNode(t *testing.T, store string) *workload {
	t.Helper()
	dir := filepath.Join(memoryDir(t), "data")
	must(t, os.Mkdir(dir, 0o700))
	s, err := openNode(dir, store)
	must(t, err)
	t.Cleanup(func() { s.Close() })
	must(t, checksum.WriteFile(filepath.Join(dir, ClusterFile), "1b4e28ba-2fa1-41d2-883f-0016d3cca427\nfairlane\n"))
	w, err := newWorkload(s, dir, store, testenv.Seed(t))
	must(t, err)
	must(t, w.run("vaaaasaaaasaaaatvaaaaacaaa"))
	must(t, w.Log.DeleteRange(0, 0)) // clears the cache, and waits for a rotation
	return w
}

// corrupt applies one random fault to the used part of a file.
func corrupt(rng *rand.Rand, data []byte) (corrupted []byte, how string) {
	at := rng.IntN(max(1, len(trimZeros(data))))
	for tries := 0; data[at] == 0 && tries < 3; tries++ { // most of a bbolt page is unused
		at = rng.IntN(len(data))
	}
	if rng.IntN(4) == 0 {
		at = min(at&^4095+rng.IntN(96), len(data)-1) // the header of a file or page
	}
	data = bytes.Clone(data)
	switch rng.IntN(4) {
	case 0:
		return data[:at], fmt.Sprint("truncated at ", at)
	case 1:
		size := []int{512, 4096}[rng.IntN(2)]
		at -= at % size
		clear(data[at:min(at+size, len(data))])
		return data, fmt.Sprint(size, " bytes zeroed at ", at)
	}
	bit := rng.IntN(8)
	data[at] ^= 1 << bit
	return data, fmt.Sprint("bit ", bit, " flipped at ", at)
}

// readNode starts on a directory and reads all of it.
func readNode(dir, store string) (m model, err error) {
	s, err := openNode(dir, store)
	if err != nil {
		return m, err
	}
	defer s.Close()
	return readModel(s)
}

// discardedIn starts on a directory and returns its Log.DiscardedIn.
func discardedIn(t *testing.T, dir, store string) uint64 {
	t.Helper()
	s, err := openNode(dir, store)
	must(t, err)
	defer s.Close()
	return s.Log.DiscardedIn()
}

// Every single fault in every file is detected, names its file and exits with status 70, or it is
// harmless. After a kill, the newest writes can also be lost: they look like a torn write. The
// node then records that, also for its next start.
func TestCorruptionSweep(t *testing.T) {
	for _, store := range []string{WAL, Bolt} {
		w := usedNode(t, store)
		killed := copyOf(t, w.dir)
		must(t, w.Close())
		t.Run(store+" stopped", func(t *testing.T) { sweep(t, w, copyOf(t, w.dir), w.now) })
		applied := w.now.clone()
		maps.DeleteFunc(applied.Log, func(index uint64, _ string) bool { return index > w.committed })
		t.Run(store+" killed", func(t *testing.T) { sweep(t, w, killed, applied) })
	}
}

func sweep(t *testing.T, w *workload, intact dirCopy, least model) {
	rng, counts := rand.New(rand.NewPCG(testenv.Seed(t), 2)), make(map[string]int)
	names := slices.Sorted(maps.Keys(intact))
	for _, name := range slices.Clone(names) {
		if strings.HasSuffix(name, ".db") { // They have many kinds of pages.
			names = append(names, name, name, name, name)
		}
	}
	dir := filepath.Join(memoryDir(t), "data")
	for i := range *sweepFaults {
		name, files, how := names[i%len(names)], maps.Clone(intact), ""
		files[name], how = corrupt(rng, intact[name])
		files.write(t, dir)
		fail := func(format string, args ...any) {
			t.Errorf("%s: %s: %s", name, how, fmt.Sprintf(format, args...))
		}
		_, verifyErr := Verify(dir, func(string, int64, int64) {})
		if !maps.EqualFunc(copyOf(t, dir), files, bytes.Equal) {
			fail("Verify changed the directory")
		}
		got, err := readNode(dir, w.store)
		if (err != nil || verifyErr != nil) && !errors.As(verifyErr, new(*DamageError)) {
			fail("the start says %v, and Verify says %v", err, verifyErr)
		}
		if err != nil {
			counts["detected"]++
			file := strings.TrimSuffix(filepath.Base(name), ".crc")
			if !errors.As(err, new(*DamageError)) || fault.ExitCode(err) != fault.ExitFatal || !strings.Contains(err.Error(), file) {
				fail("reported as %v", err)
			}
			if _, again := readNode(dir, w.store); again == nil {
				fail("the second start succeeds")
			}
			continue
		}
		identity, _ := identityFiles(dir)
		for path, content := range identity {
			if content != string(intact[filepath.Base(path)]) {
				fail("served %q", content)
			}
		}
		switch err := got.between(least, w.now); {
		case err != nil:
			fail("served: %v", err)
		case got.end() < w.now.end():
			counts["newest writes lost"]++
			if term := discardedIn(t, dir, w.store); term != w.now.Term {
				fail("entries were lost, and the node records term %d for that instead of %d", term, w.now.Term)
			}
		default:
			counts["harmless"]++
		}
	}
	if counts["detected"] < *sweepFaults/3 {
		t.Error("too few faults had an effect")
	}
	t.Logf("%d faults in %d files: %v", *sweepFaults, len(intact), counts)
}

// An entry that changes before the running node has applied it stops the node when it is read.
func TestCorruptionAfterTheStart(t *testing.T) {
	for _, store := range []string{WAL, Bolt} {
		w := usedNode(t, store)
		must(t, w.Close())
		c, fatal := testConfig(w.dir, store), error(nil)
		c.Fatal = func(err error) { fatal = err }
		s, err := Open(c)
		must(t, err)
		defer s.Close()
		// One entry was there at the start, and one is appended afterwards.
		entries := []*raft.Log{{}, {Index: w.now.end() + 1, Term: w.now.Term, Data: w.bytes(100)}}
		for index := w.now.SnapshotIndex + 1; len(entries[0].Data) < 100; index++ {
			must(t, s.Log.GetLog(index, entries[0]))
		}
		must(t, errors.Join(s.Log.StoreLog(entries[1]), s.Log.DeleteRange(0, 0)))
		for _, entry := range entries {
			path := flipIn(t, w.dir, entry.Data)
			fatal = nil
			err := s.Log.GetLog(entry.Index, new(raft.Log))
			if damage, ok := errors.AsType[*DamageError](fatal); !ok || damage.Path != path || err == nil {
				t.Errorf("%s: reading entry %d: %v, and the node was told %v", store, entry.Index, err, fatal)
			}
		}
	}
}

// flipIn flips a bit in every copy of some data in a directory, in place, and returns the last file.
func flipIn(t *testing.T, dir string, data []byte) (path string) {
	t.Helper()
	for name, content := range copyOf(t, dir) {
		for at := bytes.Index(content, data); at >= 0; at = bytes.Index(content, data) {
			path = filepath.Join(dir, name)
			content[at] ^= 8
			file, err := os.OpenFile(path, os.O_WRONLY, 0)
			must(t, err)
			_, err = file.WriteAt(content[at:at+1], int64(at))
			must(t, errors.Join(err, file.Close()))
		}
	}
	return path
}

// segmentsOf returns the paths of the segments, oldest first.
func segmentsOf(t *testing.T, dir string) []string {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, walDirectory, "*.wal"))
	must(t, err)
	return paths
}

// A node starts without a segment only if its snapshot covers that segment.
func TestMissingSegments(t *testing.T) {
	w := usedNode(t, WAL)
	killed, segments := copyOf(t, w.dir), segmentsOf(t, w.dir)
	must(t, w.Close())
	for i, path := range segments {
		killed.write(t, w.dir)
		must(t, os.Remove(path))
		got, err := readNode(w.dir, WAL)
		// A segment's name starts with its first index.
		if i+1 < len(segments) && filepath.Base(segments[i+1])[:20] <= fmt.Sprintf("%020d", w.now.SnapshotIndex+1) {
			if err = errors.Join(err, got.between(w.now, w.now)); err != nil {
				t.Errorf("without %s, which the snapshot covers: %v", path, err)
			}
		} else if !errors.As(err, new(*DamageError)) || !strings.Contains(err.Error(), path) {
			t.Errorf("without %s: %v", path, err)
		}
	}
}

// A list of segments that has lost its last updates must not get the newer segments deleted.
func TestOutdatedListOfSegments(t *testing.T) {
	w := usedNode(t, WAL)
	list := filepath.Join(walDirectory, "wal-meta.db")
	before := copyOf(t, w.dir)[list]
	must(t, w.run("aaaaaaaaaa"))
	must(t, w.Log.DeleteRange(0, 0))
	files := copyOf(t, w.dir)
	must(t, w.Close())
	files[list] = before
	files.write(t, w.dir)
	if _, err := readNode(w.dir, WAL); !errors.As(err, new(*DamageError)) || !strings.Contains(err.Error(), list) {
		t.Error(err)
	}
	if !maps.EqualFunc(copyOf(t, w.dir), files, bytes.Equal) {
		t.Error("the refused start changed the directory")
	}
}

// bbolt falls back to its other meta page without an error. That must not undo a vote or a truncation.
func TestCorruptMetaPage(t *testing.T) {
	w := usedNode(t, WAL)
	must(t, w.run("tv"))
	killed := copyOf(t, w.dir)
	must(t, w.Close())
	for _, name := range []string{stableFile, filepath.Join(walDirectory, "wal-meta.db")} {
		for page := range 2 {
			files := maps.Clone(killed)
			files[name] = bytes.Clone(killed[name])
			files[name][page*os.Getpagesize()+40] ^= 1
			files.write(t, w.dir)
			got, err := readNode(w.dir, WAL)
			if err = errors.Join(err, got.between(w.now, w.now)); err != nil {
				t.Errorf("%s, page %d: %v", name, page, err)
			}
		}
	}
}

// The remedy for a corrupt segment that a snapshot covers works, and loses nothing.
func TestCorruptSegmentBeforeTheSnapshot(t *testing.T) {
	w := usedNode(t, WAL)
	for len(segmentsOf(t, w.dir)) < 3 { // the second segment must be sealed
		must(t, errors.Join(w.run("a"), w.Log.DeleteRange(0, 0)))
	}
	must(t, errors.Join(w.writeSnapshot("snapshot", w.now.end(), w.now.Term), w.run("aa"), w.Close()))
	path := segmentsOf(t, w.dir)[1]
	must(t, os.Truncate(path, 100))
	if _, err := readNode(w.dir, WAL); err == nil || !strings.Contains(err.Error(), path) || !strings.Contains(err.Error(), "move this file out") {
		t.Fatal(err)
	}
	must(t, os.Remove(path))
	got, err := readNode(w.dir, WAL)
	must(t, errors.Join(err, got.between(w.now, w.now)))
}

// The checksums of raft-wal protect a log that an older version wrote.
func TestCorruptionInAnOlderLog(t *testing.T) {
	dir := memoryDir(t)
	must(t, os.Mkdir(filepath.Join(dir, walDirectory), 0o700))
	s, err := openWithLibraries(dir, WAL)
	must(t, err)
	w, err := newWorkload(s, dir, WAL, testenv.Seed(t))
	must(t, err)
	must(t, w.run("v"))
	must(t, s.Log.StoreLog(&raft.Log{Index: 1, Term: 2, Data: []byte("pay 1000")}))
	must(t, errors.Join(s.Log.StoreLog(&raft.Log{Index: 2, Term: 2}), s.Close()))
	path := flipIn(t, dir, []byte("1000"))
	if _, err := Open(testConfig(dir, WAL)); !errors.As(err, new(*DamageError)) || !strings.Contains(err.Error(), path) {
		t.Error(err)
	}
}

// A client can't make a torn write look like corruption by putting a valid batch into its payload.
func TestTornEntryThatContainsALog(t *testing.T) {
	other := usedNode(t, WAL)
	must(t, other.Close())
	segments := segmentsOf(t, other.dir)
	payload, err := os.ReadFile(segments[len(segments)-2])
	must(t, err)
	for padding := range 8 { // One of them aligns the frames.
		dir := memoryDir(t)
		s, err := openNode(dir, WAL)
		must(t, err)
		must(t, errors.Join(s.Stable.SetUint64(keyCurrentTerm, 2), s.Log.StoreLog(&raft.Log{Index: 1, Term: 2})))
		before := copyOf(t, dir)
		data := slices.Concat(make([]byte, padding), payload, []byte("the write ends here"))
		must(t, errors.Join(s.Log.StoreLog(&raft.Log{Index: 2, Term: 2, Data: data}), s.Close()))
		name := strings.TrimPrefix(segmentsOf(t, dir)[0], dir+"/")
		before[name], _, _ = bytes.Cut(copyOf(t, dir)[name], []byte("ends here"))
		before.write(t, dir)
		torn, tornErr := Verify(dir, func(string, int64, int64) {})
		if got, err := readNode(dir, WAL); err != nil || got.end() != 1 {
			t.Errorf("padding %d: the log ends at %d: %v", padding, got.end(), err)
		}
		repaired, err := Verify(dir, func(string, int64, int64) {})
		if must(t, errors.Join(tornErr, err)); torn.TornBytes < len(payload) || repaired.TornBytes != 0 {
			t.Errorf("padding %d: %d torn bytes before the start, and %d after it", padding, torn.TornBytes, repaired.TornBytes)
		}
	}
}

// A crash between the two writes of raft's bootstrap must not keep the node from bootstrapping.
func TestInterruptedBootstrap(t *testing.T) {
	dir := t.TempDir()
	s, err := openNode(dir, WAL)
	must(t, err)
	must(t, errors.Join(s.Stable.SetUint64(keyCurrentTerm, 1), s.Close()))
	s, err = openNode(dir, WAL)
	must(t, err)
	defer s.Close()
	if has, err := raft.HasExistingState(s.Log, s.Stable, s.Snapshots); has || err != nil {
		t.Errorf("the node counts as bootstrapped: %v, %v", has, err)
	}
}
