package fsm

import (
	"testing"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// FuzzSteps checks that protobuf decodes every list of steps that a snapshot may contain.
// Insight.Steps panics on any other.
func FuzzSteps(f *testing.F) {
	f.Add([]byte{2 << 3, 9, 1<<3 | 2, 5, 1 << 3, 1, 4<<3 | 2, 1, 'w'})
	f.Add([]byte{1<<3 | 2, 2, 0, 0})                            // field number 0
	f.Add([]byte{1<<3 | 2, 6, 0x80, 0x80, 0x80, 0x80, 0x10, 0}) // field number 2^29
	f.Fuzz(func(t *testing.T, data []byte) {
		parts, err := readSteps(data, nil)
		if err != nil || !parts.readable() {
			return
		}
		var want logv1.Steps
		if err := proto.Unmarshal(data, &want); err != nil || len(want.GetSteps()) != len(parts.steps) {
			t.Fatalf("%x: %d steps, protobuf has %v, %v", data, len(parts.steps), &want, err)
		}
	})
}
