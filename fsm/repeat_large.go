package fsm

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// The hashes of requests, outcomes and keyed jobs only reveal a client that reuses its own number,
// fence or key by mistake. For large values they are therefore checksums: SHA-256 would take most of
// the time of applying the log on a CPU without SHA instructions.

// requestHash returns the hash by which a numbered command is compared with its stored answer.
func (m *machine) requestHash(format uint32, c *logv1.Command) digest {
	if format >= formatBounds && slices.ContainsFunc(c.GetEnqueue().GetJobs(), isSummarized) {
		c = summarized(c.GetEnqueue())
	}
	return m.commandHash(format, c)
}

// hashedEarlier reports whether a stored hash is what an earlier format version computed, so that a
// request can be resent across an upgrade.
func (m *machine) hashedEarlier(stored []byte, hashIn func(format uint32) []byte) bool {
	for _, changed := range [...]uint32{formatFull, formatBounds} {
		if m.batch.rules >= changed && bytes.Equal(stored, hashIn(changed-1)) {
			return true
		}
	}
	return false
}

// checksums puts two different CRCs into the first eight bytes, which an idempotency key keeps.
func checksums(data []byte) (d digest) {
	binary.BigEndian.PutUint32(d[:], crc32.Checksum(data, castagnoli))
	binary.BigEndian.PutUint32(d[crc32.Size:], crc32.ChecksumIEEE(data))
	return d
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
