package transport

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/certs"
	"github.com/fairlane-scheduler/fairlane/cluster/fault"
	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/internal/neterr"
)

const (
	transportTimeout = 5 * time.Second
	transportPool    = 3 // connections kept for each node
)

// Transport is Raft's TCP transport with the additions that the package comment lists. Raft's fast path
// for heartbeats is off, since it can make replicas diverge. The transport also remembers how far each
// node's log reached, for the promotion of nodes that join.
type Transport struct {
	*raft.NetworkTransport
	port   *port
	stream *stream
	where  finder
	logger hclog.Logger
	log    *raftstore.Log            // of this node; nil in tests of the transport alone
	fatal  func(error)               // ends this node; set with log
	raft   atomic.Pointer[raft.Raft] // nil while raft starts
	// startedAt is the last index of the log at the start. It is set before raft.
	startedAt uint64

	consume   sync.Once
	receiving sync.WaitGroup
	requests  <-chan raft.RPC // of other nodes, as they come
	received  chan raft.RPC   // corrected, for raft
	later     []raft.RPC      // requests that came while raft was busy
	closing   chan struct{}
	closed    sync.Once

	Sending    atomic.Int32 // snapshots to other nodes
	silences   silences
	commits    commits
	heartbeats heartbeats
	replicas   replicas
	early      earlyElections
	ballot     ballot
	replay     replay
	yielding   yielding
	led        atomic.Uint64 // the last term in which this process sent entries
	applied    func() uint64
	hasReaders func() bool
	discarded  *discarded // nil: the log is known to be complete

	mu      sync.Mutex
	reached map[raft.ServerID]Contact
}

// finder gives the present address of a node whose address in the configuration is the given one. It fails when that address is another node's
// now: raft does not say whom it talks to, and the other's answers would be taken for the node's.
type finder func(id raft.ServerID, configured raft.ServerAddress) (raft.ServerAddress, error)

// Contact is what a node answered to this leader.
type Contact struct {
	LastIndex uint64
	At        time.Time // of the last good answer
	Answered  time.Time // of the last answer of any kind: it is there
	asked     time.Time // when the newest request that it answered was sent
}

// AliveAfter reports whether the node is known to have run after a time. The arrival of a response
// does not show that, because the node may have died while the response was in flight.
func (c Contact) AliveAfter(t time.Time) bool { return c.asked.After(t) }

// Config says where a transport listens, and what is behind it.
type Config struct {
	// Listen address; port 0 takes a free one. Advertise is what other nodes are told; empty: where it listens.
	Listen, Advertise string
	Certs             *certs.Bundle // nil: no TLS
	// Find gives the present address of a node; nil: the one of the configuration.
	Find finder
	// Log of this node; nil in tests. Fatal ends the node when a leader contradicts it.
	Log    *raftstore.Log
	Fatal  func(error)
	Self   *Self // nil: no handshake, in tests
	Logger hclog.Logger
	// Eligible reports whether this node's disk and clock allow it to lead; nil: they do.
	Eligible func() bool
	// Applied returns the last index in this node's state; nil: it is never far behind.
	Applied func() uint64
	// HasReaders reports whether clients are waiting for output at this node; nil: they never are.
	HasReaders func() bool
	// Listener and Dial replace TCP, for simulations.
	Listener net.Listener
	Dial     func(address string, timeout time.Duration) (net.Conn, error)
}

