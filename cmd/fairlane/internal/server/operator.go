package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/pprof"
	"os"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/clierr"
	"github.com/fairlane-scheduler/fairlane/internal/endpoint"
)

// unixPrefix of --operator-listen: the rest is the path of a socket.
const unixPrefix = "unix:"

// operator is a listener for whoever is on this machine: profiles and the log level. It is apart from the API, because a profile shows what the
// process does and costs it time; and it needs no cluster to answer.
type operator struct {
	place  string
	server *http.Server
	ended  chan struct{}
}

// CheckOperatorListen refuses every place that another machine could reach.
func CheckOperatorListen(place string) error {
	if place == "" {
		return nil
	}
	if path, ok := strings.CutPrefix(place, unixPrefix); ok {
		if path == "" {
			return clierr.Usagef("--operator-listen %q: expected unix:PATH", place)
		}
		return nil
	}
	host, _, err := endpoint.HostPort(place)
	if err != nil {
		return clierr.Usagef("--operator-listen %q: %w; or unix:PATH", place, err)
	}
	if !isLoopback(host) {
		return clierr.Usagef("--operator-listen %s is not a loopback address: profiles expose process internals, so they are served only to this machine", place)
	}
	return nil
}

// openOperator serves place until close; nil for no place.
func openOperator(place string, logger hclog.Logger) (*operator, error) {
	if place == "" {
		return nil, nil
	}
	listener, err := listenOperator(place)
	if err != nil {
		return nil, fmt.Errorf("--operator-listen: %w", err)
	}
	o := &operator{place: place, ended: make(chan struct{}), server: &http.Server{
		Handler: operatorHandler(logger), ReadHeaderTimeout: 10 * time.Second, IdleTimeout: time.Minute, MaxHeaderBytes: 16 << 10,
	}}
	go func() {
		defer close(o.ended)
		if err := o.server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			logger.Error("the operator listener stopped", "address", place, "error", err)
		}
	}()
	return o, nil
}

// listenOperator takes the place of a socket that a killed process left, and never that of one which answers.
func listenOperator(place string) (net.Listener, error) {
	path, ok := strings.CutPrefix(place, unixPrefix)
	if !ok {
		return net.Listen("tcp", place)
	}
	return endpoint.ListenSocket(path)
}

// close ends running profiles and returns when nothing is served any longer.
func (o *operator) close() {
	if o == nil {
		return
	}
	_ = o.server.Close() // what it could say, nobody can act on
	<-o.ended
	if path, ok := strings.CutPrefix(o.place, unixPrefix); ok {
		_ = os.Remove(path)
	}
}

func operatorHandler(logger hclog.Logger) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /debug/pprof/", pprof.Index)
	mux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("GET /debug/pprof/symbol", pprof.Symbol)
	mux.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
	mux.HandleFunc("GET /loglevel", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, logger.GetLevel()) })
	mux.HandleFunc("PUT /loglevel", func(w http.ResponseWriter, r *http.Request) {
		text, _ := io.ReadAll(io.LimitReader(r.Body, 64))
		level := hclog.LevelFromString(strings.TrimSpace(string(text)))
		if level == hclog.NoLevel || level == hclog.Off {
			http.Error(w, "expected trace, debug, info, warn or error as the body", http.StatusBadRequest)
			return
		}
		logger.SetLevel(level)
		fmt.Fprintln(w, level)
	})
	return onlyHere(mux)
}

// onlyHere refuses what a browser on this machine could be made to send by a page of somebody else: such a call names another host or an origin.
func onlyHere(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		host := r.Host
		if name, _, err := net.SplitHostPort(host); err == nil {
			host = name
		}
		if r.Header.Get("Origin") != "" || !isLoopback(strings.Trim(host, "[]")) {
			http.Error(w, "this endpoint serves only local tools: use localhost as the host name and send no Origin header", http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// OperatorGet asks an operator's listener, at most most bytes.
func OperatorGet(ctx context.Context, place, path string, most int64) ([]byte, error) {
	dialer := &net.Dialer{Timeout: 2 * time.Second}
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		if socket, ok := strings.CutPrefix(place, unixPrefix); ok {
			return endpoint.DialSocket(ctx, socket)
		}
		return dialer.DialContext(ctx, "tcp", place)
	}}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://localhost"+path, nil)
	if err != nil {
		return nil, err
	}
	return Fetch(&http.Client{Transport: transport}, request, most)
}

// Fetch the body of an answer that is a success, at most most bytes.
func Fetch(client *http.Client, request *http.Request, most int64) ([]byte, error) {
	response, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, most))
	if err == nil && response.StatusCode != http.StatusOK && response.StatusCode != http.StatusServiceUnavailable {
		err = fmt.Errorf("%s: HTTP %d", request.URL.Path, response.StatusCode)
	}
	return body, err
}
