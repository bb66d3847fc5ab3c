package fsm

import (
	"encoding/binary"
	"hash/crc32"
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// requestHash returns the hash by which a numbered command is compared with its stored answer.
func (m *machine) requestHash(c *logv1.Command) digest {
	if m.batch.rules < formatBounds || !slices.ContainsFunc(c.GetEnqueue().GetJobs(), isSummarized) {
		return m.commandHash(c)
	}
	hash := m.commandHash(summarized(c.GetEnqueue()))
	if p, ok := m.pulses.Get(c.GetRepeat().GetSession()); ok {
		if a := p.answerTo(c.GetRepeat().GetNumber()); a != nil && a.hash != hash {
			return m.commandHash(c) // An earlier format may have stored the answer.
		}
	}
	return hash
}

func isSummarized(n *logv1.NewJob) bool { return len(n.GetPayload()) >= minSummarized }

func summarized(e *logv1.Enqueue) *logv1.Command {
	short := &logv1.Enqueue{Jobs: slices.Clone(e.GetJobs()), AllOrNothing: e.GetAllOrNothing()}
	for i, n := range short.Jobs {
		if isSummarized(n) {
			short.Jobs[i] = copyNewJob(n)
			short.Jobs[i].Payload = binary.BigEndian.AppendUint64(nil, uint64(len(n.Payload))<<32|uint64(crc32.Checksum(n.Payload, castagnoli)))
		}
	}
	return &logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: short}}
}
