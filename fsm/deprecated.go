package fsm

import (
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// Stands reports whether a claim would find a job of this queue, user and size, or with anyJob
// any job of the queue. It ignores exclusions and the job kinds that workers handle.
//
// Deprecated: Use [Machine.Finders], which takes job kinds into account.
//
//go:noinline
func (m *Machine) Stands(queue, user string, size scheduler.Size, anyJob bool) bool {
	board := m.impl.(*machine).board
	if anyJob {
		return board.StandsIn(queue)
	}
	return board.StandsFor(queue, user, size)
}
