package rpc

import (
	"cmp"
	"context"
	"net/http"
	"runtime"
	"runtime/debug"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"
	"github.com/hashicorp/go-hclog"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/cluster/certs"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/failures"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/auth"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/codec"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/gate"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/metrics"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/pace"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
	"github.com/fairlane-scheduler/fairlane/ui"
)

// usualWriteTime is how long one message of a stream may take to leave. A connection that takes longer is ended: nobody reads it.
const usualWriteTime = 20 * time.Second

// maxDeclaredBytes is Connect's own limit. It is above ours, because its error carries no code.
const maxDeclaredBytes = 1 << 30

// Config of the handler.
type Config struct {
	// Version of the binary, as Status shows it.
	Version string
	// Revision is the commit that the binary was built from, as Status shows it.
	Revision string
	// Logger gets panics and failed forwards; nil: nothing is logged.
	Logger hclog.Logger
	// LeaderWait is how long a call is held while there is no leader; 0: 5 s.
	LeaderWait time.Duration
	// WriteTime is how long one message of a stream may take to leave before the connection is ended; 0: 20 s.
	WriteTime time.Duration
	// Certs of this node; nil: no TLS.
	Certs *certs.Bundle
	// AllowedHosts are names under which web pages may call this node, besides its own, IP addresses and names that the public DNS does not have.
	AllowedHosts []string
	// AllowedOrigins of other web pages that may call it, such as https://app.example.com.
	AllowedOrigins []string

	// Dev serves /v1/dev and what lies below it, to operators; nil: there is no such path.
	Dev http.Handler

	idleTick, keepalive, usesEvery time.Duration // 0: the defaults; tests set others
	workerStreams, leaderWaits     int           // likewise
	childGrace                     time.Duration // replaces graceWindow too
}

// CheckOrigin returns an error if origin is not valid in Config.AllowedOrigins.
func CheckOrigin(origin string) error { return auth.CheckOrigin(origin) }

// server is what all services share. Its methods may be called at the same time.
type server struct {
	node        *cluster.Node
	lead        leadership // node
	log         hclog.Logger
	version     string
	revision    string
	leaderWait  time.Duration
	retryPause  time.Duration
	writeTime   time.Duration
	idleTick    time.Duration
	keepalive   time.Duration
	writer      *connect.ErrorWriter
	peers       *peers
	certs       *certs.Bundle // nil: no TLS
	keys        *auth.Keyring
	keyless     *auth.Keyless
	certUse     auth.CertificateUse
	failures    *failures.Counts
	pacer       *pace.Pacer
	turns       pace.Turns
	nodes       knownNodes
	leaderWaits leaderWaits
	waitGroups  waitGroups
	childGrace  time.Duration
	graceWindow time.Duration
	open        *openRequests
	metrics     *metrics.Scraper
	refusals    metrics.Refusals
	quotas      knownQuotas
	lastDemands knownDemands
	shortages   knownShortages
	unserved    unservedSearch
	incidents   atomic.Uint64
	serving     atomic.Bool  // see awaitsRestore
	streams     atomic.Int64 // of workers, open here
}

