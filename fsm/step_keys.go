package fsm

import (
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A step's key starts with the ID of its owner plus a random offset, so that clusters which share an
// account at a provider have different keys. Two clusters can be restored from one backup, so each epoch
// has its own offset. A job keeps that of the epoch in which it was enqueued, or none before ReplayRules.

// drawKeyOffset is called for each batch. The leader has drawn leadership at random.
func (m *machine) drawKeyOffset(leadership uint64) {
	if n := len(m.keyOffsets); m.rules < ReplayRules || n > 0 && m.keyOffsets[n-1].Epoch == m.epoch {
		return
	}
	next := &logv1.KeyOffset{AfterJob: m.lastJob, Offset: leadership % keyOffsetRange, Epoch: m.epoch}
	if m.epoch == 1 && m.lastClaim == 0 { // a new cluster accepts jobs before it knows its format version
		next.AfterJob = 0
	}
	m.keyOffsets = append(slices.Clip(m.keyOffsets), next)
}

func (f *facts) keyOffsetOf(j *logv1.Job) uint64 {
	for _, o := range slices.Backward(f.keyOffsets) {
		if keyOwnerOf(j) > o.AfterJob {
			return o.Offset
		}
	}
	return 0
}
