package fsm

import logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"

// jittered lengthens a delay by up to a quarter, within the default max_backoff, so that jobs that fail
// together do not return together. A shorter delay would survive only a shorter outage. It mixes the
// job and the round as SplitMix64 does, and is the same on every node.
func jittered(delay int64, job, round uint64) int64 {
	x := job*0x9e3779b97f4a7c15 + round
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	delay = min(delay, defaultMaxBackoffMs*4/5)
	return delay + int64((x^x>>31)%uint64(delay/4+1))
}

// hasDefaultBackoff reports whether no option of the retry backoff is set. The cluster stores every
// option, so there a built-in value counts as not set.
func (l limits) hasDefaultBackoff() bool {
	for _, level := range []*logv1.Limits{l.ofJob, l.queue.GetLimits()} {
		if level != nil && (level.BackoffFirstMs != nil || level.BackoffFactorPercent != nil || level.BackoffMostMs != nil) {
			return false
		}
	}
	return l.ofCluster.GetBackoffFirstMs() == defaultFirstBackoffMs && l.ofCluster.GetBackoffFactorPercent() == defaultBackoffFactorPercent &&
		l.ofCluster.GetBackoffMostMs() == defaultMaxBackoffMs
}
