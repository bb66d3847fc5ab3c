package space

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

const mib = 1 << 20

// disk is a data directory on a disk of a given size. Its files are sparse and count in full.
type disk struct {
	*Manager
	t                     *testing.T
	size, reserve, unused int64
	log                   *segmentedLog
	snapshots             raft.SnapshotStore
}

// segmentedLog deletes a segment file once the next one holds the first entry, as raft-wal does.
type segmentedLog struct {
	*raft.InmemStore
	dir   string
	bases []uint64
}

func (l *segmentedLog) path(base uint64) string {
	return filepath.Join(l.dir, fmt.Sprintf("%020d-%016x.wal", base, base))
}

func (l *segmentedLog) DeleteRange(lowest, highest uint64) error {
	for len(l.bases) > 1 && lowest <= l.bases[0] && l.bases[1] <= highest+1 {
		if err := os.Remove(l.path(l.bases[0])); err != nil {
			return err
		}
		l.bases = l.bases[1:]
	}
	return l.InmemStore.DeleteRange(lowest, highest)
}

// newDisk returns a disk with a log of 100 entries in each segment.
func newDisk(t *testing.T, size int64, segments int) *disk {
	dir := t.TempDir()
	d := &disk{t: t, size: size, unused: 32 * mib, log: &segmentedLog{InmemStore: raft.NewInmemStore(), dir: filepath.Join(dir, "wal")}}
	for i := range uint64(segments) * 100 {
		if i%100 == 0 {
			d.log.bases = append(d.log.bases, i+1)
			d.create(d.log.path(i+1), segmentBytes)
		}
		d.must(d.log.StoreLog(&raft.Log{Index: i + 1}))
	}
	d.Manager = New(Files{
		Dir: dir, SnapshotDir: filepath.Join(dir, "snapshots"), LogPath: d.log.dir, Log: d.log,
		Unused:         func() int64 { return d.unused },
		Free:           func() (uint64, uint64, bool) { return uint64(max(d.size-d.reserve-d.used(), 0)), uint64(d.size), true },
		Reserve:        func() int64 { return d.reserve },
		ReleaseReserve: func() bool { had := d.reserve > 0; d.reserve = 0; return had },
	})
	store, err := raft.NewFileSnapshotStoreWithLogger(dir, 2, hclog.NewNullLogger())
	d.must(err)
	d.snapshots = d.Snapshots(store)
	return d
}

func (d *disk) must(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

func (d *disk) create(path string, size int64) {
	d.must(errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600), os.Truncate(path, size)))
}

func (d *disk) addSnapshot(name string, size int64) {
	d.create(filepath.Join(d.files.SnapshotDir, name, stateFile), size)
}

func (d *disk) used() (size int64) {
	d.must(filepath.Walk(d.files.Dir, func(_ string, info os.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			size += info.Size()
		}
		return err
	}))
	return size
}

func (d *disk) check(state int64, applied, snapshot uint64) Verdict {
	verdict, err := d.Check(State{Bytes: state, Applied: applied, SnapshotIndex: func() uint64 { return snapshot }})
	d.must(err)
	return verdict
}

func (d *disk) snapshotNames() (names []string) {
	entries, err := os.ReadDir(d.files.SnapshotDir)
	d.must(err)
	for _, entry := range entries {
		names = append(names, entry.Name())
	}
	return names
}

func TestCleanup(t *testing.T) {
	for _, c := range []struct {
		size          int64
		snapshot      uint64
		wantFirst     uint64
		wantSnapshots string
	}{
		{2000 * mib, 250, 1, "1-99-1 2-250-2"},
		{600 * mib, 250, 201, "2-250-2"},
		{600 * mib, 200, 201, "2-250-2"},
		{600 * mib, 199, 101, "2-250-2"},
		{600 * mib, 400, 301, "2-250-2"},
	} {
		d := newDisk(t, c.size, 4)
		d.addSnapshot("1-99-1", 50*mib)
		d.addSnapshot("2-250-2", 50*mib)
		d.check(50*mib, 400, c.snapshot)
		first, _ := d.log.FirstIndex()
		if names := strings.Join(d.snapshotNames(), " "); first != c.wantFirst || names != c.wantSnapshots {
			t.Errorf("%+v: the log starts at %d, beside the snapshots %s", c, first, names)
		}
	}
}

