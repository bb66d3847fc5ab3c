package cluster

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster/fault"
	"github.com/fairlane-scheduler/fairlane/cluster/offline"
	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
)

// damages of a file. nil: it is missing.
var damages = map[string]func(content []byte) []byte{
	"missing":                func([]byte) []byte { return nil },
	"empty":                  func([]byte) []byte { return []byte{} },
	"half":                   func(c []byte) []byte { return c[:len(c)/2] },
	"without its last byte":  func(c []byte) []byte { return c[:len(c)-1] },
	"zeros":                  func(c []byte) []byte { return make([]byte, len(c)) },
	"flipped near its start": func(c []byte) []byte { return flip(c, len(c)/10) },
	"flipped near its end":   func(c []byte) []byte { return flip(c, len(c)-len(c)/40-1) },
}

func flip(content []byte, at int) []byte {
	flipped := bytes.Clone(content)
	flipped[at] ^= 0xff
	return flipped
}

// unchecked files have no checksums over their content: a flipped byte in one of them may go unnoticed.
var unchecked = map[string]bool{"log.db": true, "stable.db": true, "wal/wal-meta.db": true}

// Every file of a data directory, damaged in every way: the node starts with its whole state, or says
// which file is damaged. It never starts with less.
func TestDamagedFiles(t *testing.T) {
	for _, store := range logStores(t) {
		t.Run(store, func(t *testing.T) {
			beside(t)
			w, whole := snapshotted(t, store, 2)
			tried, refused := 0, 0
			files := dataOf(t, whole)
			for file := range files {
				for name, damage := range damages {
					if unchecked[file] && strings.HasPrefix(name, "flipped") {
						continue
					}
					dir := t.TempDir()
					path := filepath.Join(dir, file)
					files.write(t, dir)
					files[file].damage(t, path, damage)
					tried++
					if _, err := offline.Look(dir); err != nil && strings.Contains(err.Error(), "runtime error") {
						t.Errorf("%s %s: offline inspect: %v", file, name, err)
					}
					jobs, err := w.jobsAtStart(dir)
					switch {
					case err != nil && (!strings.Contains(err.Error(), dir) || strings.Contains(err.Error(), "runtime error")):
						t.Errorf("%s %s: the error does not say so: %v", file, name, err)
					case err != nil && !errors.As(err, new(*fault.DataError)) && !errors.As(err, new(*fault.SettingsError)):
						t.Errorf("%s %s: a supervisor would start it again: %v", file, name, err)
					case err != nil:
						refused++
					case jobs != 31:
						t.Errorf("%s %s: the node starts with %d jobs of 31", file, name, jobs)
					}
				}
			}
			t.Logf("%d damaged directories, %d refused", tried, refused)
		})
	}
}

// snapshotted is the data directory of a node that ended, with 31 jobs, two snapshots and a log that
// goes back so many entries behind the newest.
func snapshotted(t *testing.T, store string, trailing uint64) (*world, string) {
	t.Helper()
	w := newWorld(t, store, 1, func(c *Config) {
		c.Timing.TrailingLogs, c.Disk.Reserve = trailing, 4096
		c.Timing.Heartbeat, c.Timing.Election, c.Timing.LeaderLease = 50*time.Millisecond, 50*time.Millisecond, 50*time.Millisecond
	})
	for range 3 {
		for range 10 {
			w.propose(w.leader(), enqueueIn(1))
		}
		if err := await(w.limit(hangLimit), w.nodes[0].raft.Snapshot()); err != nil {
			t.Fatal(err)
		}
	}
	w.propose(w.leader(), enqueueIn(1))
	w.close(w.nodes[0])
	return w, w.nodes[0].config.DataDir
}

// jobsAtStart starts a node on a data directory, and says how many jobs it has once it leads.
func (w *world) jobsAtStart(dir string) (jobs int64, err error) {
	c := w.config(dir)
	c.Bootstrap = true // as the unit of a first node may say for ever
	n, err := Open(c)
	if err != nil {
		return 0, err
	}
	defer w.close(n)
	w.until("the node to lead", n.IsLeader)
	jobs, _ = jobsOf(n)
	return jobs, nil
}

// savedFile is one without the zeros at its end: a segment of the log has 64 MiB, and most of it is empty.
type savedFile struct {
	content []byte
	length  int64
}

type savedFiles map[string]savedFile

