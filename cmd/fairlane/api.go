package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/config"
	"github.com/fairlane-scheduler/fairlane/internal/compat"
	"github.com/fairlane-scheduler/fairlane/internal/endpoint"
	"github.com/fairlane-scheduler/fairlane/internal/tlsfiles"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

// The services of one node, each made from a base URL.
var (
	jobsOf      = fairlanev1connect.NewJobServiceClient
	workersOf   = fairlanev1connect.NewWorkerServiceClient
	queuesOf    = fairlanev1connect.NewQueueServiceClient
	clusterOf   = fairlanev1connect.NewClusterServiceClient
	eventsOf    = fairlanev1connect.NewEventServiceClient
	schedulesOf = fairlanev1connect.NewScheduleServiceClient
	keysOf      = fairlanev1connect.NewKeyServiceClient
	usersOf     = fairlanev1connect.NewUserServiceClient
	limitsOf    = fairlanev1connect.NewLimitServiceClient
	usageOf     = fairlanev1connect.NewUsageServiceClient

	jobControlOf   = fairlanev1connect.NewJobControlServiceClient
	exportsOf      = fairlanev1connect.NewExportServiceClient
	dependenciesOf = fairlanev1connect.NewDependencyServiceClient
	resumeOf       = fairlanev1connect.NewResumeServiceClient
)

// constructor of a service's client: one of those above.
type constructor[S any] = func(client connect.HTTPClient, url string, options ...connect.ClientOption) S

// baseURL of an address that the endpoints flag gave.
func (a *app) baseURL(address string) string {
	if a.tls.Given() {
		return endpoint.URL(address, "https")
	}
	return endpoint.URL(address, "http")
}

// readAddresses of nodes in the flags of a verb, so that each means the same wherever it was given. given tells where that was.
func readAddresses(cmd *cobra.Command, given []config.Resolved) error {
	for _, name := range []string{"endpoints", "join"} {
		flag := cmd.Flags().Lookup(name)
		if flag == nil {
			continue
		}
		list := flag.Value.(pflag.SliceValue)
		addresses, err := endpoint.List(list.GetSlice())
		if err != nil {
			origin := "--" + name
			if i := slices.IndexFunc(given, func(r config.Resolved) bool { return r.Flag == name }); i >= 0 {
				origin = given[i].Origin
			}
			return usagef("%s: %w", origin, err)
		}
		if name == "endpoints" && len(addresses) == 0 {
			return usagef("--endpoints is empty: expected host:port")
		}
		if name == "join" { // the nodes know whether they speak TLS
			for i, address := range addresses {
				if endpoint.IsSocket(address) {
					return usagef("--join %s: a node cannot join through a Unix socket: expected host:port", address)
				}
				addresses[i] = strings.TrimPrefix(strings.TrimPrefix(address, "http://"), "https://")
			}
		}
		if err := list.Replace(addresses); err != nil {
			return err
		}
	}
	return nil
}

// openHTTP makes the client of all calls, with the API key, and with TLS if any of its files is given.
func (a *app) openHTTP() error {
	defer func() { a.httpClient = a.keys.Client(a.httpClient) }()
	if !a.tls.Given() {
		return nil
	}
	source, err := a.openTLS()
	if err != nil {
		return usageError(fmt.Errorf("TLS: %w", err))
	}
	a.httpClient = &http.Client{Transport: endpoint.Transport{RoundTripper: source.Transport(newTLSTransport)}}
	return nil
}

// openTLS reads the TLS files, which are reloaded for as long as the command runs.
func (a *app) openTLS() (*tlsfiles.Source, error) {
	log := slog.New(slog.NewTextHandler(a.err, nil))
	return tlsfiles.Files(a.tls).Open(func(err error) { log.Warn(tlsfiles.ReloadWarning, "err", err) })
}

// newPlainTransport is for a command without TLS files.
func newPlainTransport() *http.Transport {
	t := http.DefaultTransport.(*http.Transport).Clone()
	t.DialContext = new(endpoint.Dialer).DialContext
	t.MaxIdleConnsPerHost = exportReads // the default of two would cost a new connection for most exported jobs
	return endpoint.WithSockets(t)
}

