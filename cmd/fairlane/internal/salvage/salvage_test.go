package salvage

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/cluster/archive"
	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func await(t *testing.T, what string, done func() bool) {
	t.Helper()
	for limit := time.Now().Add(2 * time.Minute); !done(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(limit) {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

// node is a cluster of one.
type node struct {
	*cluster.Node
	t   *testing.T
	dir string
}

// start opens a node. With snapshotBytes 0, these tests write too little for a snapshot.
func start(t *testing.T, store, dir string, snapshotBytes uint64) node {
	t.Helper()
	c := cluster.Config{
		DataDir: dir, LogStore: store, RaftListen: "127.0.0.1:0", APIAdvertise: "127.0.0.1:1", Bootstrap: true,
		Timing: cluster.Timing{SnapshotBytes: snapshotBytes}, OnFatal: func(err error) { t.Error(err) },
	}
	opened, err := cluster.Open(c)
	must(t, err)
	n := node{opened, t, c.DataDir}
	t.Cleanup(n.stop)
	await(t, "a cluster ID", func() (named bool) {
		n.View(func(m *fsm.Machine) { id, _ := m.ClusterID(); named = id != "" })
		return named && n.IsLeader()
	})
	return n
}

func (n node) stop() { must(n.t, n.Shutdown(context.Background())) }

func (n node) propose(command *logv1.Command) (result *logv1.Result) {
	n.t.Helper()
	var err error
	await(n.t, "a leader", func() bool { // its duties restart after a restore
		result, err = n.Propose(n.t.Context(), command)
		return !errors.Is(err, cluster.ErrNotLeader)
	})
	if err != nil || result.GetRefusal() != nil {
		n.t.Fatal(err, result.GetRefusal())
	}
	return result
}

func (n node) enqueue(kind string, payload []byte) (id fsm.JobID, index uint64) {
	n.t.Helper()
	result := n.propose(&logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: []*logv1.NewJob{{Kind: kind, Payload: payload}}}}})
	return fsm.JobID(result.GetEnqueue().GetOutcomes()[0].GetJob()), result.GetIndex()
}

func (n node) claim() (fence uint64) {
	n.t.Helper()
	register := &logv1.Register{Name: "w", Nonce: 1, Lanes: []*logv1.Lane{{Chain: []string{"*"}, Slots: 1}}}
	session := n.propose(&logv1.Command{Op: &logv1.Command_Register{Register: register}}).GetSession().GetSession()
	return n.propose(&logv1.Command{Op: &logv1.Command_Claim{Claim: &logv1.Claim{Session: session}}}).GetClaim().GetFence()
}

// startWithSnapshot returns a node that takes no further snapshot, and the payload of its one job.
func startWithSnapshot(t *testing.T, store string) (node, map[fsm.JobID][]byte) {
	t.Helper()
	n, payload := start(t, store, t.TempDir(), 100<<10), bytes.Repeat([]byte{1}, 1<<20)
	id, _ := n.enqueue("kept", payload)
	await(t, "a snapshot", func() bool { return n.Status().SnapshotIndex > 0 })
	n.stop()
	return start(t, store, n.dir, 0), map[fsm.JobID][]byte{id: payload}
}

func digests(t *testing.T, dir string) map[string][sha256.Size]byte {
	t.Helper()
	sums := map[string][sha256.Size]byte{}
	must(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		var data []byte
		if err == nil && entry.Type().IsRegular() {
			data, err = os.ReadFile(path)
		}
		sums[path] = sha256.Sum256(data)
		return err
	}))
	return sums
}

