package simulate

import (
	"testing"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func TestDependenciesAreRenumbered(t *testing.T) {
	s := newScene(t)
	s.worker("w", "*:8")
	s.at(0, enqueue(job("ana", "q"), job("ana", "q")))
	s.at(0, enqueue(jobsWith(1, "ana", &logv1.Limits{After: []uint64{2}})...))
	s.at(0, enqueue(jobsWith(1, "ben", &logv1.Limits{Open: proto.Bool(true)})...))
	s.at(0, enqueue(jobsWith(1, "ben", &logv1.Limits{Batch: proto.Uint64(4)})...))
	s.at(0, enqueue(jobsWith(1, "ben", &logv1.Limits{After: []uint64{4}})...))
	s.at(100, &logv1.Command{Op: &logv1.Command_SealBatch{SealBatch: &logv1.SealBatch{Job: 4}}})
	path := s.end()
	wantStarts(t, "as recorded", whatIf(t, path, unchanged), 0, 0, 0, 10_000, 10_000, 20_000)

	got := whatIf(t, path, func(c *Changes) error { return c.SetUser("ana", "max_jobs", "1") })
	if wantStarts(t, "with a quota", got, 0, 0, 10_000, 20_000); got.Refused != 2 {
		t.Errorf("%d jobs were rejected, want job 2 and its dependent", got.Refused)
	}
}

func TestBatchWithoutARecordedSealKeepsWaiting(t *testing.T) {
	s := newScene(t)
	s.worker("w", "*:1")
	s.at(0, enqueue(jobsWith(1, "ana", &logv1.Limits{Open: proto.Bool(true)})...))
	s.at(0, enqueue(&logv1.NewJob{Kind: "k", Queue: "q", User: "ana", DelayMs: 2 * idleLimit, Limits: &logv1.Limits{Batch: proto.Uint64(1)}}))
	if got := whatIf(t, s.end(), unchanged); got.Jobs != 1 || got.Waiting != 1 || got.Expired != 0 {
		t.Errorf("%d jobs ran, %d wait and %d expired, want 1, 1 and 0", got.Jobs, got.Waiting, got.Expired)
	}
}

func TestDuplicatesExtendADebounce(t *testing.T) {
	s := newScene(t)
	s.worker("w", "*:1")
	for _, ms := range []int64{0, 3000} {
		s.at(ms, enqueue(jobsWith(1, "ana", &logv1.Limits{Unique: proto.String("k"), DebounceMs: proto.Int64(5000)})...))
	}
	wantStarts(t, "debounced", whatIf(t, s.end(), unchanged), 8000)
}
