package simulate

import (
	"testing"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func TestUpdatesAreReplayed(t *testing.T) {
	s := newScene(t)
	s.worker("w", "*:2")
	delayed := &logv1.NewJob{Kind: "k", Queue: "q", DelayMs: 60_000}
	now := &logv1.JobUpdate{Start: &logv1.JobUpdate_DelayMs{}}
	s.at(0, enqueue(delayed, delayed))
	s.at(100, &logv1.Command{Op: &logv1.Command_UpdateJob{UpdateJob: &logv1.UpdateJob{Job: 1, Update: now}}})
	s.at(200, &logv1.Command{Op: &logv1.Command_UpdateMany{UpdateMany: &logv1.UpdateMany{Jobs: []uint64{2}, Update: now}}})
	wantStarts(t, "run now", whatIf(t, s.end(), unchanged), 100, 200)
}