// NewHandler serves all of api for a node. release closes the connections to other nodes; call it
// after the HTTP server has ended.
func NewHandler(node *cluster.Node, cfg Config) (handler http.Handler, release func()) {
	s := &server{node: node, lead: node, log: cfg.Logger, version: cfg.Version, revision: cfg.Revision, certs: cfg.Certs, peers: newPeers(node.DialInside, cfg.Certs)}
	if s.log == nil {
		s.log = hclog.NewNullLogger()
	}
	s.leaderWait = cmp.Or(cfg.LeaderWait, 5*time.Second)
	s.leaderWaits.limit = int64(cmp.Or(cfg.leaderWaits, connectionLimit()/4))
	s.childGrace, s.graceWindow = cmp.Or(cfg.childGrace, childGrace), cmp.Or(cfg.childGrace, graceWindow)
	s.open = newOpenRequests(int(node.Events().MaxWatches()), cmp.Or(cfg.workerStreams, maxWorkerStreams), int(s.leaderWaits.limit))
	s.retryPause = usualRetryPause
	s.writeTime = cmp.Or(cfg.WriteTime, usualWriteTime)
	s.idleTick = cmp.Or(cfg.idleTick, usualIdleTick)
	s.keepalive = cmp.Or(cfg.keepalive, defaultKeepalive)
	s.refusals = metrics.NewRefusals()
	s.pacer = pace.New(runtime.GOMAXPROCS(0))
	options := []connect.HandlerOption{
		connect.WithReadMaxBytes(maxDeclaredBytes),
		// No compression in either direction: that of answers costs more than all else in a call, and that of requests
		// would have to be bounded a second time.
		connect.WithCompression("gzip", nil, nil),
		connect.WithCodec(codec.Binary{}),
		connect.WithCodec(codec.JSON{Subtype: "json"}),
		connect.WithCodec(codec.JSON{Subtype: "json; charset=utf-8"}),
		connect.WithInterceptors(s.refusals, checks{}, shows{s}),
		connect.WithRecover(s.recovered),
	}
	s.writer = connect.NewErrorWriter(options...)
	s.metrics = &metrics.Scraper{
		Node: node, Refusals: s.refusals, Gatherer: metrics.NewGatherer(node, cfg.Certs, &s.streams),
		QueueLoads: s.queueLoads, Demands: s.demands, Alerts: s.alerts, SeenLimits: seenLimits,
	}
	front := &gate.Gate{Next: s.procedures(options...), Methods: methods(), Writer: s.writer, Node: node.ID(), BodyTime: gate.MaxBodyTime, WriteTime: s.writeTime,
		Refusals: s.refusals}
	mux := http.NewServeMux()
	mux.Handle("/", front)
	for _, row := range api {
		if p, ok := row.route.(plain); ok {
			mux.HandleFunc(p.pattern, func(w http.ResponseWriter, r *http.Request) {
				bound, stop := auth.WhileAllowed(r.Context())
				defer stop()
				p.serve(s, w, r.WithContext(bound))
			})
		}
	}
	known := rights()
	s.addStandardServices(front, known)
	if cfg.Dev != nil {
		for _, path := range []string{"/v1/dev", "/v1/dev/example", "/v1/dev/kill"} {
			known[path] = auth.Right{Roles: access.Operators}
			mux.Handle(path, cfg.Dev)
		}
	}
	ctx, stop := context.WithCancel(context.Background())
	s.keyless = &auth.Keyless{Log: s.log}
	s.failures = failures.New(node.Insight)
	s.keys = auth.NewKeyring(ctx, node.ID(), node, s.learnKeys)
	unwatch := node.WatchKeyNames(s.keys.Change)
	s.keys.Change(nil, true) // only now, so that no change falls between the read and the watch
	var follower sync.WaitGroup
	follower.Go(func() { s.reportAwait(ctx) })
	follower.Go(s.keys.Watch)
	follower.Go(func() { s.failures.Follow(ctx) })
	follower.Go(func() { s.tellUses(ctx, cmp.Or(cfg.usesEvery, tellUsesEvery)) })
	follower.Go(func() { s.followLeader(ctx) })
	follower.Go(func() { node.KeepCaughtUp(ctx, s.committed) })
	follower.Go(func() { s.announce(ctx) })
	follower.Go(func() { s.neighbours(ctx) })
	follower.Go(func() { s.watchColdStarts(ctx) })
	follower.Go(func() { node.WatchDisks(ctx, s.askShortage) })
	handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Nearly every request; the pattern "/" would find the same. Only CONNECT has no path, and fits no pattern.
		if _, known := front.Methods[r.URL.Path]; known || r.URL.Path == "" {
			front.ServeHTTP(w, r)
			return
		}
		mux.ServeHTTP(w, r)
	})
	pathOf := func(r *http.Request) string {
		if _, pattern := mux.Handler(r); pattern != "" {
			return plain{pattern: pattern}.path()
		}
		return r.URL.Path // CONNECT has none
	}
	guard := &auth.Guard{
		Next: s.keepHeadroom(front, handler), PathOf: pathOf, Gate: front, Node: node.ID(), Certs: cfg.Certs, Rights: known, Keys: s.keys, Keyless: s.keyless, AwaitsRestore: s.awaitsRestore,
		Pages: auth.NewPages(addressesOf(node), cfg.AllowedHosts, cfg.AllowedOrigins, indexHeader, leaderHeader), Cookie: s.cookieName, Site: ui.New(),
		Certificates: &s.certUse,
	}
	return guard.Pages.Share(guard), func() {
		stop()
		unwatch()
		follower.Wait()
		s.peers.close()
	}
}

// recovered answers for a handler that panicked: the log gets everything, the caller a number to ask for.
func (s *server) recovered(_ context.Context, spec connect.Spec, _ http.Header, value any) error {
	incident := s.lead.ID() + "-" + strconv.FormatUint(s.incidents.Add(1), 10)
	s.log.Error("a handler panicked", "incident", incident, "procedure", spec.Procedure, "panic", value, "stack", string(debug.Stack()))
	return rpcerr.New(rpcerr.Internal, "node_id", s.lead.ID(), "incident", incident)
}

// internal answers for an error that no table knows, in the same way.
func (s *server) internal(doing string, err error) error {
	incident := s.lead.ID() + "-" + strconv.FormatUint(s.incidents.Add(1), 10)
	s.log.Error("request failed", "incident", incident, "doing", doing, "error", err)
	return rpcerr.New(rpcerr.Internal, "node_id", s.lead.ID(), "incident", incident)
}

// addressesOf a node, as others are told.
func addressesOf(node *cluster.Node) []string {
	status := node.Status()
	return []string{status.APIAddress, status.RaftAddress}
}
