package rpc

import (
	"context"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"github.com/hashicorp/go-hclog"
	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/codec"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

type leader struct{ follower }

func (*leader) IsLeader() bool { return true }

// cutBody ends with an error.
type cutBody struct{ io.Reader }

func (b cutBody) Read(p []byte) (int, error) {
	n, err := b.Reader.Read(p)
	if err == io.EOF {
		err = rpcerr.New(rpcerr.TooLarge, "field", "the request", "value", "9", "most", "8")
	}
	return n, err
}
func (cutBody) Close() error { return nil }

// TestPlainCalls: what the leader answers by itself is what Connect makes of it, byte for byte.
func TestPlainCalls(t *testing.T) {
	text := func(m proto.Message) string {
		data, err := proto.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		return string(data)
	}
	run := func(_ *server, ctx context.Context, r *v1.WaitRequest) (*v1.WaitResponse, error) {
		switch r.GetId() {
		case 1:
			return nil, rpcerr.New(rpcerr.UnknownJob, "job", "1")
		case 2:
			panic("broken")
		}
		job := &v1.Job{Kind: strings.Repeat("x", 3000)}
		if _, ends := ctx.Deadline(); ends {
			job.Kind = "ends"
		}
		return &v1.WaitResponse{Index: r.GetId(), Job: job}, nil
	}
	type request struct {
		kind, body string
		header     http.Header
	}
	requests := map[string]request{
		"protobuf":           {"application/proto", text(&v1.WaitRequest{Id: 7}), nil},
		"a wait":             {"application/proto", text(&v1.WaitRequest{Id: 7, WaitMs: 5}), nil},
		"JSON":               {"application/json", `{"id":"7"}`, nil},
		"with a time-out":    {"application/json", `{"id":"7"}`, http.Header{"Connect-Timeout-Ms": {"60000"}}},
		"no id":              {"application/json", `{}`, nil},
		"no body":            {"application/json", ``, nil},
		"an empty message":   {"application/proto", ``, nil},
		"an unknown field":   {"application/json", `{"ide":"7"}`, nil},
		"not protobuf":       {"application/proto", "\xff", nil},
		"refused":            {"application/proto", text(&v1.WaitRequest{Id: 1}), nil},
		"a handler's panic":  {"application/proto", text(&v1.WaitRequest{Id: 2}), nil},
		"a body that is cut": {"application/proto", "cut", nil},
	}
	answer := func(lead leadership, r request) (*httptest.ResponseRecorder, bool) {
		s := &server{lead: lead, log: hclog.NewNullLogger()}
		options := []connect.HandlerOption{connect.WithCompression("gzip", nil, nil), connect.WithCodec(codec.Binary{}), connect.WithCodec(codec.JSON{Subtype: "json"}),
			connect.WithInterceptors(checks{}), connect.WithRecover(s.recovered)}
		s.writer = connect.NewErrorWriter(options...)
		sent := httptest.NewRequest(http.MethodPost, "/", strings.NewReader(r.body))
		if r.body == "cut" {
			sent.Body = cutBody{strings.NewReader(r.body)}
		}
		maps.Copy(sent.Header, r.header)
		sent.Header.Set("Content-Type", r.kind)
		w := httptest.NewRecorder()
		c := here(checkWait, run)
		c.command = func(*v1.WaitRequest) *logv1.Command { return nil } // as if it were logged
		c.handler(s, options...).ServeHTTP(w, sent)
		_, connects := w.Header()["Accept-Encoding"]
		w.Header().Del("Accept-Encoding")
		if length := w.Header().Get("Content-Length"); !connects && w.Body.Len() > maxUnchunked && length != strconv.Itoa(w.Body.Len()) {
			t.Errorf("a response of %d bytes has the length %q", w.Body.Len(), length)
		}
		w.Header().Del("Content-Length") // Connect leaves it to net/http
		return w, connects
	}
	for name, r := range requests {
		want, connects := answer(&follower{}, r)
		got, alone := answer(&leader{}, r)
		if !connects || alone == connects {
			t.Errorf("%s: the two did not go different ways", name)
		}
		if got.Code != want.Code || got.Body.String() != want.Body.String() || !maps.EqualFunc(got.Header(), want.Header(), func(a, b []string) bool { return strings.Join(a, "|") == strings.Join(b, "|") }) {
			t.Errorf("%s: %d %v %q\nwant %d %v %q", name, got.Code, got.Header(), got.Body, want.Code, want.Header(), want.Body)
		}
	}
}
