package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

func TestGatewayPassesBytesThrough(t *testing.T) {
	w := newModelWorld(t, 1)
	w.serve(1, "m")
	const usageEvent = "data: {\"choices\":[],\"usage\":{\"total_tokens\":42}}\n\n"
	const withUsage = `{"model":"m","stream":true,"stream_options":{"include_usage":true}}`
	for _, c := range []struct{ path, request, answer string }{
		{chatPath, "{\"z\": 12345678901234567890,\n \"model\": \"m\", \"a\": \"<é>\"}", `{"choices":[{"message":{"tool_calls":[{"id":"1"}]}},{}], "new":1.0,"usage":{"total_tokens":42}}`},
		{"/v1/embeddings", plainChat, `{"data":[` + strings.Repeat("0.5,", 800_000) + `1],"usage":{"prompt_tokens":42}}`},
		{"/v1/responses", plainChat, `{"id":"r","error":null,"usage":{"input_tokens":40,"output_tokens":2}}`},
		{"/v1/responses", streamedChat, "event: response.completed\ndata: {\"type\":\"response.completed\",\ndata: \"response\":{\"usage\":{\"total_tokens\":42}}}\n\n"},
		{"/v1/completions", withUsage, strings.ReplaceAll(tokenEvent+": ping\n\n"+usageEvent+doneEvent, "\n", "\r\n")},
	} {
		r := w.ask(c.path, c.request)
		call := w.next()
		w.equal("the request", call.request.URL.Path+call.body, c.path+c.request)
		w.equal("the server's key", call.request.Header["Authorization"], []string{"Bearer " + serverSecret})
		call.respond(200, c.answer)
		w.equal("the answer", r.text(), c.answer)
		w.equal("is JSON", r.response().Header.Get("Content-Type") == "application/json", c.answer[0] == '{')
		w.equal("the cost", r.job().GetTotalCost(), 42)
	}

	// The usage counts although the client neither asks for it nor gets it.
	r := w.ask(chatPath, streamedChat)
	call := w.next().send(tokenEvent)
	w.equal("asks for the usage", strings.Contains(call.body, `"include_usage":true`), true)
	r.read(tokenEvent)
	for _, empty := range []string{"null", `{"prompt_tokens":0,"total_tokens":0}`} {
		call.send(strings.Replace(tokenEvent, "]", `],"usage":`+empty, 1))
		r.read(tokenEvent)
	}
	call.send(usageEvent + doneEvent).end()
	r.read(doneEvent)
	r.hangUp()
	w.equal("the job", []any{r.job().GetState(), r.job().GetTotalCost()}, []any{fairlane.StateSucceeded, 42})

	const invalid = `{"error":{"code":400,"message":"too long","n_ctx":512}}`
	for status, answer := range map[int]string{400: invalid, 200: ": ping\n\ndata: " + invalid + "\n\n"} {
		r = w.ask(chatPath, streamedChat)
		w.next().respond(status, answer)
		w.equal("the error", []any{r.response().StatusCode, r.text(), r.job().GetAttempt()}, []any{400, invalid, 1})
	}
	r = w.ask(chatPath, plainChat)
	for range 3 {
		w.next().respond(500, "<html>broken")
	}
	r.fails(500, "<html>broken")
	w.equal("X-Should-Retry", r.response().Header.Get("X-Should-Retry"), "false")
}

func TestGatewayRoutesByModel(t *testing.T) {
	w := newModelWorld(t, 1)
	w.ask(chatPath, plainChat).fails(503, "fairlane work --lanes llm:4 --http")
	long := strings.Repeat("/模型", 20)
	names := [][]string{{"org/Model, v1:Q4 <é>?", long + "a" + long}, {"llama:latest", long + "b" + long}}
	mocks := []*modelMock{w.serve(1, names[0]...), w.serve(1, names[1]...)}
	w.start(w.workerKey, "work", "--kind", "email", "--", "echo", "sent")
	for i, served := range [][]string{names[0], append(names[1], "llama")} {
		for _, name := range served {
			body := fmt.Sprintf(`{"model":%q}`, name)
			r := w.ask(chatPath, body)
			call := w.next()
			w.equal("the server and body", call.mock.URL+call.body, mocks[i].URL+body)
			call.respond(200, "{}")
			w.equal("the answer", r.text(), "{}")
			w.equal("the model's status", w.ask("/v1/models/"+url.PathEscape(name), "").response().StatusCode, 200)
		}
	}
	w.until("the other worker registers", func() bool { return w.ask("/v1/models/email", "").response().StatusCode == 200 })
	w.equal("listed models", strings.Count(w.ask("/v1/models", "").text(), `"id"`), 5)
	w.ask(chatPath, `{"model":"email"}`).fails(502, "did not return a model's response")
	w.ask(chatPath, plainChat).fails(404, `No worker serves the model "m"`)

	w.cli("queue", "set", "llm", "--cold-start", "1s")
	r := w.ask(chatPath, plainChat)
	r.fails(404, "No worker serves")
	w.equal("after the cold start", r.job().GetState(), fairlane.StateCancelled)

	// A server gets a new model during a cold start, while it is answering.
	w.cli("queue", "set", "llm", "--cold-start", "1h")
	running := w.ask(chatPath, `{"model":"llama"}`)
	call := w.next()
	mocks[1].models.Store(&[]string{"m"})
	r = w.ask(chatPath, plainChat)
	w.awaitPending(1)
	call.respond(200, `{"old":1}`)
	w.next().respond(200, `{"new":1}`)
	w.equal("the answers", running.text()+r.text(), `{"old":1}{"new":1}`)
}

