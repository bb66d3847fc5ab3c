package fsm

// SessionName returns the name of a live or recently ended session, and whether it is a worker's.
// The name is empty if the session is unknown.
func (m *Machine) SessionName(id SessionID) (name string, worker bool) {
	s, ok := m.sessions.Get(uint64(id))
	if !ok {
		if s, ok = m.ended.Get(uint64(id)); !ok {
			return "", false
		}
	}
	return s.name, s.worker
}

// ClaimedJob returns the job of a live or recent claim, or 0 if the claim is unknown.
func (m *Machine) ClaimedJob(fence Fence) JobID {
	if c, ok := m.claims.Get(uint64(fence)); ok {
		return JobID(c.job)
	}
	decision, _ := m.decisions.Get(uint64(fence))
	return JobID(decision.GetJob())
}
