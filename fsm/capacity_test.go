package fsm

import (
	"testing"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// TestSnapshotBytes: the estimate is never too low, and too high by a bounded amount for each job.
func TestSnapshotBytes(t *testing.T) {
	for _, payload := range []int{0, 100, 10_000} {
		m, enqueue := newMachine(nil), &logv1.Enqueue{}
		for range MaxJobsAtOnce {
			enqueue.Jobs = append(enqueue.Jobs, &logv1.NewJob{Kind: "k", User: "ana", Payload: make([]byte, payload)})
		}
		m.Apply(1, &logv1.Batch{Rules: Rules, NowMs: 1_800_000_000_000, MonotonicMs: 1, Leadership: 1,
			Commands: []*logv1.Command{{Op: &logv1.Command_Enqueue{Enqueue: enqueue}}}})
		size, _, err := m.Snapshot().Measure()
		if over := m.SnapshotBytes() - size; err != nil || over < 0 || over > 128*MaxJobsAtOnce {
			t.Errorf("payloads of %d bytes: estimated %d, wrote %d: %v", payload, m.SnapshotBytes(), size, err)
		}
	}
}
