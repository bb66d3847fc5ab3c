package rpc

import (
	"encoding/base64"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// readOutput puts the events of a job's output together, as a page does, until the job has ended.
func readOutput(t *testing.T, events *sseReader) (text, state, last string) {
	t.Helper()
	for {
		event := events.event()
		var data struct {
			Text, State string
			Data        []byte
		}
		if err := json.Unmarshal([]byte(event["data"]), &data); err != nil {
			t.Fatal(event, err)
		}
		switch event["event"] {
		case "attempt":
			text = ""
		case "output":
			if data.Data == nil {
				data.Data = []byte(data.Text)
			}
			text += string(data.Data)
		case "done":
			return text, data.State, event["id"]
		}
	}
}

// TestOutputAsEvents of two attempts, read through a follower: letters come whole, other bytes as they are, and a reader goes on at another node.
func TestOutputAsEvents(t *testing.T) {
	t.Parallel()
	nodes := startThree(t)
	r := claimOne(t, nodes[0], "w")
	path := "/v1/jobs/" + number(r.job) + "/output"
	reader := openSSE(t, nodes[1].url+path, "")
	if first := reader.event(); first["event"] != "attempt" || first["data"] != `{"attempt":1}` {
		t.Errorf("the beginning: %v", first)
	}
	r.append(t, nodes[0], 0, "gr\xc3", nil)
	if piece := reader.event(); piece["data"] != `{"text":"gr"}` || piece["id"] != "1.2" {
		t.Errorf("a letter was cut: %v", piece)
	}
	r.append(t, nodes[0], 3, "\xbc\u00df\r\n\n: x\n", &v1.Progress{Fraction: 0.5, Message: "half"})
	piece := reader.event()
	if piece["data"] != `{"text":"\u00fc\u00df\r\n\n: x\n"}` && piece["data"] != "{\"text\":\"\u00fc\u00df\\r\\n\\n: x\\n\"}" {
		t.Errorf("lines: %v", piece)
	}
	if progress := reader.event(); progress["event"] != "progress" || !strings.Contains(progress["data"], `"fraction":0.5`) {
		t.Errorf("progress: %v", progress)
	}
	resumed := openSSE(t, nodes[2].url+path, piece["id"])
	r.append(t, nodes[0], 13, "\xff\xfe", nil)
	for _, reader := range []*sseReader{reader, resumed} {
		next := reader.event()
		for next["event"] == "progress" {
			next = reader.event()
		}
		if next["data"] != "{\"text\":\"\ufffd\",\"data\":\""+base64.StdEncoding.EncodeToString([]byte("\xff\xfe"))+`"}` {
			t.Errorf("bytes that are no text: %v", next)
		}
	}
	zero := int64(0)
	r.end(t, nodes[0], &v1.FinishRequest{Outcome: &v1.FinishRequest_Failure{Failure: &v1.Failure{Error: "e", RetryAfterMs: &zero}}})
	second := claimNext(t, nodes[0], r.session)
	long := strings.Repeat("\u20ac", 50_000) // more than one message, which cut letters
	second.append(t, nodes[0], 0, long+"\xe2\x82", nil)
	second.end(t, nodes[0], succeed())
	for _, reader := range []*sseReader{reader, resumed, openSSE(t, nodes[1].url+path, "")} {
		if text, state, last := readOutput(t, reader); text != long+"\xe2\x82" || state != "JOB_STATE_SUCCEEDED" || last != doneID {
			t.Errorf("%d bytes, %s, %s", len(text), state, last)
		}
	}
	for _, path := range []string{path, "/v1/jobs/" + number(r.job)} {
		request, _ := http.NewRequestWithContext(limited(t), http.MethodGet, nodes[2].url+path, nil)
		request.Header.Set("Accept", "text/event-stream")
		request.Header.Set("Last-Event-ID", doneID)
		again, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		again.Body.Close()
		if again.StatusCode != http.StatusNoContent { // a browser would ask for ever
			t.Errorf("%s after the end: %d", path, again.StatusCode)
		}
	}
}

// TestRawOutput: without events a reader gets the bytes themselves, and a broken connection when they are void.
func TestRawOutput(t *testing.T) {
	t.Parallel()
	node := startNode(t)
	r := claimOne(t, node, "w")
	path := "/v1/jobs/" + number(r.job) + "/output"
	r.append(t, node, 0, "wrong\xff", nil)
	if status, text := node.fetch(t, http.MethodGet, path+"?follow=false", nil); status != 200 || string(text) != "wrong\xff" {
		t.Errorf("now: %d %q", status, text)
	}
	request, _ := http.NewRequestWithContext(limited(t), http.MethodGet, node.url+path, nil)
	open, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer open.Body.Close()
	if h := open.Header; h.Get("Content-Type") != "text/plain; charset=utf-8" || h.Get("X-Content-Type-Options") != "nosniff" {
		t.Errorf("headers %v", h)
	}
	if _, err := io.ReadFull(open.Body, make([]byte, 6)); err != nil {
		t.Fatal(err)
	}
	zero := int64(0)
	r.end(t, node, &v1.FinishRequest{Outcome: &v1.FinishRequest_Failure{Failure: &v1.Failure{Error: "e", RetryAfterMs: &zero}}})
	second := claimNext(t, node, r.session)
	if rest, err := io.ReadAll(open.Body); err == nil || len(rest) > 0 {
		t.Errorf("another attempt has begun, and the reader got %q and %v", rest, err)
	}
	second.append(t, node, 0, "right", nil)
	second.end(t, node, succeed())
	if status, text := node.fetch(t, http.MethodGet, path, nil); status != 200 || string(text) != "right" {
		t.Errorf("in the end: %d %q", status, text)
	}
}

// TestJobAsEvents: each change of a job through any node, and the job in JSON for who asks for no events.
func TestJobAsEvents(t *testing.T) {
	t.Parallel()
	nodes := startThree(t)
	r := claimOne(t, nodes[0], "w")
	path := "/v1/jobs/" + number(r.job)
	reader := openSSE(t, nodes[1].url+path, "")
	running := reader.event()
	if running["event"] != "job" || !strings.Contains(running["data"], `"state":"JOB_STATE_RUNNING"`) || running["id"] == "" {
		t.Errorf("now: %v", running)
	}
	resumed := openSSE(t, nodes[2].url+path, running["id"]) // which has nothing new to say
	r.end(t, nodes[0], &v1.FinishRequest{Outcome: &v1.FinishRequest_Success{Success: &v1.Success{Result: []byte("42")}}})
	for _, reader := range []*sseReader{reader, resumed} {
		done := reader.event()
		var job struct{ ID, State, Result string }
		if err := json.Unmarshal([]byte(done["data"]), &job); err != nil || done["event"] != "done" || done["id"] != doneID ||
			job.State != "JOB_STATE_SUCCEEDED" || job.Result != "NDI=" {
			t.Errorf("the end: %v %v", done, err)
		}
		if rest, err := io.ReadAll(reader.text); err != nil || len(rest) > 0 {
			t.Errorf("after the end: %q %v", rest, err)
		}
	}
	for _, node := range nodes {
		var job struct{ ID, State string }
		status, text := node.fetch(t, http.MethodGet, path, nil)
		if err := json.Unmarshal(text, &job); err != nil || status != 200 || job.ID != number(r.job) || job.State != "JOB_STATE_SUCCEEDED" {
			t.Errorf("in JSON: %d %s", status, text)
		}
	}
}

// TestJobPathsBadInput: each refusal names what is wrong.
func TestJobPathsBadInput(t *testing.T) {
	t.Parallel()
	node := startNode(t)
	r := claimOne(t, node, "w")
	job := "/v1/jobs/" + number(r.job)
	for path, want := range map[string]struct {
		status int
		reason rpcerr.Reason
		field  string
	}{
		"/v1/jobs/0": {400, rpcerr.InvalidArgument, "id"}, "/v1/jobs/x/output": {400, rpcerr.InvalidArgument, "id"},
		"/v1/jobs/99": {404, rpcerr.UnknownJob, "99"}, "/v1/jobs/99/output": {404, rpcerr.UnknownJob, "99"},
		job + "/output?after=2": {400, rpcerr.InvalidArgument, "after"}, job + "/output?after=0.1": {400, rpcerr.InvalidArgument, "after"},
		job + "/output?after=-1.1": {400, rpcerr.InvalidArgument, "after"}, job + "/output?after=1.-1": {400, rpcerr.InvalidArgument, "after"},
		job + "/output?follow=maybe": {400, rpcerr.InvalidArgument, "follow"}, job + "/output?from=1": {400, rpcerr.InvalidArgument, "from"},
		job + "?follow=false": {400, rpcerr.InvalidArgument, "follow"}, job + "/nothing": {501, rpcerr.UnknownMethod, "nothing"},
		job + "/": {501, rpcerr.UnknownMethod, "GET"}, "/v1/jobs": {501, rpcerr.UnknownMethod, "GET"},
	} {
		if status, reason, message := node.get(t, path); status != want.status || reason != want.reason || !strings.Contains(message, want.field) {
			t.Errorf("%s: %d %s %s", path, status, reason, message)
		}
	}
}

func TestOutputOfTheCurrentJob(t *testing.T) {
	t.Parallel()
	nodes := startThree(t)
	first := claimOne(t, nodes[0], "w")
	url := nodes[1].url + "/v1/jobs/" + number(first.job) + "/output?current=true"
	first.append(t, nodes[0], 0, "first", nil)
	reader := openSSE(t, url, "")
	reader.event()
	position := reader.event()["id"]
	first.end(t, nodes[0], &v1.FinishRequest{Outcome: &v1.FinishRequest_Failure{Failure: &v1.Failure{Error: "e", Discard: true}}})
	if _, err := nodes[0].jobs().Retry(t.Context(), &v1.RetryRequest{Id: first.job}); err != nil {
		t.Fatal(err)
	}
	retry := claimNext(t, nodes[0], first.session)
	retry.append(t, nodes[0], 0, "the retry", nil)
	retry.end(t, nodes[0], succeed())
	for _, after := range []string{"", position} { // the position is in the output of the first job
		if text, state, _ := readOutput(t, openSSE(t, url, after)); text != "the retry" || state != "JOB_STATE_SUCCEEDED" {
			t.Errorf("after %q: %q, %s", after, text, state)
		}
	}
}
