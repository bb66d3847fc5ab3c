package rpc

import (
	"errors"
	"hash/maphash"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// rawOutput is a job's output as plain bytes, which a reader cannot take back. It continues into the
// next attempt of a resumable job if that begins with the bytes that were sent.
type rawOutput struct {
	attempt int32
	end     uint64       // of what was read of the attempt
	hash    maphash.Hash // of those bytes
	// The reader has the output up to sent, whose hash is sentHash.
	sent, sentHash uint64
}

var errAnotherOutput = errors.New("the output sent so far has been replaced")

func (o *rawOutput) text(m *v1.StreamOutputResponse) (string, error) {
	if m.GetAttempt() == 0 { // the job has not run yet
		return "", nil
	}
	if m.GetAttempt() != o.attempt && m.GetResumable() {
		o.attempt, o.end = m.GetAttempt(), 0
		o.hash.Reset()
	}
	if o.sent > 0 && (m.GetAttempt() != o.attempt || m.GetOffset() != o.end) {
		return "", errAnotherOutput
	}
	data := m.GetData()
	repeated := min(o.sent-o.end, uint64(len(data)))
	o.attempt, o.end = m.GetAttempt(), m.GetOffset()+uint64(len(data))
	_, _ = o.hash.Write(data[:repeated]) // never fails
	switch {
	case o.end < o.sent && !m.GetLast():
		return "", nil
	case o.sent > 0 && o.hash.Sum64() != o.sentHash:
		return "", errAnotherOutput
	}
	_, _ = o.hash.Write(data[repeated:])
	o.sent, o.sentHash = o.end, o.hash.Sum64()
	return string(data[repeated:]), nil
}
