package payloads

import (
	"bytes"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/go-hclog"

	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// watchedFiles counts what the state machine reads and holds, and can refuse.
type watchedFiles struct {
	*Files
	refuses     bool
	reads, held atomic.Int64
}

func newWatchedFiles(t *testing.T) *watchedFiles {
	return &watchedFiles{Files: New(t.TempDir(), 0, hclog.NewNullLogger(), func(err error) { t.Error(err) })}
}

func (w *watchedFiles) Keep(payloads [][]byte) fsm.StoredPayloads {
	if w.refuses {
		return nil
	}
	for _, payload := range payloads {
		w.held.Add(int64(len(payload)))
	}
	return watchedPayloads{w.Files.Keep(payloads), w}
}

type watchedPayloads struct {
	fsm.StoredPayloads
	files *watchedFiles
}

func (w watchedPayloads) Read(data []byte, offset int) {
	w.files.reads.Add(1)
	w.StoredPayloads.Read(data, offset)
}

func (w watchedPayloads) Free(size int) {
	w.files.held.Add(-int64(size))
	w.StoredPayloads.Free(size)
}

// valueSizes are the bytes that each job of a load produces.
type valueSizes struct{ result, output, token, step int }

func (s valueSizes) total() int { return s.result + s.output + 2*s.step }

// valueLoad runs jobs on one worker. A job with a step fails, so that it keeps its checkpoints.
type valueLoad struct {
	*testing.T
	valueSizes
	m    *fsm.Machine
	jobs uint64
}

func newValueLoad(t *testing.T, store fsm.PayloadStore, sizes valueSizes) *valueLoad {
	l := &valueLoad{T: t, valueSizes: sizes, m: fsm.NewWith(store)}
	l.do(&logv1.Command{Op: &logv1.Command_Register{Register: &logv1.Register{Name: "w", Nonce: 1, Resumable: true,
		Lanes: []*logv1.Lane{{Chain: []string{"default"}, Slots: 1}}}}})
	return l
}

func (l *valueLoad) do(commands ...*logv1.Command) *logv1.Result {
	l.Helper()
	out := l.m.Apply(l.m.AppliedIndex()+1, &logv1.Batch{Rules: fsm.Rules, NowMs: 1, MonotonicMs: 1, Leadership: 1, Commands: commands})
	var last *logv1.Result
	for _, last = range out.Results {
		if last.GetRefusal() != nil {
			l.Fatal(last.GetRefusal())
		}
	}
	return last
}

// content is different for each job and each kind of value.
func content(job uint64, kind byte, size int) []byte {
	data := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(job), byte(job >> 8), kind}).Read(data)
	return data
}

func succeed(fence uint64, result []byte) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_Finish{Finish: &logv1.Finish{Session: 1, Fence: fence,
		Outcome: &logv1.Finish_Success{Success: &logv1.Success{Result: result}}}}}
}

func (l *valueLoad) run(jobs int) {
	for range jobs {
		l.jobs++
		fence := l.do(enqueueBatch(nil).Commands[0], &logv1.Command{Op: &logv1.Command_Claim{Claim: &logv1.Claim{Session: 1}}}).GetClaim().GetFence()
		output, offset := &logv1.Output{Session: 1}, 0
		for token := range slices.Chunk(content(l.jobs, 'o', l.output), max(l.token, 1)) {
			output.Parts = append(output.Parts, &logv1.OutputPart{Fence: fence, Offset: uint64(offset), Data: token})
			offset += len(token)
		}
		l.do(&logv1.Command{Op: &logv1.Command_Output{Output: output}})
		finish := succeed(fence, content(l.jobs, 'r', l.result))
		if l.step > 0 {
			l.saveStep(fence)
			finish.GetFinish().Outcome = &logv1.Finish_Failure{Failure: &logv1.Failure{Discard: true}}
		}
		l.do(finish)
	}
}

// saveStep saves a step, replaces it, and then changes only its record.
func (l *valueLoad) saveStep(fence uint64) {
	for _, kind := range []byte{'x', 's', 0} {
		save := &logv1.SaveCheckpoints{Session: 1, Fence: fence, Replay: true, Echoed: []string{"ask"}}
		if kind != 0 {
			save.Echoed, save.Checkpoints = nil, []*logv1.NewCheckpoint{{Type: logv1.CheckpointType_CHECKPOINT_TYPE_STEP, Name: "ask",
				Value: content(l.jobs, kind, l.step), Output: content(l.jobs, kind+1, l.step)}}
		}
		l.do(&logv1.Command{Op: &logv1.Command_SaveCheckpoints{SaveCheckpoints: save}})
	}
}

// check reads every value of every job.
func (l *valueLoad) check() {
	l.Helper()
	for id := uint64(1); id <= l.jobs; id++ {
		job, _ := l.m.Job(fsm.JobID(id))
		piece, _ := l.m.Output(fsm.JobID(id), 0, 0, l.output)
		var step *logv1.CheckpointRecord
		l.m.Checkpoints(fsm.JobID(id), fsm.CheckpointKey{}, func(c *logv1.CheckpointRecord, _ bool) bool { step = c; return true })
		for kind, got := range map[byte][]byte{'r': job.GetResult(), 'o': slices.Concat(piece.Data...), 's': step.GetValue(), 't': step.GetOutput()} {
			if !bytes.Equal(got, content(id, kind, map[byte]int{'r': l.result, 'o': l.output, 's': l.step, 't': l.step}[kind])) {
				l.Fatalf("job %d has another value of kind %c, with %d bytes", id, kind, len(got))
			}
		}
	}
	if err := l.m.CheckInvariants(); err != nil {
		l.Fatal(err)
	}
}

