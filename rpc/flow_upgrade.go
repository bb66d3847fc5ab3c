package rpc

import (
	"errors"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A worker that uses flow control keeps working during a rolling upgrade: what the cluster's format
// version cannot store is dropped rather than refused.

// dropLimitReport removes the cost and the limit from a finish while no job can have a limit.
func (s *server) dropLimitReport(command *logv1.Command) {
	finish := command.GetFinish()
	if finish == nil || finish.Cost == nil && finish.GetSnooze().GetLimit() == "" {
		return
	}
	var rules uint32
	s.node.View(func(m *fsm.Machine) { rules = m.Rules() })
	if rules >= fsm.FlowRules {
		return
	}
	finish.Cost = nil
	if snooze := finish.GetSnooze(); snooze != nil {
		snooze.Limit = ""
	}
}

// dropWarm removes warm from a registration that err refused for its format version, and reports
// whether to resubmit it. Dropping it beforehand would lose it in a cluster that is still forming.
func dropWarm(command *logv1.Command, err error) bool {
	if command.GetRegister().GetWarm() == 0 {
		return false
	}
	if tooOld, ok := errors.AsType[*cluster.RulesError](err); !ok || tooOld.Forming {
		return false
	}
	command.GetRegister().Warm = 0
	return true
}