func TestVerdict(t *testing.T) {
	for name, c := range map[string]struct {
		size, state, newest int64 // MiB
		segments            int
		snapshot, short     bool
	}{
		"large disk":             {10_000, 100, 100, 8, false, false},
		"the log has grown":      {600, 100, 100, 4, true, false},
		"nothing to gain":        {400, 100, 100, 1, false, false},
		"state is too large":     {400, 150, 150, 1, false, true},
		"the snapshot won't fit": {350, 150, 100, 2, false, true},
		"a small gain helps":     {150, 1, 15, 1, true, true},
		"the state has shrunk":   {280, 1, 150, 1, true, true},
	} {
		d := newDisk(t, c.size*mib, c.segments)
		d.addSnapshot("1-1-1", c.newest*mib)
		got := d.check(c.state*mib, uint64(c.segments)*100, 1)
		if got.Snapshot != c.snapshot || strings.Contains(got.Shortage, d.files.Dir) != c.short {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

// TestShortageEnds: freeing what the message asks for is enough, and a little less is not.
func TestShortageEnds(t *testing.T) {
	d := newDisk(t, 200*mib, 1)
	d.check(100*mib, 100, 0)
	_, text, _ := strings.Cut(d.check(100*mib, 100, 0).Shortage, "needs ")
	var missing int64
	_, err := fmt.Sscan(text, &missing)
	d.must(err)
	if d.size += (missing - 2) * mib; d.check(100*mib, 100, 0).Shortage == "" {
		t.Error("the shortage ends early")
	}
	if d.size += 2 * mib; d.check(100*mib, 100, 0).Shortage != "" {
		t.Error("the shortage does not end")
	}
}

// TestNoSnapshotLoop: a snapshot that is larger than estimated does not ask for another.
func TestNoSnapshotLoop(t *testing.T) {
	d := newDisk(t, 330*mib, 1)
	d.addSnapshot("1-50-1", 100*mib)
	if !d.check(10*mib, 100, 50).Snapshot {
		t.Fatal("no snapshot although the state seems to have shrunk")
	}
	if d.Calibrate(10 * mib); d.check(10*mib, 100, 50).Snapshot {
		t.Error("another snapshot, which would free nothing")
	}
}

func TestAppends(t *testing.T) {
	command, noop := &raft.Log{Index: 101, Type: raft.LogCommand}, &raft.Log{Index: 101, Type: raft.LogNoop}
	for name, c := range map[string]struct {
		free, reserve, unused int64
		entry                 *raft.Log
		fits, keepsReserve    bool
	}{
		"preallocated":       {0, 64 * mib, 20 * mib, command, true, true},
		"space is free":      {20 * mib, 64 * mib, 0, command, true, true},
		"needs the reserve":  {0, 64 * mib, 0, command, true, false},
		"reserve is useless": {0, 2 * mib, 0, command, false, true},
		"last bytes":         {0, mib, indexBytes + 1000, command, false, true},
		"election":           {0, mib, indexBytes + 1000, noop, true, true},
	} {
		d := newDisk(t, segmentBytes+c.free+c.reserve, 1)
		d.reserve, d.unused = c.reserve, c.unused
		err := d.Log().StoreLog(c.entry)
		last, _ := d.log.LastIndex()
		if (err == nil) != c.fits || (last == 101) != c.fits || (d.reserve > 0) != c.keepsReserve {
			t.Errorf("%s: error %v, last index %d, reserve %d", name, err, last, d.reserve)
		}
	}
}

// TestTruncation: without space the tail stays, and once it is gone the next append is attempted.
func TestTruncation(t *testing.T) {
	d := newDisk(t, segmentBytes, 1)
	d.unused = 0
	log := d.Log()
	if err := log.DeleteRange(90, 100); err == nil {
		t.Error("the tail was deleted without space for a new segment")
	}
	d.size += 100 * mib
	d.must(log.DeleteRange(90, 100))
	d.size -= 100 * mib
	d.must(log.StoreLog(&raft.Log{Index: 90}))
	if err := log.StoreLog(&raft.Log{Index: 91}); err == nil {
		t.Error("later appends are not checked")
	}
}

// failingSnapshots behaves like raft's store on a full disk: Cancel fails and deletes nothing.
type failingSnapshots struct{ raft.SnapshotStore }

type failingSink struct{ raft.SnapshotSink }

func (failingSink) Cancel() error { return syscall.ENOSPC }
func (failingSink) Close() error  { return syscall.ENOSPC }

func (f failingSnapshots) Create(v raft.SnapshotVersion, index, term uint64, c raft.Configuration, at uint64, t raft.Transport) (raft.SnapshotSink, error) {
	sink, err := f.SnapshotStore.Create(v, index, term, c, at, t)
	return failingSink{sink}, err
}

func TestFailedSnapshot(t *testing.T) {
	for _, end := range []func(raft.SnapshotSink) error{raft.SnapshotSink.Cancel, raft.SnapshotSink.Close} {
		d := newDisk(t, segmentBytes+12*mib, 1)
		store := d.Snapshots(failingSnapshots{d.snapshots.(guardedSnapshots).SnapshotStore})
		sink, err := store.Create(1, 50, 1, raft.Configuration{}, 1, nil)
		d.must(err)
		if _, err := io.Copy(sink, io.LimitReader(zeros{}, 10*mib)); err == nil || d.size-d.used() < burstBytes {
			t.Errorf("the snapshot left %d bytes to the log: %v", d.size-d.used(), err)
		}
		if err := end(sink); !errors.Is(err, syscall.ENOSPC) || len(d.snapshotNames()) > 0 {
			t.Errorf("error %v, left behind: %v", err, d.snapshotNames())
		}
		d.check(100*mib, 100, 0)
		if _, err := store.Create(1, 50, 1, raft.Configuration{}, 1, nil); err == nil {
			t.Error("a snapshot that cannot fit was started")
		}
	}
}

type zeros struct{}

func (zeros) Read(data []byte) (int, error) {
	clear(data)
	return len(data), nil
}

// TestBackupRoom: backups leave the node ample space, but only on a disk that they share with it.
func TestBackupRoom(t *testing.T) {
	d := newDisk(t, 4000*mib, 1)
	d.addSnapshot("1-50-1", 500*mib)
	d.addSnapshot("1-99-2.tmp", 300*mib)
	const free, forNode = (4000 - 64 - 800) * mib, (500 + 104 + 500) * mib
	for name, c := range map[string]struct {
		dir        string
		free, room int64
	}{
		"one device":        {t.TempDir(), free - 5*mib, free - 5*mib + 300*mib - forNode},
		"one pool":          {"missing", free, free + 300*mib - forNode},
		"a disk of its own": {"missing", 700 * mib, 700 * mib},
	} {
		if name == "one device" && runtime.GOOS != "linux" {
			continue
		}
		d.files.FreeIn = func(string) (uint64, uint64, bool) { return uint64(c.free), 0, true }
		if room, _ := d.BackupRoom(c.dir, 500*mib); room != c.room {
			t.Errorf("%s: %d MiB, want %d", name, room>>20, c.room>>20)
		}
	}
}
