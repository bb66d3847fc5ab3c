package cluster

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/internal/transport"
	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
)

// simulation is a cluster of real raft, with this package's stores and corrected requests, in the
// virtual time of testing/synctest. Its disks lose what was not synced when the power fails, its
// network delays and loses messages, and its machine compares what the nodes apply. power_test.go
// plays with it, and liveness_test.go replaces its network with the real transport.
type simulation struct {
	*rand.Rand // of the goroutine that makes the faults
	nodes      []*simNode
	log        hclog.Logger
	monotonic  bool // the logs are like raft-wal, not like raft-boltdb: raft handles a snapshot differently
	timing     Timing
	founders   raft.Configuration // the first configuration; any other node starts empty
	padding    int                // bytes added to each snapshot when it is read
	grace      time.Duration      // added to settled
	// connect sets p.wire and returns the transport for raft. It may adjust raft's configuration.
	connect func(p *simProcess, c *raft.Config) raft.Transport

	mu       sync.Mutex
	cut      map[[2]int]bool     // by sender and receiver
	applied  map[uint64]simEntry // by index: what the first machine found there
	acked    map[uint64]uint64   // by value: the index, as its proposer was told
	proposed uint64              // the last value
	leaders  map[uint64]int      // by term
	members  roster              // the newest configuration that any node has applied
	failures []string
}

// simEntry is a value in the log, and how many the machine had applied before.
type simEntry struct {
	Index, Value uint64
	Place        int
}

// simNode is what outlives a loss of power, and the process that runs now.
type simNode struct {
	w  *simulation
	id int

	process *simProcess // nil: no power. Guarded by w.mu
	// stopped is called when the power has failed; nil: the disk stays as it is.
	stopped func(*simProcess)

	mu        sync.Mutex // guards the disk, and what the process has in memory
	log       []*raft.Log
	writing   []*raft.Log
	pace      time.Duration // of a write
	votePace  time.Duration // of a write of the term and vote
	stable    map[string][]byte
	snapshots []*simSnapshot
}

type simSnapshot struct {
	raft.SnapshotMeta
	state []byte
}

// simProcess is one life of a node, and everything that raft asks for: disk, network and machine.
type simProcess struct {
	n      *simNode
	raft   *raft.Raft
	stores *raftstore.Stores
	wire   *transport.Transport
	socket *simSocket // nil without the real transport
	ended  chan struct{}
	calls  chan raft.RPC

	// Guarded by n.mu.
	dead  bool
	left  []*raft.Log // the log as it was when the power failed: raft's goroutines go on for a while
	own   map[uint64]bool
	state []simEntry
}

var errNoPower = errors.New("no power")

// newSimulation returns a cluster whose nodes are not started yet.
func newSimulation(r *rand.Rand, nodes int, log hclog.Logger) *simulation {
	w := &simulation{
		Rand: r, log: log, monotonic: r.IntN(2) == 0, connect: (*simProcess).connectDirectly,
		timing: Timing{Heartbeat: 100 * time.Millisecond, Election: 100 * time.Millisecond, LeaderLease: 100 * time.Millisecond, SnapshotBatches: 25, SnapshotInterval: 100 * time.Millisecond, TrailingLogs: 10},
		cut:    make(map[[2]int]bool), applied: make(map[uint64]simEntry), acked: make(map[uint64]uint64), leaders: make(map[uint64]int),
	}
	for range nodes {
		id := w.addNode().serverID()
		w.founders.Servers = append(w.founders.Servers, raft.Server{ID: id, Address: raft.ServerAddress(id)})
	}
	return w
}

// addNode adds a node with an empty disk.
func (w *simulation) addNode() *simNode {
	w.mu.Lock()
	defer w.mu.Unlock()
	n := &simNode{w: w, id: len(w.nodes), pace: time.Millisecond, stable: make(map[string][]byte)}
	w.nodes = append(w.nodes, n)
	return n
}