func liveHeap() int {
	runtime.GC()
	var s runtime.MemStats
	runtime.ReadMemStats(&s)
	return int(s.HeapAlloc)
}

// heapWatcher measures the heap when the last byte of a snapshot is read.
type heapWatcher struct {
	*bytes.Reader
	atEnd int
}

func (w *heapWatcher) Read(data []byte) (int, error) {
	if w.Len() == 0 {
		w.atEnd = liveHeap()
	}
	return w.Reader.Read(data)
}

// TestValuesStayOutOfTheHeap: results, output and checkpoints of any size leave the heap, also
// during a restore and after a period with a full disk.
func TestValuesStayOutOfTheHeap(t *testing.T) {
	testenv.WithoutRace(t)
	const total, allowed = 18 << 20, 8 << 20 // for the records, and for 2 MiB each of loose and fresh values
	for name, sizes := range map[string]valueSizes{
		"large results": {result: 50_000}, "small results": {result: 3000},
		"large output": {output: 100_000, token: 30_000}, "tokens": {output: 30_000, token: 100}, "short output": {output: 4000, token: 500},
		"large steps": {step: 30_000}, "small steps": {step: 3000},
	} {
		t.Run(name, func(t *testing.T) {
			files, jobs := newWatchedFiles(t), total/sizes.total()
			before := liveHeap()
			l := newValueLoad(t, files, sizes)
			files.refuses = true
			l.run(jobs / 2)
			l.check()
			files.refuses = false
			l.run(jobs / 2)
			if grown := liveHeap() - before; grown > allowed {
				t.Errorf("the heap grew by %d KiB", grown>>10)
			}
			var snapshot bytes.Buffer
			_, err := l.m.Snapshot().WriteTo(&snapshot)
			if err != nil {
				t.Fatal(err)
			}
			source := &heapWatcher{Reader: bytes.NewReader(snapshot.Bytes())}
			l.m = nil
			before = liveHeap()
			if l.m, err = fsm.RestoreWith(source, files); err != nil {
				t.Fatal(err)
			}
			if grown := source.atEnd - before; grown > allowed {
				t.Errorf("the heap grew by %d KiB during the restore", grown>>10)
			}
			l.check()
		})
	}
}

var mixedValues = []valueSizes{{result: 20_000, output: 21_000, token: 3000}, {step: 20_000, output: 3000, token: 3000}}

// TestListingAndDeletingReadNoValues, and deleting frees them all.
func TestListingAndDeletingReadNoValues(t *testing.T) {
	for _, sizes := range mixedValues {
		files := newWatchedFiles(t)
		l := newValueLoad(t, files, sizes)
		l.run(150) // less than a full file, which would be compacted
		if page := l.m.Insight().Search(fsm.JobFilter{Limit: 1000}); len(page.Jobs) != 150 {
			t.Errorf("%d jobs are listed", len(page.Jobs))
		}
		l.m.ListCheckpoints(1, fsm.CheckpointKey{}, func(c fsm.ListedCheckpoint) bool { return c.ValueBytes == sizes.step })
		l.m.Output(1, 0, 0, 0)
		if err := l.m.CheckInvariants(); err != nil {
			t.Error(err)
		}
		if files.held.Load() == 0 {
			t.Error("nothing is stored")
		}
		for id := range l.jobs {
			l.do(&logv1.Command{Op: &logv1.Command_DeleteJob{DeleteJob: &logv1.DeleteJob{Job: id + 1}}})
		}
		if files.reads.Load() != 0 || files.held.Load() != 0 {
			t.Errorf("%d reads, and %d bytes are still held", files.reads.Load(), files.held.Load())
		}
	}
}

// TestSnapshotsOutliveTheirValues: a snapshot is written while its jobs are deleted and the files
// are compacted, and is the same as that of a machine without a store.
func TestSnapshotsOutliveTheirValues(t *testing.T) {
	for _, sizes := range mixedValues {
		var digests [2][3][32]byte
		for i, store := range []fsm.PayloadStore{nil, newWatchedFiles(t)} {
			l := newValueLoad(t, store, sizes)
			var writing sync.WaitGroup
			for round := range digests[i] {
				l.run(250)
				snapshot := l.m.Snapshot()
				writing.Go(func() { digests[i][round], _ = snapshot.Digest() })
				for id := l.jobs - 249; id <= l.jobs; id++ {
					if id%10 != 0 {
						l.do(&logv1.Command{Op: &logv1.Command_DeleteJob{DeleteJob: &logv1.DeleteJob{Job: id}}})
					}
				}
				writing.Wait()
				if later, err := snapshot.Digest(); err != nil || later != digests[i][round] {
					t.Errorf("%+v: the snapshot has changed: %v", sizes, err)
				}
			}
		}
		if digests[0] != digests[1] {
			t.Errorf("%+v: the snapshots differ", sizes)
		}
	}
}
