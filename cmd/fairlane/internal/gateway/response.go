package gateway

import (
	"fmt"
	"math"
	"net/http"
	"strconv"
	"time"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/inference"
)

const (
	jsonType   = "application/json"
	eventsType = "text/event-stream; charset=utf-8"
)

// response writes to a client. It sends only whole events, so that an error can follow at any time.
type response struct {
	http.ResponseWriter
	control *http.ResponseController

	// contentType is empty until the first byte shows whether the output is a JSON object or events.
	contentType string
	started     bool
	events      inference.Splitter
	// ending holds the final event until the job has finished. A client hangs up when it gets that event,
	// which would cancel the job, and its next request would still find this one in its quota.
	ending []byte
}

func newResponse(w http.ResponseWriter) *response {
	r := &response{ResponseWriter: w, control: http.NewResponseController(w)}
	r.reset()
	return r
}

// reset forgets the output of an attempt of which nothing was sent.
func (r *response) reset() {
	r.contentType, r.ending, r.events = "", nil, inference.Splitter{Handle: r.sendEvent}
}

// relay sends a piece of the job's output.
func (r *response) relay(data []byte) (err error) {
	if len(data) == 0 {
		return nil
	}
	if r.contentType == jsonType || r.contentType == "" && data[0] == '{' {
		r.contentType = jsonType
		return r.send(http.StatusOK, data)
	}
	r.contentType = eventsType
	if _, err = r.events.Write(data); err != nil || !r.started {
		return err
	}
	return r.control.Flush()
}

func (r *response) sendEvent(event inference.Event) error {
	if r.ending == nil && !event.IsLast() {
		return r.send(http.StatusOK, event)
	}
	if len(r.ending) < inference.SegmentBytes { // at most [DONE] should follow
		r.ending = append(r.ending, event...)
	}
	return nil
}

// finish takes the outcome of the job, and returns the error that the client still has to get.
func (r *response) finish(err error) error {
	switch {
	case r.ending != nil: // the answer is complete, whatever happened to the job afterwards
		return r.send(http.StatusOK, r.ending)
	case err == nil && r.contentType == eventsType:
		return errForeignWorker
	}
	return err
}

// whole sends a complete JSON response.
func (r *response) whole(status int, body []byte) error {
	r.contentType = jsonType
	r.Header().Set("Content-Length", strconv.Itoa(len(body)))
	return r.send(status, body)
}

func (r *response) send(status int, data []byte) error {
	_ = r.control.SetWriteDeadline(time.Now().Add(clientTimeout)) // the write reports a closed connection
	if !r.started {
		r.started = true
		r.Header().Set("Content-Type", r.contentType)
		r.Header().Set("X-Accel-Buffering", "no")
		r.WriteHeader(status)
	}
	_, err := r.Write(data)
	return err
}

// fail ends the response with an error, if the client is still there.
func (r *response) fail(e *apiError) {
	if !r.started {
		if e.status == http.StatusTooManyRequests || e.status == http.StatusServiceUnavailable {
			r.Header().Set("Retry-After", strconv.Itoa(int(math.Ceil(max(e.retryAfter, 2*time.Second).Seconds()))))
		}
		if e.status == http.StatusInternalServerError || e.status == http.StatusNotImplemented {
			r.Header().Set("X-Should-Retry", "false") // the server's own error has had its retries, which OpenAI's clients would multiply
		}
		if e.status == http.StatusUnauthorized {
			r.Header().Set("WWW-Authenticate", "Bearer")
		}
		_ = r.whole(e.status, e.body)
		return
	}
	if r.contentType == jsonType {
		panic(http.ErrAbortHandler) // only a broken connection can show that half an object is not the answer
	}
	_ = r.send(e.status, fmt.Appendf(nil, "data: %s\n\n", e.body))
}
