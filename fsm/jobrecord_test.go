package fsm

import (
	"testing"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// FuzzJobRecord checks that protobuf decodes equally whatever readJobRecord accepts.
func FuzzJobRecord(f *testing.F) {
	job := &logv1.Job{Id: maxJobID, Kind: "k", Queue: "q", User: "ana", Priority: -1, State: succeeded, Payload: []byte("p"), Result: []byte("r"), By: "key"}
	f.Add(appendJobRecord(nil, &jobRec{job: job, finish: &logv1.FinishRecord{Hash: []byte("h"), Fence: 7}, steps: []byte{1<<3 | 2, 0}}))
	f.Add([]byte{1<<3 | 2, 2, 0, 0}) // field number 0
	f.Fuzz(func(t *testing.T, data []byte) {
		got, want := &logv1.JobRecord{Job: &logv1.Job{}}, &logv1.JobRecord{Job: &logv1.Job{}}
		if !readJobRecord(data, got, new(recentNames)) {
			return
		}
		if err := (proto.UnmarshalOptions{Merge: true}).Unmarshal(data, want); err != nil || !proto.Equal(got, want) {
			t.Fatalf("%x: %v, protobuf has %v, %v", data, got, want, err)
		}
	})
}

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
