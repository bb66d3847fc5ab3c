package raftstore

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/fault"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// running is the stores of a node that has applied its whole log.
type running struct {
	*workload
	t     *testing.T
	fatal error // the first reason to stop
}

func startRunning(t *testing.T, files dirCopy, dir, store string) *running {
	t.Helper()
	files.write(t, dir)
	r, c := &running{t: t}, testConfig(dir, store)
	c.Fatal = func(err error) {
		if r.fatal == nil {
			r.fatal = err
		}
	}
	s, err := Open(c)
	must(t, err)
	r.workload, err = newWorkload(s, dir, store, 1)
	must(t, err)
	s.Tolerate(func() uint64 { return r.committed })
	return r
}

// heal does what the node does, and returns the number of snapshots that this took.
func (r *running) heal() (snapshots int) {
	for ; snapshots < 3; snapshots++ {
		if healed, err := r.Heal(); healed || err != nil {
			must(r.t, err)
			return snapshots
		}
		if r.writeSnapshot("snapshot", r.now.end(), r.now.Term) != nil {
			return snapshots
		}
	}
	r.t.Errorf("three snapshots did not replace %+v", r.damage.get())
	return snapshots
}

// overwrite changes a file in place, as a failing disk does.
func overwrite(t *testing.T, path string, data []byte) {
	t.Helper()
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	must(t, err)
	_, err = file.Write(data)
	must(t, errors.Join(err, file.Truncate(int64(len(data))), file.Close()))
}

// A fault in any file of the log or a snapshot while the node runs: either one scrub finds it, and the
// directory is intact again after a snapshot, or the node names the file and exits with status 70.
// It never panics, and never reads a wrong entry.
func TestCorruptionSweepWhileRunning(t *testing.T) {
	for _, store := range []string{WAL, Bolt} {
		t.Run(store, func(t *testing.T) {
			w := usedNode(t, store)
			must(t, w.Close())
			intact, dir := copyOf(t, w.dir), filepath.Join(memoryDir(t), "data")
			rng, counts := rand.New(rand.NewPCG(testenv.Seed(t), 3)), make(map[string]int)
			for i := range *sweepFaults {
				r := startRunning(t, intact, dir, store)
				counts[r.suffer(rng, i)]++
				must(t, r.Close())
			}
			if counts["healed"] < *sweepFaults/10 || counts["exit"] == 0 {
				t.Error("too few faults had an effect")
			}
			t.Logf("%d faults: %v", *sweepFaults, counts)
		})
	}
}

func (r *running) suffer(rng *rand.Rand, round int) (outcome string) {
	t, files := r.t, copyOf(r.t, r.dir)
	newest, err := newestSnapshot(r.dir)
	must(t, err)
	var names []string
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if strings.HasSuffix(name, ".db") {
			names = append(names, name, name, name)
		} else if strings.HasSuffix(name, ".wal") || strings.Contains(name, newest.ID) {
			names = append(names, name)
		}
	}
	name := names[round%len(names)]
	data, how := corrupt(rng, files[name])
	overwrite(t, filepath.Join(r.dir, name), data)
	fail := func(what string, detail any) { t.Errorf("%s: %s: %s: %v", name, how, what, detail) }

	if rng.IntN(2) == 0 { // A follower needs the whole log before the scrub gets there.
		for index, digest := range r.now.Log {
			var entry raft.Log
			if err := r.Log.GetLog(index, &entry); err == nil && entryDigest(&entry) != digest || err != nil && err != raft.ErrLogNotFound { //nolint:errorlint // as raft compares
				fail("a wrong entry or error", err)
			}
		}
	}
	must(t, r.Scrub(t.Context(), 0))
	found := r.damage.get()
	if r.fatal != nil {
		fail("reading applied data stopped the node", r.fatal)
	}
	r.heal()
	err = r.run("avacs")
	if cause := errors.Join(r.fatal, r.Unhealable()); cause != nil {
		if fault.ExitCode(cause) != fault.ExitFatal || !errors.As(cause, new(*DamageError)) || !strings.Contains(cause.Error(), name+" is corrupt") || !strings.HasSuffix(name, ".db") {
			fail("it exits with", cause)
		}
		return "exit"
	}
	must(t, errors.Join(err, r.Close()))
	if _, err := Verify(r.dir, func(string, int64, int64) {}); err != nil {
		fail("the directory is still corrupt", err)
	} else if got, err := readNode(r.dir, r.store); errors.Join(err, got.between(r.now, r.now)) != nil {
		fail("the next start", errors.Join(err, got.between(r.now, r.now)))
	}
	if found == (findings{}) {
		return "harmless"
	}
	return "healed"
}

// A running node replaces a snapshot or a segment that was deleted.
func TestFilesDeletedWhileRunning(t *testing.T) {
	w := usedNode(t, WAL)
	intact := copyOf(t, w.dir)
	must(t, w.Close())
	newest, err := newestSnapshot(w.dir)
	must(t, err)
	for _, path := range append(segmentsOf(t, w.dir), newest.path) {
		r := startRunning(t, intact, w.dir, WAL)
		must(t, errors.Join(r.run("ac"), r.Log.DeleteRange(0, 0), os.RemoveAll(path), r.Scrub(t.Context(), 0)))
		if r.heal() == 0 && r.Corruptions() == 0 {
			t.Errorf("the scrub did not miss %s", path)
		}
		must(t, errors.Join(r.run("a"), r.Close()))
		if got, err := readNode(w.dir, WAL); errors.Join(err, got.between(r.now, r.now)) != nil {
			t.Errorf("without %s: %v", path, errors.Join(err, got.between(r.now, r.now)))
		}
	}
}