// Open listens for the other nodes. Their handshakes wait until Serve.
func Open(c Config) (*Transport, error) {
	listener := c.Listener
	if listener == nil {
		var err error
		if listener, err = net.Listen("tcp", c.Listen); err != nil {
			return nil, fmt.Errorf("cluster: Raft cannot listen on %s: %w", c.Listen, err)
		}
	}
	advertise := cmp.Or(c.Advertise, listener.Addr().String())
	if host, port, err := net.SplitHostPort(advertise); err != nil || port == "0" || host == "" || net.ParseIP(host).IsUnspecified() {
		listener.Close()
		return nil, fault.Settingsf("cluster: other nodes cannot connect to the Raft address %q: specify an address that they can reach", advertise)
	}
	var server, client *tls.Config
	if c.Certs != nil {
		server, client = c.Certs.ClusterServer(), c.Certs.ClusterClient()
	}
	port := openPort(listener, server, c.Self, c.Logger.Named("port"))
	layer := &stream{Listener: port.raft, advertise: address(advertise), tls: client, self: c.Self, dial: c.Dial}
	t := &Transport{
		port: port, stream: layer, log: c.Log, fatal: c.Fatal, received: make(chan raft.RPC), closing: make(chan struct{}),
		where: func(id raft.ServerID, configured raft.ServerAddress) (raft.ServerAddress, error) {
			at, err := configured, error(nil)
			if c.Find != nil {
				at, err = c.Find(id, configured)
			}
			return withID(id, at), err
		},
		NetworkTransport: raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream:          layer,
			MaxPool:         transportPool,
			MaxRPCsInFlight: 1, // more can wedge a follower
			Timeout:         transportTimeout,
			Logger:          NewRaftLog(c.Logger.Named("transport")),
		}),
		silences: silences{log: c.Logger},
		reached:  make(map[raft.ServerID]Contact),
		logger:   c.Logger, hasReaders: c.HasReaders, applied: c.Applied,
		replicas: replicas{of: make(map[raft.ServerID]*replica)},
		early:    earlyElections{eligible: c.Eligible, start: make(chan tenure)},
	}
	c.Log.DeferVotes()
	layer.answered = func(id raft.ServerID) time.Time { return t.Contact(id).Answered }
	t.requests = t.NetworkTransport.Consumer()
	t.commits = commits{
		committed: t.committed, followers: make(map[raft.ServerID]*follower),
		send: func(id raft.ServerID, target raft.ServerAddress, request *raft.AppendEntriesRequest) {
			_ = t.appendOnce(id, target, request, &raft.AppendEntriesResponse{}) // raft repeats it
		},
	}
	if c.Self != nil {
		t.discarded = newDiscarded(t.ownID(), c.Log, c.Logger)
		port.serving.Go(t.serveWitness)
		port.serving.Go(t.watchLeader)
	}
	return t, nil
}

// Detached returns a transport without a network, for simulations. Only Correct, CountVote,
// CountPreVote, Consumer and Started may be called. It passes requests on to raft until closing is closed.
func Detached(self raft.ServerID, requests <-chan raft.RPC, closing chan struct{}, log *raftstore.Log, fatal func(error)) *Transport {
	log.DeferVotes()
	return &Transport{
		stream: &stream{}, log: log, requests: requests, received: make(chan raft.RPC), closing: closing, fatal: fatal,
		discarded: newDiscarded(self, log, hclog.NewNullLogger()),
	}
}

// Serve the handshakes of other nodes from now on. Once.
func (t *Transport) Serve() { close(t.port.opened) }

// Calls gives the connections of other nodes that speak HTTP.
func (t *Transport) Calls() net.Listener { return t.port.calls }

// Started says which raft takes the requests.
func (t *Transport) Started(r *raft.Raft) {
	t.startedAt = r.LastIndex()
	t.raft.Store(r)
}

// DialNode connects to the node with this id at the address; an empty id takes any node. It returns a
// *StrangerError if another node is there, or one of another cluster.
func (t *Transport) DialNode(service, id, address string, limit time.Duration) (net.Conn, error) {
	return t.stream.dialNode(service, id, address, limit)
}

// SetHeartbeatHandler does nothing: see transport.
func (t *Transport) SetHeartbeatHandler(func(raft.RPC)) {}

// appendOnce sends a request, and remembers how far the node's log is known to equal the leader's. A heartbeat names no entry and proves nothing of
// the log: a node whose tail diverges answers it too.
func (t *Transport) appendOnce(id raft.ServerID, target raft.ServerAddress, request *raft.AppendEntriesRequest, answer *raft.AppendEntriesResponse) error {
	at, err := t.where(id, target)
	if err != nil {
		return err
	}
	if err := t.Correct(id, request); err != nil {
		return err
	}
	if len(request.Entries) > 0 {
		t.led.Store(request.Term)
	}
	asked := time.Now()
	if err := t.heardOf(id, at, pastHangUps(func() error { return t.NetworkTransport.AppendEntries(id, at, request, answer) })); err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	known := t.reached[id]
	known.Answered = time.Now()
	if asked.After(known.asked) { // heartbeats overtake other requests
		known.asked = asked
	}
	if answer.Success {
		matched := request.PrevLogEntry
		if n := len(request.Entries); n > 0 {
			matched = request.Entries[n-1].Index
		}
		known.LastIndex, known.At = max(matched, known.LastIndex), known.Answered
	}
	t.reached[id] = known
	if answer.Success {
		t.commits.answered(id, target, request, answer.NoRetryBackoff) // see markReaders
	}
	return nil
}

