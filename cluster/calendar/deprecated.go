// Package calendar forwards to the top-level package calendar, where its code has moved.
//
// Deprecated: Use github.com/fairlane-scheduler/fairlane/calendar.
package calendar

import (
	"github.com/fairlane-scheduler/fairlane/calendar"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// These types have moved.
//
// Deprecated: Use the types of the same names in the top-level package calendar.
type (
	Definition      = calendar.Definition
	FieldError      = calendar.FieldError
	Grid            = calendar.Grid
	NeverFiresError = calendar.NeverFiresError
	Planned         = calendar.Planned
)

// Anchor has moved.
//
// Deprecated: Use [calendar.Anchor].
func Anchor(d Definition, nowMs int64) (anchorMs, nextMs int64, err error) {
	return calendar.Anchor(d, nowMs)
}

// DefinitionOf has moved.
//
// Deprecated: Use [calendar.DefinitionOf].
func DefinitionOf(s *logv1.Schedule, anchorMs int64) Definition {
	return calendar.DefinitionOf(s, anchorMs)
}

// KeepsGrid has moved.
//
// Deprecated: Use [calendar.KeepsGrid].
func KeepsGrid(a, b *logv1.Schedule) bool {
	return calendar.KeepsGrid(a, b)
}

// Offset has moved.
//
// Deprecated: Use [calendar.Offset].
func Offset(name string, jitterMs, periodMs int64, spread bool, drawn func(n int64) int64) int64 {
	return calendar.Offset(name, jitterMs, periodMs, spread, drawn)
}

// Parse has moved.
//
// Deprecated: Use [calendar.Parse].
func Parse(d Definition) (*Grid, error) {
	return calendar.Parse(d)
}

// Plan has moved.
//
// Deprecated: Use [calendar.Plan].
func Plan(s *logv1.ScheduleRecord, g *Grid, nowMs int64) *logv1.Due {
	return calendar.Plan(s, g, nowMs)
}

// Put has moved.
//
// Deprecated: Use [calendar.Put].
func Put(s *logv1.Schedule, old *logv1.ScheduleRecord, nowMs int64, drawn func(n int64) int64) (*logv1.PutSchedule, *Grid, error) {
	return calendar.Put(s, old, nowMs, drawn)
}

// Resume has moved.
//
// Deprecated: Use [calendar.Resume].
func Resume(s *logv1.ScheduleRecord, nowMs int64) (*logv1.ResumeSchedule, error) {
	return calendar.Resume(s, nowMs)
}