// dataOf reads a data directory, without its reserve.
func dataOf(t *testing.T, dir string) savedFiles {
	t.Helper()
	files := make(savedFiles)
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() || e.Name() == "reserve" {
			return err
		}
		content, err := os.ReadFile(path)
		files[strings.TrimPrefix(path, dir+"/")] = savedFile{bytes.Clone(bytes.TrimRight(content, "\x00")), int64(len(content))}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func (f savedFiles) write(t *testing.T, dir string) {
	t.Helper()
	for name, file := range f {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		file.damage(t, path, func(whole []byte) []byte { return whole })
	}
}

// damage writes the file to a path, damaged. As long as its content has the same length, the zeros follow.
func (f savedFile) damage(t *testing.T, path string, damage func([]byte) []byte) {
	t.Helper()
	content := damage(f.content)
	if content == nil {
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
		return
	}
	err := os.WriteFile(path, content, 0o600)
	if err == nil && len(content) == len(f.content) {
		err = os.Truncate(path, f.length)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// Where the log holds everything since the snapshot before, the advice repairs without a loss.
func TestDamagedSnapshotThatTheLogReplaces(t *testing.T) {
	w, dir := snapshotted(t, raftstore.WAL, 100)
	newest := lastSnapshot(t, dir)
	half := filepath.Join(dir, "snapshots", "9-99-999.tmp")
	if err := os.MkdirAll(half, 0o700); err != nil {
		t.Fatal(err)
	}
	cutHalf(t, filepath.Join(newest, "state.bin"))
	if _, err := w.jobsAtStart(dir); err == nil || !strings.Contains(err.Error(), "move "+newest+" out of the data directory") {
		t.Fatal(err)
	}
	if _, err := os.Stat(half); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a half-written snapshot lies there still: %v", err)
	}
	if err := os.Rename(newest, filepath.Join(t.TempDir(), "damaged")); err != nil {
		t.Fatal(err)
	}
	if jobs, err := w.jobsAtStart(dir); err != nil || jobs != 31 {
		t.Errorf("after the repair: %d jobs of 31, %v", jobs, err)
	}
}

// TestSnapshotChecksumAtStart: a state that loads, but is not the one that meta.json describes, is corrupt.
func TestSnapshotChecksumAtStart(t *testing.T) {
	w, dir := snapshotted(t, raftstore.WAL, 100)
	path := filepath.Join(lastSnapshot(t, dir), "meta.json")
	text, err := os.ReadFile(path)
	if err == nil {
		err = os.WriteFile(path, regexp.MustCompile(`"CRC":".*"`).ReplaceAll(text, []byte(`"CRC":"AAAAAAAAAAA="`)), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.jobsAtStart(dir); !errors.As(err, new(*raftstore.DamageError)) || !strings.Contains(err.Error(), "state.bin") {
		t.Fatal(err)
	}
}

// A leader whose snapshot was damaged while it runs writes another one for those that need it.
func TestDamagedSnapshotOfALeader(t *testing.T) {
	// raft-wal still reads entries that were deleted from its newest segment.
	w := newWorld(t, raftstore.Bolt, 1, func(c *Config) { c.Timing.TrailingLogs = 1 })
	for range 10 {
		w.propose(w.nodes[0], enqueue(1))
	}
	if err := await(w.limit(hangLimit), w.nodes[0].raft.Snapshot()); err != nil {
		t.Fatal(err)
	}
	cutHalf(t, filepath.Join(lastSnapshot(t, w.nodes[0].config.DataDir), "state.bin"))
	w.nodes = append(w.nodes, w.open(t.TempDir(), false))
	w.join(w.nodes[1])
	if err := w.nodes[1].WaitApplied(w.limit(hangLimit), w.propose(w.nodes[0], checkpoint()).GetIndex()); err != nil {
		t.Fatal(err)
	}
	w.sameDigests()
}

// lastSnapshot is the directory of the one with the highest index; all of a test are of one term.
func lastSnapshot(t *testing.T, dir string) (newest string) {
	t.Helper()
	list, err := filepath.Glob(filepath.Join(dir, "snapshots", "*-*-*"))
	if err != nil || len(list) == 0 {
		t.Fatal(list, err)
	}
	indexOf := func(path string) (index int) {
		_, _ = fmt.Sscanf(filepath.Base(path), "%d-%d", new(int), &index)
		return index
	}
	return slices.MaxFunc(list, func(a, b string) int { return cmp.Compare(indexOf(a), indexOf(b)) })
}

func cutHalf(t *testing.T, path string) {
	t.Helper()
	info, err := os.Stat(path)
	if err == nil {
		err = os.Truncate(path, info.Size()/2)
	}
	if err != nil {
		t.Fatal(err)
	}
}