// pastHangUps repeats a request until the pool has no connection left that the other node closed when
// it restarted. A lost request for a vote would cost an election timeout.
func pastHangUps(request func() error) error {
	err := request()
	for left := transportPool; left > 0 && isHangUp(err); left-- {
		err = request()
	}
	return err
}

func isHangUp(err error) bool {
	return errors.Is(err, io.EOF) || neterr.Reset(err)
}

// committed gives the index up to which followers may hear of commits, and whether this node leads in a term.
func (t *Transport) committed(term uint64) (index uint64, leads bool) {
	r := t.raft.Load()
	if r == nil || t.IsShutdown() {
		return 0, false
	}
	index = t.log.Written(r.CommitIndex())
	return index, t.leads(term)
}

// heardOf takes down whether a node answered, and gives the error back.
func (t *Transport) heardOf(id raft.ServerID, at raft.ServerAddress, err error) error {
	if err == nil || !t.IsShutdown() {
		_, address, _ := strings.Cut(string(at), idMark)
		t.silences.heard(id, address, err)
	}
	return err
}

// heard an answer of a node.
func (t *Transport) heard(id raft.ServerID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	known := t.reached[id]
	known.Answered = time.Now()
	t.reached[id] = known
}

// The methods of raft's transport that name a node look for it first.

// TimeoutNow hands leadership over.
func (t *Transport) TimeoutNow(id raft.ServerID, target raft.ServerAddress, request *raft.TimeoutNowRequest, answer *raft.TimeoutNowResponse) error {
	at, err := t.where(id, target)
	if err != nil {
		return err
	}
	return pastHangUps(func() error { return t.NetworkTransport.TimeoutNow(id, at, request, answer) })
}

// AppendEntriesPipeline is refused by the transport anyway: see MaxRPCsInFlight.
func (t *Transport) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	t.endHandling(id)
	at, err := t.where(id, target)
	if err != nil {
		return nil, err
	}
	return t.NetworkTransport.AppendEntriesPipeline(id, at)
}

// Forget how far the logs of nodes reached in a former leadership of this node. That they answered stays true.
func (t *Transport) Forget() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, known := range t.reached {
		t.reached[id] = Contact{Answered: known.Answered}
	}
}

func (t *Transport) Contact(id raft.ServerID) Contact {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.reached[id]
}

func (t *Transport) ownID() raft.ServerID { return raft.ServerID(t.stream.self.ID) }

// sleep returns false if the transport closes first.
func (t *Transport) sleep(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-t.closing:
		return false
	}
}

// Close ends connections in both directions; raft's own waits for the other nodes to close theirs. May be repeated.
// When it returns, the transport no longer uses the log's stores, so they can be closed.
func (t *Transport) Close() error {
	t.closed.Do(func() { close(t.closing) })
	err := t.NetworkTransport.Close()
	t.CloseStreams()
	t.port.hangUp()
	t.receiving.Wait()
	t.discarded.close()
	return err
}

// stream is raft's part of the port. It says the advertised address of itself.
type stream struct {
	net.Listener
	advertise address
	tls       *tls.Config // nil: none
	self      *Self       // nil: no handshake, in tests

	dial func(address string, timeout time.Duration) (net.Conn, error) // nil: TCP
	// answered returns when a node last answered one of Raft's requests.
	answered func(raft.ServerID) time.Time
}

func (s *stream) Addr() net.Addr { return s.advertise }

// open a connection, with TLS if this node has it.
func (s *stream) open(target string, timeout time.Duration) (net.Conn, error) {
	if node, gone := strings.CutSuffix(target, MovedAway); gone {
		return nil, fmt.Errorf("the address of node %s is unknown: another node now uses its previous address", node)
	}
	dial := s.dial
	if dial == nil {
		dial = func(to string, limit time.Duration) (net.Conn, error) { return hookDial(raft.ServerAddress(to), limit) }
	}
	conn, err := dial(target, timeout)
	if err != nil || s.tls == nil {
		return conn, err
	}
	secure := tls.Client(conn, s.tls)
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if err := secure.HandshakeContext(ctx); err != nil {
		conn.Close()
		return nil, err
	}
	return secure, nil
}

// address is host:port; a name is resolved when it is dialled.
type address string

func (address) Network() string  { return "tcp" }
func (a address) String() string { return string(a) }

// MovedAway ends the placeholder address of a node whose own address another node has taken.
// It is never looked up.
const MovedAway = ".moved:0"