func newTLSTransport(settings *tls.Config) tlsfiles.Transport {
	return endpoint.WithSockets(&http.Transport{
		DialContext:         new(endpoint.Dialer).DialContext,
		TLSHandshakeTimeout: 5 * time.Second, TLSClientConfig: settings, MaxIdleConnsPerHost: 1024, IdleConnTimeout: 90 * time.Second,
		DisableCompression: true,
		// The stream of a worker needs HTTP/2, which a transport with settings of its own speaks only when told; the pings find a peer that is gone.
		ForceAttemptHTTP2: true,
		HTTP2:             &http.HTTP2Config{SendPingTimeout: 2 * time.Second, PingTimeout: 2 * time.Second, WriteByteTimeout: 5 * time.Second},
	})
}

// call asks the endpoints in turn, round after round, until one gives an answer that is not "unavailable" or the time of
// --timeout is over. It is for calls that may be made twice: reads, and writes that say what shall be and not what shall
// change. When no endpoint even accepts a connection it waits only for the first contact.
func call[S, Req, Res any](ctx context.Context, a *app, service constructor[S], method func(S, context.Context, *Req) (*Res, error), req *Req) (*Res, error) {
	return callFor(ctx, a, a.timeout, service, method, req)
}

// show makes a call and prints its answer.
func show[S, Req, Res any, M interface {
	*Res
	proto.Message
}](cmd *cobra.Command, a *app, service constructor[S], method func(S, context.Context, *Req) (*Res, error), req *Req, table func(io.Writer, *Res)) error {
	res, err := call(cmd.Context(), a, service, method, req)
	if err != nil {
		return err
	}
	return a.print(M(res), func(w io.Writer) { table(w, res) })
}

// callFor is call with a time limit of its own.
func callFor[S, Req, Res any](ctx context.Context, a *app, limit time.Duration, service constructor[S],
	method func(S, context.Context, *Req) (*Res, error), req *Req,
) (*Res, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	pause := time.NewTimer(0)
	defer pause.Stop()
	var last error
	for {
		refused := 0
	round:
		for _, address := range a.liveFirst(ctx) {
			attempt, stop := a.watching(ctx, address)
			res, err := method(service(a.httpClient, a.baseURL(address)), attempt, req)
			stop()
			if err == nil {
				a.prefer.set(address)
				return res, nil
			}
			if !connect.IsWireError(err) && !isRefused(err) {
				a.resent.Add(1)
			}
			switch {
			case errors.Is(context.Cause(attempt), errMoved) && !connect.IsWireError(err):
				last = connect.NewError(connect.CodeUnavailable, fmt.Errorf("%s: %w", endpoint.Shown(address), errMoved))
				break round
			case isRefused(err): // also by a machine that is off: the connection timed out, whatever the code
				refused++
			case ctx.Err() != nil && connect.CodeOf(err) == connect.CodeDeadlineExceeded:
				err = ctx.Err()
				if last != nil { // the deadline may have interrupted a retry, so the earlier error has the cause
					err = fmt.Errorf("%w; an earlier attempt failed: %s", err, last.Error())
				}
				return nil, fmt.Errorf("%s did not respond within %v (--timeout). Check that it is running and reachable, or list the cluster's other nodes in --endpoints: %w",
					endpoint.Shown(address), limit, err)
			case connect.CodeOf(err) != connect.CodeUnavailable:
				return res, err
			}
			last = err
		}
		if refused == len(a.endpoints) {
			return nil, unreachable(a.endpoints, last)
		}
		pause.Reset(200 * time.Millisecond)
		select {
		case <-pause.C:
		case <-ctx.Done():
			return nil, last
		}
	}
}

const (
	// pageSize is what the cluster gives at once at most.
	pageSize = 1000
	// mostListed bounds what one list keeps in memory.
	mostListed = 100_000
)

