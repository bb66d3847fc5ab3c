package fairlane

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"sync/atomic"
	"time"

	"github.com/fairlane-scheduler/fairlane/internal/apikey"
	"github.com/fairlane-scheduler/fairlane/internal/endpoint"
	"github.com/fairlane-scheduler/fairlane/internal/textfile"
	"github.com/fairlane-scheduler/fairlane/internal/tlsfiles"
)

// Client sends requests to a cluster. It is safe for concurrent use. Create one per process and
// close it on exit.
type Client struct {
	nodes   *nodes
	keys    *apikey.Source // nil: there is no key
	codec   Codec          // nil: payloads are sent as they are
	store   valueStore
	clock   clock
	logger  *slog.Logger
	session *session
	streams *streams
	current atomic.Bool // the cluster is known to support the options of this release
	repairs atomic.Bool // it is known to support repairs, callbacks and chains
	// timeline is true once it is known to support retries from a step.
	timeline atomic.Bool
	shared   *Producer // of Enqueue; nil: each job has a call of its own
	outages  outages
	waits    sharedWaits
	warned   warnings

	enqueueLayers []layer[[]*OutgoingJob]
	handlerLayers []layer[JobMeta]

	alive context.Context // ends when the client is closed
	close context.CancelCauseFunc
	idle  func() // closes the connections that are the client's own
}

// Config configures a [Client]. The zero value is valid.
type Config struct {
	// Endpoints lists the cluster's nodes as host:port, a URL, or unix:PATH. Any one node is
	// enough; list several so that the client can fail over. The default is the comma-separated
	// list in FAIRLANE_ENDPOINTS, or http://127.0.0.1:7171.
	Endpoints []string
	// Name identifies the client to operators. It is at most 128 bytes and defaults to the host
	// name.
	Name string
	// Logger receives the messages of the client and its workers, such as failed attempts and lost
	// connections. If it is nil, warnings and errors go to [slog.Default].
	Logger *slog.Logger
	// APIKey is sent with every request. An admin creates one with fairlane key create. The key can
	// also be part of an endpoint, as in http://key:SECRET@host:7171. If no key is configured, the
	// client uses FAIRLANE_API_KEY, or the file named by FAIRLANE_API_KEY_FILE.
	APIKey string
	// APIKeyFile is the path of a file that contains the key. It is used if APIKey is empty. Key
	// files are reloaded every minute and whenever the key is rejected, so rotating a key does not
	// require a restart.
	APIKeyFile string
	// Codec transforms payloads and results, for example to encrypt them. If it is nil, they are
	// sent unchanged.
	Codec Codec
	// Store holds arguments and results of more than StoreThreshold bytes, after the Codec. If it
	// is nil, they are limited to 1 MiB.
	Store Store
	// StoreThreshold is at most 1 MiB. The default, 256 KiB, stays below nginx's limit on a request.
	StoreThreshold int
	// StoreMaxSize is the size in bytes above which a value is neither written nor read. It limits
	// the memory that one job can make a worker use. The default is 256 MiB.
	StoreMaxSize int
	// Middleware runs around this client's enqueues and around the handlers of its workers.
	Middleware []Middleware
	// HTTPClient sends the requests. Workers also use it for streaming if it supports HTTP/2. The
	// default uses persistent HTTP/1.1 connections for unary RPCs, which is fastest, and HTTP/2 for
	// streams. If it is set, the FAIRLANE_TLS_* environment variables are ignored.
	//
	// If its Transport is not an *http.Transport, such as a tracing wrapper, enqueues and waits are not
	// batched: each one sends its own request with its own context.
	HTTPClient *http.Client
	// TLSCAFile is the PEM file of the cluster's certificate authority (CA), which replaces the
	// system's trusted CAs. TLSCertFile and TLSKeyFile are a client certificate and its private key,
	// for mTLS. If all three are empty, the client uses FAIRLANE_TLS_CA, FAIRLANE_TLS_CERT and
	// FAIRLANE_TLS_KEY. With any of them, endpoints without a scheme use https. They cannot be
	// combined with HTTPClient. The files are reloaded when they change.
	TLSCAFile, TLSCertFile, TLSKeyFile string
}

// Connect returns a client for the cluster at the given endpoints, or at the default ones described
// in [Config]. It does not contact the cluster, so it succeeds while the cluster is still starting.
// It fails only if an endpoint or the API key is malformed, or a key or TLS file cannot be read.
func Connect(endpoints ...string) (*Client, error) {
	return Open(Config{Endpoints: endpoints})
}

