package fsm

import (
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// ClaimStartsHold reports whether the next claim in a queue makes an earlier job hold a limit,
// instead of getting the job that is first.
//
//go:noinline
func (handle *Machine) ClaimStartsHold(queue string) bool {
	m := handle.impl.(*machine)
	pick, found := m.choose(scheduler.Offer{Chain: []string{queue}}, nil, 0)
	if !found {
		return false
	}
	holds := m.holdsAgainst(&pick)
	return len(holds) > 0 && holds[len(holds)-1].stops
}

// NewWithFormerTurns returns a machine that takes turns as the reference model does. The promise
// tests check the rules that format version 10 adds.
//
//go:noinline
func NewWithFormerTurns() *Machine {
	m := New()
	m.impl.(*machine).formerTurns = true
	return m
}

// LimitFollowUps leaves the next log entry only this much work for follow-ups, as a backlog would.
//
//go:noinline
func (m *Machine) LimitFollowUps(work int) { m.impl.(*machine).batch.followed = maxFollowUpWork - work }

// HasFollowUps reports whether follow-ups are left.
//
//go:noinline
func (m *Machine) HasFollowUps() bool { return m.impl.(*machine).hasFollowUps() }

// CheckpointsStored includes those that follow-ups have yet to delete.
//
//go:noinline
func (m *Machine) CheckpointsStored() int { return m.impl.(*machine).checkpoints.Len() }

// LinksStored counts the records that connect jobs with their prerequisites and batches.
//
//go:noinline
func (handle *Machine) LinksStored() int {
	m := handle.impl.(*machine)
	return m.edges.Len() + m.countedRetries.Len() + len(m.keptFor) + len(m.keepsFrom)
}

// StoppedByHolds returns those of the jobs that a hold on a limit stops, according to the board.
//
//go:noinline
func (handle *Machine) StoppedByHolds(jobs []*logv1.Job) (stopped []JobID) {
	m := handle.impl.(*machine)
	for _, j := range jobs {
		if job := boardJob(j); m.board.IsHeld(&job) {
			stopped = append(stopped, job.ID)
		}
	}
	return stopped
}

// Apply is Machine.Apply for the tests that look inside the machine.
func (m *machine) Apply(index uint64, b *logv1.Batch) Outcome { return m.apply(index, b, true) }