// eachPage asks for page after page of a list, until there is no next one or no more is wanted.
func eachPage[K cmp.Ordered](after K, ask func(after K) (next K, more bool, err error)) error {
	for {
		next, more, err := ask(after)
		if err != nil || !more || next <= after { // a confused node can't keep us here: the place to go on from only rises
			return err
		}
		after = next
	}
}

// connect makes a client of the SDK, for calls that change something: the SDK numbers them, so that a repeated one has one
// effect. It asks one node for a sign of life first: the SDK waits for a cluster as long as its context lasts, and whoever
// mistyped an address should not.
func (a *app) connect(ctx context.Context) (*fairlane.Client, error) {
	return a.connectLogging(ctx, slog.LevelError) // a verb that ends at once need not say each time what its connection lacks
}

// connectLogging is connect for verbs that run on; what the SDK says of its settings is logged from a level on.
func (a *app) connectLogging(ctx context.Context, first slog.Level) (*fairlane.Client, error) {
	if _, err := call(ctx, a, clusterOf, fairlanev1connect.ClusterServiceClient.Status, &fairlanev1.StatusRequest{}); err != nil {
		return nil, err
	}
	level := &slog.LevelVar{}
	level.Set(first)
	defer level.Set(slog.LevelWarn)
	settings := fairlane.Config{APIKey: a.shows.key, APIKeyFile: a.shows.keyFile, Logger: slog.New(slog.NewTextHandler(a.err, &slog.HandlerOptions{Level: level}))}
	for _, endpoint := range a.liveFirst(ctx) {
		settings.Endpoints = append(settings.Endpoints, a.baseURL(endpoint))
	}
	if a.tls.Given() {
		settings.HTTPClient = a.httpClient // without TLS the SDK's own is the faster one
	}
	return fairlane.Open(settings)
}

// change makes one call of the SDK within the time of --timeout.
func (a *app) change(cmd *cobra.Command, do func(context.Context, *fairlane.Client) error) error {
	client, err := a.connect(cmd.Context())
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(cmd.Context(), a.timeout)
	defer cancel()
	return do(ctx, client)
}

// checkSupported refuses settings that an older cluster would silently ignore.
func (a *app) checkSupported(ctx context.Context, settings proto.Message) error {
	status := func() (*fairlanev1.StatusResponse, error) {
		return call(ctx, a, clusterOf, fairlanev1connect.ClusterServiceClient.Status, &fairlanev1.StatusRequest{})
	}
	var drops bool
	var message string
	var err error
	switch s := settings.(type) {
	case *fairlanev1.QueueSettings:
		if name := compat.TimelineSetting(s); name != "" {
			return a.requireTimeline(ctx, name)
		}
		message = compat.ColdStartTooOld
		drops, err = compat.DropsColdStart(ctx, s, status)
	case *fairlanev1.Settings:
		if compat.SetsKeyLifetime(s) {
			message = compat.KeyLifetimeTooOld
			drops, err = compat.DropsKeyLifetime(ctx, status)
			break
		}
		message = compat.CertificatesTooOld
		drops, err = compat.DropsCertificates(ctx, s, status)
	}
	if err != nil {
		return err
	}
	if drops {
		return &fairlane.Error{Reason: fairlane.ErrClusterTooOld, Code: "FL1109", Message: message}
	}
	return a.requireCurrent(ctx, "the setting", compat.NewOption(settings))
}

// checkFilter names the cause when an older cluster would reject a filter.
func (a *app) checkFilter(ctx context.Context, filter *fairlanev1.JobFilter) error {
	rejects, err := compat.RejectsFinishTime(ctx, filter, func() (*fairlanev1.StatusResponse, error) {
		return call(ctx, a, clusterOf, fairlanev1connect.ClusterServiceClient.Status, &fairlanev1.StatusRequest{})
	})
	if err != nil {
		return err
	}
	if rejects {
		return &fairlane.Error{Reason: fairlane.ErrClusterTooOld, Code: "FL1109", Message: compat.FinishTimeTooOld}
	}
	if name := compat.TimelineFilter(filter); name != "" {
		return a.requireTimeline(ctx, name)
	}
	if filter.GetParent() != 0 {
		return a.requireRepair(ctx, "the filter parent")
	}
	return a.requireCurrent(ctx, "the filter", compat.NewFilter(filter))
}

