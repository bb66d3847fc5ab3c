package cluster

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/cluster/fault"
	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// minLoggedBytes is the size from which a payload is read from the log (docs/storage.md).
const minLoggedBytes = 8 << 10

// largeJobs are the payloads of jobs, by ID.
type largeJobs map[fsm.JobID][]byte

// enqueueLarge adds large and small payloads in one request, with and without options, and returns the large ones.
func (w *world) enqueueLarge() largeJobs {
	w.t.Helper()
	for _, n := range w.nodes {
		w.until("the first check of the disk", func() bool { return n.machine.payloads.Status().Allowed })
	}
	random, e := rand.NewChaCha8([32]byte{}), &logv1.Enqueue{}
	for _, size := range []int{minLoggedBytes, 100, 300 << 10, 20 << 10, 20 << 10} {
		job := &logv1.NewJob{Kind: "k", Payload: make([]byte, size)}
		_, _ = random.Read(job.Payload)
		e.Jobs = append(e.Jobs, job)
	}
	jobs := largeJobs{}
	for _, labels := range [][]*logv1.Label{nil, {{Key: "a", Value: "b"}}} {
		last := &logv1.NewJob{Kind: "k", Payload: e.Jobs[2].Payload[1:], Labels: labels}
		request := &logv1.Enqueue{Jobs: append([]*logv1.NewJob{last}, e.Jobs...)}
		result := w.propose(w.leader(), &logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: request}})
		for i, outcome := range result.GetEnqueue().GetOutcomes() {
			if payload := request.Jobs[i].Payload; len(payload) >= minLoggedBytes {
				jobs[fsm.JobID(outcome.GetJob())] = payload
			}
		}
	}
	for range 2 { // These displace the others from the state machine's cache.
		result := w.propose(w.leader(), upload("", 0, "", len(zeroPayload)))
		jobs[fsm.JobID(result.GetEnqueue().GetOutcomes()[0].GetJob())] = zeroPayload
	}
	w.sameDigests()
	return jobs
}

func (jobs largeJobs) bytes() (n int64) {
	for _, payload := range jobs {
		n += int64(len(payload))
	}
	return n
}

func (jobs largeJobs) check(t *testing.T, n *Node) {
	t.Helper()
	n.View(func(m *fsm.Machine) {
		for id, payload := range jobs {
			if job, _ := m.Job(id); !bytes.Equal(job.GetPayload(), payload) {
				t.Errorf("job %d has another payload", id)
			}
		}
	})
}

// copied returns the bytes in the node's current payload file.
func copied(n *Node) int64 { return n.machine.payloads.Status().FileBytes }

// age makes the payloads that are in the log due, and waits until they have moved.
func (w *world) age(n *Node) {
	w.until("the payloads to move", func() bool {
		n.machine.payloads.Allow(false) // as a check of a nearly full disk does
		return !n.machine.payloads.Status().InLog
	})
}

