package scheduler

// SetArrival records that a job began to wait later than its place suggests: when the place arrival
// was drawn. That affects only which job is reported as the oldest. An arrival of 0 deletes the
// record. The job must not be on the board during the call.
func (b *Board) SetArrival(id JobID, arrival Place) {
	if arrival == 0 {
		b.roll.jobs.arrivals.Delete(id)
	} else {
		b.roll.jobs.arrivals.Set(id, arrival)
	}
}

// arrivedBefore reports whether a has waited longer than b.
func (j *jobs) arrivedBefore(a, b *standing) bool {
	if j.arrivals.Len() == 0 {
		return a.older(b)
	}
	first, second := j.atArrival(*a), j.atArrival(*b)
	return first.older(&second)
}

func (j *jobs) atArrival(s standing) standing {
	if arrival, ok := j.arrivals.Get(s.id); ok {
		s.place = arrival
	}
	return s
}