// requireRepair refuses a feature of format version 9 on an older cluster.
func (a *app) requireRepair(ctx context.Context, feature string) error {
	ok, err := compat.SupportsRepair(ctx, func() (*fairlanev1.StatusResponse, error) {
		return call(ctx, a, clusterOf, fairlanev1connect.ClusterServiceClient.Status, &fairlanev1.StatusRequest{})
	})
	if err != nil || ok {
		return err
	}
	return &fairlane.Error{Reason: fairlane.ErrClusterTooOld, Code: "FL1109", Message: compat.RepairTooOld(feature)}
}

// requireTimeline is requireRepair for a feature of format version 10.
func (a *app) requireTimeline(ctx context.Context, feature string) error {
	ok, err := compat.SupportsTimeline(ctx, func() (*fairlanev1.StatusResponse, error) {
		return call(ctx, a, clusterOf, fairlanev1connect.ClusterServiceClient.Status, &fairlanev1.StatusRequest{})
	})
	if err != nil || ok {
		return err
	}
	return &fairlane.Error{Reason: fairlane.ErrClusterTooOld, Code: "FL1109", Message: compat.TimelineTooOld(feature)}
}

// requireCurrent refuses the named feature on an older cluster. An empty name needs nothing.
func (a *app) requireCurrent(ctx context.Context, what, name string) error {
	if name == "" {
		return nil
	}
	ok, err := compat.Supported(ctx, func() (*fairlanev1.StatusResponse, error) {
		return call(ctx, a, clusterOf, fairlanev1connect.ClusterServiceClient.Status, &fairlanev1.StatusRequest{})
	})
	if err != nil || ok {
		return err
	}
	return clusterTooOld(what + " " + name)
}

// explainUnknown turns the refusal of a method that an older node does not have into advice.
func explainUnknown(cmd *cobra.Command) *cobra.Command {
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		err := run(cmd, args)
		if describe(err).Reason == "UNKNOWN_METHOD" {
			return clusterTooOld("this command")
		}
		return err
	}
	return cmd
}

// ifSupported turns the refusal of a method that an older node does not have into a nil response,
// for the parts of a command's output that are optional.
func ifSupported[Res any](res *Res, err error) (*Res, error) {
	if describe(err).Reason == "UNKNOWN_METHOD" || connect.CodeOf(err) == connect.CodeUnimplemented {
		return nil, nil
	}
	return res, err
}

func clusterTooOld(feature string) error {
	return &fairlane.Error{Reason: fairlane.ErrClusterTooOld, Code: "FL1109", Message: compat.TooOld(feature)}
}

// pauseBeforeReconnect keeps a node that ends every stream at once from being asked in a busy loop.
const pauseBeforeReconnect = 100 * time.Millisecond

// streamSilence is how long a stream may say nothing before it is taken up elsewhere: a frozen node does not hang up, and going on by position
// costs nothing. It is below the 60 s after which proxies typically time out.
const streamSilence = 45 * time.Second

// stream is a server stream that goes on at another node when one breaks.
type stream[S, Req, Res any] struct {
	service constructor[S]
	open    func(S, context.Context, *Req) (*connect.ServerStreamForClient[Res], error)
	// request for the next connection: it says after what was received to go on.
	request func() *Req
	// receive one message; done: this was the last one, or enough.
	receive func(*Res) (done bool, err error)
}

