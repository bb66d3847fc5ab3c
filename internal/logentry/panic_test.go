package logentry

import (
	"errors"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func encode(t *testing.T, commands ...*logv1.Command) []byte {
	t.Helper()
	data, err := proto.Marshal(&logv1.Batch{Rules: fsm.Rules, Commands: commands})
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// TestPanicMessage: it names the entry and the remedy, and nothing that a user sent.
func TestPanicMessage(t *testing.T) {
	job := &logv1.NewJob{Kind: "private", Payload: []byte("private")}
	enqueue := &logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: []*logv1.NewJob{job}}}}
	data := encode(t, enqueue, &logv1.Command{Op: &logv1.Command_Claim{Claim: &logv1.Claim{}}}, enqueue)
	_, _, err := Apply(nil, "/ana's data", 7, data) // a nil machine panics
	bug, ok := errors.AsType[*PanicError](err)
	if !ok || !strings.Contains(bug.Stack, "/fsm.") {
		t.Fatalf("no stack trace of the state machine: %v", err)
	}
	for _, want := range []string{"log entry 7 (commands: 1 claim, 2 enqueue)", "nil pointer", `backup '/ana'\''s data' before-7.backup --before 7`} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("the message lacks %q: %v", want, err)
		}
	}
	if strings.Contains(err.Error(), "private") || strings.Contains(err.Error(), "\n") {
		t.Errorf("the message has user data or several lines: %v", err)
	}
	if _, _, err := Apply(nil, "", 7, data); strings.Contains(err.Error(), "offline backup") {
		t.Errorf("a backup is suggested without a data directory: %v", err)
	}
}

// TestUnknownCommandIsNotABug: its remedy is a newer binary, which loses nothing.
func TestUnknownCommandIsNotABug(t *testing.T) {
	_, _, err := Apply(fsm.New(), "/data", 1, encode(t, &logv1.Command{}))
	if err == nil || errors.As(err, new(*PanicError)) || !strings.Contains(err.Error(), "newer binary") {
		t.Error(err)
	}
}