func TestGatewayAppliesTheCallersKey(t *testing.T) {
	w := newModelWorld(t, 1)
	w.serve(1, "m", "costly")
	w.ask("/v1/files", "{}").fails(404, "not supported")
	w.ask(chatPath, "{").fails(400, "JSON")
	w.ask(chatPath, "{}").fails(400, `no "model"`)
	w.ask(chatPath, strings.Repeat(" ", 5<<20)+plainChat).fails(413, "Shorten")
	userOf := func(body string) string {
		r := w.ask(chatPath, body)
		w.next().respond(200, "{}")
		return r.job().GetUser()
	}
	const asBen = `{"model":"m","user":"ben"}`
	w.equal("the user of the largest request", userOf(asBen+strings.Repeat(" ", 1<<20-64-len(asBen))), "ben")
	w.key = w.putKey(&fairlanev1.Key{Name: "pair", Users: []string{"ana", "cleo"}})
	w.ask(chatPath, asBen).fails(403, "ben")
	w.key = w.putKey(&fairlanev1.Key{Name: "elsewhere", Queues: []string{"other"}})
	w.ask(chatPath, plainChat).fails(403, "llm")
	w.key = w.workerKey
	w.ask(chatPath, plainChat).fails(403, "role")

	w.key = w.putKey(&fairlanev1.Key{Name: "ana", Kinds: []string{"m"}, Quota: &fairlanev1.KeyQuota{MaxJobs: 1}})
	w.equal("the user of a key that has one", userOf(asBen), "ana")
	w.equal("lists a forbidden model", strings.Contains(w.ask("/v1/models", "").text(), "costly"), false)
	w.ask(chatPath, `{"model":"costly"}`).fails(403, "costly")
	w.ask(chatPath, `{"model":"costly","model":"m"}`).fails(400, "only once")
	w.ask(chatPath, `{"model":"m","Model":"costly"}`).fails(400, "only once")
	r := w.ask(chatPath, streamedChat)
	w.next().send(tokenEvent)
	r.read(tokenEvent)
	w.ask(chatPath, plainChat).fails(429, "quota")
	w.must(w.cluster.RevokeKey(w.ctx, "ana"))
	r.fails(200, "key")

	revoked := w.key
	for _, auth := range []fairlanev1.Auth{fairlanev1.Auth_AUTH_ON, fairlanev1.Auth_AUTH_OFF} {
		w.must(w.cluster.SetAuth(w.ctx, auth))
		for _, w.key = range []string{revoked, "", "sk-none", harness.NewSecret()} {
			w.ask(chatPath, plainChat).fails(401, "key")
			w.ask("/v1/models", "").fails(401, "key")
		}
	}
}

func TestGatewayLetsChatPassABacklog(t *testing.T) {
	w := newModelWorld(t, 1)
	w.serve(1, "m")
	for range 20 {
		w.enqueue(plainChat, fairlane.AsUser("ana"))
	}
	call := w.next()
	w.ask(chatPath, `{"model":"m","user":"ana"}`)
	w.ask(chatPath, `{"model":"m","user":"ben"}`)
	w.awaitPending(21)
	for _, user := range []string{"ben", "ana"} {
		call.respond(200, "{}")
		call = w.next()
		w.equal("the next request", call.body, `{"model":"m","user":"`+user+`"}`)
	}
}

func TestGatewayServesTLS(t *testing.T) {
	dir := t.TempDir()
	if err := harness.InitCerts(dir, 1); err != nil {
		t.Fatal(err)
	}
	w := newModelWorld(t, 1, "--listen-cert", filepath.Join(dir, "node0.pem"), "--listen-key", filepath.Join(dir, "node0.key"))
	authority, err := os.ReadFile(filepath.Join(dir, "ca.pem"))
	w.must(err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority)
	w.http.Transport.(*http.Transport).TLSClientConfig = &tls.Config{RootCAs: roots}
	w.equal("the scheme", w.url[:5], "https")
	w.equal("the models", w.ask("/v1/models", "").text(), `{"data":[],"object":"list"}`)
	w.key = ""
	w.until("the gateway is ready", func() bool { return w.ask("/readyz", "").response().StatusCode == 200 })
	w.cluster.Nodes[0].Kill()
	w.ask("/readyz", "").fails(503, "cannot reach")
	w.equal("liveness", w.ask("/healthz", "").response().StatusCode, 200)
}
