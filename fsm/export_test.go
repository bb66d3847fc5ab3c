package fsm

import "github.com/fairlane-scheduler/fairlane/scheduler"

// ClaimStartsHold reports whether the next claim in a queue makes an earlier job hold a limit,
// instead of getting the job that is first.
func (m *Machine) ClaimStartsHold(queue string) bool {
	pick, found := m.choose(scheduler.Offer{Chain: []string{queue}}, nil, 0)
	if !found {
		return false
	}
	holds := m.holdsAgainst(&pick)
	return len(holds) > 0 && holds[len(holds)-1].stops
}
