package rpc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"connectrpc.com/connect"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/auth"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/codec"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/gate"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// beatTicks: so many idle ticks make a beat, a comment that keeps proxies from closing a silent connection (every 15 s).
const beatTicks = 3

// sse serves GET /v1/events: the events of WatchEvents as Server-Sent Events.
func (s *server) sse(w http.ResponseWriter, r *http.Request) {
	request, err := eventsQuery(r)
	if err == nil {
		err = checkWatchEvents(request)
	}
	s.plainStream(w, r, err, eventStream, func(stream *sseStream) error {
		return s.followEvents(r.Context(), request, eventSink{send: func(m *v1.WatchEventsResponse) error { return stream.send(show(r.Context(), s, m)) }, idle: stream.idle})
	})
}

// Content types of streams for any HTTP client.
const (
	eventStream = "text/event-stream; charset=utf-8"
	plainText   = "text/plain; charset=utf-8"
)

// wantsEvents tells whether the caller asks for Server-Sent Events, as EventSource does. Others get the thing itself.
func wantsEvents(r *http.Request) bool {
	return strings.Contains(r.Header.Get("Accept"), "text/event-stream")
}

// plainStream serves a stream for any HTTP client, unless err says what is wrong with the request. run gives nil when all is sent.
func (s *server) plainStream(w http.ResponseWriter, r *http.Request, err error, contentType string, run func(*sseStream) error) {
	w.Header().Set("Cache-Control", "no-store")
	stream := &sseStream{out: gate.NewStreamWriter(w, s.writeTime), contentType: contentType, caller: access.From(r.Context())}
	if err == nil {
		err = auth.WhyEnded(r.Context(), s.guarded(r, stream, run))
	}
	switch {
	case err == nil || stream.broken || errors.Is(context.Cause(r.Context()), context.Canceled):
	case !stream.begun && contentType == eventStream && r.Header.Get("Last-Event-ID") != "" &&
		(connect.CodeOf(err) == connect.CodeUnavailable || connect.CodeOf(err) == connect.CodeResourceExhausted):
		stream.end(err) // a browser that comes back and gets another status than 200 gives up for good
	case !stream.begun:
		s.plainError(w, r, err)
	case contentType == eventStream:
		stream.end(err)
	default:
		panic(http.ErrAbortHandler) // it breaks the connection, so that nobody takes what came for all
	}
}

// guarded runs what sends a stream, and counts it as a watch. If it panics, that is an error like others.
func (s *server) guarded(r *http.Request, stream *sseStream, run func(*sseStream) error) (err error) {
	leave, refusal := s.enter(r.Context(), &s.open.watches)
	if refusal != nil {
		return refusal
	}
	defer leave()
	defer func() {
		if cause := recover(); cause != nil {
			err = s.recovered(r.Context(), connect.Spec{Procedure: r.Pattern}, r.Header, cause)
		}
	}()
	return run(stream)
}

// plainError answers in Connect's JSON form, as every error of the API looks to curl.
func (s *server) plainError(w http.ResponseWriter, r *http.Request, err error) {
	s.refusals.Count(r.Header, nil, err)
	r = r.Clone(r.Context())
	r.Header.Set("Content-Type", "application/json")
	_ = s.writer.Write(w, r, err)
}

// readQuery gives each parameter of a request to set, and then the id of the last event that was received as "after". Browsers send that in a header
// when they connect again, with the same URL.
func readQuery(r *http.Request, example string, set func(name, value string) error) error {
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return rpcerr.New(rpcerr.Malformed, "why", "invalid query string: "+err.Error(), "want", example)
	}
	for name, values := range query {
		if len(values) > 1 {
			return rpcerr.New(rpcerr.InvalidArgument, "field", name, "value", "set "+strconv.Itoa(len(values))+" times", "want", "specify it only once")
		}
		if !utf8.ValidString(values[0]) {
			return rpcerr.New(rpcerr.InvalidArgument, "field", name, "value", "not valid UTF-8", "want", "use percent-encoded UTF-8")
		}
		if err := set(name, values[0]); err != nil {
			return err
		}
	}
	if last := r.Header.Get("Last-Event-ID"); last != "" {
		return set("after", last)
	}
	return nil
}