// follow reads the stream from one of the endpoints, and goes on at the next one when it breaks, until receive says that it is done or an
// answer is final. It gives up when nothing came for the time of --timeout since the last break; a quiet stream is no break. When no
// endpoint accepts a connection from the beginning it waits only for the first contact, as call does.
func follow[S, Req, Res any](ctx context.Context, a *app, s stream[S, Req, Res]) error {
	var broken time.Time      // since when nothing came; zero: it does
	refused, ever := 0, false // connections refused in a row; something came
	for address := a.liveFirst(ctx)[0]; ; {
		attempt, stop := a.watching(ctx, address)
		got, done, err := s.once(attempt, a, address)
		stop()
		if !done && errors.Is(context.Cause(attempt), errMoved) {
			address = a.prefer.get()
			continue
		}
		address = a.startingAt(address)[1%len(a.endpoints)]
		if done || err != nil && !goesOn(err) {
			return err
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if got {
			broken, ever = time.Time{}, true
		}
		if broken.IsZero() {
			broken = time.Now()
		}
		if refused++; err == nil || !isRefused(err) {
			refused = 0
		}
		if !ever && refused >= len(a.endpoints) {
			return unreachable(a.endpoints, err)
		}
		if time.Since(broken) > a.timeout {
			if err == nil {
				err = errors.New("the stream was repeatedly closed before its last message")
			}
			return &exitError{exitUnreachable, err}
		}
		if err := pause(ctx, pauseBeforeReconnect); err != nil {
			return err
		}
	}
}

// once reads one connection to its end, or until it was silent for so long; that counts as a message. A nil error without done is a stream
// that ended early.
func (s stream[S, Req, Res]) once(ctx context.Context, a *app, endpoint string) (got, done bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var silent atomic.Bool
	watch := time.AfterFunc(a.silence, func() {
		silent.Store(true)
		cancel()
	})
	defer watch.Stop()
	messages, err := s.open(s.service(a.httpClient, a.baseURL(endpoint)), ctx, s.request())
	if silent.Load() {
		return true, false, nil
	}
	if err != nil {
		return false, false, err
	}
	defer messages.Close()
	for messages.Receive() {
		watch.Reset(a.silence)
		got = true
		if done, err := s.receive(messages.Msg()); err != nil || done {
			return true, true, err
		}
	}
	if silent.Load() {
		return true, false, nil
	}
	return got, false, messages.Err()
}

// goesOn reports whether a stream that ended so may be taken up again: the connection broke, the node cannot serve now, or it cut off a
// reader that was too slow. What else a node says is final.
func goesOn(err error) bool {
	switch code := connect.CodeOf(err); {
	case code == connect.CodeUnauthenticated, code == connect.CodePermissionDenied:
		return false
	case !connect.IsWireError(err):
		return !errors.Is(err, context.Canceled)
	}
	return connect.CodeOf(err) == connect.CodeUnavailable || describe(err).Reason == "SLOW_WATCHER"
}

// endless is how a stream without an end ends: an interruption is no failure of it.
func endless(ctx context.Context, err error) error {
	if ctx.Err() != nil && context.Cause(ctx) == errInterrupted {
		return nil
	}
	return err
}

// pause for a while, or until ctx ends.
func pause(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// maxProblem bytes of an answer that is an error.
const maxProblem = 64 << 10

// do a request and give its answer if that is a good one; else an error with the cluster's words.
func (a *app) do(request *http.Request) (*http.Response, error) {
	response, err := a.httpClient.Do(request)
	if gateway, ok := errors.AsType[*endpoint.GatewayError](err); ok {
		return nil, &exitError{exitUnreachable, gateway}
	}
	if err != nil {
		return nil, err
	}
	if response.StatusCode == http.StatusOK {
		return response, nil
	}
	defer response.Body.Close()
	text, err := io.ReadAll(io.LimitReader(response.Body, maxProblem))
	if err != nil {
		return nil, err
	}
	var problem struct {
		Message string `json:"message"`
		Details []struct {
			Debug struct {
				Reason   string            `json:"reason"`
				Metadata map[string]string `json:"metadata"`
			} `json:"debug"`
		} `json:"details"`
	}
	if json.Unmarshal(text, &problem) != nil || problem.Message == "" {
		return nil, fmt.Errorf("%s responded with %s", request.URL.Host, response.Status)
	}
	for _, detail := range problem.Details {
		if d := detail.Debug; d.Reason != "" {
			return nil, &fairlane.Error{Reason: fairlane.Reason(d.Reason), Code: d.Metadata["code"], Message: problem.Message, Metadata: d.Metadata}
		}
	}
	return nil, fmt.Errorf("%s: %s", request.URL.Host, problem.Message)
}
