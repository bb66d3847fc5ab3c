package payloads

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"
)

// TestLoggedPayloadsInAnyOrder: a result is applied before the enqueue that precedes it in its entry.
func TestLoggedPayloadsInAnyOrder(t *testing.T) {
	payload, result := bytes.Repeat([]byte{1}, minLoggedBytes), bytes.Repeat([]byte{2}, minLoggedBytes)
	batch := enqueueBatch(payload)
	batch.Commands = append(batch.Commands, succeed(1, result))
	data, err := proto.Marshal(batch)
	if err != nil {
		t.Fatal(err)
	}
	logged := &loggedPayloads{entry: &raft.Log{Data: data}}
	for _, value := range [][]byte{result, payload} {
		if at, found := logged.find(value); !found || !bytes.HasPrefix(data[at:], value) {
			t.Errorf("the value of %ds was not found", value[0])
		}
	}
}

// TestLoggedPayloadsMoveWhenDue: on a disk with ample space, they move after loggedFor.
func TestLoggedPayloadsMoveWhenDue(t *testing.T) {
	payload, segment := bytes.Repeat([]byte{7}, minLoggedBytes), filepath.Join(t.TempDir(), "segment")
	data, err := proto.Marshal(enqueueBatch(payload))
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(segment, data, 0o600); err != nil {
		t.Fatal(err)
	}
	files := New(t.TempDir(), 0, hclog.NewNullLogger(), func(err error) { t.Error(err) })
	files.Attach(files.hasRoom, func(*raft.Log) (string, int64, bool) { return segment, 0, true })
	files.Allow(true)
	files.Begin(&raft.Log{Data: data})
	stored := files.Keep([][]byte{payload})
	if n := files.End(); n != len(payload) {
		t.Fatalf("%d of %d bytes were found in the entry", n, len(payload))
	}
	logged := &files.logged
	copied := func() int { return int(files.Status().FileBytes) }
	if !logged.moveDue(t.Context(), logged.oldest().due.Add(-time.Second)) || copied() != 0 {
		t.Errorf("%d bytes were copied early", copied())
	}
	if logged.moveDue(t.Context(), time.Now().Add(loggedFor)) || copied() != len(payload) || logged.segment != nil {
		t.Errorf("%d of %d bytes were copied when due", copied(), len(payload))
	}
	got := make([]byte, len(payload))
	if stored.Read(got, 0); !bytes.Equal(got, payload) {
		t.Error("the payload changed when it moved")
	}
}
