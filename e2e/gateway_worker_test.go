package e2e

import (
	"os"
	"strings"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
)

func TestHTTPWorkerWaitsForItsServer(t *testing.T) {
	w := newModelWorld(t, 1)
	mock := w.serve(2)
	for outages := 1; outages <= 2; outages++ { // before and after the first registration
		mock.models.Store(nil)
		w.until("the worker notices", func() bool { return strings.Count(mock.worker.log(), "not ready") == outages })
		time.Sleep(time.Second) // for it to withdraw its claims
		id := w.enqueue(`{"prompt":"hi"}`, fairlane.MaxAttempts(1))
		time.Sleep(time.Second) // for a wrong claim to happen
		w.equal("requests while loading", len(w.calls), 0)
		mock.models.Store(&[]string{"m"})
		call := w.next()
		w.equal("the request", call.request.URL.Path+call.body, `/v1/completions{"model":"m","prompt":"hi"}`)
		call.respond(200, `{"text":"hello"}`)
		w.equal("the result", string(w.job(id).GetResult()), `{"text":"hello"}`)
		if claims := w.job(id).GetAttempt(); claims > 3 { // each slot's claim may have been on its way
			t.Errorf("the job was claimed %d times", claims)
		}
	}

	id := w.enqueue(streamedChat, fairlane.MaxAttempts(1))
	call := w.next().send(tokenEvent)
	mock.models.Store(nil)
	call.end()
	w.awaitPending(1)
	mock.models.Store(&[]string{"m"})
	w.next().respond(503, "loading")
	w.next().respond(401, "wrong key "+serverSecret)
	w.next().respond(200, tokenEvent+doneEvent)
	w.equal("the result after three faults of the server", string(w.job(id).GetResult()), tokenEvent+doneEvent)
}

func TestHTTPWorkerFollowsRateLimits(t *testing.T) {
	w := newModelWorld(t, 1)
	w.serve(1, "m")
	id := w.enqueue(plainChat, fairlane.MaxAttempts(1))
	w.next().respond(429, "")
	w.next().respond(200, "{}")
	w.equal("without a limit", w.job(id).GetState(), fairlane.StateSucceeded)

	w.cli("limit", "set", "budget", "--per", "user", "--max-running", "9")
	w.cli("limit", "set", "provider", "--max-running", "9")
	w.cli("queue", "set", "llm", "--limit", "budget", "--limit", "provider")
	r := w.ask(chatPath, plainChat)
	call := w.next()
	call.Header().Set("Retry-After", "600")
	call.respond(429, "")
	w.awaitPending(1)
	other := w.enqueue(plainChat, fairlane.AsUser("ben"))
	w.equal("another user waits", strings.Contains(w.cli("job", "why", other, "-o", "json"), "LIMIT_PAUSED"), true)
	w.cli("limit", "resume", "provider")
	w.next().respond(200, "{}")
	w.next().respond(200, "{}")
	w.equal("the answer", r.text(), "{}")
}

func TestHTTPWorkerConfinesJobs(t *testing.T) {
	w := newModelWorld(t, 1)
	mock := w.serve(1, "m", "other")
	fails := func(id, words string) {
		t.Helper()
		if job := w.job(id); job.GetAttempt() != 1 || !strings.Contains(job.GetError(), words) || len(w.calls) > 0 {
			t.Fatalf("want one attempt that fails with %q, and no further request: %v", words, job)
		}
	}
	for _, path := range []string{mock.URL + chatPath, "/slots", "/v1/../slots", chatPath + "/../../../slots", chatPath + "?x=1", "/v1/load_lora_adapter"} {
		fails(w.enqueue(`{"url":"`+path+`","body":{}}`), "is not one of")
	}
	fails(w.enqueue(`{"url":"/v1/responses","method":"DELETE","body":{}}`), "POST")
	fails(w.enqueue(`{"url":"/v1/responses"}`), "the body is not")
	fails(w.enqueue(`{"input":"text"}`), "/v1/embeddings")
	fails(w.enqueue(`{"model":"other","messages":[]}`), "use the model as the kind")

	id := w.enqueue(`{"custom_id":"1","method":"POST","url":"/v1/responses","headers":{"Authorization":"mine","X-A":"1"},"body":{}}`)
	call := w.next()
	w.equal("the headers", call.request.Header.Get("Authorization")+call.request.Header.Get("X-A"), "Bearer "+serverSecret)
	call.respond(403, "not for "+serverSecret)
	fails(id, "HTTP 403: not for [key]")

	id = w.enqueue(plainChat, fairlane.MaxAttempts(1))
	call = w.next()
	call.Header().Set("Location", mock.URL+"/elsewhere")
	call.respond(307, "")
	fails(id, "redirects are not followed")
}

func TestHTTPWorkerReleasesJobsAfterASecondSignal(t *testing.T) {
	w := newModelWorld(t, 1)
	w.workerFlags = []string{"--grace", "1h"}
	worker := w.serve(1, "m").worker
	id := w.enqueue(plainChat, fairlane.MaxAttempts(1), fairlane.Lease(time.Hour, time.Minute))
	call := w.next()
	w.until("the worker closes its request", func() bool {
		_ = worker.Process.Signal(os.Interrupt) // it may have exited
		return call.request.Context().Err() != nil
	})
	call.end()
	w.awaitPending(1)
	w.workerFlags = nil
	w.serve(1, "m")
	w.next().respond(200, "{}")
	w.equal("the job", w.job(id).GetState(), fairlane.StateSucceeded)
}
