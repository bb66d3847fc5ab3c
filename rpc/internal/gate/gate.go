// Package gate checks the HTTP method, headers and size of a request before it is decoded, and
// limits how long reading a body or writing a response may take.
package gate

import (
	"errors"
	"io"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect"

	"github.com/fairlane-scheduler/fairlane/rpc/internal/metrics"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

const (
	// MaxDrainBytes of a refused body are read and thrown away, so that the caller gets the answer and not a reset.
	MaxDrainBytes = 64 << 20
	// MaxBodyTime for one body to come.
	MaxBodyTime = 30 * time.Second
	// maxTimeoutDigits that a caller may ask for, in ms. Connect does not accept a longer time.
	maxTimeoutDigits = 10
)

// noStore is shared by all answers: who adds to it copies it.
var noStore = slices.Clip([]string{"no-store"})

// StrictHeader asks for an error instead of an answer which says that a claim is lost or its job cancelled. So a shell
// script sees it in the HTTP status. It is for workers that run one job at a time.
const StrictHeader = "Fairlane-Strict"

// Method is how a procedure is called.
type Method struct {
	Get     bool // with GET too
	Streams bool // it answers with a stream
	Sends   bool // the caller sends one too
	Waits   bool // it may wait for more than the log
	// MaxBytes of the request.
	MaxBytes int64
}

// Gate refuses, with a code, what Connect would refuse without one or would not refuse: before anything is decoded.
type Gate struct {
	Refusals metrics.Refusals
	Next     http.Handler
	Methods  map[string]Method
	Writer   *connect.ErrorWriter
	Node     string
	// BodyTime is how long a caller may take to send one body.
	BodyTime time.Duration
	// WriteTime is how long one message of a stream may take to leave.
	WriteTime time.Duration
}

func (g *Gate) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header()["Cache-Control"] = noStore
	called, known := g.Methods[r.URL.Path]
	if !known {
		if mayStream(r) {
			r.Body = http.NoBody
		}
		g.refuse(w, r, 0, rpcerr.New(rpcerr.UnknownMethod, "method", r.Method, "path", r.URL.Path))
		return
	}
	if err, status := g.check(r, called); err != nil {
		if called.Sends { // it may go on sending for ever
			r.Body = http.NoBody
			if r.ProtoMajor < 2 {
				w.Header().Set("Connection", "close")
			}
		}
		g.refuse(w, r, status, err)
		return
	}
	if called.Waits {
		r = MarkProxied(r)
	}
	var c *control
	switch {
	case called.Sends:
		c = newControl(w)
		defer c.leave()
		r = g.withMessages(c, r)
	case r.Body != nil && r.Body != http.NoBody:
		r.Body = &boundedBody{ReadCloser: r.Body, gate: g, control: *http.NewResponseController(w), most: called.MaxBytes}
	}
	switch {
	case called.Sends:
		out := newMessageWriter(w, c, g.WriteTime)
		defer out.Flush()
		w = out
	case called.Streams:
		out := NewStreamWriter(w, g.WriteTime)
		defer out.Flush()
		w = out
	default:
		w = &unaryWriter{ResponseWriter: w, limit: g.WriteTime}
	}
	g.Next.ServeHTTP(w, r)
}

// mayStream reports whether the client may keep its request open until it gets a response, in which
// case draining the body would block both sides.
func mayStream(r *http.Request) bool {
	kind := r.Header.Get("Content-Type")
	return r.ProtoMajor >= 2 && (strings.HasPrefix(kind, "application/grpc") || strings.HasPrefix(kind, "application/connect+"))
}

