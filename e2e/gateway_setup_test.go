package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const (
	chatPath     = "/v1/chat/completions"
	plainChat    = `{"model":"m","messages":[]}`
	streamedChat = `{"model":"m","messages":[],"stream":true}`
	tokenEvent   = "data: {\"choices\":[{\"delta\":{\"content\":\"世界\"}}]}\n\n"
	doneEvent    = "data: [DONE]\n\n"
	serverSecret = "sk-of-the-model-server"
)

// modelWorld is a cluster with a gateway. The test plays the model servers.
type modelWorld struct {
	t        *testing.T
	ctx      context.Context
	cluster  *harness.Cluster
	operator *fairlane.Client
	http     *http.Client
	gateway  *modelProcess
	url      string
	// key is sent with each request.
	key, workerKey string
	workerFlags    []string
	calls          chan *modelCall
}

func newModelWorld(t *testing.T, nodes int, flags ...string) *modelWorld {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	t.Cleanup(cancel)
	w := &modelWorld{t: t, ctx: ctx, cluster: harness.Start(t, harness.Options{Nodes: nodes}), calls: make(chan *modelCall, 1000),
		http: &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}}
	w.operator = connect(t, w.cluster, harness.RoleOperator)
	w.workerKey = w.putKey(&fairlanev1.Key{Name: "gpu", Roles: []fairlanev1.Role{fairlanev1.Role_ROLE_WORKER}, Queues: []string{"llm"}})
	w.key = w.putKey(&fairlanev1.Key{Name: "app", Users: []string{"*"}, Queues: []string{"llm"}})
	w.startGateway(flags...)
	return w
}

func (w *modelWorld) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *modelWorld) equal(what string, got, want any) {
	w.t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		w.t.Fatalf("%s: got %.600q, want %.600q", what, fmt.Sprint(got), fmt.Sprint(want))
	}
}

func (w *modelWorld) until(what string, done func() bool) {
	w.t.Helper()
	waitFor(w.t, time.Minute, what, func(context.Context) bool { return done() })
}

func (w *modelWorld) putKey(key *fairlanev1.Key) string {
	if key.Roles == nil {
		key.Roles = []fairlanev1.Role{fairlanev1.Role_ROLE_CLIENT}
	}
	secret, err := w.cluster.PutKey(w.ctx, key)
	w.must(err)
	return secret
}

func (w *modelWorld) cli(args ...string) string {
	w.t.Helper()
	p := w.start(harness.Secret(harness.RoleAdmin), args...)
	w.must(p.Wait())
	return p.log()
}

type modelProcess struct {
	*exec.Cmd
	path string
}

func (p *modelProcess) log() string {
	text, _ := os.ReadFile(p.path)
	return string(text)
}

func (w *modelWorld) start(key string, args ...string) *modelProcess {
	binary, err := harness.Binary()
	w.must(err)
	p := &modelProcess{exec.CommandContext(w.ctx, binary, args...), filepath.Join(w.t.TempDir(), "log")}
	log, err := os.Create(p.path)
	w.must(err)
	defer log.Close()
	p.Stdout, p.Stderr = log, log
	p.Env = append(os.Environ(), "FAIRLANE_API_KEY="+key, "FAIRLANE_HTTP_API_KEY="+serverSecret, "FAIRLANE_TIMEOUT=1m",
		"FAIRLANE_ENDPOINTS="+strings.Join(w.cluster.Addresses(), ","))
	harness.KillWithParent(p.Cmd)
	w.must(p.Start())
	w.t.Cleanup(func() {
		_ = p.Wait()
		if regexp.MustCompile("flk_|DATA RACE|panic|"+serverSecret).MatchString(p.log()) || w.t.Failed() {
			w.t.Errorf("the log of %v:\n%.4000s", args, p.log())
		}
	})
	return p
}

// startGateway puts an admin's key into the environment, which the gateway must not use.
func (w *modelWorld) startGateway(flags ...string) {
	w.gateway = w.start(harness.Secret(harness.RoleAdmin), append([]string{"gateway", "--listen", "127.0.0.1:0"}, flags...)...)
	w.until("the gateway listens", func() bool {
		w.url = regexp.MustCompile(`https?://\S+`).FindString(w.gateway.log())
		return w.url != ""
	})
}

// modelMock is a model server with its worker. It is loading while models is nil.
type modelMock struct {
	*httptest.Server
	models atomic.Pointer[[]string]
	worker *modelProcess
}

// modelCall is a request that has reached a model server.
type modelCall struct {
	http.ResponseWriter
	mock    *modelMock
	request *http.Request
	body    string
	end     func()
}

func (c *modelCall) send(text string) *modelCall {
	_, _ = io.WriteString(c, text)
	c.ResponseWriter.(http.Flusher).Flush()
	return c
}

