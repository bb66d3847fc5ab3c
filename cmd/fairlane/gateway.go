package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/gateway"
	"github.com/fairlane-scheduler/fairlane/internal/endpoint"
	"github.com/fairlane-scheduler/fairlane/internal/tlsfiles"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

func newGatewayCmd(a *app) *cobra.Command {
	g := &gateway.Gateway{}
	var address string
	var certificate tlsfiles.Files
	cmd := &cobra.Command{
		Use: "gateway", Short: "Serve the OpenAI API from a queue", Args: cobra.NoArgs,
		Long: `Serve chat completions, completions, responses, embeddings and the list of models under /v1. Each
request becomes a job for a worker that was started with "fairlane work --http", and the model
server's response is passed on unchanged.

The bearer token of each request is a Fairlane API key with the client role. The gateway has no key
and no state of its own, so you can run several. GET /healthz reports that it is running, and
GET /readyz that it can reach the cluster. See docs/gateway.md.`,
		Example: `  fairlane gateway --listen 127.0.0.1:7180 --queue llm`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := a.prepareGateway(g); err != nil {
				return err
			}
			listener, scheme, err := listenForGateway(cmd.Context(), address, certificate, g.Log)
			if err != nil {
				return err
			}
			ctx, stop := hearHangup(cmd.Context())
			defer stop()
			fmt.Fprintf(a.err, "gateway listening on %s://%s\n", scheme, listener.Addr())
			return g.Serve(ctx, listener)
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&address, "listen", "127.0.0.1:7180", "`address` to serve on; FAIRLANE_LISTEN and the configuration file apply only to nodes")
	flags.StringVar(&certificate.Cert, "listen-cert", "", "PEM `file` of the certificate to serve HTTPS with; it is reloaded when it changes")
	flags.StringVar(&certificate.Key, "listen-key", "", "PEM `file` of the private key for --listen-cert")
	flags.StringVar(&g.Queue, "queue", "llm", "`name` of the queue that gets the requests")
	flags.DurationVar(&g.StartWithin, "start-within", 5*time.Minute, "how long a request can wait in the queue")
	flags.DurationVar(&g.MaxRun, "max-run", 10*time.Minute, "how long a model server can take for one answer")
	flags.DurationVar(&g.Lease, "lease", 10*time.Second, "how long it takes to notice a dead worker; at least 3s")
	flags.DurationVar(&g.Grace, "grace", 30*time.Second, "how long open requests may continue after the gateway receives SIGTERM")
	return cmd
}

// prepareGateway checks the flags, and connects the gateway to the cluster without this command's API key.
func (a *app) prepareGateway(g *gateway.Gateway) error {
	switch {
	case !scheduler.ValidQueueName(g.Queue):
		return usagef("--queue %q: expected up to 64 letters, digits and underscores, with hyphens or dots between them", g.Queue)
	case min(g.StartWithin, g.MaxRun) < time.Second:
		return usagef("--start-within and --max-run must be at least 1s, because they end the jobs of a gateway that has died")
	case g.Lease < 3*time.Second:
		return usagef("--lease %v: expected at least 3s", g.Lease)
	case slices.ContainsFunc(a.endpoints, func(e string) bool { return endpoint.IsSocket(e) || strings.Contains(e, "@") }):
		return usagef("--endpoints: the gateway uses only its callers' API keys, so it cannot use an admin socket or a proxy's password; name the nodes' API addresses")
	}
	pooled := func(settings *tls.Config) tlsfiles.Transport {
		t := newPlainTransport()
		t.TLSClientConfig, t.ForceAttemptHTTP2, t.DisableCompression = settings, false, true
		t.Protocols = new(http.Protocols)
		t.Protocols.SetHTTP1(true) // on a shared connection, slow readers would stall the other streams
		t.MaxIdleConns, t.MaxIdleConnsPerHost, t.IdleConnTimeout = 0, 256, 50*time.Second
		return t
	}
	var files *tlsfiles.Source
	if a.tls.Given() {
		var err error
		if files, err = a.openTLS(); err != nil {
			return usagef("TLS: %w", err)
		}
	}
	a.httpClient = &http.Client{Transport: files.Transport(pooled)}
	g.Log, g.Timeout = slog.New(slog.NewTextHandler(a.err, nil)), a.timeout
	g.ClusterReady = func(ctx context.Context) bool {
		address, state := a.probe(ctx, a.startingAt(a.prefer.get()), headStart)
		a.prefer.set(address)
		return state == endpointReady
	}
	g.Connect = func(key string) (*fairlane.Client, error) {
		// The gateway logs each failed request itself.
		settings := fairlane.Config{APIKey: key, Name: "gateway", HTTPClient: a.httpClient, Logger: slog.New(slog.DiscardHandler)}
		for _, address := range a.startingAt(a.prefer.get()) {
			settings.Endpoints = append(settings.Endpoints, a.baseURL(address))
		}
		return fairlane.Open(settings)
	}
	return nil
}

func listenForGateway(ctx context.Context, address string, certificate tlsfiles.Files, log *slog.Logger) (_ net.Listener, scheme string, err error) {
	var files *tlsfiles.Source
	if certificate.Key != "" && certificate.Cert == "" {
		return nil, "", usagef("--listen-key needs --listen-cert")
	}
	if certificate.Given() {
		if files, err = certificate.Open(func(err error) { log.Warn(tlsfiles.ReloadWarning, "err", err) }); err != nil {
			return nil, "", usagef("--listen-cert and --listen-key: %w", err)
		}
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", address)
	if err != nil {
		return nil, "", fmt.Errorf("--listen: %w; specify a free HOST:PORT of this machine", err)
	}
	if files != nil {
		return tls.NewListener(listener, files.Server()), "https", nil
	}
	if !listener.Addr().(*net.TCPAddr).IP.IsLoopback() {
		log.Warn("API keys and prompts arrive unencrypted; pass --listen-cert and --listen-key unless a proxy provides TLS")
	}
	return listener, "http", nil
}
