package transport

import (
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// electionTimeout is the production value. An election that ends sooner was not started by a timer.
const electionTimeout = 500 * time.Millisecond

// group is a Raft cluster on real transports, connected by pipes, in virtual time.
type group struct {
	t       *testing.T
	members []*member

	mu    sync.Mutex
	fault map[[2]string]error // the result of dialing, by caller and target
	pipes map[[2]string][]net.Conn
}

type member struct {
	name       string
	ineligible atomic.Bool
	readers    atomic.Bool
	writeTime  atomic.Int64 // nanoseconds
	applyTime  atomic.Int64 // nanoseconds for each entry
	applied    atomic.Uint64
	store      *raft.InmemStore

	*raft.Raft
	wire     *Transport
	listener *handed // guarded by group.mu; nil: the process is dead
}

type slowStore struct {
	*raft.InmemStore
	writeTime *atomic.Int64
}

func (s slowStore) StoreLogs(logs []*raft.Log) error {
	time.Sleep(time.Duration(s.writeTime.Load()))
	return s.InmemStore.StoreLogs(logs)
}

type slowMachine struct {
	raft.FSM
	of *member
}

func (s slowMachine) Apply(entry *raft.Log) any {
	time.Sleep(time.Duration(s.of.applyTime.Load()))
	s.of.applied.Store(entry.Index)
	return s.FSM.Apply(entry)
}

// inGroup runs a test on n voters that have elected a leader.
func inGroup(t *testing.T, n int, test func(g *group)) {
	synctest.Test(t, func(t *testing.T) {
		g := &group{t: t, fault: map[[2]string]error{}, pipes: map[[2]string][]net.Conn{}}
		defer func() {
			for _, m := range g.members {
				g.kill(m)
			}
			time.Sleep(time.Minute) // for Raft's timers
		}()
		var voters raft.Configuration
		for range n {
			voters.Servers = append(voters.Servers, g.add().server())
		}
		for _, m := range g.members {
			if err := m.BootstrapCluster(voters).Error(); err != nil {
				t.Fatal(err)
			}
		}
		g.commitWithin(10 * time.Second)
		time.Sleep(time.Second)
		test(g)
	})
}

func (m *member) server() raft.Server {
	return raft.Server{ID: raft.ServerID(m.name), Address: raft.ServerAddress(m.name + ":1")}
}

// add starts a node that is not a member yet.
func (g *group) add() *member {
	m := &member{name: fmt.Sprint("n", len(g.members)), store: raft.NewInmemStore()}
	g.mu.Lock()
	g.members = append(g.members, m)
	g.mu.Unlock()
	g.start(m)
	return m
}

func (g *group) start(m *member) {
	m.applied.Store(0)
	listener := newHanded(address(m.server().Address))
	wire, err := Open(Config{
		Listener: listener, Logger: hclog.NewNullLogger(), Eligible: func() bool { return !m.ineligible.Load() },
		HasReaders: m.readers.Load, Applied: m.applied.Load,
		Dial: func(to string, _ time.Duration) (net.Conn, error) { return g.dial(m.name, to[:len(to)-2]) },
		Self: &Self{
			ID: m.name, ClusterID: func() string { return "" }, Fresh: func() bool { return false }, Receive: func(Hello) *StrangerError { return nil },
		},
	})
	if err != nil {
		g.t.Fatal(err)
	}
	c := raft.DefaultConfig()
	c.LocalID, c.Logger, c.CommitTimeout, c.ShutdownOnRemove = m.server().ID, hclog.NewNullLogger(), CommitRepeat, false
	c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLeaseTimeout = electionTimeout, electionTimeout, electionTimeout
	c.MaxAppendEntries = MaxAppendEntries
	if m.Raft, err = raft.NewRaft(c, slowMachine{&raft.MockFSM{}, m}, slowStore{m.store, &m.writeTime}, m.store, raft.NewInmemSnapshotStore(), wire); err != nil {
		g.t.Fatal(err)
	}
	wire.Started(m.Raft)
	wire.Serve()
	g.mu.Lock()
	defer g.mu.Unlock()
	m.wire, m.listener = wire, listener
}

// kill ends a node as SIGKILL does: its port refuses, and its connections close.
func (g *group) kill(m *member) {
	g.mu.Lock()
	m.listener = nil
	g.mu.Unlock()
	for _, other := range g.members {
		g.hangUp(m, other)
		g.hangUp(other, m)
	}
	m.wire.Close()
	_ = m.Shutdown().Error()
}

func (g *group) dial(from, to string) (net.Conn, error) {
	link := [2]string{from, to}
	g.mu.Lock()
	defer g.mu.Unlock()
	find := func(name string) *handed {
		return g.members[slices.IndexFunc(g.members, func(m *member) bool { return m.name == name })].listener
	}
	if err := g.fault[link]; err != nil {
		return nil, err
	}
	if find(from) == nil || find(to) == nil {
		return nil, syscall.ECONNREFUSED
	}
	near, far := net.Pipe()
	g.pipes[link] = append(g.pipes[link], near)
	go find(to).give(far)
	return socket{near}, nil
}

// socket fails as TCP does when the other side is gone.
type socket struct{ net.Conn }

func (s socket) Write(p []byte) (int, error) {
	n, err := s.Conn.Write(p)
	if errors.Is(err, io.ErrClosedPipe) {
		err = syscall.EPIPE
	}
	return n, err
}

// hangUp closes the connections that one node made to another.
func (g *group) hangUp(from, to *member) {
	link := [2]string{from.name, to.name}
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, conn := range g.pipes[link] {
		conn.Close()
	}
	delete(g.pipes, link)
}

// fail makes one node's connections to another fail with err; nil repairs the link.
func (g *group) fail(from, to *member, err error) {
	g.mu.Lock()
	g.fault[[2]string{from.name, to.name}] = err
	g.mu.Unlock()
	g.hangUp(from, to)
}

// leader returns the leader of the highest term, or nil.
func (g *group) leader() (leader *member) {
	for _, m := range g.members {
		if m.State() == raft.Leader && (leader == nil || m.CurrentTerm() > leader.CurrentTerm()) {
			leader = m
		}
	}
	return leader
}

func (g *group) followers() []*member {
	return slices.DeleteFunc(slices.Clone(g.members), func(m *member) bool { return m.State() != raft.Follower })
}

// commitWithin fails the test unless a write commits in time. It returns the leader.
func (g *group) commitWithin(limit time.Duration) *member {
	g.t.Helper()
	for began := time.Now(); time.Since(began) <= limit; time.Sleep(time.Millisecond) {
		if m := g.leader(); m != nil && m.Apply([]byte("x"), 0).Error() == nil {
			if took := time.Since(began); took > limit {
				g.t.Fatalf("a write took %v, want at most %v", took, limit)
			}
			return m
		}
	}
	g.t.Fatalf("no write committed within %v", limit)
	return nil
}

func (g *group) must(future raft.Future) {
	g.t.Helper()
	if err := future.Error(); err != nil {
		g.t.Fatal(err)
	}
}

// stillLeads fails the test if there was an election since a term.
func (g *group) stillLeads(leader *member, term uint64) {
	g.t.Helper()
	if leader.State() != raft.Leader || leader.CurrentTerm() != term {
		g.t.Fatalf("the leader of term %d is a %v in term %d", term, leader.State(), leader.CurrentTerm())
	}
}
