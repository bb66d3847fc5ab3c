package rpc

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect"

	"github.com/fairlane-scheduler/fairlane/cluster/certs"
	"github.com/fairlane-scheduler/fairlane/internal/neterr"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/auth"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/codec"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// forwardedHeader marks a call that a node sent to the leader; such a call is never sent on.
const forwardedHeader = auth.ForwardedHeader

// leaderHeader of an answer that another node, the leader, gave: the base URL of its API. Clients that can reach it save a hop.
const leaderHeader = "Fairlane-Leader"

// peer is another node, as this node's handlers call it.
type peer struct {
	fairlanev1connect.JobServiceClient
	fairlanev1connect.JobControlServiceClient
	fairlanev1connect.DependencyServiceClient
	fairlanev1connect.ResumeServiceClient
	fairlanev1connect.StepLimitServiceClient
	fairlanev1connect.ResultServiceClient
	fairlanev1connect.KindServiceClient
	fairlanev1connect.ExportServiceClient
	fairlanev1connect.WorkerServiceClient
	fairlanev1connect.QueueServiceClient
	fairlanev1connect.ClusterServiceClient
	fairlanev1connect.ScheduleServiceClient
	fairlanev1connect.KeyServiceClient
	fairlanev1connect.UserServiceClient
	fairlanev1connect.UsageServiceClient
	fairlanev1connect.LimitServiceClient
	fairlanev1connect.AuditServiceClient
	// http and base are for routes that are not RPCs.
	http connect.HTTPClient
	base string
	// streams of workers, over one connection.
	streams fairlanev1connect.WorkerServiceClient
	// gone ends when another node leads: calls that still wait for an answer of this one give up.
	gone    context.Context
	abandon context.CancelFunc
}

// door of a node: the port of its API, or the one between nodes.
type door struct {
	address string
	inside  bool
}

// dialer makes connections to the port between nodes.
type dialer func(ctx context.Context, network, address string) (net.Conn, error)

// peers keeps the connections to other nodes. HTTP/1.1, one connection for each call in flight, kept for the next: unary
// calls are cheaper that way than multiplexed. Streams in both directions need HTTP/2.
type peers struct {
	outer, inner               *http.Transport
	outerStreams, innerStreams *http.Transport
	secure                     bool // https at the API

	mu     sync.Mutex
	byDoor map[door]*peer
}

// newPeers calls the port between nodes by inside, which sees to TLS there; nil: in plain text. bundle is for the ports of the API; nil: no TLS.
func newPeers(inside dialer, bundle *certs.Bundle) *peers {
	plain := (&net.Dialer{Timeout: time.Second, KeepAlive: 5 * time.Second}).DialContext
	if inside == nil {
		inside = plain
	}
	p := &peers{
		outer: peerTransport(plain), inner: peerTransport(inside), byDoor: make(map[door]*peer),
		outerStreams: streamTransport(plain, bundle != nil), innerStreams: streamTransport(inside, false), // the dialer does TLS
	}
	if bundle != nil {
		p.outer.TLSClientConfig, p.outerStreams.TLSClientConfig, p.secure = bundle.ClusterClient(), bundle.ClusterClient(), true
	}
	return p
}

func streamTransport(dial dialer, secure bool) *http.Transport {
	t := peerTransport(dial)
	t.Protocols = new(http.Protocols)
	t.Protocols.SetHTTP2(secure)
	t.Protocols.SetUnencryptedHTTP2(!secure)
	t.HTTP2 = &http.HTTP2Config{SendPingTimeout: pingTime, PingTimeout: pingTime, WriteByteTimeout: usualWriteTime}
	return t
}

func peerTransport(dial dialer) *http.Transport {
	return &http.Transport{
		DialContext:         dial,
		TLSHandshakeTimeout: 2 * time.Second,
		MaxIdleConnsPerHost: 16_384, // parked claims hold one each
		// Below the server's idle time, so that a call is not sent into a connection which is just being closed.
		IdleConnTimeout:    90 * time.Second,
		DisableCompression: true,
		WriteBufferSize:    16 << 10,
		ReadBufferSize:     16 << 10,
	}
}