func (n *simNode) serverID() raft.ServerID { return raft.ServerID(strconv.Itoa(n.id)) }

func (w *simulation) fail(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.failures = append(w.failures, fmt.Sprintf(format, args...))
}

func (n *simNode) start() {
	p := &simProcess{n: n, calls: make(chan raft.RPC), ended: make(chan struct{}), own: make(map[uint64]bool)}
	stores, err := raftstore.Over(p, p, simSnapshots{p})
	if err != nil {
		n.w.fail("start: %v", err)
		return
	}
	p.stores = stores
	c := Config{Timing: n.w.timing, Logger: n.w.log.Named(strconv.Itoa(n.id))}.raft(strconv.Itoa(n.id))
	wire := n.w.connect(p, c)
	if known, err := raft.HasExistingState(stores.Log, stores.Stable, stores.Snapshots); err != nil {
		n.w.fail("start: %v", err)
	} else if !known && n.id < len(n.w.founders.Servers) {
		if err := raft.BootstrapCluster(c, stores.Log, stores.Stable, stores.Snapshots, wire, n.w.founders); err != nil {
			n.w.fail("bootstrap: %v", err)
		}
	}
	if p.raft, err = raft.NewRaft(c, simMachine{p}, stores.Log, stores.Stable, stores.Snapshots, wire); err != nil {
		n.w.fail("start: %v", err)
		return
	}
	stores.Log.WriteBehind(func() bool { return p.raft.State() == raft.Leader })
	p.raft.RegisterObserver(raft.NewObserver(nil, false, p.checkElection))
	p.wire.Started(p.raft)
	if p.socket != nil {
		p.wire.Serve()
	}
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	n.process = p
}

// checkElection checks that no term has two leaders. It is a filter, because raft calls filters
// synchronously, before the term can change again.
func (p *simProcess) checkElection(o *raft.Observation) bool {
	if state, ok := o.Data.(raft.RaftState); !ok || state != raft.Leader || p.isDead() {
		return false
	}
	// The only voter wins before its vote is stored, and can do nothing until then.
	voters := slices.DeleteFunc(slices.Clone(p.raft.GetConfiguration().Configuration().Servers), isNonvoter)
	if len(voters) == 1 && p.stores.Log.SyncVote() != nil {
		return false
	}
	w, term := p.n.w, p.raft.CurrentTerm()
	w.mu.Lock()
	defer w.mu.Unlock()
	if other, ok := w.leaders[term]; ok {
		w.failures = append(w.failures, fmt.Sprintf("nodes %d and %d both won term %d", other, p.n.id, term))
	}
	w.leaders[term] = p.n.id
	return false
}

func (p *simProcess) fatal(err error) { p.n.w.fail("node %d exits: %v", p.n.id, err) }

// stop without a warning. Of a write that goes on, a random beginning is kept.
func (n *simNode) stop() {
	n.w.mu.Lock()
	p := n.process
	n.process = nil
	n.w.mu.Unlock()
	if p == nil {
		return
	}
	if p.socket != nil {
		p.socket.kill()
		defer p.wire.Close()
	}
	n.mu.Lock()
	p.dead, p.left = true, n.log
	if k := len(n.writing); k > 0 {
		n.log = append(slices.Clone(n.log), n.writing[:n.w.IntN(k+1)]...)
	}
	n.writing = nil
	n.mu.Unlock()
	close(p.ended)
	p.raft.Shutdown()
	go p.stores.Close()
	if n.stopped != nil {
		n.stopped(p)
	}
}

func (p *simProcess) isDead() bool {
	p.n.mu.Lock()
	defer p.n.mu.Unlock()
	return p.dead
}

// The log. A write becomes durable at its end.

func (p *simProcess) StoreLog(log *raft.Log) error { return p.StoreLogs([]*raft.Log{log}) }

