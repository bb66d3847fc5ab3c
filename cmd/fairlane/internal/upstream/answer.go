package upstream

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/inference"
	"github.com/fairlane-scheduler/fairlane/fsm"
)

const (
	maxAnswerBytes = 128 << 20
	// readerTimeout is how long a relayed job waits for an acknowledgement before its gateway counts as dead.
	readerTimeout = time.Minute
)

var errTooLarge = badGateway(fmt.Sprintf("the response exceeds %d MiB; ask for less in one request", maxAnswerBytes>>20))

// answer turns one successful response into the job's output and result.
type answer struct {
	worker  *Worker
	job     *fairlane.RawJob
	request inference.Request

	streamed bool
	// hidesUsage is true if the worker has asked for the usage event, which the caller does not expect.
	hidesUsage bool
	tally      tally
	complete   bool
	written    int
	text       []byte // the output of a job that is not relayed, for as long as it fits into a result
}

// read returns the job's result.
func (a *answer) read(ctx context.Context, body io.Reader) ([]byte, error) {
	_ = a.job.SetOutputInterval(0) // it is in range
	reader := bufio.NewReader(io.LimitReader(body, maxAnswerBytes+1))
	first, err := reader.Peek(1)
	if err != nil {
		return nil, err
	}
	// A server can ignore "stream", or accept another spelling of true.
	a.streamed = bytes.ContainsAny(first, "de:") || a.streamed && first[0] != '{'
	if a.streamed {
		return a.readEvents(ctx, reader)
	}
	return a.readPlain(ctx, reader)
}

func (a *answer) readPlain(ctx context.Context, body io.Reader) ([]byte, error) {
	text, err := io.ReadAll(body)
	switch {
	case err != nil:
		return nil, err
	case len(text) > maxAnswerBytes:
		return nil, errTooLarge
	case !json.Valid(text):
		return nil, errors.New("it is not complete JSON")
	}
	m := a.tally.add(text)
	if m.Error != nil && m.ID == nil { // an object of the Responses API can describe its own failure
		return nil, a.worker.Server.statusError(m.errorStatus(), text)
	}
	if len(text) <= fsm.MaxPayloadBytes {
		return text, nil
	}
	if !a.request.Relayed {
		return nil, &inference.StatusError{Status: http.StatusRequestEntityTooLarge,
			Body: "the response exceeds the 1 MiB of a result; put fewer inputs into each request, or send it through fairlane gateway"}
	}
	err = a.write(ctx, bytes.TrimLeft(text, " \t\r\n"))
	return a.summary(), err
}

func (a *answer) readEvents(ctx context.Context, body io.Reader) ([]byte, error) {
	events := &inference.Splitter{Handle: func(event inference.Event) error { return a.handle(ctx, event) }}
	size, err := io.Copy(events, body)
	if err == nil && events.Rest().IsLast() {
		err = a.handle(ctx, append(events.Rest(), "\n\n"...))
	}
	switch {
	case a.complete && a.text != nil:
		return a.text, nil
	case a.complete:
		return a.summary(), nil
	case err != nil:
		return nil, err
	case size > maxAnswerBytes:
		return nil, errTooLarge
	}
	return nil, errors.New("the stream has no final event")
}

func (a *answer) handle(ctx context.Context, event inference.Event) error {
	data := event.Data()
	if len(data) == 0 && a.written == 0 { // a keep-alive must not rule out a retry
		return nil
	}
	m := a.tally.add(data)
	switch {
	case m.Error != nil || m.Type == "error":
		return a.worker.Server.statusError(m.errorStatus(), data)
	case a.hidesUsage && m.Usage != nil && len(m.Choices) == 0:
		return nil
	case a.hidesUsage && bytes.Contains(data, []byte(`"usage"`)):
		event = emptyUsage.ReplaceAll(event, nil)
	}
	if err := a.write(ctx, event); err != nil {
		return err
	}
	if m.Type == "response.failed" {
		return a.worker.Server.statusError(http.StatusBadGateway, inference.Encode(m.Response.Error))
	}
	a.complete = a.complete || event.IsLast()
	return nil
}

// summary is the result of a job whose response is only in its output.
func (a *answer) summary() []byte {
	return fmt.Appendf(nil, `{"output_bytes":%d,"total_tokens":%d}`, a.written, a.cost())
}

// cost returns the tokens that the server has reported, or else an estimate.
func (a *answer) cost() int64 {
	if reported := a.tally.total(); reported > 0 {
		return min(reported, fsm.MaxAmount)
	}
	if a.streamed {
		return a.request.PromptTokens() + a.tally.messages
	}
	return a.request.Estimate()
}

func (a *answer) write(ctx context.Context, text []byte) error {
	if !a.request.Relayed && a.written+len(text) <= fsm.MaxPayloadBytes {
		a.text = append(a.text, text...)
	} else {
		a.text = nil
	}
	for len(text) > 0 {
		segment, used := a.written/inference.SegmentBytes, a.written%inference.SegmentBytes
		if a.request.Relayed && used == 0 && segment >= inference.WindowSegments {
			if err := a.awaitSignal(ctx, inference.AckName(a.job.Attempt, segment-inference.WindowSegments+1)); err != nil {
				return err
			}
		}
		n, err := a.job.Output().Write(text[:min(len(text), inference.SegmentBytes-used)])
		if err != nil {
			return err
		}
		a.written, text = a.written+n, text[n:]
	}
	return nil
}

// awaitSignal polls, because the SDK's own wait would suspend the job.
func (a *answer) awaitSignal(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, readerTimeout)
	defer cancel()
	for pause := time.Duration(0); sleep(ctx, pause); pause = min(2*pause+2*time.Millisecond, time.Second) {
		for checkpoint, err := range a.worker.Client.Checkpoints(ctx, a.job.ID) {
			if err == nil && checkpoint.GetName() == name {
				return nil
			}
		}
	}
	return badGateway("the gateway has stopped reading the answer")
}
