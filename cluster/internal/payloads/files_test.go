package payloads

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/fairlane-scheduler/fairlane/cluster/fault"
	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// enqueueLong applies so many jobs with payloads of 4 KiB.
func enqueueLong(m *fsm.Machine, jobs int) {
	for range jobs / 100 {
		e := &logv1.Enqueue{}
		for range 100 {
			payload := bytes.Repeat([]byte{byte(m.AppliedIndex()), byte(len(e.Jobs))}, 2<<10)
			e.Jobs = append(e.Jobs, &logv1.NewJob{Kind: "k", Payload: payload})
		}
		m.Apply(m.AppliedIndex()+1, &logv1.Batch{Rules: fsm.Rules, NowMs: 1, MonotonicMs: 1, Leadership: 1,
			Commands: []*logv1.Command{{Op: &logv1.Command_Enqueue{Enqueue: e}}}})
	}
}

// TestPayloadFiles: a state is the same whether its payloads are in files, in memory, or in both, because
// the disk was full for a while. The files have no names.
func TestPayloadFiles(t *testing.T) {
	const jobs = 10_000 // 40 MiB
	inMemory := fsm.New()
	enqueueLong(inMemory, jobs)
	want, err := inMemory.Snapshot().Digest()
	if err != nil {
		t.Fatal(err)
	}
	for _, full := range []bool{false, true} {
		t.Run(fmt.Sprint("full=", full), func(t *testing.T) {
			var log bytes.Buffer
			dir := t.TempDir()
			files := New(dir, 0, hclog.New(&hclog.LoggerOptions{Output: &log}), func(err error) { t.Error(err) })
			files.hasRoom = func(int64) bool { return !full }
			m := fsm.NewWith(files)
			enqueueLong(m, jobs)
			if got, err := m.Snapshot().Digest(); err != nil || got != want {
				t.Errorf("the state is another one: %v", err)
			}
			if said := strings.Count(log.String(), "checkpoints in memory"); (files.last == nil) != full || (said == 1) != full {
				t.Errorf("a file is there: %v; said:\n%s", files.last != nil, log.String())
			}
			if list, err := os.ReadDir(dir); err != nil || len(list) != 0 {
				t.Errorf("%v in the data directory, %v", list, err)
			}
		})
	}
}

// TestPayloadsGoToTheDisk: they are handed over while they come, in order, and never more than a little is left.
func TestPayloadsGoToTheDisk(t *testing.T) {
	files := New(t.TempDir(), 0, hclog.NewNullLogger(), func(err error) { t.Error(err) })
	end := make(map[*os.File]int64)
	files.writeBack = func(file *os.File, offset, size int64) error {
		if offset != end[file] {
			t.Errorf("handed over from %d on, want %d", offset, end[file])
		}
		end[file] += size
		return nil
	}
	const size, most = 100 << 10, payloadWrite + 100<<10
	for range 400 { // 40 MiB
		files.Keep([][]byte{make([]byte, size)})
		awaitFlush(files)
		if left := files.last.size.Load() - end[files.last.File]; left >= most {
			t.Fatalf("%d bytes of a file are left to the system, want fewer than %d", left, most)
		}
	}
	if len(end) != 3 {
		t.Errorf("parts of %d files were handed over, want 3", len(end))
	}
}

// TestUnreadablePayload: a node whose disk can't read a payload ends, to start again with all of them.
func TestUnreadablePayload(t *testing.T) {
	var reason error
	files := New(t.TempDir(), 0, hclog.NewNullLogger(), func(err error) { reason = err })
	stored := files.Keep([][]byte{[]byte("pay"), nil, []byte("load")})
	got := make([]byte, 3)
	if stored.Read(got, 1); string(got) != "ayl" {
		t.Errorf("read %q", got)
	}
	if err := files.last.Close(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		if again := (*fault.RestartError)(nil); recover() == nil || !errors.As(reason, &again) {
			t.Errorf("the node goes on, or ends for good: %v", reason)
		}
	}()
	stored.Read(got, 1)
}

func awaitFlush(files *Files) {
	for busy := true; busy; runtime.Gosched() {
		files.mu.Lock()
		busy = len(files.dirty) > 0
		files.mu.Unlock()
	}
}

// stops runs read and reports whether it panicked.
func stops(read func()) (stopped bool) {
	defer func() { stopped = recover() != nil }()
	read()
	return false
}

