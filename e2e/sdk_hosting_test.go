package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
)

// behindProxy returns a client that reaches the node only through an HTTP/1.1 proxy. intercept can
// respond instead of the node, or change its response.
func behindProxy(t *testing.T, cluster *harness.Cluster, role harness.Role, intercept func(http.ResponseWriter, *http.Request, http.Handler)) *fairlane.Client {
	t.Helper()
	target, _ := url.Parse(cluster.Nodes[0].URL())
	forward, transport := httputil.NewSingleHostReverseProxy(target), &http.Transport{}
	forward.Transport, forward.FlushInterval = transport, -1
	forward.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { intercept(w, r, forward) }))
	client, err := fairlane.Open(fairlane.Config{Endpoints: []string{proxy.URL}, APIKey: harness.Secret(role)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		client.Close()
		proxy.Close()
		transport.CloseIdleConnections()
	})
	return client
}

// bodyLimit rejects larger requests as nginx does.
func bodyLimit(limit int64) func(http.ResponseWriter, *http.Request, http.Handler) {
	return func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		body, _ := io.ReadAll(r.Body)
		if int64(len(body)) > limit {
			w.Header().Set("Content-Type", "text/html")
			w.WriteHeader(http.StatusRequestEntityTooLarge)
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		forward.ServeHTTP(w, r)
	}
}

// runWorker runs a worker with one handler until the test ends.
func runWorker(t *testing.T, client *fairlane.Client, handler fairlane.RawHandler, options ...fairlane.WorkerOption) {
	worker := fairlane.NewWorker(client, options...)
	worker.HandleRest(handler)
	done := make(chan error, 1)
	go func() { done <- worker.Run(t.Context()) }()
	t.Cleanup(func() {
		if err := <-done; err != nil {
			t.Errorf("the worker ended with %v", err)
		}
	})
}

// TestGoSDKHosting runs the Go SDK behind proxies and with handlers that misbehave.
func TestGoSDKHosting(t *testing.T) {
	t.Parallel()
	cluster := harness.Start(t, harness.Options{Nodes: 1})
	for name, test := range map[string]func(context.Context, *testing.T, *harness.Cluster){
		"batches behind a limit": batchesBehindLimit, "outcomes behind a limit": outcomesBehindLimit,
		"unusual responses": unusualResponses, "hung job": hungJob, "last attempt": lastAttempt,
	} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			test(ctx, t, cluster)
		})
	}
}

// batchesBehindLimit: every way of batching adds all jobs but the one that the proxy cannot take.
func batchesBehindLimit(ctx context.Context, t *testing.T, cluster *harness.Cluster) {
	client := behindProxy(t, cluster, harness.RoleClient, bodyLimit(100<<10))
	const large = 20
	jobs := slices.Repeat([]fairlane.NewJob{{Kind: "k", Args: make(fairlane.Raw, 30<<10), Options: []fairlane.EnqueueOption{fairlane.To("batches")}}}, 40)
	jobs[large].Args = make(fairlane.Raw, 200<<10)
	many, err := client.EnqueueMany(ctx, jobs)
	if err != nil {
		t.Fatal(err)
	}
	producer, produced, shared := fairlane.NewProducer(client), make([]fairlane.Enqueued, len(jobs)), make([]fairlane.Enqueued, len(jobs))
	var all sync.WaitGroup
	for i, job := range jobs {
		pending := producer.Send(ctx, job)
		all.Go(func() { produced[i].Handle, produced[i].Err = pending.Wait(ctx) })
		all.Go(func() { shared[i].Handle, shared[i].Err = client.Enqueue(ctx, job.Kind, job.Args, job.Options...) })
	}
	all.Wait()
	for way, outcomes := range map[string][]fairlane.Enqueued{"EnqueueMany": many, "Producer": produced, "Enqueue": shared} {
		for i, one := range outcomes {
			if i == large && (fairlane.ReasonOf(one.Err) != fairlane.ErrTooLarge || !strings.Contains(one.Err.Error(), "proxy")) || i != large && one.Err != nil {
				t.Errorf("%s, job %d: %v", way, i, one.Err)
			}
		}
	}
	if queue, err := client.Queue(ctx, "batches"); err != nil || int(queue.GetCounts().GetPending()) != 3*(len(jobs)-1) {
		t.Errorf("the queue is %v, %v", queue, err)
	}
}

