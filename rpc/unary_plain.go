package rpc

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect"

	"github.com/fairlane-scheduler/fairlane/rpc/internal/auth"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/codec"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/gate"
)

// plainHandler serves the plain requests of a logged call on the leader, and leaves all others to
// Connect's handler.
func (c unary) plainHandler(s *server, every http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s.lead.IsLeader() && isPlain(r) {
			c.servePlain(s, w, r)
			return
		}
		every.ServeHTTP(w, r)
	})
}

// plainCodecs by the content type that calls name.
var plainCodecs = map[string]interface {
	connect.Codec
	MarshalAppend(dst []byte, message any) ([]byte, error)
}{"application/proto": codec.Binary{}, "application/json": codec.JSON{Subtype: "json"}}

// isPlain tells whether a request for a logged call is one that the leader gets by the thousand: a message, and no header that asks for
// more. The gate has looked at those that every request may have.
func isPlain(r *http.Request) bool {
	kind, shown := r.Header["Content-Type"], r.Header["Authorization"]
	return r.Method == http.MethodPost && len(kind) == 1 && plainCodecs[kind[0]] != nil && r.Header[gate.StrictHeader] == nil &&
		r.Header[forwardedHeader] == nil && (len(shown) == 0 || strings.HasPrefix(shown[0], "Bearer "))
}

// bodies of plain calls and of their answers, to be used again.
var bodies = sync.Pool{New: func() any { return new(bytes.Buffer) }}

// maxBodyKept is the largest buffer that is reused. One that grew to hold the largest command fits.
const maxBodyKept = 4 * maxCommandBytes

// maxUnchunked is the size up to which net/http sets the length of a response itself.
const maxUnchunked = 2 << 10

func keepBody(body *bytes.Buffer) {
	if body.Cap() <= maxBodyKept {
		body.Reset()
		bodies.Put(body)
	}
}

// servePlain answers as Connect would, with half of the work.
func (c unary) servePlain(s *server, w http.ResponseWriter, r *http.Request) {
	kind := r.Header["Content-Type"]
	format := plainCodecs[kind[0]]
	resp, err := c.plain(s, r, format)
	err = s.failure(err)
	s.refusals.Count(r.Header, resp, err)
	if err != nil {
		_ = s.writer.Write(w, r, err)
		return
	}
	body := bodies.Get().(*bytes.Buffer)
	defer keepBody(body)
	out, err := format.MarshalAppend(body.AvailableBuffer(), resp)
	if err != nil {
		_ = s.writer.Write(w, r, s.internal("writing a response", err))
		return
	}
	w.Header()["Content-Type"] = kind
	if len(out) > maxUnchunked {
		w.Header()["Content-Length"] = []string{strconv.Itoa(len(out))}
	}
	_, _ = w.Write(out) // an error means that the caller has gone
}

// plain reads a request and runs it.
func (c unary) plain(s *server, r *http.Request, format connect.Codec) (resp any, err error) {
	ctx := r.Context()
	defer func() {
		if cause := recover(); cause != nil {
			if abort, ok := cause.(error); ok && errors.Is(abort, http.ErrAbortHandler) {
				panic(cause)
			}
			err = s.recovered(ctx, connect.Spec{Procedure: c.path()}, r.Header, cause)
		}
	}()
	if ms := r.Header.Get("Connect-Timeout-Ms"); ms != "" {
		n, _ := strconv.ParseInt(ms, 10, 64) // the gate has seen that it is a number
		bound, cancel := context.WithTimeout(ctx, time.Duration(n)*time.Millisecond)
		defer cancel()
		ctx = bound
	}
	body := bodies.Get().(*bytes.Buffer)
	if _, err := body.ReadFrom(r.Body); err != nil {
		return nil, err
	}
	req := c.newRequest()
	_ = format.Unmarshal(body.Bytes(), req) // an error is left in the message
	keepBody(body)                          // the call may wait for long
	if why, found := codec.Unreadable(req); found {
		return nil, codec.DecodeError(why, codec.MethodName(c.path()))
	}
	if waitOf(req) <= 0 {
		resp, err = c.serve(ctx, s, req)
		return resp, asTold(ctx, err)
	}
	bound, stop := auth.WhileAllowed(ctx)
	defer stop()
	resp, err = c.serve(bound, s, req)
	return resp, asTold(ctx, auth.WhyEnded(bound, err))
}
