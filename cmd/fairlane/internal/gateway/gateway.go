// Package gateway is the server of "fairlane gateway". It turns each request of the OpenAI API into a
// job, with the caller's API key, and relays the response. Package inference describes the jobs.
package gateway

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/inference"
)

const (
	// clientTimeout is how long a client can take to send its request, or to accept a piece of the response.
	clientTimeout = 30 * time.Second
	// cleanupTimeout is how long a shutdown waits after the grace period, for jobs to be cancelled.
	cleanupTimeout = 3 * time.Second
)

// Gateway serves one queue. Set all of its exported fields, and call Serve once.
type Gateway struct {
	Queue string
	// Connect returns a client that has no rights except those of the key.
	Connect func(key string) (*fairlane.Client, error)
	// ClusterReady reports whether a node is ready.
	ClusterReady func(context.Context) bool
	// StartWithin, MaxRun and Lease are the options of each job.
	StartWithin, MaxRun, Lease time.Duration
	// Timeout is how long a request waits for an unreachable cluster.
	Timeout time.Duration
	Grace   time.Duration
	Log     *slog.Logger

	callers callers
	newKeys *semaphore.Weighted
}

// Serve serves requests until ctx is done, and then shuts down gracefully.
func (g *Gateway) Serve(ctx context.Context, listener net.Listener) error {
	g.callers.byKey, g.newKeys = map[string]*caller{}, semaphore.NewWeighted(maxNewKeys)
	requests, abort := context.WithCancelCause(context.WithoutCancel(ctx))
	defer abort(nil)
	server := &http.Server{
		Handler: g, BaseContext: func(net.Listener) context.Context { return requests },
		ReadTimeout: clientTimeout, IdleTimeout: 3 * time.Minute, MaxHeaderBytes: 64 << 10,
		ErrorLog: slog.NewLogLogger(g.Log.Handler(), slog.LevelDebug),
	}
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(listener) }()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}
	g.Log.Info("shutting down; waiting for open requests", "grace", g.Grace)
	defer time.AfterFunc(g.Grace, func() { abort(errShutdown) }).Stop()
	cleanup, cancel := context.WithTimeout(context.WithoutCancel(ctx), g.Grace+cleanupTimeout)
	defer cancel()
	_ = server.Shutdown(cleanup) // it can only time out, and Close ends the rest
	var closing sync.WaitGroup
	for _, c := range g.callers.drain(cleanup) {
		closing.Go(c.close)
	}
	closing.Wait()
	return server.Close()
}

func (g *Gateway) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Cache-Control", "no-store")
	out := newResponse(w)
	err := g.route(out, r)
	if err != nil && r.Context().Err() != nil {
		err = context.Cause(r.Context())
	}
	if err == nil {
		return
	}
	failure := toAPIError(err)
	if failure.status >= 500 && r.Context().Err() == nil {
		g.Log.Warn("request failed", "status", failure.status, "job", w.Header().Get(jobHeader), "err", err)
	}
	out.fail(failure)
}

func (g *Gateway) route(out *response, r *http.Request) error {
	path := r.URL.Path
	reads := r.Method == http.MethodGet || r.Method == http.MethodHead
	var serve func(*response, *http.Request, *caller) error
	switch {
	case reads && path == "/readyz" && !g.ClusterReady(r.Context()):
		return errUnavailable
	case reads && (path == "/healthz" || path == "/readyz"):
		return out.whole(http.StatusOK, []byte(`{"status":"ok"}`))
	case reads && (path == "/v1/models" || strings.HasPrefix(path, "/v1/models/")):
		serve = g.listModels
	case r.Method == http.MethodPost && slices.Contains(inference.Paths, path):
		serve = g.infer
	default:
		return refusal(http.StatusNotFound, "unknown_url", "%.20s %.200q is not supported. The base URL ends with /v1, and the gateway serves GET /v1/models and POST %s.",
			r.Method, path, strings.Join(inference.Paths, ", "))
	}
	c, err := g.callers.acquire(r.Header.Get("Authorization"))
	if err != nil {
		return err
	}
	defer g.callers.release(c)
	return serve(out, r, c)
}