func (c *modelCall) respond(status int, text string) {
	c.WriteHeader(status)
	c.send(text).end()
}

func (w *modelWorld) serve(slots int, models ...string) *modelMock {
	m := &modelMock{}
	m.Server = httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/v1/models" {
			body, _ := io.ReadAll(r.Body)
			open, end := context.WithCancel(w.ctx)
			defer end()
			w.calls <- &modelCall{out, m, r, string(body), end}
			<-open.Done()
		} else if names := m.models.Load(); names != nil {
			var list []any
			for _, name := range *names {
				list = append(list, map[string]string{"id": name})
			}
			_ = json.NewEncoder(out).Encode(map[string]any{"data": list})
		} else {
			out.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	w.t.Cleanup(m.Close)
	if models != nil {
		m.models.Store(&models)
	}
	workers := func() int { return strings.Count(w.cli("worker", "list"), "llm") }
	before := workers()
	m.worker = w.start(w.workerKey, append([]string{"work", "--lanes", fmt.Sprint("llm:", slots), "--http", m.URL}, w.workerFlags...)...)
	w.until("the worker registers", func() bool { return models == nil || workers() > before })
	return m
}

func (w *modelWorld) next() *modelCall {
	w.t.Helper()
	select {
	case call := <-w.calls:
		return call
	case <-time.After(time.Minute):
		w.t.Fatal("no request has reached a model server")
		return nil
	}
}

func (w *modelWorld) awaitClosed(call *modelCall) {
	w.t.Helper()
	w.until("the worker closes its request", func() bool { return call.request.Context().Err() != nil })
	call.end()
}

// modelRequest is a request to the gateway that runs in the background.
type modelRequest struct {
	w      *modelWorld
	hangUp func()
	do     func() (*http.Response, error)
}

// ask sends a GET request if the body is empty.
func (w *modelWorld) ask(path, body string) *modelRequest {
	ctx, cancel := context.WithCancel(w.ctx)
	request, err := http.NewRequestWithContext(ctx, map[bool]string{true: "GET", false: "POST"}[body == ""], w.url+path, strings.NewReader(body))
	w.must(err)
	request.Header.Set("Authorization", "Bearer "+w.key)
	r := &modelRequest{w, cancel, sync.OnceValues(func() (*http.Response, error) { return w.http.Do(request) })}
	go func() { _, _ = r.do() }()
	return r
}

func (r *modelRequest) response() *http.Response {
	r.w.t.Helper()
	response, err := r.do()
	r.w.must(err)
	return response
}

// text returns the rest of the body.
func (r *modelRequest) text() string {
	r.w.t.Helper()
	text, err := io.ReadAll(r.response().Body)
	r.w.must(err)
	return string(text)
}

func (r *modelRequest) read(want string) {
	r.w.t.Helper()
	got := make([]byte, len(want))
	_, err := io.ReadFull(r.response().Body, got)
	r.w.must(err)
	r.w.equal("the response so far", string(got), want)
}

// fails checks that the rest of the body is one error in OpenAI's form. Status 200 means an event.
func (r *modelRequest) fails(status int, words string) {
	r.w.t.Helper()
	text, isEvent := strings.CutPrefix(r.text(), "data: ")
	var form struct{ Error struct{ Message string } }
	err := json.Unmarshal([]byte(text), &form)
	if err != nil || r.response().StatusCode != status || isEvent != (status == http.StatusOK) || !strings.Contains(form.Error.Message, words) {
		r.w.t.Fatalf("got %s %.600s, want %d with %q", r.response().Status, text, status, words)
	}
	r.w.equal("has Retry-After", r.response().Header.Get("Retry-After") != "", status == 429 || status == 503)
}

// job waits for the end of the job that the response names.
func (r *modelRequest) job() *fairlane.JobInfo {
	r.w.t.Helper()
	return r.w.job(r.response().Header.Get("Fairlane-Job"))
}

func (w *modelWorld) job(id string) *fairlane.JobInfo {
	w.t.Helper()
	number, err := strconv.ParseUint(strings.TrimSpace(id), 10, 64)
	w.must(err)
	job, err := w.operator.Wait(w.ctx, fairlane.JobID(number))
	w.must(err)
	return job
}

func (w *modelWorld) enqueue(payload string, options ...fairlane.EnqueueOption) string {
	job, err := w.operator.Enqueue(w.ctx, "m", fairlane.Raw(payload), append(options, fairlane.To("llm"))...)
	w.must(err)
	return fmt.Sprint(job.ID)
}

func (w *modelWorld) awaitPending(n int64) {
	w.t.Helper()
	w.until(fmt.Sprint(n, " jobs are pending"), func() bool {
		queue, _ := w.operator.Queue(w.ctx, "llm")
		return queue.GetCounts().GetPending() == n
	})
}
