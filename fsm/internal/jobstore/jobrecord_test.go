package jobstore

import (
	"testing"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// FuzzJobRecord checks that protobuf decodes equally whatever ReadJobRecord accepts.
func FuzzJobRecord(f *testing.F) {
	job := &logv1.Job{Id: 1<<53 - 1, Kind: "k", Queue: "q", User: "ana", Priority: -1, State: logv1.State_STATE_SUCCEEDED, Payload: []byte("p"), Result: []byte("r"), By: "key"}
	f.Add(AppendJobRecord(nil, &Record{Job: job, Finish: &logv1.FinishRecord{Hash: []byte("h"), Fence: 7}, Steps: []byte{1<<3 | 2, 0}}))
	f.Add([]byte{1<<3 | 2, 2, 0, 0}) // field number 0
	f.Fuzz(func(t *testing.T, data []byte) {
		got, want := &logv1.JobRecord{Job: &logv1.Job{}}, &logv1.JobRecord{Job: &logv1.Job{}}
		if !ReadJobRecord(data, got, new(RecentNames)) {
			return
		}
		if err := (proto.UnmarshalOptions{Merge: true}).Unmarshal(data, want); err != nil || !proto.Equal(got, want) {
			t.Fatalf("%x: %v, protobuf has %v, %v", data, got, want, err)
		}
	})
}
