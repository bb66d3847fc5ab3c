package rpc

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/fsm"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/gate"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// asStream is the same bad request to a method that streams: in an envelope, under the content types of streams.
func (b badCall) asStream() badCall {
	switch b.what {
	case "content type of the other kind": // of unary calls: refused as it is
		return b
	case "empty JSON": // an empty envelope is a message without fields; no envelope is none
		b.contentType = "application/connect+json"
		return b
	}
	switch b.contentType {
	case asJSON:
		b.contentType = "application/connect+json"
	case asProto:
		b.contentType = "application/connect+proto"
	default:
		return b
	}
	b.body = envelope(0, b.body)
	return b
}

func envelope(flags byte, message []byte) []byte {
	head := binary.BigEndian.AppendUint32([]byte{flags}, uint32(len(message)))
	return append(head, message...)
}

// endOfStream gives the error in the last envelope of an answer, in the form that unary calls have.
func endOfStream(t *testing.T, body []byte) []byte {
	t.Helper()
	for len(body) >= 5 {
		flags, size := body[0], binary.BigEndian.Uint32(body[1:5])
		message := body[5:min(len(body), 5+int(size))]
		if flags&2 != 0 {
			var end struct{ Error json.RawMessage }
			if err := json.Unmarshal(message, &end); err != nil {
				t.Errorf("end of stream %q: %v", message, err)
			}
			return end.Error
		}
		body = body[5+len(message):]
	}
	t.Errorf("a stream without end")
	return nil
}

// TestBadEnvelopes: what can be wrong around the message of a stream.
func TestBadEnvelopes(t *testing.T) {
	t.Parallel()
	node := startNode(t)
	before := node.fingerprint(t)
	good := envelope(0, []byte(`{"id":"1"}`))
	for _, c := range []badCall{
		{"no envelope", "application/connect+json", nil, 0, rpcerr.Malformed, "no message"},
		{"half an envelope", "application/connect+json", good[:3], 0, rpcerr.Malformed, ""},
		{"half a message", "application/connect+json", good[:9], 0, rpcerr.Malformed, ""},
		{"two messages", "application/connect+json", append(bytes.Clone(good), good...), 0, rpcerr.Malformed, "more than one"},
		{"a compressed message", "application/connect+json", envelope(1, []byte(`{"id":"1"}`)), 0, rpcerr.Malformed, ""},
		{"an end", "application/connect+json", envelope(2, []byte(`{}`)), 0, rpcerr.Malformed, ""},
		{"a message said to have 4 GB", "application/connect+json", []byte{0, 0xff, 0xff, 0xff, 0xff, 'x'}, 0, rpcerr.Malformed, ""},
		{"a unary call", asJSON, []byte(`{"id":"1"}`), 415, rpcerr.Malformed, "application/connect+json"},
		{"plain JSON under a stream's type", "application/connect+json", []byte(`{"id":"1"}`), 0, rpcerr.Malformed, ""},
	} {
		checkBad(t, node.url+"/fairlane.v1.JobService/WatchJob", c)
	}
	for _, id := range []string{"7", "7.5", "7.5.x", "07.5.1", "7.5.1.1", "-1.2.3", "0", " 1.2.3"} {
		checkBad(t, node.url+"/fairlane.v1.JobService/WatchJob", badCall{"after " + id, "application/connect+json",
			envelope(0, []byte(`{"id":"1","after":"`+id+`"}`)), 0, rpcerr.InvalidArgument, "after"})
	}
	checkBad(t, node.url+"/fairlane.v1.JobService/StreamOutput", badCall{"an offset without attempt", "application/connect+json",
		envelope(0, []byte(`{"id":"1","offset":"5"}`)), 0, rpcerr.InvalidArgument, "offset"})
	checkBad(t, node.url+"/fairlane.v1.JobService/StreamOutput", badCall{"no such job", "application/connect+json",
		envelope(0, []byte(`{"id":"1"}`)), 0, rpcerr.UnknownJob, "1"})
	checkBad(t, node.url+"/fairlane.v1.QueueService/WatchQueue", badCall{"no such queue", "application/connect+json",
		envelope(0, []byte(`{"name":"q"}`)), 0, rpcerr.UnknownQueue, "q"})
	// The reads of the last two asked the leader by an empty entry; nothing else may have moved.
	if after := node.fingerprint(t); after.index > before.index+2 {
		t.Errorf("bad input moved the machine from %d to %d", before.index, after.index)
	}
}

