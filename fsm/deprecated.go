package fsm

import (
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// Stands reports whether a claim would find a job of this queue, user and size, or with anyJob
// any job of the queue. It ignores exclusions and the job kinds that workers handle.
//
// Deprecated: Use [Machine.Finders], which takes job kinds into account.
func (m *Machine) Stands(queue, user string, size scheduler.Size, anyJob bool) bool {
	if anyJob {
		return m.board.StandsIn(queue)
	}
	return m.board.StandsFor(queue, user, size)
}
