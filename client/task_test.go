package fairlane

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
)

func wantSameJob(t *testing.T, got NewJob, want ...EnqueueOption) {
	t.Helper()
	a, errA := got.message()
	b, errB := NewJob{Kind: got.Kind, Args: got.Args, Options: want}.message()
	if errA != nil || errB != nil || !proto.Equal(a, b) {
		t.Errorf("got %v, %v; want %v, %v", a, errA, b, errB)
	}
}

func TestZeroOptionsAreNotGiven(t *testing.T) {
	given := []EnqueueOption{MaxAttempts(2), Lease(time.Minute, time.Second), Backoff(time.Second, 100, time.Minute), RunAt(time.Unix(1, 0))}
	job := NewJob{Kind: "k", Options: append(given, nil, MaxAttempts(0), Lease(0, 0), Backoff(0, 0, 0), RunAt(time.Time{}))}
	wantSameJob(t, job, given...)
	if queue := (&OutgoingJob{NewJob: job}).Queue(); queue != "default" {
		t.Errorf("the queue is %q", queue)
	}
}