func (p *simProcess) StoreLogs(logs []*raft.Log) error {
	n := p.n
	n.mu.Lock()
	if p.dead {
		n.mu.Unlock()
		return errNoPower
	}
	if k := len(n.log); n.writing != nil || k > 0 && logs[0].Index != n.log[k-1].Index+1 {
		n.mu.Unlock()
		n.w.fail("node %d: two writes at a time, or a gap before %d", n.id, logs[0].Index)
		return errors.New("refused")
	}
	n.writing = logs
	pace := n.pace
	n.mu.Unlock()
	time.Sleep(pace)
	n.mu.Lock()
	defer n.mu.Unlock()
	if p.dead {
		return errNoPower
	}
	n.log, n.writing = append(slices.Clone(n.log), logs...), nil
	return nil
}

func (p *simProcess) entries() []*raft.Log {
	p.n.mu.Lock()
	defer p.n.mu.Unlock()
	if p.dead {
		return p.left
	}
	return p.n.log
}

func (p *simProcess) FirstIndex() (uint64, error) {
	if log := p.entries(); len(log) > 0 {
		return log[0].Index, nil
	}
	return 0, nil
}

func (p *simProcess) LastIndex() (uint64, error) {
	if log := p.entries(); len(log) > 0 {
		return log[len(log)-1].Index, nil
	}
	return 0, nil
}

func (p *simProcess) GetLog(index uint64, log *raft.Log) error {
	all := p.entries()
	if k := len(all); k == 0 || index < all[0].Index || index > all[k-1].Index {
		return raft.ErrLogNotFound
	}
	*log = *all[index-all[0].Index]
	return nil
}

func (p *simProcess) DeleteRange(lowest, highest uint64) error {
	p.n.mu.Lock()
	defer p.n.mu.Unlock()
	if p.dead {
		return errNoPower
	}
	p.n.log = slices.DeleteFunc(slices.Clone(p.n.log), func(e *raft.Log) bool { return e.Index >= lowest && e.Index <= highest })
	return nil
}

func (p *simProcess) IsMonotonic() bool { return p.n.w.monotonic }

// Term and vote.

func (p *simProcess) Set(key, value []byte) error {
	return p.SetAll(map[string][]byte{string(key): slices.Clone(value)})
}

func (p *simProcess) SetAll(values map[string][]byte) error {
	p.n.mu.Lock()
	pace := p.n.votePace
	if maps.EqualFunc(values, map[string][]byte{"CurrentTerm": p.n.stable["CurrentTerm"]}, bytes.Equal) {
		pace = 0
	}
	p.n.mu.Unlock()
	select {
	case <-time.After(pace):
	case <-p.ended:
	}
	p.n.mu.Lock()
	defer p.n.mu.Unlock()
	if p.dead {
		return errNoPower
	}
	maps.Copy(p.n.stable, values)
	return nil
}

func (p *simProcess) Get(key []byte) ([]byte, error) {
	p.n.mu.Lock()
	defer p.n.mu.Unlock()
	if value, ok := p.n.stable[string(key)]; ok {
		return value, nil
	}
	return nil, errors.New("not found") // raft knows this text
}

func (p *simProcess) SetUint64(key []byte, value uint64) error {
	if err := p.Set(key, binary.BigEndian.AppendUint64(nil, value)); err != nil && string(key) != "CurrentTerm" { // for that raft panics
		return err
	}
	return nil
}

func (p *simProcess) GetUint64(key []byte) (uint64, error) {
	value, err := p.Get(key)
	if err != nil {
		return 0, err
	}
	return binary.BigEndian.Uint64(value), nil
}

// simSnapshots are there once they are closed.
type simSnapshots struct{ *simProcess }

// simPadding makes a snapshot large in transit. It is not stored.
var simPadding [1 << 20]byte

type simSink struct {
	bytes.Buffer
	p    *simProcess
	meta raft.SnapshotMeta
}