// TestSave restores a backup from each log store into a new cluster.
func TestSave(t *testing.T) {
	for _, store := range []string{raftstore.WAL, raftstore.Bolt} {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			old, jobs := startWithSnapshot(t, store)
			key := &logv1.PutKey{Key: &logv1.ApiKey{Name: "ana", Roles: []logv1.Role{logv1.Role_ROLE_CLIENT}}, Secret: &logv1.Secret{Hash: make([]byte, sha256.Size)}}
			old.propose(&logv1.Command{Op: &logv1.Command_PutKey{PutKey: key}})
			onlyInLog := bytes.Repeat([]byte{9}, 300<<10)
			id, _ := old.enqueue("kept", onlyInLog)
			jobs[id] = onlyInLog
			firstLost, before := old.enqueue("lost", []byte("private"))
			lastLost, _ := old.enqueue("lost", nil)
			fence := old.claim()
			old.propose(&logv1.Command{Op: &logv1.Command_RevokeKey{RevokeKey: &logv1.RevokeKey{Name: "ana"}}})
			old.stop()

			was, path := digests(t, old.dir), filepath.Join(t.TempDir(), "backup")
			result, err := Save(t.Context(), Request{old.dir, path, before, t.Logf})
			must(t, err)
			if !maps.Equal(was, digests(t, old.dir)) {
				t.Error("the data directory has changed")
			}
			out := result.LeftOut
			if out.FirstIndex != before || out.LastIndex < before+4 || out.Jobs.String() != "2 lost" || out.Commands["claim"] != 1 ||
				!slices.Equal(out.AccessChanges, []string{"revoke API key ana"}) {
				t.Errorf("left out: %+v", out)
			}
			if entry := strings.Join(out.FirstEntry, "\n"); !strings.Contains(entry, "lost") || strings.Contains(entry, "private") {
				t.Errorf("the first entry: %s", entry)
			}
			file, err := os.Open(path)
			must(t, err)
			defer file.Close()
			if info, err := file.Stat(); err != nil || info.Mode().Perm() != 0o600 {
				t.Errorf("the file is not private: %v, %v", info, err)
			}

			fresh := start(t, store, t.TempDir(), 0)
			_, err = fresh.Restore(t.Context(), file, result.Backup.ClusterID)
			must(t, err)
			fresh.View(func(m *fsm.Machine) {
				for id, payload := range jobs {
					if job, _ := m.Job(id); !bytes.Equal(job.GetPayload(), payload) {
						t.Errorf("job %d is missing or has another payload", id)
					}
				}
				if job, _ := m.Job(firstLost); job != nil {
					t.Error("the backup includes the entry")
				}
			})
			if id, _ := fresh.enqueue("new", nil); id <= lastLost {
				t.Errorf("job %d follows job %d", id, lastLost)
			}
			if next := fresh.claim(); fence == 0 || next <= fence {
				t.Errorf("fencing token %d follows %d", next, fence)
			}
		})
	}
}

// TestSaveRefuses: each error names its cause, and leaves no file behind.
func TestSaveRefuses(t *testing.T) {
	t.Parallel()
	n, _ := startWithSnapshot(t, raftstore.WAL)
	outputs := t.TempDir()
	_, index := n.enqueue("k", nil)
	path, existing, link := filepath.Join(outputs, "backup"), filepath.Join(outputs, "existing"), filepath.Join(outputs, "link")
	must(t, os.WriteFile(existing, []byte("keep"), 0o600))
	must(t, os.Symlink(filepath.Join(n.dir, "snapshots"), link))
	was := digests(t, outputs)
	refused := func(ctx context.Context, dir, file string, before uint64, want string) {
		t.Helper()
		if _, err := Save(ctx, Request{dir, file, before, t.Logf}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
		if !maps.Equal(was, digests(t, outputs)) {
			t.Errorf("%s: the output directory has changed", want)
		}
	}
	ctx := t.Context()
	refused(ctx, n.dir, path, index, "stop the node")
	snapshot := n.Status().SnapshotIndex
	n.stop()
	refused(ctx, n.dir, path, snapshot, "already part of the snapshot")
	refused(ctx, n.dir, path, index+1e6, "not in the log")
	refused(ctx, n.dir, existing, index, "already exists")
	refused(ctx, n.dir, filepath.Join(link, "backup"), index, "inside the data directory")
	refused(ctx, n.dir, filepath.Join(path, "backup"), index, "existing directory")
	refused(ctx, t.TempDir(), path, index, "not a node's data directory")
	refused(ctx, path, path, index, "cannot read the data directory")

	interrupted, cancel := context.WithCancel(ctx)
	defer cancel()
	_, err := Save(interrupted, Request{n.dir, path, index, func(format string, _ ...any) {
		if strings.HasPrefix(format, "writing") {
			cancel()
		}
	}})
	if !errors.Is(err, context.Canceled) || !maps.Equal(was, digests(t, outputs)) {
		t.Errorf("an interrupted backup succeeds or leaves a file: %v", err)
	}
	_, err = Save(ctx, Request{n.dir, path, snapshot + 1, t.Logf})
	must(t, err)
}

// TestVerifyReopens: correct checksums are not enough if a restore would reject the state.
func TestVerifyReopens(t *testing.T) {
	state, err := fsm.Reopen(fsm.New(), fsm.Reopening{Epoch: fsm.MostEpoch}) // no higher epoch is left
	must(t, err)
	err = create(filepath.Join(t.TempDir(), "backup"), func(file *os.File) error {
		_, err := archive.Write(file, archive.Header{Epoch: state.Epoch()}, state.Snapshot())
		must(t, err)
		return verify(t.Context(), file)
	})
	if err == nil || !strings.Contains(err.Error(), "epoch cannot change") || !strings.Contains(err.Error(), "Choose an earlier entry") {
		t.Error(err)
	}
}
