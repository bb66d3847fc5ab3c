package rpc

import (
	"cmp"
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm"
)

// idleMs returns how far the state's clock is behind. A cluster without sessions writes no log
// entries, so that clock stops just when the last worker is gone and waits matter most.
func idleMs(m *fsm.Machine, nowMs int64) int64 {
	if m.HasSessions() {
		return 0
	}
	wall, _ := m.Clocks()
	return max(0, nowMs-wall)
}

// queueStatusAt is QueueStatus with the wait counted up to nowMs.
func queueStatusAt(m *fsm.Machine, name string, nowMs int64) (fsm.QueueStatus, bool) {
	status, known := m.QueueStatus(name)
	if status.Oldest != nil {
		status.OldestWaitMs += idleMs(m, nowMs)
	}
	return status, known
}

// queueLoads lists all queues by name, with their waits counted up to now.
func (s *server) queueLoads() (loads []fsm.QueueLoad) {
	var idle int64
	now := s.node.Now()
	s.node.View(func(m *fsm.Machine) { loads, idle = m.QueueLoads(), idleMs(m, now) })
	for i := range loads {
		if loads[i].OldestWaitMs >= 0 {
			loads[i].OldestWaitMs += idle
		}
	}
	return loads
}

// longestWaitFirst puts queues with only retrying jobs ahead of idle ones.
func longestWaitFirst(a, b fsm.QueueLoad) int {
	if order := cmp.Or(cmp.Compare(b.OldestWaitMs, a.OldestWaitMs), cmp.Compare(b.Retrying, a.Retrying)); order != 0 {
		return order
	}
	return strings.Compare(a.Name, b.Name)
}
