package gate

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net/http"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// StreamWriter gives each write of a stream its own time.
type StreamWriter struct {
	http.ResponseWriter
	control *http.ResponseController
	limit   time.Duration
}

func NewStreamWriter(w http.ResponseWriter, limit time.Duration) *StreamWriter {
	return &StreamWriter{ResponseWriter: w, control: http.NewResponseController(w), limit: limit}
}

func (w *StreamWriter) Write(p []byte) (int, error) {
	defer w.timed()()
	return w.ResponseWriter.Write(p)
}

// Flush what was written. An error shows at the next write.
func (w *StreamWriter) Flush() { _ = w.Send() }

// Send is Flush, but returns the error.
func (w *StreamWriter) Send() error {
	defer w.timed()()
	return w.control.Flush()
}

// timed gives what follows its time. It must be taken back: HTTP/2 ends a stream at its deadline whether it writes or not.
func (w *StreamWriter) timed() (done func()) {
	_ = w.control.SetWriteDeadline(time.Now().Add(w.limit))
	return func() { _ = w.control.SetWriteDeadline(time.Time{}) }
}

// Unwrap is for http.ResponseController.
func (w *StreamWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

const (
	// MaxMessageBytes of one message of a stream that a caller sends.
	MaxMessageBytes = 4 << 20
	// envelopeHead is the flags and the length before each message, in all protocols served here.
	envelopeHead = 5
	// messageBuffer: what one read of a connection gives, mostly.
	messageBuffer = 8 << 10
)

// messageBody bounds each message of a stream that a caller sends, and the time of one that has begun to come. Between messages it waits without
// limit: a peer that is gone is found by the pings of HTTP/2.
type messageBody struct {
	io.ReadCloser
	gate    *Gate
	control *control
	late    atomic.Bool // the message that came took too long
	timer   *time.Timer // of the message that is coming; nil until one needs it
	timed   bool        // timer runs

	buffer  []byte // read and not given on
	storage []byte
	head    [envelopeHead]byte
	have    int   // bytes of head
	left    int64 // bytes of the message that are still to come
}

type messageBodyKey struct{}

// withMessages replaces the body of a request whose caller streams.
func (g *Gate) withMessages(c *control, r *http.Request) *http.Request {
	body := &messageBody{ReadCloser: r.Body, gate: g, control: c, storage: make([]byte, messageBuffer)}
	r = r.WithContext(context.WithValue(r.Context(), messageBodyKey{}, body))
	r.Body = body
	return r
}

// StopReading ends the reading of a stream's messages, so that the goroutine which does it ends.
func StopReading(ctx context.Context) {
	if body, ok := ctx.Value(messageBodyKey{}).(*messageBody); ok {
		body.control.endReading()
	}
}

func (b *messageBody) Read(p []byte) (int, error) {
	if len(b.buffer) == 0 {
		if b.have > 0 || b.left > 0 {
			b.begin()
		}
		direct := len(p) >= len(b.storage)
		into := b.storage
		if direct {
			into = p
		}
		n, err := b.ReadCloser.Read(into)
		switch {
		case n > 0: // an error comes again
		case b.late.Load() && errors.Is(err, os.ErrDeadlineExceeded):
			return 0, rpcerr.New(rpcerr.TimedOut, "node_id", b.gate.Node, "doing", "reading a message")
		default:
			return 0, err
		}
		if direct {
			return n, b.follow(p[:n])
		}
		b.buffer = b.storage[:n]
	}
	n := copy(p, b.buffer)
	if err := b.follow(b.buffer[:n]); err != nil {
		return 0, err
	}
	b.buffer = b.buffer[n:]
	return n, nil
}

// begin the time of a message of which only a part is here.
func (b *messageBody) begin() {
	switch {
	case b.timed:
		return
	case b.timer == nil:
		b.timer = time.AfterFunc(b.gate.BodyTime, func() {
			b.late.Store(true)
			b.control.endReading()
		})
	default:
		b.timer.Reset(b.gate.BodyTime)
	}
	b.timed = true
}

// follow the messages in what is given on.
func (b *messageBody) follow(p []byte) error {
	for len(p) > 0 {
		if b.left > 0 {
			n := min(b.left, int64(len(p)))
			b.left -= n
			p = p[n:]
		} else {
			n := copy(b.head[b.have:], p)
			b.have += n
			p = p[n:]
			if b.have < envelopeHead {
				return nil
			}
			b.have, b.left = 0, int64(binary.BigEndian.Uint32(b.head[1:]))
			if b.left > MaxMessageBytes {
				return rpcerr.New(rpcerr.TooLarge, "field", "the message", "value", strconv.FormatInt(b.left, 10), "most", strconv.Itoa(MaxMessageBytes))
			}
		}
		if b.timed && b.left == 0 && b.have == 0 {
			b.timer.Stop()
			b.timed = false
		}
	}
	return nil
}

func (b *messageBody) Close() error {
	if b.timer != nil {
		b.timer.Stop()
	}
	return b.ReadCloser.Close()
}

// control of a stream's connection, for timers: net/http's own must not be touched once the handler has returned, and a timer that has fired cannot
// be stopped. Its methods may be called at the same time.
type control struct {
	of *http.ResponseController

	mu   sync.Mutex
	over bool // the handler returns
}

func newControl(w http.ResponseWriter) *control { return &control{of: http.NewResponseController(w)} }

// endReading makes Read of the body return now, and from now on.
func (c *control) endReading() { c.end((*http.ResponseController).SetReadDeadline) }

// endWriting resets the stream.
func (c *control) endWriting() { c.end((*http.ResponseController).SetWriteDeadline) }

func (c *control) end(set func(*http.ResponseController, time.Time) error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.over {
		_ = set(c.of, time.Now())
	}
}

// leave is the last thing that a handler does.
func (c *control) leave() {
	c.mu.Lock()
	c.over = true
	c.mu.Unlock()
}

// maxMessageKept of the buffer between two messages.
const maxMessageKept = 64 << 10

// messageWriter sends each message of a stream whole, in one write. It is for HTTP/2 and many messages: setting a deadline there costs as much as a
// write, so only a write that takes too long sets one.
type messageWriter struct {
	http.ResponseWriter
	control *control
	limit   time.Duration
	late    *time.Timer // ends a write; nil until the first
	message []byte
	err     error // of the last message
}

func newMessageWriter(w http.ResponseWriter, c *control, limit time.Duration) *messageWriter {
	return &messageWriter{ResponseWriter: w, control: c, limit: limit}
}

// Write a part of a message. An error is that of the message before.
func (w *messageWriter) Write(p []byte) (int, error) {
	if w.err != nil {
		return 0, w.err
	}
	w.message = append(w.message, p...)
	return len(p), nil
}

// Flush the message. An error shows at the next one, and ends the request's context.
func (w *messageWriter) Flush() {
	if w.late == nil {
		w.late = time.AfterFunc(w.limit, w.control.endWriting)
	} else {
		w.late.Reset(w.limit)
	}
	if len(w.message) > 0 && w.err == nil {
		_, w.err = w.ResponseWriter.Write(w.message)
	}
	if err := w.control.of.Flush(); w.err == nil {
		w.err = err
	}
	w.late.Stop()
	if w.message = w.message[:0]; cap(w.message) > maxMessageKept {
		w.message = nil
	}
}

// Unwrap is for http.ResponseController.
func (w *messageWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
