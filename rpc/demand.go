package rpc

import (
	"sync"
	"time"

	"github.com/fairlane-scheduler/fairlane/fsm"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Demands that took more than manyDemandSteps delay writes noticeably, so all callers share them
// for demandsFresh.
const (
	manyDemandSteps = 500
	demandsFresh    = time.Second
)

type knownDemands struct {
	sync.Mutex
	until   time.Time
	byQueue map[string]int64
}

// demands returns the demand of each queue that has one. The map must not be changed.
func (s *server) demands() map[string]int64 {
	k, now := &s.lastDemands, s.node.Now()
	k.Lock()
	defer k.Unlock()
	if time.Now().After(k.until) {
		var steps int
		s.node.View(func(m *fsm.Machine) { k.byQueue, steps = m.Demands(now) })
		if steps > manyDemandSteps {
			k.until = time.Now().Add(demandsFresh)
		}
	}
	return k.byQueue
}

// addScaling sets the fields of queues that concern an autoscaler.
func (s *server) addScaling(queues ...*v1.Queue) {
	demands := s.demands()
	within := sync.OnceValue(s.withinColdStart)
	for _, queue := range queues {
		queue.Demand = new(demands[queue.GetName()])
		queue.WithinColdStart = queue.GetSettings().GetColdStartMs() > 0 && within()[queue.GetName()]
	}
}