// check the head of a request. status is the HTTP status when it is not the one of the error.
func (g *Gate) check(r *http.Request, called Method) (err *connect.Error, status int) {
	want := "a POST with content type application/json, application/proto or application/grpc"
	if called.Streams {
		want = "a POST with content type application/connect+json, application/connect+proto or application/grpc and the message in an " +
			"envelope, because this is a streaming method. To stream events with curl, use GET /v1/events"
	}
	switch {
	case r.Method == http.MethodPost:
		if !readableType(r.Header.Get("Content-Type"), called.Streams) {
			return rpcerr.New(rpcerr.Malformed, "why", "content type "+strconv.Quote(rpcerr.Shorten(r.Header.Get("Content-Type")))+" is not supported", "want", want),
				http.StatusUnsupportedMediaType
		}
	case r.Method == http.MethodGet && called.Get && !called.Streams:
		if encoding := r.URL.Query().Get("encoding"); encoding != "json" && encoding != "proto" {
			return rpcerr.New(rpcerr.Malformed, "why", "the GET request has no encoding parameter", "want", "?encoding=json&message={...}"), http.StatusUnsupportedMediaType
		}
	default:
		return rpcerr.New(rpcerr.Malformed, "why", r.Method+" is not supported for this method", "want", want), http.StatusMethodNotAllowed
	}
	if called.Sends && r.ProtoMajor < 2 {
		return rpcerr.New(rpcerr.Malformed, "why", r.Proto+" does not support bidirectional streams", "want", "it over HTTP/2, or use the unary RPCs, which work with any HTTP version"), 0
	}
	for _, header := range []string{"Content-Encoding", "Grpc-Encoding", "Connect-Content-Encoding"} {
		if encoding := r.Header.Get(header); encoding != "" && encoding != "identity" {
			return rpcerr.New(rpcerr.Malformed, "why", header+" "+strconv.Quote(rpcerr.Shorten(encoding))+" is not supported", "want", "the body uncompressed"), 0
		}
	}
	if v := r.Header.Get("Connect-Protocol-Version"); v != "" && v != "1" {
		return rpcerr.New(rpcerr.Malformed, "why", "Connect-Protocol-Version is "+strconv.Quote(rpcerr.Shorten(v)), "want", "version 1"), 0
	}
	if ms := r.Header.Get("Connect-Timeout-Ms"); ms != "" && !digits(ms) {
		return rpcerr.New(rpcerr.InvalidArgument, "field", "Connect-Timeout-Ms", "value", strconv.Quote(rpcerr.Shorten(ms)), "want", "specify milliseconds, with at most 10 digits"), 0
	}
	if v := r.Header.Get(StrictHeader); v != "" && v != "1" {
		return rpcerr.New(rpcerr.InvalidArgument, "field", StrictHeader, "value", strconv.Quote(rpcerr.Shorten(v)), "want", "set it to 1, or omit it"), 0
	}
	return nil, 0
}

// readableType tells whether one of the handlers reads this content type: Connect has other ones for streams.
func readableType(value string, streams bool) bool {
	mime, params, _ := strings.Cut(strings.ToLower(value), ";")
	if params = strings.TrimSpace(params); params != "" && params != "charset=utf-8" {
		return false
	}
	switch strings.TrimSpace(mime) {
	case "application/json", "application/proto":
		return !streams
	case "application/connect+json", "application/connect+proto":
		return streams
	case "application/grpc", "application/grpc+proto", "application/grpc+json",
		"application/grpc-web", "application/grpc-web+proto", "application/grpc-web+json":
		return true
	}
	return false
}

func digits(s string) bool {
	if len(s) == 0 || len(s) > maxTimeoutDigits {
		return false
	}
	for _, c := range []byte(s) {
		if c < '0' || c > '9' {
			return false
		}
	}
	return true
}

// refuse reads a bounded rest of the body, so that a client which still sends gets to read the answer.
func (g *Gate) refuse(w http.ResponseWriter, r *http.Request, status int, err *connect.Error) {
	g.Refusals.Count(r.Header, nil, err)
	if r.Body != nil {
		control := http.NewResponseController(w)
		_ = control.SetReadDeadline(time.Now().Add(g.BodyTime))
		if _, e := io.CopyN(io.Discard, r.Body, MaxDrainBytes); errors.Is(e, io.EOF) {
			_ = control.SetReadDeadline(time.Time{})
		}
	}
	if status != 0 {
		// Whoever reads this speaks none of the protocols served here: plain JSON, whatever was sent.
		r = r.Clone(r.Context())
		r.Header.Set("Content-Type", "application/json")
		w = &statusWriter{ResponseWriter: w, status: status}
	}
	_ = g.Writer.Write(w, r, err)
}

const (
	// strangerBytes of a refused body are read, in strangerTime, of a caller who has not shown that he may call.
	strangerBytes = 1 << 20
	strangerTime  = 2 * time.Second
)

// Procedure implements auth.Gate.
func (g *Gate) Procedure(path string) (waits, known bool) {
	called, known := g.Methods[path]
	return called.Waits, known
}

// Refuse implements auth.Gate.
func (g *Gate) Refuse(w http.ResponseWriter, r *http.Request, err *connect.Error) {
	g.refuse(w, r, g.statusOf(r, err), err)
}

