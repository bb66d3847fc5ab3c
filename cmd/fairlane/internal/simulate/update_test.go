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

func TestAddedLimitsAreReplayed(t *testing.T) {
	s := newScene(t)
	s.worker("w", "*:2")
	s.at(0, &logv1.Command{Op: &logv1.Command_SetLimit{SetLimit: &logv1.SetLimit{Name: "api"}}})
	s.at(0, &logv1.Command{Op: &logv1.Command_PauseLimit{PauseLimit: &logv1.PauseLimit{Name: "api"}}})
	s.at(0, enqueue(&logv1.NewJob{Kind: "k", Queue: "q", DelayMs: 60_000}))
	update := &logv1.JobUpdate{AddLimit: new("api"), Start: &logv1.JobUpdate_DelayMs{}}
	s.at(100, &logv1.Command{Op: &logv1.Command_UpdateMany{UpdateMany: &logv1.UpdateMany{Jobs: []uint64{1}, Update: update}}})
	s.at(300, &logv1.Command{Op: &logv1.Command_ResumeLimit{ResumeLimit: &logv1.ResumeLimit{Name: "api"}}})
	wantStarts(t, "after the pause", whatIf(t, s.end(), unchanged), 300)
}