// outcomesBehindLimit: a result that is too large fails its job visibly and frees the only slot.
// Output arrives whole, in smaller pieces.
func outcomesBehindLimit(ctx context.Context, t *testing.T, cluster *harness.Cluster) {
	output := bytes.Repeat([]byte("0123456789"), 60_000)
	refused := make(chan error, 4)
	runWorker(t, behindProxy(t, cluster, harness.RoleWorker, bodyLimit(100<<10)), func(_ context.Context, job *fairlane.RawJob) ([]byte, error) {
		_, err := job.Output().Write(output)
		return make([]byte, job.Priority), err
	}, fairlane.Lanes("outcomes:1"), fairlane.SingleCalls(), fairlane.Observe(func(e fairlane.Event) {
		if e.Kind == fairlane.EventRefused {
			refused <- e.Err
		}
	}))
	client := connect(t, cluster, harness.RoleClient)
	for size, want := range map[int32]string{90 << 10: "", 200 << 10: "413", 5 << 20: "the limit is 1048576"} {
		h, err := client.Enqueue(ctx, "k", nil, fairlane.To("outcomes"), fairlane.Priority(size))
		if err != nil {
			t.Fatal(err)
		}
		var got []byte
		for chunk, end := range h.StreamAll(ctx) {
			got, err = append(got, chunk.Data...), end
		}
		if !bytes.Equal(got, output) || errors.Is(err, fairlane.ErrFailed) != (want != "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Fatalf("a result of %d bytes: %d bytes of output and the error %v, want %q", size, len(got), err, want)
		}
		if want != "" {
			select {
			case <-refused:
			case <-ctx.Done():
				t.Fatal("the observer saw no rejection")
			}
		}
	}
}

// unusualResponses: an interim response, and one that is cut off without a length, lose no job and
// duplicate none. A 413 after an attempt that may have succeeded is an unknown outcome.
func unusualResponses(ctx context.Context, t *testing.T, cluster *harness.Cluster) {
	var requests atomic.Int32
	client := behindProxy(t, cluster, harness.RoleClient, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if !strings.Contains(r.URL.Path, "/Enqueue") {
			forward.ServeHTTP(w, r)
			return
		}
		switch requests.Add(1) {
		case 1, 3:
			forward.ServeHTTP(httptest.NewRecorder(), r)
			conn, _, _ := http.NewResponseController(w).Hijack()
			io.WriteString(conn, "HTTP/1.1 200 OK\r\nContent-Type: application/proto\r\nConnection: close\r\n\r\n")
			conn.Close()
		case 4:
			w.WriteHeader(http.StatusRequestEntityTooLarge)
		default:
			w.WriteHeader(http.StatusEarlyHints)
			forward.ServeHTTP(w, r)
		}
	})
	job := fairlane.NewJob{Kind: "k", Options: []fairlane.EnqueueOption{fairlane.To("unusual")}}
	if h, err := client.Enqueue(ctx, job.Kind, nil, job.Options...); err != nil || h.ID == 0 {
		t.Errorf("got %+v, %v", h, err)
	}
	if _, err := client.EnqueueMany(ctx, []fairlane.NewJob{job, job}); !errors.Is(err, fairlane.ErrUnknownOutcome) {
		t.Errorf("got %v, want an unknown outcome", err)
	}
	if queue, err := client.Queue(ctx, "unusual"); err != nil || queue.GetCounts().GetPending() != 3 {
		t.Errorf("the queue is %v, %v", queue, err)
	}
}

// hungJob: a handler that ignores its timeout takes one slot, and its job ends.
func hungJob(ctx context.Context, t *testing.T, cluster *harness.Cluster) {
	var calls atomic.Int32
	runWorker(t, connect(t, cluster, harness.RoleWorker), func(context.Context, *fairlane.RawJob) ([]byte, error) {
		calls.Add(1)
		<-ctx.Done() // the test's
		return nil, nil
	}, fairlane.Lanes("hung:4"), fairlane.StopWithin(0))
	h, err := connect(t, cluster, harness.RoleClient).Enqueue(ctx, "k", nil, fairlane.To("hung"),
		fairlane.MaxRun(time.Second), fairlane.Backoff(time.Millisecond, 100, time.Millisecond), fairlane.ExclusionWindow(0))
	if err != nil {
		t.Fatal(err)
	}
	if job, err := h.Wait(ctx); err != nil || calls.Load() > 1 || job.GetState() == fairlane.StateSucceeded {
		t.Errorf("the handler was called %d times, and the job is %v: %v", calls.Load(), job, err)
	}
}

// lastAttempt: a snooze does not use up an attempt.
func lastAttempt(ctx context.Context, t *testing.T, cluster *harness.Cluster) {
	runWorker(t, connect(t, cluster, harness.RoleWorker), func(_ context.Context, job *fairlane.RawJob) ([]byte, error) {
		switch {
		case job.LastAttempt:
			return fmt.Appendf(nil, "attempt %d after %d failure", job.Attempt, job.Charged), nil
		case job.Attempt == 1:
			return nil, fairlane.Snooze(time.Millisecond)
		}
		return nil, fairlane.RetryAfter(0, errors.New("failure"))
	}, fairlane.Lanes("last:1"))
	h, err := fairlane.Define[any, fairlane.Raw]("k").Enqueue(ctx, connect(t, cluster, harness.RoleClient), nil,
		fairlane.To("last"), fairlane.MaxAttempts(2), fairlane.ExclusionWindow(0))
	if err != nil {
		t.Fatal(err)
	}
	if got, err := h.Wait(ctx); string(got) != "attempt 3 after 1 failure" {
		t.Errorf("got %q, %v", got, err)
	}
}
