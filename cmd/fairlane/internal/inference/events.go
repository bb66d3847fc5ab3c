package inference

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
)

// maxEventBytes allows for the last event of the Responses API, which repeats the request and the answer.
const maxEventBytes = 8 << 20

// Event is the text of one server-sent event, including the blank line that ends it.
type Event []byte

// Data returns the content of the event's data lines.
func (e Event) Data() []byte {
	var data []byte
	for line := range bytes.Lines(e) {
		value, found := bytes.CutPrefix(line, []byte("data:"))
		if found && data == nil {
			data = slices.Clip(value)
		} else if found {
			data = append(data, value...)
		}
	}
	return bytes.TrimSpace(data)
}

// IsLast reports whether the event completes an answer.
func (e Event) IsLast() bool {
	data := e.Data()
	if !bytes.Contains(data, []byte(`"response.`)) {
		return string(data) == "[DONE]"
	}
	var event struct{ Type string }
	_ = json.Unmarshal(data, &event) // anything else is not the last
	return event.Type == "response.completed" || event.Type == "response.incomplete" || event.Type == "response.failed"
}

// Splitter is a writer that cuts a stream into events.
type Splitter struct {
	// Handle gets each event, which is only valid during the call.
	Handle func(Event) error

	partial   []byte
	lineStart int
}

func (s *Splitter) Write(p []byte) (int, error) {
	for piece := range bytes.Lines(p) {
		s.partial = append(s.partial, piece...)
		if len(s.partial) > maxEventBytes {
			return 0, fmt.Errorf("an event of the response exceeds %d MiB", maxEventBytes>>20)
		}
		if piece[len(piece)-1] != '\n' {
			break
		}
		blank := len(bytes.TrimRight(s.partial[s.lineStart:], "\r\n")) == 0
		if blank {
			if err := s.Handle(s.partial); err != nil {
				return 0, err
			}
			s.partial = s.partial[:0]
		}
		s.lineStart = len(s.partial)
	}
	return len(p), nil
}

// Rest returns the text after the last whole event.
func (s *Splitter) Rest() Event { return s.partial }