// TurnAway a caller before his body is read. He costs less than with refuse.
func (g *Gate) TurnAway(w http.ResponseWriter, r *http.Request, err *connect.Error) {
	switch reason, metadata, _ := rpcerr.ReasonOf(err); {
	case err.Code() == connect.CodeUnauthenticated:
		w.Header().Set("WWW-Authenticate", `Bearer realm="fairlane"`)
	case reason == rpcerr.TooManyCalls:
		ms, _ := strconv.Atoi(metadata["retry_ms"])
		w.Header().Set("Retry-After", strconv.Itoa(1+ms/1000))
	}
	if r.Body != nil && r.Body != http.NoBody {
		if called, known := g.Methods[r.URL.Path]; called.Sends || !known && mayStream(r) || r.ContentLength > strangerBytes {
			if r.ProtoMajor < 2 {
				w.Header().Set("Connection", "close")
			}
		} else {
			control := http.NewResponseController(w)
			_ = control.SetReadDeadline(time.Now().Add(strangerTime))
			if _, e := io.CopyN(io.Discard, r.Body, strangerBytes); errors.Is(e, io.EOF) {
				_ = control.SetReadDeadline(time.Time{})
			}
		}
		r.Body = http.NoBody
	}
	g.Refuse(w, r, err)
}

// statusOf an error for a path that is none of Connect's, whose error writer would guess; 0: it is one.
func (g *Gate) statusOf(r *http.Request, err *connect.Error) int {
	if _, known := g.Methods[r.URL.Path]; known || mayStream(r) {
		return 0
	}
	switch err.Code() {
	case connect.CodeUnauthenticated:
		return http.StatusUnauthorized
	case connect.CodeResourceExhausted:
		return http.StatusTooManyRequests
	case connect.CodeUnavailable:
		return http.StatusServiceUnavailable
	}
	return http.StatusForbidden
}

const (
	// smallResponseBytes fit into any socket buffer, so writing them needs no deadline.
	smallResponseBytes = 4 << 10
	// responsePieceBytes is how much of a response the caller must accept within one deadline.
	responsePieceBytes = 64 << 10
)

// unaryWriter fails a large response that the caller, such as a frozen node, has stopped reading.
// net/http clears the deadline after it has flushed the response.
type unaryWriter struct {
	http.ResponseWriter
	limit time.Duration
}

func (w *unaryWriter) Write(p []byte) (written int, err error) {
	if len(p) <= smallResponseBytes {
		return w.ResponseWriter.Write(p)
	}
	control := http.NewResponseController(w.ResponseWriter)
	for piece := range slices.Chunk(p, responsePieceBytes) {
		_ = control.SetWriteDeadline(time.Now().Add(w.limit))
		n, err := w.ResponseWriter.Write(piece)
		if written += n; err != nil {
			return written, err
		}
	}
	return written, nil
}

// Flush implements http.Flusher, which gRPC responses use.
func (w *unaryWriter) Flush() { _ = http.NewResponseController(w.ResponseWriter).Flush() }

// Unwrap is for http.ResponseController.
func (w *unaryWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// statusWriter replaces the status that the error writer chose.
type statusWriter struct {
	http.ResponseWriter
	status int
}

func (w *statusWriter) WriteHeader(int) { w.ResponseWriter.WriteHeader(w.status) }

// boundedBody ends a body that is too large with an error of the table, which Connect passes on as it is.
type boundedBody struct {
	io.ReadCloser
	gate    *Gate
	control http.ResponseController
	most    int64
	read    int64
	begun   bool
}

func (b *boundedBody) Read(p []byte) (int, error) {
	if !b.begun {
		b.begun = true
		_ = b.control.SetReadDeadline(time.Now().Add(b.gate.BodyTime))
	}
	n, err := b.ReadCloser.Read(p)
	b.read += int64(n)
	if b.read > b.most {
		more, e := io.CopyN(io.Discard, b.ReadCloser, MaxDrainBytes)
		if e == io.EOF {
			_ = b.control.SetReadDeadline(time.Time{})
		}
		return 0, rpcerr.New(rpcerr.TooLarge, "field", "the request", "value", strconv.FormatInt(b.read+more, 10), "most", strconv.FormatInt(b.most, 10))
	}
	if err == io.EOF {
		// The call may wait for a job much longer than a body may take. After any other end the limit stays: the server still
		// tries to read the rest.
		_ = b.control.SetReadDeadline(time.Time{})
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = rpcerr.New(rpcerr.TimedOut, "node_id", b.gate.Node, "doing", "reading the request")
	}
	return n, err
}