// Open is like [Connect] but takes a full configuration.
func Open(cfg Config) (*Client, error) {
	store, err := newValueStore(cfg)
	if err != nil {
		return nil, err
	}
	endpoints := cfg.Endpoints
	if len(endpoints) == 0 {
		endpoints = []string{cmp.Or(textfile.Variable("FAIRLANE_ENDPOINTS"), textfile.Variable("FAIRLANE_ENDPOINT"), "127.0.0.1:7171")}
	}
	addresses, keys, err := findKey(cfg.APIKey, cfg.APIKeyFile, endpoints)
	if err != nil {
		return nil, fmt.Errorf("fairlane: %w", err)
	}
	logger := cmp.Or(cfg.Logger, defaultLogger)
	secure, err := findTLS(cfg, addresses, logger)
	if err != nil {
		return nil, fmt.Errorf("fairlane: %w", err)
	}
	client, forStreams, idle := cfg.HTTPClient, cfg.HTTPClient, func() {}
	if client == nil {
		single := secure.Transport(func(settings *tls.Config) tlsfiles.Transport {
			t := newTransport()
			t.TLSClientConfig = settings
			return t
		})
		streamed := secure.Transport(func(settings *tls.Config) tlsfiles.Transport {
			t := newStreamTransport()
			t.secure.TLSClientConfig = settings
			return t
		})
		client, forStreams = &http.Client{Transport: single}, &http.Client{Transport: streamed}
		idle = func() {
			single.CloseIdleConnections()
			streamed.CloseIdleConnections()
		}
	}
	client, forStreams = keys.Client(client), keys.Client(forStreams)
	list, err := newNodes(client, addresses)
	if err != nil {
		return nil, err
	}
	c := &Client{nodes: list, keys: keys, codec: cfg.Codec, clock: newMachineClock(), logger: logger, idle: idle,
		streams: &streams{client: http2Only{forStreams}}}
	c.store, c.enqueueLayers, c.handlerLayers = store, layersOf(cfg.Middleware, enqueueLayer), layersOf(cfg.Middleware, handlerLayer)
	c.warnOfPlainKey()
	name := cfg.Name
	if name == "" {
		name = processName()
	}
	c.session = newSession(c, name)
	if mayShare(cfg.HTTPClient) {
		c.shared = newShared(c)
	}
	c.alive, c.close = context.WithCancelCause(context.Background())
	list.alive = c.alive
	return c, nil
}

// Close fails in-flight requests with [ErrClosed], ends the client's session and closes the
// connections that the client opened. It waits a few seconds at most for the cluster; a session
// that it cannot end expires later. Stop the client's workers first. Close can be called more than
// once.
func (c *Client) Close() error {
	c.close(ErrClosed)
	c.session.close()
	c.idle()
	return nil
}

// bound gives a context that also ends when the client is closed. The function must be called.
func (c *Client) bound(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(c.alive, func() { cancel(ErrClosed) })
	if c.alive.Err() != nil {
		cancel(ErrClosed) // at once; the function above runs some time later
	}
	return ctx, func() {
		stop()
		cancel(nil)
	}
}

// newTransport keeps many HTTP/1.1 connections: one for each claim that waits, and some for the calls beside them.
func newTransport() *http.Transport {
	return endpoint.WithSockets(&http.Transport{
		Proxy:               http.ProxyFromEnvironment,
		DialContext:         new(endpoint.Dialer).DialContext,
		TLSHandshakeTimeout: 5 * time.Second,
		TLSNextProto:        map[string]func(string, *tls.Conn) http.RoundTripper{}, // no HTTP/2
		MaxIdleConnsPerHost: 1024,
		IdleConnTimeout:     50 * time.Second, // many proxies drop a connection after 60
		DisableCompression:  true,
	})
}

// processName tells one process from another in lists.
func processName() string {
	host, err := os.Hostname()
	if err != nil || host == "" {
		host = "unknown"
	}
	return cut(host, 100)
}

// read sends a call that changes nothing.
func read[Req, Res any](ctx context.Context, c *Client, limit time.Duration, method service[Req, Res], req *Req) (*Res, error) {
	ctx, cancel := c.bound(ctx)
	defer cancel()
	k := &call{client: c, limit: limit, harmless: true}
	return do(ctx, k, method, func(bool) *Req { return req })
}

// isSessionEnd reports that the session is no more, for one reason or the other.
func isSessionEnd(err error) bool {
	return errors.Is(err, ErrSessionEnded) || errors.Is(err, ErrSessionReplaced) || isForeignSession(err)
}

// isForeignSession reports that the session belongs to another key: the one that this client showed before.
func isForeignSession(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Reason == ErrNotYours && e.Metadata["what"] == "session"
}

// instant is one moment on both clocks. The monotonic one stands still while some machines sleep, and the wall clock can be
// set; a span of time is therefore the larger of what the two say.
type instant struct {
	mono time.Duration // since the process began
	wall time.Duration // since 1970
}

// since gives how long ago the earlier moment was, by the clock that went further.
func (i instant) since(earlier instant) time.Duration {
	return max(i.mono-earlier.mono, i.wall-earlier.wall)
}

// add moves both clocks by d.
func (i instant) add(d time.Duration) instant { return instant{mono: i.mono + d, wall: i.wall + d} }

// clock tells the moment. Timers are not part of it: tests run them in a bubble of testing/synctest.
type clock interface{ now() instant }

// machineClock is the clock of this machine.
type machineClock struct{ began time.Time }

func newMachineClock() machineClock { return machineClock{began: time.Now()} }

func (c machineClock) now() instant {
	t := time.Now()
	return instant{mono: t.Sub(c.began), wall: time.Duration(t.UnixNano())}
}