// TestPayloadCorruptionSweep: after a flipped bit, a zeroed sector or a truncation, every job and
// the snapshot either have the right bytes or stop the node with status 75.
func TestPayloadCorruptionSweep(t *testing.T) {
	const faults, jobs = 210, 400
	seed := testenv.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 0))
	var reason error
	files := New(t.TempDir(), 0, hclog.NewNullLogger(), func(err error) { reason = err })
	m := fsm.NewWith(files)
	want := make(map[fsm.JobID][]byte)
	for len(want) < jobs || files.last == nil { // with some seeds, the first jobs all fit in memory
		payload := make([]byte, 1+rng.IntN(70<<10)>>rng.IntN(10))
		if rng.IntN(8) > 0 { // Zeroing a sector of the others is harmless.
			for i := range payload {
				payload[i] = byte(rng.Uint32())
			}
		}
		outcome := m.Apply(m.AppliedIndex()+1, enqueueBatch(payload))
		want[fsm.JobID(outcome.Results[0].GetEnqueue().GetOutcomes()[0].GetJob())] = payload
	}
	var intact, got bytes.Buffer
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(m.Snapshot().WriteTo(&intact))
	file := files.last
	original := make([]byte, file.size.Load())
	must(file.ReadAt(original, 0))
	detected := 0
	for i := range faults {
		at := rng.Int64N(file.size.Load())
		switch i % 3 {
		case 0:
			must(file.WriteAt([]byte{original[at] ^ 1<<rng.IntN(8)}, at))
		case 1:
			at &^= 511
			must(file.WriteAt(make([]byte, 512), at))
		case 2:
			must(nil, file.Truncate(at))
		}
		check := func(what string, read func() (right bool)) (stopped bool) {
			right := false
			reason = nil
			stopped = stops(func() { right = read() })
			if stopped && (reason == nil || fault.ExitCode(reason) != fault.ExitRestart) || !stopped && !right {
				t.Fatalf("seed %d, fault %d at offset %d: %s: stopped %v because of %v", seed, i, at, what, stopped, reason)
			}
			return stopped
		}
		for id, payload := range want {
			check("a job", func() bool {
				job, _ := m.Job(id)
				return bytes.Equal(job.GetPayload(), payload)
			})
		}
		if check("the snapshot", func() bool {
			got.Reset()
			_, err := m.Snapshot().WriteTo(&got)
			return err == nil && bytes.Equal(got.Bytes(), intact.Bytes())
		}) {
			detected++
		}
		must(file.WriteAt(original[at:], at))
	}
	if detected < faults*2/3 {
		t.Errorf("only %d of %d faults were detected, but every flip and truncation changes a payload", detected, faults)
	}
	t.Logf("%d faults in %d bytes: %d detected, %d harmless, 0 served", faults, file.size.Load(), detected, faults-detected)
}

func enqueueBatch(payload []byte) *logv1.Batch {
	enqueue := &logv1.Enqueue{Jobs: []*logv1.NewJob{{Kind: "k", Payload: payload}}}
	return &logv1.Batch{Rules: fsm.Rules, NowMs: 1, MonotonicMs: 1, Leadership: 1,
		Commands: []*logv1.Command{{Op: &logv1.Command_Enqueue{Enqueue: enqueue}}}}
}

// TestPayloadWriteFaults: an I/O error or a stall, in a write or in write-back, asks for a restart.
func TestPayloadWriteFaults(t *testing.T) {
	hang := func() error { time.Sleep(6 * time.Second); return nil }
	slow := func() error { time.Sleep(4 * time.Second); return nil }
	fail := func() error { return syscall.EIO }
	fine := func() error { return nil }
	for name, c := range map[string]struct {
		write, writeBack, lastWait func() error
		want                       string
	}{
		"slow":              {slow, slow, slow, ""},
		"write fails":       {fail, fine, fine, "input/output error"},
		"write hangs":       {hang, fine, fine, "disk is unresponsive"},
		"write-back fails":  {fine, fail, fine, "input/output error"},
		"write-back hangs":  {fine, hang, fine, "disk is unresponsive"},
		"end of file fails": {fine, fine, fail, "input/output error"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				reasons := make(chan error, 100)
				files := New(t.TempDir(), 0, hclog.NewNullLogger(), func(err error) { reasons <- err })
				files.writeAt = func(_ *os.File, data []byte, _ int64) (int, error) { return len(data), c.write() }
				files.writeBack = func(_ *os.File, _, size int64) error {
					if size == 0 {
						return c.lastWait()
					}
					return c.writeBack()
				}
				files.Keep([][]byte{make([]byte, payloadFileBytes)})
				time.Sleep(time.Hour) // of the bubble's clock
				if len(reasons) == 0 {
					if c.want != "" {
						t.Fatal("the node continues")
					}
					return
				}
				if err := <-reasons; c.want == "" || !strings.Contains(err.Error(), c.want) || fault.ExitCode(err) != fault.ExitRestart {
					t.Errorf("stopped because of %q, want %q", err, c.want)
				}
			})
		})
	}
}

// TestUnwritablePayloads: a quota is reported for as long as it lasts, without any further Keep.
func TestUnwritablePayloads(t *testing.T) {
	files := New(t.TempDir(), 0, hclog.NewNullLogger(), func(err error) { t.Error(err) })
	files.writeAt = func(*os.File, []byte, int64) (int, error) { return 0, syscall.EDQUOT }
	if files.Keep([][]byte{{1}}) != nil || !errors.Is(files.Check(), syscall.EDQUOT) {
		t.Errorf("the quota is not reported: %v", files.Check())
	}
	files.writeAt = (*os.File).WriteAt
	if err := files.Check(); err != nil {
		t.Errorf("after the quota was raised: %v", err)
	}
}
