package fsm

import (
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Pool is a queue that has a cold start, so its workers come and go with its demand.
type Pool struct {
	Queue       string
	ColdStartMs int64
	LiveClaims  int64
	// Oldest is the queue's oldest pending job, or 0.
	Oldest JobID
}

func (m *machine) Pools() (list []Pool) {
	m.queues.Scan(func(name string, rec *logv1.QueueRecord) bool {
		if coldStart := rec.GetSettings().GetColdStartMs(); coldStart > 0 {
			oldest, _ := m.board.Oldest(name)
			list = append(list, Pool{Queue: name, ColdStartMs: coldStart, LiveClaims: m.queueLive[name].running, Oldest: oldest})
		}
		return true
	})
	return list
}
