package fairlane

import (
	"bytes"
	"fmt"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Codec transforms payloads and results before they are sent to the cluster, and reverses the
// transformation in handlers, Get and Wait. With a codec that encrypts, someone with access to the
// cluster's data cannot read them. Producers and workers must use the same codec. Implementations
// must be safe for concurrent use.
//
// The codec does not cover the kind, queue, user, labels, coordinator, idempotency key, handler
// errors, output or progress. Data that was stored without a codec is returned unchanged, so you
// can add a codec while jobs are pending.
type Codec interface {
	// Encode must be deterministic. The cluster compares the encoded bytes to recognize a duplicate
	// job with the same idempotency key, and an unchanged schedule.
	Encode(data []byte) ([]byte, error)
	// Decode reverses Encode, possibly for data encoded long ago. In a worker, an error fails the
	// attempt, so that a worker with the right key can retry the job. Get and Wait return the job
	// as stored, together with the error.
	Decode(data []byte) ([]byte, error)
}

// codedMark begins what a codec made. A byte that says whether the data are JSON follows.
var codedMark = []byte("\x00flc")

const (
	codedBytes = 'b'
	codedJSON  = 'j'
)

func (c *Client) encode(data []byte, kind byte) ([]byte, error) {
	coded, err := c.codec.Encode(data)
	if err != nil {
		return nil, fmt.Errorf("fairlane: codec: %w", err)
	}
	out := make([]byte, 0, len(codedMark)+1+len(coded))
	return append(append(append(out, codedMark...), kind), coded...), nil
}

// decode gives back data that no codec made.
func (c *Client) decode(data []byte) (_ []byte, isJSON bool, _ error) {
	rest, coded := bytes.CutPrefix(data, codedMark)
	if c.codec == nil || !coded || len(rest) == 0 {
		return data, false, nil
	}
	out, err := c.codec.Decode(rest[1:])
	if err != nil {
		return nil, false, fmt.Errorf("fairlane: codec: %w", err)
	}
	return out, rest[0] == codedJSON, nil
}

// encodeJob changes the payload of a job that is about to be sent.
func (c *Client) encodeJob(m *fairlanev1.NewJob) error {
	if c.codec == nil {
		return nil
	}
	data, kind := m.GetData(), byte(codedBytes)
	if text, ok := m.GetPayload().(*fairlanev1.NewJob_Json); ok {
		data, kind = []byte(text.Json), codedJSON
	}
	if len(data) == 0 {
		return nil
	}
	coded, err := c.encode(data, kind)
	m.Payload = &fairlanev1.NewJob_Data{Data: coded}
	return err
}

// encodeResult of a handler.
func (c *Client) encodeResult(result []byte) ([]byte, error) {
	if c.codec == nil || len(result) == 0 {
		return result, nil
	}
	return c.encode(result, codedBytes)
}