// TestBadOutput: what only AppendOutput can have.
func TestBadOutput(t *testing.T) {
	t.Parallel()
	node := startNode(t)
	before := node.fingerprint(t)
	many := &v1.AppendOutputRequest{Session: 1}
	for range fsm.MaxAppendParts + 1 {
		many.Parts = append(many.Parts, &v1.OutputPart{Fence: 1})
	}
	_, err := node.workers().AppendOutput(t.Context(), many)
	wantReason(t, err, rpcerr.InvalidArgument)
	half := &v1.OutputPart{Fence: 1, Data: make([]byte, fsm.MaxAppendBytes/2+1)}
	_, err = node.workers().AppendOutput(t.Context(), &v1.AppendOutputRequest{Session: 1, Parts: []*v1.OutputPart{half, half}})
	wantReason(t, err, rpcerr.TooLarge)
	_, err = node.workers().AppendOutput(t.Context(), &v1.AppendOutputRequest{Session: 1, Parts: []*v1.OutputPart{{Fence: 1, Progress: &v1.Progress{AtMs: 1}}}})
	wantReason(t, err, rpcerr.InvalidArgument)
	node.checkUnchanged(t, before)
}

// TestSlowReader: a connection whose reader does not read is ended, over HTTP/1.1 and HTTP/2.
func TestSlowReader(t *testing.T) {
	t.Parallel()
	ended := make(chan error, 1)
	handler := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		out := gate.NewStreamWriter(w, 50*time.Millisecond)
		for {
			if _, err := out.Write(make([]byte, 64<<10)); err != nil {
				ended <- err
				return
			}
			out.Flush()
		}
	})
	node := serve(t, handler)
	for name, client := range map[string]*http.Client{"HTTP/1.1": http.DefaultClient, "HTTP/2": h2c(t)} {
		response, err := client.Get(node)
		if err != nil {
			t.Fatal(err)
		}
		select {
		case err := <-ended:
			t.Logf("%s: %v", name, err)
		case <-time.After(20 * time.Second):
			t.Errorf("%s: the handler still writes", name)
		}
		response.Body.Close()
	}
}

func serve(t *testing.T, handler http.Handler) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := NewServer(handler)
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = server.Serve(listener)
	}()
	t.Cleanup(func() {
		server.Close()
		<-done
	})
	return "http://" + listener.Addr().String()
}

