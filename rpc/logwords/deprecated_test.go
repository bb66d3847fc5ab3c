package logwords

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func TestDeprecatedNames(t *testing.T) {
	batch := &logv1.Batch{Rules: 5, Commands: []*logv1.Command{{Op: &logv1.Command_Deregister{Deregister: &logv1.Deregister{Session: 7}}}}}
	if lines := Lines(batch); len(lines) != 1 || !strings.Contains(lines[0], "session 7") {
		t.Errorf("got %q", lines)
	}
	data, err := proto.Marshal(batch)
	if rules, lines := Read(data); err != nil || rules != 5 || len(lines) != 1 {
		t.Errorf("got version %d, %q, %v", rules, lines, err)
	}
}
