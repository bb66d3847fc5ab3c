package cluster

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster/fault"
	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// largeJobs are the payloads of jobs, by ID.
type largeJobs map[fsm.JobID][]byte

// enqueueLarge adds large and small payloads in one request, with and without options, and returns the large ones.
func (w *world) enqueueLarge() largeJobs {
	w.t.Helper()
	for _, n := range w.nodes {
		w.until("the first check of the disk", n.machine.payloads.logged.allowed.Load)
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
func copied(n *Node) int64 {
	files := n.machine.payloads
	files.writing.Lock()
	defer files.writing.Unlock()
	if files.last == nil {
		return 0
	}
	return files.last.size.Load()
}

// age makes the payloads that are in the log due, and waits until they have moved.
func (w *world) age(n *Node) {
	logged := &n.machine.payloads.logged
	w.until("the payloads to move", func() bool {
		logged.allow(false) // as a check of a nearly full disk does
		return logged.oldest() == nil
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

// TestLoggedPayloadsMoveWhenDue: on a disk with ample space, they move after loggedFor.
func TestLoggedPayloadsMoveWhenDue(t *testing.T) {
	w := newWorld(t, raftstore.WAL, 1, nil)
	n, jobs := w.nodes[0], w.enqueueLarge()
	w.close(n)
	logged := &n.machine.payloads.logged
	if !logged.moveDue(t.Context(), logged.oldest().due.Add(-time.Second)) || copied(n) != 0 {
		t.Errorf("%d bytes were copied early", copied(n))
	}
	if logged.moveDue(t.Context(), time.Now().Add(loggedFor)) || copied(n) != jobs.bytes() || logged.segment != nil {
		t.Errorf("%d of %d bytes were copied when due", copied(n), jobs.bytes())
	}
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

// TestLoggedPayloadsDelaySnapshots: they count a quarter toward Timing.SnapshotBytes.
func TestLoggedPayloadsDelaySnapshots(t *testing.T) {
	w := newWorld(t, raftstore.WAL, 1, nil)
	n, jobs := w.nodes[0], w.enqueueLarge()
	w.close(n)
	if counted := int64(n.machine.logBytes); counted < jobs.bytes()/4 || counted > jobs.bytes()/3 {
		t.Errorf("%d bytes of payloads count as %d", jobs.bytes(), counted)
	}
}