// noParameter refuses a name that the query of a path does not have.
func noParameter(name, want string) error {
	return rpcerr.New(rpcerr.InvalidArgument, "field", name, "value", "not a known parameter", "want", "use "+want)
}

// jobNumber reads the id of a job.
func jobNumber(field, value string) (uint64, error) {
	id, err := strconv.ParseUint(value, 10, 64)
	if err != nil || id == 0 {
		return 0, rpcerr.New(rpcerr.InvalidArgument, "field", field, "value", strconv.Quote(value), "want", "specify a job ID")
	}
	return id, nil
}

// eventsQuery reads the parameters; checkWatchEvents looks at the values.
func eventsQuery(r *http.Request) (*v1.WatchEventsRequest, error) {
	out := &v1.WatchEventsRequest{}
	return out, readQuery(r, "GET /v1/events?queue=manual&state=failed,timed_out", func(name, value string) (err error) {
		switch name {
		case "after":
			out.After = value
		case "queue":
			out.Queue = value
		case "user":
			out.User = value
		case "schedule":
			out.Schedule = value
		case "job":
			out.Job, err = jobNumber(name, value)
		case "state":
			out.States, err = statesFrom(value)
		default:
			return noParameter(name, "after, job, queue, user, schedule or state")
		}
		return err
	})
}

// statesFrom reads "pending,running".
func statesFrom(list string) (states []v1.JobState, err error) {
	for _, name := range strings.Split(list, ",") {
		number, known := v1.JobState_value["JOB_STATE_"+strings.ToUpper(name)]
		if !known || number == 0 {
			return nil, rpcerr.New(rpcerr.InvalidArgument, "field", "state", "value", strconv.Quote(name),
				"want", "specify a comma-separated list of scheduled, pending, running, succeeded, failed, timed_out or cancelled")
		}
		states = append(states, v1.JobState(number))
	}
	return states, nil
}

// jsonText is a text as JSON.
func jsonText(text string) []byte {
	out, _ := json.Marshal(text) // never fails
	return out
}

// sseStream writes the events of one connection.
type sseStream struct {
	out         *gate.StreamWriter
	contentType string
	caller      *access.Caller
	begun       bool
	broken      bool // the connection is gone
	quiet       int  // idle ticks since something was written
}

// begin the answer.
func (s *sseStream) begin() {
	if s.begun {
		return
	}
	s.begun = true
	header := s.out.Header()
	header.Set("Content-Type", s.contentType)
	header.Set("X-Accel-Buffering", "no")
	header.Set("X-Content-Type-Options", "nosniff") // the text may be anybody's
	s.out.WriteHeader(http.StatusOK)
}

// write one piece, unless the caller's right to call has ended.
func (s *sseStream) write(text string) error {
	if err := auth.Ended(s.caller); err != nil {
		return err
	}
	return s.flush(text)
}

// flush writes and sends one piece.
func (s *sseStream) flush(text string) error {
	s.begin()
	s.quiet = 0
	if _, err := s.out.Write([]byte(text)); err != nil {
		s.broken = true
		return err
	}
	if err := s.out.Send(); err != nil {
		s.broken = true
		return err
	}
	return nil
}

func (s *sseStream) send(m *v1.WatchEventsResponse) error {
	var text strings.Builder
	if m.GetReset_() {
		fmt.Fprintf(&text, "id: %s\nevent: reset\ndata: {\"reason\":%s}\n\n", m.GetEventId(), jsonText(m.GetReason()))
	}
	for _, event := range m.GetEvents() {
		data, err := codec.JSON{}.Marshal(event)
		if err != nil {
			return err
		}
		fmt.Fprintf(&text, "id: %s\nevent: %s\ndata: %s\n\n", event.GetId(), event.GetKind(), data)
	}
	if text.Len() == 0 { // where the watch begins: browsers take the id and tell nobody
		fmt.Fprintf(&text, "id: %s\n\n", m.GetEventId())
	}
	return s.write(text.String())
}

func (s *sseStream) idle(id string, moved bool) error {
	s.quiet++
	switch {
	case moved:
		return s.write("id: " + id + "\n\n")
	case s.quiet >= beatTicks:
		return s.write(": beat\n\n")
	}
	return nil
}