func (s simSnapshots) Create(version raft.SnapshotVersion, index, term uint64, c raft.Configuration, at uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	id := fmt.Sprintf("%d-%d-%d", term, index, time.Now().UnixNano())
	return &simSink{p: s.simProcess, meta: raft.SnapshotMeta{Version: version, ID: id, Index: index, Term: term, Configuration: c, ConfigurationIndex: at}}, nil
}

func (s simSnapshots) List() (list []*raft.SnapshotMeta, err error) {
	s.n.mu.Lock()
	defer s.n.mu.Unlock()
	for _, snapshot := range s.n.snapshots {
		meta := snapshot.SnapshotMeta
		list = append(list, &meta)
	}
	slices.SortStableFunc(list, func(a, b *raft.SnapshotMeta) int {
		return cmp.Or(cmp.Compare(b.Term, a.Term), cmp.Compare(b.Index, a.Index))
	})
	return list, nil
}

func (s simSnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	s.n.mu.Lock()
	defer s.n.mu.Unlock()
	for _, snapshot := range s.n.snapshots {
		if snapshot.ID == id {
			meta := snapshot.SnapshotMeta
			meta.Size += int64(s.n.w.padding)
			return &meta, io.NopCloser(io.MultiReader(bytes.NewReader(snapshot.state), bytes.NewReader(simPadding[:s.n.w.padding]))), nil
		}
	}
	return nil, nil, errors.New("no such snapshot")
}

func (s *simSink) ID() string    { return s.meta.ID }
func (s *simSink) Cancel() error { return nil }
func (s *simSink) Close() error {
	s.p.n.mu.Lock()
	defer s.p.n.mu.Unlock()
	if s.p.dead {
		return errNoPower
	}
	state, _, _ := bytes.Cut(s.Bytes(), simPadding[:1])
	s.meta.Size = int64(len(state))
	s.p.n.snapshots = append(s.p.n.snapshots, &simSnapshot{s.meta, bytes.Clone(state)})
	return nil
}

// simMachine keeps all that it applied, and compares each entry with what others found at that index.
type simMachine struct{ *simProcess }

type simState []simEntry

func (m simMachine) Apply(log *raft.Log) any {
	result, err := applyWritten(m.stores.Log, log, m.apply)
	if err != nil {
		return err
	}
	return result
}

func (m simMachine) apply(log *raft.Log) any {
	m.n.mu.Lock()
	defer m.n.mu.Unlock()
	if m.dead {
		return errNoPower
	}
	e := simEntry{Index: log.Index, Value: binary.BigEndian.Uint64(log.Data), Place: len(m.state)}
	m.state = append(m.state, e)
	w := m.n.w
	w.mu.Lock()
	defer w.mu.Unlock()
	if known, ok := w.applied[e.Index]; ok && known != e {
		w.failures = append(w.failures, fmt.Sprintf("node %d applied %+v, another %+v", m.n.id, e, known))
	}
	w.applied[e.Index] = e
	if m.own[e.Value] {
		w.acked[e.Value] = e.Index
	}
	return nil
}

func (m simMachine) StoreConfiguration(index uint64, c raft.Configuration) {
	w := m.n.w
	w.mu.Lock()
	defer w.mu.Unlock()
	if index > w.members.index {
		w.members = roster{index, c.Servers}
	}
}

func (m simMachine) Snapshot() (raft.FSMSnapshot, error) {
	m.n.mu.Lock()
	defer m.n.mu.Unlock()
	return simState(slices.Clone(m.state)), nil
}

func (m simMachine) Restore(r io.ReadCloser) error {
	var state []simEntry
	if err := json.NewDecoder(r).Decode(&state); err != nil {
		return err
	}
	m.n.mu.Lock()
	defer m.n.mu.Unlock()
	m.state = state
	return nil
}

func (s simState) Release() {}
func (s simState) Persist(sink raft.SnapshotSink) error {
	if err := json.NewEncoder(sink).Encode(s); err != nil {
		return err
	}
	return sink.Close()
}