// Scrubbing beside appends, truncations and snapshots finds nothing in intact files.
func TestScrubOfIntactFiles(t *testing.T) {
	for _, store := range []string{WAL, Bolt} {
		w := usedNode(t, store)
		var applied atomic.Uint64
		w.Tolerate(applied.Load)
		w.announce = func(_ string, before, _ model) { applied.Store(min(w.committed, before.end())) }
		done := make(chan error, 1)
		go func() { done <- w.run(strings.Repeat("aaacaataaacsaacaaiaac", 30)) }()
		for len(done) == 0 {
			must(t, w.Scrub(t.Context(), 0))
		}
		if must(t, <-done); w.damage.get() != (findings{}) {
			t.Errorf("%s: %+v", store, w.damage.get())
		}
		must(t, w.Log.DeleteRange(0, 0)) // waits for a rotation
		before := copyOf(t, w.dir)
		if must(t, w.Scrub(t.Context(), 0)); !maps.EqualFunc(copyOf(t, w.dir), before, bytes.Equal) {
			t.Errorf("%s: the scrub wrote to a file", store)
		}
	}
}

// A scrub takes 10 s for each MiB, and does not spend more on what follows corrupt bytes.
func TestScrubPace(t *testing.T) {
	c := testConfig(memoryDir(t), WAL)
	c.segmentBytes = 16 << 20
	s, err := Open(c)
	must(t, err)
	defer s.Close()
	for index := uint64(1); index <= 128; index++ { // 8 MiB
		must(t, s.Log.StoreLog(&raft.Log{Index: index, Term: 1, Data: fmt.Appendf(make([]byte, 64<<10), "entry %03d", index)}))
	}
	s.Tolerate(func() uint64 { return 128 })
	expect := func(corrupt uint64, least, most time.Duration) {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			must(t, s.Scrub(t.Context(), 10*time.Second))
			if took, found := time.Since(began), s.damage.get().entry; took < least || took > most || found != corrupt {
				t.Errorf("the scrub took %v and found entry %d, want %v to %v and %d", took, found, least, most, corrupt)
			}
		})
	}
	expect(0, 70*time.Second, 90*time.Second)
	flipIn(t, c.Dir, []byte("entry 020"))
	expect(20, 10*time.Second, 20*time.Second)
}

// The segment that is being written can be deleted only after the log has moved on to another one.
func TestHealTheTailUnderLoad(t *testing.T) {
	w := usedNode(t, WAL)
	must(t, errors.Join(w.run("i"), w.Close()))
	r := startRunning(t, copyOf(t, w.dir), w.dir, WAL)
	defer r.Close()
	store := func(data string) {
		index := r.now.end() + 1
		r.now.Log[index] = data
		must(t, r.Log.StoreLog(&raft.Log{Index: index, Term: r.now.Term, Data: []byte(data)}))
	}
	store("pay 1000")
	must(t, r.run("c"))
	path := flipIn(t, r.dir, []byte("1000"))
	must(t, r.Scrub(t.Context(), 0))
	if list, err := r.Snapshots.List(); err == nil {
		t.Errorf("a follower would be sent the snapshot at %d, which does not cover the entry", list[0].Index)
	}
	for round := range 2 {
		if healed, err := r.Heal(); err != nil || healed != (round == 1) {
			t.Fatalf("round %d: healed is %t: %v", round, healed, err)
		}
		store("applied")
		store("not applied")
		must(t, r.writeSnapshot("snapshot", r.now.end()-1, r.now.Term))
	}
	if data, err := os.ReadFile(path); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the corrupt segment remains, with %d bytes: %v", len(data), err)
	}
}

// A branch page of bbolt that points to itself would overflow the stack, which no process survives.
func TestCycleInBoltPages(t *testing.T) {
	w := usedNode(t, Bolt)
	must(t, w.Close())
	r := startRunning(t, copyOf(t, w.dir), w.dir, Bolt)
	defer r.Close()
	data := copyOf(t, r.dir)[boltLogFile]
	for page := range slices.Chunk(data, os.Getpagesize()) {
		if bytes.HasPrefix(page[8:], []byte{1, 0}) { // a branch, whose elements end with a child's ID
			for i := range int(page[10]) {
				copy(page[16+16*i+8:], page[:8])
			}
		}
	}
	overwrite(t, filepath.Join(r.dir, boltLogFile), data)
	if err := r.Log.GetLog(r.now.end(), new(raft.Log)); !errors.Is(err, raft.ErrLogNotFound) || r.fatal != nil {
		t.Errorf("a read: %v, and the node was told %v", err, r.fatal)
	}
	if err := r.append(); err == nil || !errors.As(r.fatal, new(*DamageError)) || fault.ExitCode(r.fatal) != fault.ExitFatal {
		t.Errorf("a write: %v, and the node was told %v", err, r.fatal)
	}
}
