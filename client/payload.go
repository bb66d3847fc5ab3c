package fairlane

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Arguments and results pass first the codec and then the store on their way to the cluster. Bytes
// that only look like a reference, such as a user's upload, are stored whatever their size, so that
// the reader does not follow them.

// sealJob transforms the payload of a job that is about to be sent.
func (c *Client) sealJob(ctx context.Context, m *newJobMessage, store valueStore) error {
	if err := c.encodeJob(m); err != nil {
		return err
	}
	if !store.takes(payloadBytes(m)) && !isReference(m.GetData()) {
		return nil
	}
	data, isJSON := m.GetData(), m.GetJson() != ""
	if isJSON {
		data = []byte(m.GetJson())
	}
	ref, err := store.put(ctx, "payload", data, isJSON)
	m.Payload = &fairlanev1.NewJob_Data{Data: ref}
	return err
}

func payloadBytes(m *newJobMessage) int { return len(m.GetJson()) + len(m.GetData()) }

// sealResult transforms a handler's result. An error that another attempt would repeat is permanent.
func (c *Client) sealResult(ctx context.Context, result []byte) ([]byte, error) {
	result, err := c.encodeResult(result)
	if err != nil || !c.store.takes(len(result)) && !isReference(result) {
		return result, err
	}
	result, err = c.store.put(ctx, "result", result, false)
	if err != nil && !errors.Is(err, ErrStore) {
		err = Discard(err)
	}
	return result, err
}

// open restores arguments or a result. what names the value in errors.
func (c *Client) open(ctx context.Context, what string, data []byte) (_ []byte, isJSON bool, err error) {
	if isReference(data) {
		if data, isJSON, err = c.store.get(ctx, what, data); err != nil {
			return nil, false, err
		}
	}
	data, codedJSON, err := c.decode(data)
	if err != nil {
		return nil, false, fmt.Errorf("%s: %w", what, err)
	}
	return data, isJSON || codedJSON, nil
}

// openPayload restores the payload of a job that this client runs.
func (c *Client) openPayload(ctx context.Context, job *RawJob) (err error) {
	if !job.JSON {
		job.Payload, job.JSON, err = c.open(ctx, "payload", job.Payload)
	}
	return err
}

// openJob restores the payload and the result of a job that was read.
func (c *Client) openJob(ctx context.Context, job *JobInfo) error {
	if data := job.GetData(); c.codec != nil && len(data) > 0 || isReference(data) {
		data, isJSON, err := c.open(ctx, fmt.Sprintf("payload of job %d", job.GetId()), data)
		if err != nil {
			return err
		}
		if isJSON {
			job.Payload = &fairlanev1.Job_Json{Json: string(data)}
		} else {
			job.Payload = &fairlanev1.Job_Data{Data: data}
		}
	}
	return c.openResult(ctx, job)
}

func (c *Client) openResult(ctx context.Context, job *JobInfo) error {
	if result := job.GetResult(); c.codec != nil && len(result) > 0 || isReference(result) {
		result, _, err := c.open(ctx, fmt.Sprintf("result of job %d", job.GetId()), result)
		if err != nil {
			return err
		}
		job.Result = result
	}
	return nil
}

// checkSize rejects a payload or result above the cluster's limit. For the largest ones, the cluster
// or a proxy would name its limit on requests instead.
func checkSize(field string, size int) error {
	if size <= maxPayloadBytes {
		return nil
	}
	return &Error{Reason: ErrTooLarge, Code: "FL1502",
		Message: fmt.Sprintf("%s is %d bytes, and the limit is %d (1 MiB). Send less data, or put large values into a store; see docs/features/large-values.md",
			field, size, maxPayloadBytes),
		Metadata: map[string]string{"code": "FL1502", "field": field, "value": strconv.Itoa(size), "most": strconv.Itoa(maxPayloadBytes)}}
}
