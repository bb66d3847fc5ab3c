package fsm

func (m *machine) SessionName(id SessionID) (name string, worker bool) {
	s, ok := m.sessions.Get(uint64(id))
	if !ok {
		if s, ok = m.ended.Get(uint64(id)); !ok {
			return "", false
		}
	}
	return s.name, s.worker
}

func (m *machine) ClaimedJob(fence Fence) JobID {
	if c, ok := m.claims.Get(uint64(fence)); ok {
		return JobID(c.job)
	}
	decision, _ := m.decisions.Get(uint64(fence))
	return JobID(decision.GetJob())
}
