package e2e

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net/http"
	"path"
	"strings"
	"sync"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// goResume is one test of the Go SDK's resumable jobs. It has its own queue, user and API keys.
type goResume struct {
	*testing.T
	ctx     context.Context
	cluster *harness.Cluster
	queue   string
	// config applies to app and to each worker.
	config fairlane.Config
	app    *fairlane.Client
	wire   *resumeWire
	logs   printed

	workerSecret string
}

type resumingJob = fairlane.Job[any]

var resumingTask = fairlane.Define[any, any]("parent")

func newGoResume(t *testing.T, c *harness.Cluster) *goResume {
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	t.Cleanup(cancel)
	g := &goResume{T: t, ctx: ctx, cluster: c, queue: strings.ToLower(path.Base(t.Name())), wire: &resumeWire{calls: map[string]int{}}}
	g.app = g.connect(g.config, secretOf(ctx, t, c, &fairlanev1.Key{Name: g.queue, Roles: roles(asClient)}))
	return g
}

func (g *goResume) connect(config fairlane.Config, secret string) *fairlane.Client {
	config.Endpoints, config.APIKey = g.cluster.Addresses(), secret
	config.Logger = slog.New(slog.NewTextHandler(io.MultiWriter(&g.logs, g.Output()), &slog.HandlerOptions{Level: slog.LevelWarn}))
	client, err := fairlane.Open(config)
	g.must(err)
	g.Cleanup(func() { _ = client.Close() })
	return client
}

func (g *goResume) must(err error) {
	g.Helper()
	if err != nil {
		g.Fatal(err)
	}
}

// work runs a worker with one slot for resumingTask and for echo, until stop or the test's end.
func (g *goResume) work(handler func(context.Context, *resumingJob) (any, error), options ...fairlane.WorkerOption) (stop func()) {
	config := g.config
	config.HTTPClient = &http.Client{Transport: g.wire}
	if g.workerSecret == "" {
		key := &fairlanev1.Key{Name: g.queue + "-worker", Roles: roles(asWorker, asClient), Users: []string{g.queue}, Queues: []string{g.queue}}
		g.workerSecret = secretOf(g.ctx, g.T, g.cluster, key)
	}
	w := fairlane.NewWorker(g.connect(config, g.workerSecret),
		append([]fairlane.WorkerOption{fairlane.Lanes(g.queue + ":1"), fairlane.Grace(0), fairlane.SingleCalls()}, options...)...)
	resumingTask.Handle(w, handler)
	g.echo().Handle(w, func(_ context.Context, job *fairlane.Job[string]) (string, error) {
		if job.Args == "fail once" && job.Origin == job.ID {
			return "", fairlane.Discard(io.ErrUnexpectedEOF)
		}
		return job.Args, nil
	})
	ctx, cancel := context.WithCancel(g.ctx)
	ended := make(chan error)
	go func() { ended <- w.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-ended; err != nil {
			g.Error(err)
		}
		g.wire.transport.CloseIdleConnections()
	})
	g.Cleanup(stop)
	return stop
}

// echo is a task that returns its argument.
func (g *goResume) echo() fairlane.Task[string, string] {
	return fairlane.Define[string, string]("echo").WithDefaults(fairlane.To(g.queue))
}

func (g *goResume) enqueue(options ...fairlane.EnqueueOption) *fairlane.Handle {
	g.Helper()
	job, err := resumingTask.Enqueue(g.ctx, g.app, nil, append(options, fairlane.To(g.queue), fairlane.Backoff(time.Millisecond, 100, time.Millisecond))...)
	g.must(err)
	return job.Handle
}

// wantEnd waits for a job, and checks its state and a part of its result or error.
func (g *goResume) wantEnd(job *fairlane.Handle, state fairlane.State, text string) *fairlane.JobInfo {
	g.Helper()
	info, err := job.Wait(g.ctx)
	g.must(err)
	got := info.GetError()
	if state == fairlane.StateSucceeded {
		got = string(info.GetResult())
	}
	if info.GetState() != state || !strings.Contains(got, text) {
		g.Fatalf("job %d is %v with the result %.200s and the error %q, want %v with %.200q", job.ID, info.GetState(), info.GetResult(), info.GetError(), state, text)
	}
	return info
}

func (g *goResume) awaitSignalWait(job *fairlane.Handle, signal string) {
	g.Helper()
	await(g.ctx, g.T, "the job waits for "+signal, func() bool {
		info, err := job.Get(g.ctx)
		if err != nil || fairlane.Final(info.GetState()) {
			g.Fatalf("%v: %v", info, err)
		}
		return info.GetSuspension().GetSignal() == signal
	})
}

func (g *goResume) signal(job *fairlane.Handle, name string, value any) {
	g.Helper()
	if stored, err := job.Signal(g.ctx, name, value); err != nil || !stored {
		g.Fatalf("signal %s: stored %v, %v", name, stored, err)
	}
}

func (g *goResume) checkpoints(id fairlane.JobID) map[string]string {
	values := map[string]string{}
	for checkpoint, err := range g.app.Checkpoints(g.ctx, id) {
		if err != nil {
			g.Error(err)
		}
		values[checkpoint.GetName()] = string(checkpoint.GetValue())
	}
	return values
}

func (g *goResume) children(parent fairlane.JobID) (jobs []*fairlane.JobInfo) {
	g.Helper()
	for job, err := range g.app.Jobs(g.ctx, fairlane.JobFilter{}.Parent(parent)) {
		g.must(err)
		jobs = append(jobs, job)
	}
	return jobs
}

// resumeWire counts a worker's requests by method, and can lose their responses.
type resumeWire struct {
	transport http.Transport
	// lose, if set, says whether to lose the response to a method's nth request. resend sends it again.
	lose func(method string, n int, resend func() error) bool

	mu    sync.Mutex
	calls map[string]int
}

func (w *resumeWire) count(method string) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.calls[method]
}

func (w *resumeWire) RoundTrip(req *http.Request) (*http.Response, error) {
	method := path.Base(req.URL.Path)
	w.mu.Lock()
	w.calls[method]++
	n := w.calls[method]
	w.mu.Unlock()
	if w.lose == nil || !strings.Contains(req.URL.Path, "ResumeService") {
		return w.transport.RoundTrip(req)
	}
	body, err := io.ReadAll(req.Body)
	if err != nil {
		return nil, err
	}
	send := func() (*http.Response, error) {
		clone := req.Clone(context.WithoutCancel(req.Context()))
		clone.Body = io.NopCloser(bytes.NewReader(body))
		return w.transport.RoundTrip(clone)
	}
	res, err := send()
	resend := func() error {
		res, err := send()
		if err != nil {
			return err
		}
		return res.Body.Close()
	}
	if err == nil && w.lose(method, n, resend) {
		_ = res.Body.Close()
		return nil, io.ErrUnexpectedEOF
	}
	return res, err
}