// TestBadWork: what ends a worker's stream. What came before it is answered, and nothing of the message is done.
func TestBadWork(t *testing.T) {
	t.Parallel()
	node := startNode(t)
	session := node.worker(t, "w", 5000)
	claims := func(from, to uint64) []*v1.WorkCall {
		var out []*v1.WorkCall
		for id := from; id <= to; id++ {
			out = append(out, &v1.WorkCall{Id: id, Call: &v1.WorkCall_Claim{Claim: &v1.ClaimRequest{WaitMs: 1}}})
		}
		return out
	}
	large := &v1.WorkCall{Id: 1, Call: &v1.WorkCall_Finish{Finish: &v1.FinishRequest{
		Fence: 1, Outcome: &v1.FinishRequest_Success{Success: &v1.Success{Result: make([]byte, gate.MaxMessageBytes)}},
	}}}
	for name, c := range map[string]struct {
		messages []*v1.WorkRequest
		reason   rpcerr.Reason
		says     string
	}{
		"no session":              {[]*v1.WorkRequest{{}}, rpcerr.InvalidArgument, "session"},
		"another session":         {[]*v1.WorkRequest{{Session: session}, {}, {Session: session + 1}}, rpcerr.InvalidArgument, "session"},
		"too many calls":          {[]*v1.WorkRequest{{Session: session, Calls: claims(1, maxWorkCalls+1)}}, rpcerr.InvalidArgument, "2048"},
		"too many unanswered":     {[]*v1.WorkRequest{{Session: session, Calls: claims(1, 2048)}, {Calls: claims(2049, 4096)}, {Calls: claims(5000, 5000)}}, rpcerr.TooManyOpen, ""},
		"too many to settle":      {[]*v1.WorkRequest{{Session: session, Settle: make([]uint64, maxWorkSettles+1)}}, rpcerr.InvalidArgument, "settle"},
		"a call without id":       {[]*v1.WorkRequest{{Session: session, Calls: claims(0, 3)}}, rpcerr.InvalidArgument, "calls[0].id"},
		"an id twice":             {[]*v1.WorkRequest{{Session: session, Calls: append(claims(1, 3), claims(2, 2)...)}}, rpcerr.InvalidArgument, "calls[3].id"},
		"an id that is in use":    {[]*v1.WorkRequest{{Session: session, Calls: claims(1, 3)}, {Calls: claims(3, 3)}}, rpcerr.InvalidArgument, "calls[0].id"},
		"a message too large":     {[]*v1.WorkRequest{{Session: session}, {Calls: []*v1.WorkCall{large}}}, rpcerr.TooLarge, "the message"},
		"one as the first":        {[]*v1.WorkRequest{{Session: session, Calls: []*v1.WorkCall{large}}}, rpcerr.TooLarge, "the message"},
		"an id in use and a loss": {[]*v1.WorkRequest{{Session: session, Calls: claims(1, 1)}, {Calls: claims(1, 1)}}, rpcerr.InvalidArgument, "1"},
	} {
		t.Run(name, func(t *testing.T) {
			s := openWithout(t, node.url)
			for _, message := range c.messages {
				if err := s.Send(message); err != nil {
					break // the end shows why
				}
			}
			err := s.end()
			wantReason(t, err, c.reason)
			if !strings.Contains(err.Error(), c.says) {
				t.Errorf("the error does not name %q: %v", c.says, err)
			}
		})
	}
	waitUntil(t, t.Context(), "no claim is parked any longer", func() bool { return node.Status().Parked == 0 })
	t.Run("a refused message is not done", func(t *testing.T) {
		s := openWithout(t, node.url)
		before := node.fingerprint(t).index
		if err := s.Send(&v1.WorkRequest{Session: session, Calls: []*v1.WorkCall{finishCall(1, 7), finishCall(1, 8)}}); err != nil {
			t.Fatal(err)
		}
		wantReason(t, s.end(), rpcerr.InvalidArgument)
		var moved bool
		if _, err := node.ReadBarrier(t.Context()); err != nil {
			t.Fatal(err)
		}
		moved = node.fingerprint(t).index > before+2 // the barrier, and a tick
		if moved {
			t.Error("the machine moved")
		}
	})
}

// openWithout opens a stream whose first message the test sends.
func openWithout(t *testing.T, url string) *testStream {
	t.Helper()
	s := dialStream(t, h2c(t), url)
	var err error
	if s.first, err = s.Receive(); err != nil {
		t.Fatal(err)
	}
	return s
}

// TestBadWorkEnvelopes: what can be wrong around the messages, and that HTTP/1.1 cannot carry them.
func TestBadWorkEnvelopes(t *testing.T) {
	t.Parallel()
	node := startNode(t)
	url := node.url + "/fairlane.v1.WorkerService/Work"
	good := envelope(0, []byte(`{"session":"1"}`))
	for _, c := range []badCall{
		{"half an envelope", "application/connect+json", good[:3], 0, rpcerr.Malformed, ""},
		{"half a message", "application/connect+json", good[:9], 0, rpcerr.Malformed, ""},
		{"a compressed message", "application/connect+json", envelope(1, []byte(`{"session":"1"}`)), 0, rpcerr.Malformed, ""},
		{"a second that cannot be read", "application/connect+json", append(bytes.Clone(good), envelope(0, []byte(`{]`))...), 0, rpcerr.Malformed, ""},
		{"an unknown field", "application/connect+json", envelope(0, []byte(`{"session":"1","sesion":"2"}`)), 0, rpcerr.InvalidArgument, "sesion"},
		{"a message said to have 4 GB", "application/connect+json", []byte{0, 0xff, 0xff, 0xff, 0xff, 'x'}, 0, rpcerr.TooLarge, "the message"},
	} {
		checkBad(t, url, c)
	}
	// A body that never ends, as a client that takes HTTP/1.1 for good sends it.
	body, more := io.Pipe()
	defer more.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, body)
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Content-Type", "application/connect+proto")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	if reason, message := wireError(t, endOfStream(t, answer)); reason != rpcerr.Malformed || !strings.Contains(message, "HTTP/2") {
		t.Errorf("over HTTP/1.1: %q", answer)
	}
}

