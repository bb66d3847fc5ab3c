package fsm

import (
	"cmp"
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// Since format version 10, started work finishes first: a child takes its parent's place, and a
// resumed or unblocked job keeps its own. Jobs with equal places are ordered by ID. Such a job still
// draws a number, its arrival, so that it does not hide the job that has been pending longest.

// arrivalOf orders jobs by when they became pending.
func arrivalOf(j *logv1.Job) uint64 { return cmp.Or(j.Arrival, j.Place) }

// inheritPlace moves a new job to the place of its parent, if it has an unfinished one.
func (m *machine) inheritPlace(j *logv1.Job) {
	j.Arrival = 0 // a retry is a copy
	if parent, ok := m.parentOf(j); ok && !isFinal(parent.Job.State) && m.keepsTurns() {
		j.Place, j.Arrival = parent.Job.Place, j.Place
	}
}

// pendInPlace is pend for a job that is resumed or unblocked.
func (m *machine) pendInPlace(old, rec *jobRec) {
	if m.keepsTurns() && !isSuperseded(rec.Job) {
		m.lastPlace++
		rec.Job.Arrival, rec.Job.PlacedMs = m.lastPlace, m.wall
		m.forgetKeptTurns(rec.Job)
	}
	m.pend(old, rec, !m.keepsTurns())
}

// forgetKeptTurns deletes the turns that a job kept before it last started. They are identified by
// its place, so they would take effect again.
func (m *machine) forgetKeptTurns(j *logv1.Job) {
	isOwn := func(k scheduler.Kept) bool { return k.Job == JobID(j.Id) }
	for _, line := range [...]string{j.Queue, scheduler.Any} {
		t, _ := m.turns.Get(turn{user: j.User, line: line})
		if list := t.keptTurns(); slices.ContainsFunc(list, isOwn) {
			t.kept = nil
			t.keep(slices.DeleteFunc(slices.Clone(list), isOwn))
			m.turns.Set(t)
			m.board.SetKept(line, j.User, t.keptTurns())
		}
	}
}

// willKeepPlace predicts whether a scheduled job becomes pending through pendInPlace.
func (f *facts) willKeepPlace(j *logv1.Job) bool {
	return f.rules >= formatTurns && (IsSuspended(j) || mustWait(j) && j.DueMs <= f.wall)
}