// at gives the peer with an API address, "host:port" or a URL.
func (p *peers) at(address string) *peer { return p.through(door{address, false}) }

// inside gives the peer whose port between nodes has this address, "host:port". A node serves calls there if it can apply
// cluster.InsideRules or later ones.
func (p *peers) inside(raftAddress string) *peer { return p.through(door{raftAddress, true}) }

func (p *peers) through(d door) *peer {
	p.mu.Lock()
	defer p.mu.Unlock()
	if known, ok := p.byDoor[d]; ok {
		return known
	}
	transport, streams, base := p.outer, p.outerStreams, baseURL(d.address, p.secure)
	if d.inside {
		transport, streams, base = p.inner, p.innerStreams, "http://"+d.address // the dialer does TLS
	}
	fresh := dial(&http.Client{Transport: transport}, base, connect.WithInterceptors(forwarded{}))
	fresh.streams = dial(&http.Client{Transport: streams}, base, connect.WithInterceptors(forwarded{})).WorkerServiceClient
	fresh.gone, fresh.abandon = context.WithCancel(context.Background())
	p.byDoor[d] = fresh
	return fresh
}

// leave the peer behind this door: its calls in flight end. The next one to ask for it gets a new one.
func (p *peers) leave(d door) {
	p.mu.Lock()
	known := p.byDoor[d]
	delete(p.byDoor, d)
	p.mu.Unlock()
	if known != nil {
		known.abandon()
	}
}

func (p *peers) close() {
	p.mu.Lock()
	for d, known := range p.byDoor {
		known.abandon()
		delete(p.byDoor, d)
	}
	p.mu.Unlock()
	p.outer.CloseIdleConnections()
	p.inner.CloseIdleConnections()
	p.outerStreams.CloseIdleConnections()
	p.innerStreams.CloseIdleConnections()
}

// dial makes the typed clients of a URL. Nothing is sent.
func dial(client connect.HTTPClient, base string, options ...connect.ClientOption) *peer {
	options = append(options, connect.WithCodec(codec.Binary{}), connect.WithAcceptCompression("gzip", nil, nil))
	return &peer{
		http: client, base: base,

		JobServiceClient:      fairlanev1connect.NewJobServiceClient(client, base, options...),
		WorkerServiceClient:   fairlanev1connect.NewWorkerServiceClient(client, base, options...),
		QueueServiceClient:    fairlanev1connect.NewQueueServiceClient(client, base, options...),
		ClusterServiceClient:  fairlanev1connect.NewClusterServiceClient(client, base, options...),
		ScheduleServiceClient: fairlanev1connect.NewScheduleServiceClient(client, base, options...),
		KeyServiceClient:      fairlanev1connect.NewKeyServiceClient(client, base, options...),
		UserServiceClient:     fairlanev1connect.NewUserServiceClient(client, base, options...),
		UsageServiceClient:    fairlanev1connect.NewUsageServiceClient(client, base, options...),
		AuditServiceClient:    fairlanev1connect.NewAuditServiceClient(client, base, options...),
		LimitServiceClient:    fairlanev1connect.NewLimitServiceClient(client, base, options...),

		DependencyServiceClient: fairlanev1connect.NewDependencyServiceClient(client, base, options...),
		ResumeServiceClient:     fairlanev1connect.NewResumeServiceClient(client, base, options...),
		StepLimitServiceClient:  fairlanev1connect.NewStepLimitServiceClient(client, base, options...),
		ResultServiceClient:     fairlanev1connect.NewResultServiceClient(client, base, options...),
		KindServiceClient:       fairlanev1connect.NewKindServiceClient(client, base, options...),
		ExportServiceClient:     fairlanev1connect.NewExportServiceClient(client, base, options...),
		JobControlServiceClient: fairlanev1connect.NewJobControlServiceClient(client, base, options...),
	}
}

// baseURL of an API address.
func baseURL(address string, secure bool) string {
	switch {
	case strings.Contains(address, "://"):
		return address
	case secure:
		return "https://" + address
	}
	return "http://" + address
}

// forwarded are the interceptors that mark what a node sends to the leader.
type forwarded struct{}

