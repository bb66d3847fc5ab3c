package history

import (
	"slices"

	"github.com/fairlane-scheduler/fairlane/fsm"
)

// A sample covers the last minute, and then goes back until it has enough attempts. It thus follows
// a busy queue quickly, and still says something about a queue of slow jobs.
const (
	minSampleMs       = 60_000
	minSampleAttempts = 20
)

// Sample is the outcome of a queue's latest attempts, within the last hour.
type Sample struct {
	Succeeded, Failed int64
	// FromMs is the start of the sample's first step.
	FromMs int64
	// LastFailed is the job of the newest failed attempt, and LastFailedMs the start of its step.
	LastFailed   fsm.JobID
	LastFailedMs int64
}

// Samples returns a sample for each queue in which an attempt is known to have ended.
func (s *Store) Samples(nowMs int64) map[string]Sample {
	out := make(map[string]Sample)
	for _, one := range slices.Backward(s.stepsSince(nowMs - hourMs)) {
		for i := range one.rows {
			r := &one.rows[i]
			sum := out[r.queue]
			if r.Succeeded+r.FailedAttempts == 0 || one.atMs < nowMs-minSampleMs && sum.Succeeded+sum.Failed >= minSampleAttempts {
				continue
			}
			if sum.Failed == 0 && r.FailedAttempts > 0 {
				sum.LastFailed, sum.LastFailedMs = r.lastFailed, one.atMs
			}
			sum.Succeeded += int64(r.Succeeded)
			sum.Failed += int64(r.FailedAttempts)
			sum.FromMs = one.atMs
			out[r.queue] = sum
		}
	}
	return out
}

// Activity returns how much happened in each queue since an instant in the last hour.
func (s *Store) Activity(sinceMs int64) map[string]int64 {
	out := make(map[string]int64)
	for _, one := range s.stepsSince(sinceMs) {
		for i := range one.rows {
			out[one.rows[i].queue] += one.rows[i].Activity()
		}
	}
	return out
}

func (s *Store) stepsSince(ms int64) []step {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.tiers[Hour].since(ms)
}