// corruptLog flips a bit wherever the log has the payload.
func corruptLog(t *testing.T, n *Node, payload []byte) {
	t.Helper()
	paths, _ := filepath.Glob(filepath.Join(n.config.DataDir, "wal", "*.wal"))
	file, err := os.OpenFile(paths[0], os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	data := make([]byte, 4<<20)
	if _, err := file.ReadAt(data, 0); err != nil || !bytes.Contains(data, payload) {
		t.Fatalf("the payload is not in the log: %v", err)
	}
	for at := bytes.Index(data, payload); at >= 0; at = bytes.Index(data, payload) {
		data[at+len(payload)/2] ^= 1
	}
	if _, err := file.WriteAt(data, 0); err != nil {
		t.Fatal(err)
	}
}

// TestRestoreKeepsPayloadsOnDisk: the backup of a full cluster would not fit into a node's memory.
func TestRestoreKeepsPayloadsOnDisk(t *testing.T) {
	w := newWorld(t, raftstore.WAL, 1, nil)
	jobs, n := w.enqueueLarge(), w.leader()
	whole, _ := w.save(n)
	if _, err := n.RestoreWith(w.limit(hangLimit), bytes.NewReader(whole), RestoreOptions{DryRun: true}); err != nil || copied(n) < jobs.bytes() {
		t.Errorf("%d of %d bytes went to disk: %v", copied(n), jobs.bytes(), err)
	}
	if _, err := n.Restore(w.limit(hangLimit), bytes.NewReader(whole), ""); err != nil {
		t.Fatal(err)
	}
	jobs.check(t, n)
}

// TestLargePayloadsAreWrittenOnce: leader and followers read them from raft-wal, also after a restart and
// after the log is deleted. raft-boltdb gets a copy immediately.
func TestLargePayloadsAreWrittenOnce(t *testing.T) {
	for _, store := range everyStore {
		t.Run(store, func(t *testing.T) {
			w := newWorld(t, store, 3, nil)
			jobs := w.enqueueLarge()
			want := map[string]int64{raftstore.WAL: 0, raftstore.Bolt: jobs.bytes()}[store]
			for _, n := range w.nodes {
				if jobs.check(t, n); copied(n) != want {
					t.Errorf("%d bytes were copied, want %d", copied(n), want)
				}
			}
			w.close(w.nodes[2])
			w.nodes[2] = w.reopen(w.nodes[2])
			w.sameDigests()
			jobs.check(t, w.nodes[2])

			n := w.nodes[1]
			last, _ := n.stores.Log.LastIndex()
			if err := n.raft.Snapshot().Error(); err != nil {
				t.Fatal(err)
			}
			if err := n.stores.Log.DeleteRange(1, last); err != nil {
				t.Fatal(err)
			}
			jobs.check(t, n)
		})
	}
}

// TestLoggedPayloadsMove: only those of jobs that still exist are copied, and the log is not read afterwards.
func TestLoggedPayloadsMove(t *testing.T) {
	w := newWorld(t, raftstore.WAL, 1, nil)
	n, jobs := w.nodes[0], w.enqueueLarge()
	w.propose(n, &logv1.Command{Op: &logv1.Command_Cancel{Cancel: &logv1.Cancel{Job: 1}}})
	w.propose(n, &logv1.Command{Op: &logv1.Command_DeleteJob{DeleteJob: &logv1.DeleteJob{Job: 1}}})
	delete(jobs, 1)
	w.age(n)
	if copied(n) != jobs.bytes() {
		t.Errorf("%d bytes were copied, want %d", copied(n), jobs.bytes())
	}
	corruptLog(t, n, jobs[2])
	jobs.check(t, n)
}

// TestCorruptLoggedPayload: the node stops instead of serving it, and names the segment.
func TestCorruptLoggedPayload(t *testing.T) {
	var reason atomic.Pointer[error]
	w := newWorld(t, raftstore.WAL, 1, func(c *Config) { c.OnFatal = func(err error) { reason.Store(&err) } })
	n, jobs := w.nodes[0], w.enqueueLarge()
	corruptLog(t, n, jobs[2])
	if !stops(func() { jobs.check(t, n) }) || reason.Load() == nil {
		t.Fatal("the node continues")
	}
	if err := *reason.Load(); fault.ExitCode(err) != fault.ExitRestart || !strings.Contains(err.Error(), ".wal is corrupt") {
		t.Errorf("status %d: %v", fault.ExitCode(err), err)
	}
}

// stops runs read and reports whether it panicked.
func stops(read func()) (stopped bool) {
	defer func() { stopped = recover() != nil }()
	read()
	return false
}

func enqueueBatch(payload []byte) *logv1.Batch {
	enqueue := &logv1.Enqueue{Jobs: []*logv1.NewJob{{Kind: "k", Payload: payload}}}
	return &logv1.Batch{Rules: fsm.Rules, NowMs: 1, MonotonicMs: 1, Leadership: 1,
		Commands: []*logv1.Command{{Op: &logv1.Command_Enqueue{Enqueue: enqueue}}}}
}

// TestCorruptPayloadInApply: a corrupt payload that a log entry reads is not blamed on the entry,
// which would mean status 70.
func TestCorruptPayloadInApply(t *testing.T) {
	var reasons []error
	m := newMachine(Config{DataDir: t.TempDir(), Logger: hclog.NewNullLogger()}, nil, func(err error) { reasons = append(reasons, err) })
	dir := t.TempDir()
	segment := func(index uint64) string { return filepath.Join(dir, fmt.Sprint(index)) }
	m.payloads.Attach(func(int64) bool { return true }, func(entry *raft.Log) (string, int64, bool) {
		return segment(entry.Index), 0, os.WriteFile(segment(entry.Index), entry.Data, 0o600) == nil
	})
	m.payloads.Allow(true)
	apply := func(batch *logv1.Batch) {
		data, err := proto.Marshal(batch)
		if err != nil {
			t.Fatal(err)
		}
		m.Apply(&raft.Log{Index: m.applied() + 1, Term: 1, Type: raft.LogCommand, Data: data})
	}
	for range 4 {
		apply(enqueueBatch(make([]byte, 1<<20)))
	}
	if err := os.Truncate(segment(1), 0); err != nil {
		t.Fatal(err)
	}
	batch := enqueueBatch(nil)
	batch.Commands = []*logv1.Command{
		{Op: &logv1.Command_Cancel{Cancel: &logv1.Cancel{Job: 1}}}, {Op: &logv1.Command_Retry{Retry: &logv1.Retry{Job: 1}}},
	}
	apply(batch)
	if len(reasons) == 0 {
		t.Fatal("the node continues")
	}
	for _, reason := range reasons {
		if fault.ExitCode(reason) != fault.ExitRestart {
			t.Errorf("status %d for: %v", fault.ExitCode(reason), reason)
		}
	}
}