// The network without the real transport: requests are corrected and passed on as values.

func (p *simProcess) connectDirectly(*raft.Config) raft.Transport {
	p.wire = transport.Detached(p.n.serverID(), p.calls, p.ended, p.stores.Log, p.fatal)
	return p
}

func (p *simProcess) call(target raft.ServerAddress, command any, data io.Reader) (any, error) {
	w, wait := p.n.w, func() { time.Sleep(time.Duration(50+rand.IntN(300)) * time.Microsecond) }
	to, _ := strconv.Atoi(string(target))
	wait()
	w.mu.Lock()
	other, bad := w.nodes[to].process, w.cut[[2]int{p.n.id, to}]
	w.mu.Unlock()
	if other == nil || bad || p.isDead() {
		time.Sleep(5 * time.Millisecond)
		return nil, errors.New("unreachable")
	}
	response := make(chan raft.RPCResponse, 1)
	late := time.After(600 * time.Millisecond)
	select {
	case other.calls <- raft.RPC{Command: command, Reader: data, RespChan: response}:
	case <-late:
		return nil, errors.New("not taken")
	}
	select {
	case r := <-response:
		wait()
		w.mu.Lock()
		bad = w.cut[[2]int{to, p.n.id}]
		w.mu.Unlock()
		if bad || other.isDead() || p.isDead() {
			return nil, errors.New("no answer")
		}
		return r.Response, r.Error
	case <-late:
		return nil, errors.New("timed out waiting for a response")
	}
}

func ask[R any](p *simProcess, target raft.ServerAddress, command any, data io.Reader, answer *R) error {
	r, err := p.call(target, command, data)
	if err == nil {
		*answer = *r.(*R)
	}
	return err
}

func (p *simProcess) AppendEntries(id raft.ServerID, target raft.ServerAddress, request *raft.AppendEntriesRequest, answer *raft.AppendEntriesResponse) error {
	own := *request // the receiver corrects it too
	if err := p.wire.Correct(id, &own); err != nil {
		return err
	}
	return ask(p, target, &own, nil, answer)
}

func (p *simProcess) RequestVote(_ raft.ServerID, target raft.ServerAddress, request *raft.RequestVoteRequest, answer *raft.RequestVoteResponse) error {
	own := *request // raft sends the same one to every voter, and each changes it
	err := ask(p, target, &own, nil, answer)
	answer.Granted = answer.Granted && p.wire.CountVote()
	return err
}

func (p *simProcess) RequestPreVote(id raft.ServerID, target raft.ServerAddress, request *raft.RequestPreVoteRequest, answer *raft.RequestPreVoteResponse) error {
	own := *request
	err := ask(p, target, &own, nil, answer)
	answer.Granted = answer.Granted && p.wire.CountPreVote(id)
	return err
}

func (p *simProcess) InstallSnapshot(_ raft.ServerID, target raft.ServerAddress, request *raft.InstallSnapshotRequest, answer *raft.InstallSnapshotResponse, data io.Reader) error {
	return ask(p, target, request, data, answer)
}

func (p *simProcess) TimeoutNow(_ raft.ServerID, target raft.ServerAddress, request *raft.TimeoutNowRequest, answer *raft.TimeoutNowResponse) error {
	return ask(p, target, request, nil, answer)
}

func (p *simProcess) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

func (p *simProcess) Consumer() <-chan raft.RPC                               { return p.wire.Consumer() }
func (p *simProcess) LocalAddr() raft.ServerAddress                           { return raft.ServerAddress(strconv.Itoa(p.n.id)) }
func (p *simProcess) EncodePeer(_ raft.ServerID, a raft.ServerAddress) []byte { return []byte(a) }
func (p *simProcess) DecodePeer(b []byte) raft.ServerAddress                  { return raft.ServerAddress(b) }
func (p *simProcess) SetHeartbeatHandler(func(raft.RPC))                      {}