// beat is idle for streams whose ids don't move by themselves.
func (s *sseStream) beat() error { return s.idle("", false) }

// end says why nothing more comes.
func (s *sseStream) end(err error) {
	reason, metadata, _ := rpcerr.ReasonOf(err)
	message := ""
	if e := (*connect.Error)(nil); errors.As(err, &e) {
		message = e.Message()
	}
	_ = s.flush(fmt.Sprintf("event: end\ndata: {\"code\":%s,\"reason\":%s,\"message\":%s}\n\n",
		jsonText(metadata["code"]), jsonText(string(reason)), jsonText(message)))
}

// doneID is the id of the last event of a job's stream. A browser that has it is told not to connect again.
const doneID = "done"

// jobState serves GET /v1/jobs/{id}: the job in JSON, or each change of it as an event, until it has ended.
func (s *server) jobState(w http.ResponseWriter, r *http.Request) {
	request, current := &v1.WatchJobRequest{}, false
	err := readQuery(r, "GET /v1/jobs/12", func(name, value string) (err error) {
		switch name {
		case "after":
			request.After = value
		case "current":
			current, err = queryBool(name, value)
		default:
			err = noParameter(name, "after, current, or no parameter")
		}
		return err
	})
	if err == nil {
		request.Id, err = s.pathJob(r, current && request.GetAfter() != doneID)
	}
	if err == nil && !wantsEvents(r) {
		s.plainJob(w, r, request.GetId())
		return
	}
	if request.GetAfter() == doneID && err == nil {
		w.WriteHeader(http.StatusNoContent)
		return
	}
	if err == nil {
		err = checkWatchJob(request)
	}
	s.plainStream(w, r, err, eventStream, func(stream *sseStream) error {
		send := func(m *v1.WatchJobResponse) error {
			if m == nil {
				return stream.write("")
			}
			data, err := codec.JSON{}.Marshal(show(r.Context(), s, m).GetJob())
			if err != nil {
				return err
			}
			id, event := m.GetEventId(), "job"
			if isFinal(m.GetJob().GetState()) {
				id, event = doneID, "done"
			}
			return stream.write(fmt.Sprintf("id: %s\nevent: %s\ndata: %s\n\n", id, event, data))
		}
		return s.followJob(r.Context(), request, sink[v1.WatchJobResponse]{send, stream.beat})
	})
}