// TestMessageThatDoesNotCome: a stream may be silent for long, but not in the midst of a message.
func TestMessageThatDoesNotCome(t *testing.T) { synctest.Test(t, messageThatDoesNotCome) }

func messageThatDoesNotCome(t *testing.T) {
	const path = "/fairlane.v1.WorkerService/Work"
	got := make(chan *v1.WorkRequest, 9)
	handler := connect.NewBidiStreamHandler(path, func(_ context.Context, s *connect.BidiStream[v1.WorkRequest, v1.WorkResponse]) error {
		for {
			message, err := s.Receive()
			if err != nil {
				return err
			}
			got <- message
		}
	}, connect.WithInterceptors(checks{}))
	_, h2 := servePipes(t, shortGate(handler))
	body, send := io.Pipe()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, pipeURL+path, body)
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Content-Type", "application/connect+json")
	ended := make(chan []byte, 1)
	go func() {
		defer close(ended)
		response, err := h2.Do(request)
		if err != nil {
			t.Error(err)
			return
		}
		defer response.Body.Close()
		answer, _ := io.ReadAll(response.Body)
		ended <- answer
	}()
	message := envelope(0, []byte(`{"session":"7"}`))
	write := func(p []byte) {
		if _, err := send.Write(p); err != nil {
			t.Error(err)
		}
	}
	write(append(bytes.Clone(message), message[:7]...)) // one, and the beginning of the next
	write(message[7:])
	for range 2 {
		if m := <-got; m.GetSession() != 7 {
			t.Errorf("got %v", m)
		}
	}
	select {
	case <-ended:
		t.Fatal("a silent stream was ended")
	case <-time.After(300 * time.Millisecond): // three times what a message may take
	}
	write(message[:9])
	if reason, _ := wireError(t, endOfStream(t, <-ended)); reason != rpcerr.TimedOut {
		t.Errorf("got %s", reason)
	}
	send.Close()
}

// TestSlowWorker: a stream whose worker does not read is ended, and loses nothing: the same numbers get their answers in another one.
func TestSlowWorker(t *testing.T) {
	t.Parallel()
	const jobs = 64
	node := startNode(t, func(_ *cluster.Config, c *Config) { c.WriteTime = 2 * time.Second })
	session := node.worker(t, "w", jobs)
	request := &v1.EnqueueManyRequest{}
	for range jobs { // more together than the windows of HTTP/2 hold
		request.Jobs = append(request.Jobs, &v1.NewJob{Kind: "k", Payload: &v1.NewJob_Data{Data: make([]byte, 1<<20/8)}})
		if len(request.Jobs) == 8 {
			if _, err := node.jobs().EnqueueMany(t.Context(), request); err != nil {
				t.Fatal(err)
			}
			request.Jobs = nil
		}
	}
	slow := openStream(t, h2c(t), node.url, session)
	var calls []*v1.WorkCall
	for id := uint64(1); id <= jobs; id++ {
		calls = append(calls, claimCall(id, 1))
	}
	slow.send(1, calls...)
	limit, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	waitUntil(t, limit, "the stream is ended", func() bool { return scrape(t, node)["fairlane_work_streams"] == "0" })
	again := openStream(t, h2c(t), node.url, session)
	again.send(1, calls...)
	seen := make(map[uint64]bool)
	for id := uint64(1); id <= jobs; id++ {
		seen[again.answer(id).GetClaim().GetClaim().GetJob().GetId()] = true
	}
	if len(seen) != jobs || seen[0] {
		t.Errorf("%d claims have %d jobs", jobs, len(seen))
	}
}
