package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"

	"github.com/fairlane-scheduler/fairlane/cluster/fault"
	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/fsm"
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
			c := Config{DataDir: t.TempDir(), Logger: hclog.New(&hclog.LoggerOptions{Output: &log})}
			if full {
				c.Disk = raftstore.DiskConfig{LowWater: 1 << 60}
			}
			files := newPayloadFiles(c, func(err error) { t.Error(err) })
			m := fsm.NewWith(files)
			enqueueLong(m, jobs)
			if got, err := m.Snapshot().Digest(); err != nil || got != want {
				t.Errorf("the state is another one: %v", err)
			}
			if said := strings.Count(log.String(), "stay in memory"); (files.last == nil) != full || (said == 1) != full {
				t.Errorf("a file is there: %v; said:\n%s", files.last != nil, log.String())
			}
			if list, err := os.ReadDir(c.DataDir); err != nil || len(list) != 0 {
				t.Errorf("%v in the data directory, %v", list, err)
			}
		})
	}
}

// TestPayloadsGoToTheDisk: they are handed over while they come, in order, and never more than a little is left.
func TestPayloadsGoToTheDisk(t *testing.T) {
	files := newPayloadFiles(Config{DataDir: t.TempDir(), Logger: hclog.NewNullLogger()}, func(err error) { t.Error(err) })
	end := make(map[*os.File]int64)
	files.writeOut = func(file *os.File, offset, size int64) {
		if offset != end[file] {
			t.Errorf("handed over from %d on, want %d", offset, end[file])
		}
		end[file] += size
	}
	const size, most = 100 << 10, payloadWrite + 100<<10
	for range 400 { // 40 MiB
		files.Keep([][]byte{make([]byte, size)})
		for files.writing.Load() {
			runtime.Gosched()
		}
		if left := files.last.size - end[files.last.File]; left >= most {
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
	files := newPayloadFiles(Config{DataDir: t.TempDir(), Logger: hclog.NewNullLogger()}, func(err error) { reason = err })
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