func (forwarded) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return func(ctx context.Context, spec connect.Spec) connect.StreamingClientConn {
		conn := next(ctx, spec)
		conn.RequestHeader().Set(forwardedHeader, "1")
		auth.TellCaller(ctx, conn.RequestHeader())
		return conn
	}
}

func (forwarded) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return next
}

func (forwarded) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, request connect.AnyRequest) (connect.AnyResponse, error) {
		request.Header().Set(forwardedHeader, "1")
		auth.TellCaller(ctx, request.Header())
		return next(ctx, request)
	}
}

// wasForwarded tells whether the call that a handler serves came from another node.
func wasForwarded(ctx context.Context) bool {
	info, ok := connect.CallInfoForHandlerContext(ctx)
	return ok && info.RequestHeader().Get(forwardedHeader) != ""
}

// errWantsTLS says that a plain request went to a port that speaks TLS.
var errWantsTLS = errors.New("it requires TLS, and this node has no certificate: configure TLS on all nodes or on none (--tls-ca, --tls-cert, --tls-key)")

// whyUnreached says in plain words why another node gave no answer, and what to do about it. An answer of the table of errors keeps its sentence.
func whyUnreached(err error) string {
	var name *net.DNSError
	var authority x509.UnknownAuthorityError
	var invalid x509.CertificateInvalidError
	var alert tls.AlertError
	var answer *connect.Error
	if reason, _, ok := rpcerr.ReasonOf(err); ok && reason != "" && errors.As(err, &answer) {
		return answer.Message()
	}
	text := err.Error()
	switch {
	case errors.Is(err, errWantsTLS):
		return errWantsTLS.Error()
	case errors.As(err, &name):
		return fmt.Sprintf("cannot resolve the name %q (%s): retrying; check the spelling and DNS", name.Name, name.Err)
	case neterr.Refused(err):
		return "connection refused: nothing is listening at that address. Start that node, or correct the address"
	case neterr.Unreachable(err):
		return "no route to that address: check the address and the network"
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded), strings.Contains(text, "Client.Timeout"):
		return "timed out waiting for a response: check that the node is running and that no firewall blocks the connection"
	case strings.Contains(text, "server gave HTTP response to HTTPS client"), strings.Contains(text, "first record does not look like a TLS handshake"):
		return "it does not use TLS, and this node does: configure TLS on all nodes or on none"
	case errors.As(err, &authority):
		return "its certificate was not signed by the certificate authority (CA) in this node's --tls-ca: use the same CA file on all nodes"
	case errors.As(err, &invalid):
		return "its certificate is not valid (" + invalid.Error() + "): issue a new certificate for that node"
	case errors.As(err, &alert), strings.Contains(text, "remote error: tls"):
		return "it rejected this node's certificate (" + afterLast(text, "remote error: ") + "): see its log for the reason. All nodes need certificates from the same certificate authority (CA)"
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, net.ErrClosed), neterr.Reset(err):
		return "it closed the connection: check that this is a node's API address"
	case connect.CodeOf(err) != connect.CodeUnavailable && errors.As(err, &answer):
		return "it did not respond like a Fairlane node (" + answer.Message() + "): check that this is a node's API address"
	}
	return afterLast(text, "unavailable: ")
}

func afterLast(text, words string) string {
	if at := strings.LastIndex(text, words); at >= 0 {
		return text[at+len(words):]
	}
	return text
}

// plainTransport notices that the other side wants TLS: net/http answers a plain request with a sentence then, which no caller of an API expects.
type plainTransport struct{ http.RoundTripper }

func (t plainTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	answer, err := t.RoundTripper.RoundTrip(r)
	if err != nil || answer.StatusCode != http.StatusBadRequest {
		return answer, err
	}
	var start [48]byte
	n, _ := io.ReadFull(answer.Body, start[:])
	if bytes.HasPrefix(start[:n], []byte("Client sent an HTTP request to an HTTPS server")) {
		answer.Body.Close()
		return nil, errWantsTLS
	}
	answer.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(start[:n]), answer.Body), answer.Body}
	return answer, nil
}