// plainJob answers with a job in JSON.
func (s *server) plainJob(w http.ResponseWriter, r *http.Request, id uint64) {
	var text []byte
	answer, err := getJob.serve(r.Context(), s, &v1.GetRequest{Id: id})
	if err == nil {
		text, err = codec.JSON{}.Marshal(answer.GetJob())
	}
	if err != nil {
		s.plainError(w, r, rpcerr.Relayed(err))
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	_, _ = w.Write(append(text, '\n')) // the caller has left: nobody to tell
}

// jobOutput serves GET /v1/jobs/{id}/output: the bytes of the newest attempt, or the output as events.
func (s *server) jobOutput(w http.ResponseWriter, r *http.Request) {
	request, done, current, positionJob := &v1.StreamOutputRequest{Follow: true}, false, false, ""
	err := readQuery(r, "GET /v1/jobs/12/output?follow=false", func(name, value string) (err error) {
		switch name {
		case "after":
			value, positionJob, _ = strings.Cut(value, "@")
			if done = value == doneID; !done {
				request.Attempt, request.Offset, err = outputPosition(value)
			}
		case "follow":
			request.Follow, err = queryBool(name, value)
		case "current":
			current, err = queryBool(name, value)
		default:
			err = noParameter(name, "after, current or follow")
		}
		return err
	})
	if err == nil {
		request.Id, err = s.pathJob(r, current && !done)
	}
	events := &sseOutput{}
	if current { // a reader that reconnects may find a newer retry, to which its position does not apply
		if events.job = "@" + number(request.GetId()); positionJob != "" && positionJob != number(request.GetId()) {
			request.Attempt, request.Offset = 0, 0
		}
	}
	if err == nil && done {
		w.WriteHeader(http.StatusNoContent)
		return
	}
	if err == nil {
		err = checkStreamOutput(request)
	}
	contentType, reader := plainText, outputWriter(&rawOutput{})
	if wantsEvents(r) {
		contentType, reader, events.attempt = eventStream, events, request.GetAttempt()
	}
	s.plainStream(w, r, err, contentType, func(stream *sseStream) error {
		out := sink[v1.StreamOutputResponse]{send: func(m *v1.StreamOutputResponse) error {
			text := ""
			if m != nil {
				if m.GetSkipped() > 0 && contentType == plainText && !stream.begun {
					w.Header().Set("Fairlane-Skipped", number(m.GetSkipped()))
				}
				if text, err = reader.text(show(r.Context(), s, m)); err != nil {
					return err
				}
			}
			return stream.write(text)
		}}
		if contentType == eventStream {
			out.idle = stream.beat
		}
		return s.followOutput(r.Context(), request, out)
	})
}

// outputPosition reads "2.1024": attempt and offset.
func outputPosition(id string) (attempt int32, offset uint64, err error) {
	first, second, _ := strings.Cut(id, ".")
	number, wrong := strconv.ParseInt(first, 10, 32)
	offset, alsoWrong := strconv.ParseUint(second, 10, 64)
	if wrong != nil || alsoWrong != nil || number < 1 {
		return 0, 0, rpcerr.New(rpcerr.InvalidArgument, "field", "after", "value", strconv.Quote(id), "want", "specify an event ID exactly as you received it, for example 1.4096")
	}
	return int32(number), offset, nil
}

// outputWriter gives what a reader gets of a message.
type outputWriter interface {
	text(*v1.StreamOutputResponse) (string, error)
}

// sseOutput is the output as events.
type sseOutput struct {
	// attempt that the reader knows of.
	attempt int32
	// job ends each event ID, if the reader has asked for the current job.
	job string
	// held is the beginning of a letter whose other bytes are still to come.
	held []byte
}

func (o *sseOutput) text(m *v1.StreamOutputResponse) (string, error) {
	var out strings.Builder
	if m.GetAttempt() != 0 && m.GetAttempt() != o.attempt {
		o.attempt, o.held = m.GetAttempt(), nil
		fmt.Fprintf(&out, "id: %d.0%s\nevent: attempt\ndata: {\"attempt\":%d}\n\n", o.attempt, o.job, o.attempt)
	}
	data := slices.Concat(o.held, m.GetData())
	o.held = nil
	if whole := wholeLetters(data); !m.GetLast() && utf8.Valid(data[:whole]) {
		data, o.held = data[:whole:whole], data[whole:]
	}
	if len(data) > 0 || m.GetSkipped() > 0 {
		fmt.Fprintf(&out, "id: %d.%d%s\nevent: output\ndata: ", o.attempt, m.GetOffset()+uint64(len(m.GetData())-len(o.held)), o.job)
		piece := struct {
			Text    string `json:"text"`
			Data    []byte `json:"data,omitempty"`
			Skipped uint64 `json:"skipped,string,omitempty"`
		}{Skipped: m.GetSkipped()}
		piece.Text = strings.ToValidUTF8(string(data), string(utf8.RuneError))
		if !utf8.Valid(data) {
			piece.Data = data
		}
		text, _ := json.Marshal(piece) // never fails
		out.Write(text)
		out.WriteString("\n\n")
	}
	if m.GetProgress() != nil {
		text, err := codec.JSON{}.Marshal(m.GetProgress())
		if err != nil {
			return "", err
		}
		fmt.Fprintf(&out, "event: progress\ndata: %s\n\n", text)
	}
	if waiting := m.GetWaiting(); waiting != nil {
		fmt.Fprintf(&out, "event: waiting\ndata: {\"signal\":%s}\n\n", jsonText(waiting.GetSignal()))
	}
	if isFinal(m.GetState()) {
		fmt.Fprintf(&out, "id: %s\nevent: done\ndata: {\"state\":%s}\n\n", doneID, jsonText(m.GetState().String()))
	}
	return out.String(), nil
}

// wholeLetters counts the bytes before a letter in UTF-8 that has only begun.
func wholeLetters(text []byte) int {
	for at := len(text) - 1; at >= 0 && at > len(text)-utf8.UTFMax; at-- {
		if utf8.RuneStart(text[at]) {
			if !utf8.FullRune(text[at:]) {
				return at
			}
			break
		}
	}
	return len(text)
}
