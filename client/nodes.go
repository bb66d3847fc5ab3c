package fairlane

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"

	"github.com/fairlane-scheduler/fairlane/internal/endpoint"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

// maxNodes bounds the addresses that a client keeps, those learnt from answers included.
const maxNodes = 16

// maxResponseBytes bounds one message from an endpoint, which may not be a node.
const maxResponseBytes = 64 << 20

// wireOptions turn compression off, which costs more than it saves on small responses.
var wireOptions = connect.WithClientOptions(connect.WithAcceptCompression("gzip", nil, nil), connect.WithReadMaxBytes(maxResponseBytes))

// node is one address of the cluster and the services behind it.
type node struct {
	url string
	fairlanev1connect.JobServiceClient
	fairlanev1connect.JobControlServiceClient
	fairlanev1connect.WorkerServiceClient
	fairlanev1connect.QueueServiceClient
	fairlanev1connect.EventServiceClient
	fairlanev1connect.ScheduleServiceClient
	fairlanev1connect.ClusterServiceClient
	fairlanev1connect.LeaderServiceClient
	fairlanev1connect.LimitServiceClient
	fairlanev1connect.UserServiceClient
	fairlanev1connect.DependencyServiceClient
	fairlanev1connect.ExportServiceClient
	fairlanev1connect.ResumeServiceClient
	fairlanev1connect.StepLimitServiceClient
	fairlanev1connect.ResultServiceClient
	fairlanev1connect.KindServiceClient
	fairlanev1connect.KeyServiceClient
	// silent is closed and replaced when the node gave no sign of life in time; nodes.mu guards the field.
	silent chan struct{}
	// abandoned is the time of the last failover away from the node; nodes.mu guards it.
	abandoned time.Time
}

// nodes is the list of addresses and which of them is asked next. Safe for many goroutines.
type nodes struct {
	client connect.HTTPClient

	alive context.Context // ends when the client is closed
	met   atomic.Bool     // a node answered once

	mu      sync.Mutex
	list    []*node // the given ones, then those learnt from answers
	given   int
	oldest  int // given <= oldest <= maxNodes: the learnt one that a new one replaces next when the list is full
	current int // 0 <= current < len(list)
	// near is where streams that only read begin. Calls move to the leader, which saves them a hop; readers stay, for any node serves them.
	near int // 0 <= near < len(list)
	// visiting: a leader is being looked at. barred addresses are not, until a moment; at most maxNodes.
	visiting bool
	barred   map[string]time.Time
	failover failover
}

func newNodes(client connect.HTTPClient, endpoints []string) (*nodes, error) {
	n := &nodes{client: client, alive: context.Background(), barred: map[string]time.Time{}, given: maxNodes}
	n.failover.pending = map[*tracked]struct{}{}
	addresses, err := endpoint.List(endpoints)
	if err != nil {
		return nil, fmt.Errorf("fairlane: %w", err)
	}
	for _, address := range addresses {
		n.add(endpoint.URL(address, "http"))
	}
	if len(n.list) == 0 {
		return nil, fmt.Errorf("fairlane: no endpoint given: specify at least one, for example http://127.0.0.1:7171")
	}
	n.given, n.oldest = len(n.list), len(n.list)
	return n, nil
}

// named addresses, those that were given.
func (n *nodes) named() (out []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, node := range n.list[:n.given] {
		out = append(out, endpoint.Shown(node.url))
	}
	return out
}

// leaderURL is the address that a node gave for the leader; empty: calls to this node stay there. Those that go to a socket do: who can open it counts
// there, and nowhere else.
func leaderURL(leader string, from *node) string {
	if endpoint.IsSocket(from.url) {
		return ""
	}
	scheme, _, _ := strings.Cut(from.url, "://")
	address, err := endpoint.Parse(leader)
	if base := endpoint.URL(address, scheme); err == nil && base != from.url {
		return base
	}
	return ""
}

// add gives the position of the address, which is new or known; -1 when the list is full of addresses that stay. n.mu is held or n not yet shared.
func (n *nodes) add(base string) int {
	for i, known := range n.list {
		if known.url == base {
			return i
		}
	}
	i := n.room()
	if i >= 0 {
		n.list[i] = n.newNode(base)
	}
	return i
}

// room gives the position of a new address. In a full list that is the one of the address learnt longest ago that is not in use: nodes come and go, and
// one that went must not keep out the leader. -1: there is none. n.mu is held or n not yet shared.
func (n *nodes) room() int {
	if len(n.list) < maxNodes {
		n.list = append(n.list, nil)
		return len(n.list) - 1
	}
	for range maxNodes - n.given {
		if n.oldest == maxNodes {
			n.oldest = n.given
		}
		i := n.oldest
		n.oldest++
		if i != n.current && i != n.near {
			return i
		}
	}
	return -1
}

func (n *nodes) newNode(base string) *node {
	one := &node{url: base, silent: make(chan struct{})}
	client := &listener{HTTPClient: n.client, nodes: n, of: one}
	one.JobServiceClient = fairlanev1connect.NewJobServiceClient(client, base, wireOptions)
	one.JobControlServiceClient = fairlanev1connect.NewJobControlServiceClient(client, base, wireOptions)
	one.WorkerServiceClient = fairlanev1connect.NewWorkerServiceClient(client, base, wireOptions)
	one.QueueServiceClient = fairlanev1connect.NewQueueServiceClient(client, base, wireOptions)
	one.EventServiceClient = fairlanev1connect.NewEventServiceClient(client, base, wireOptions)
	one.ScheduleServiceClient = fairlanev1connect.NewScheduleServiceClient(client, base, wireOptions)
	one.ClusterServiceClient = fairlanev1connect.NewClusterServiceClient(client, base, wireOptions)
	one.LimitServiceClient = fairlanev1connect.NewLimitServiceClient(client, base, wireOptions)
	one.UserServiceClient = fairlanev1connect.NewUserServiceClient(client, base, wireOptions)
	one.ExportServiceClient = fairlanev1connect.NewExportServiceClient(client, base, wireOptions)
	one.DependencyServiceClient = fairlanev1connect.NewDependencyServiceClient(client, base, wireOptions)
	one.ResumeServiceClient = fairlanev1connect.NewResumeServiceClient(client, base, wireOptions)
	one.StepLimitServiceClient = fairlanev1connect.NewStepLimitServiceClient(client, base, wireOptions)
	one.ResultServiceClient = fairlanev1connect.NewResultServiceClient(client, base, wireOptions)
	one.KindServiceClient = fairlanev1connect.NewKindServiceClient(client, base, wireOptions)
	one.KeyServiceClient = fairlanev1connect.NewKeyServiceClient(client, base, wireOptions)
	one.LeaderServiceClient = fairlanev1connect.NewLeaderServiceClient(client, base, wireOptions)
	return one
}

// pick gives the node to ask and how many there are.
func (n *nodes) pick() (*node, int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.list[n.current], len(n.list)
}

// reader gives the node at which a stream that only reads begins, and how many nodes there are.
func (n *nodes) reader() (*node, int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.list[n.near], len(n.list)
}

// after gives the node behind one in the list, on which a stream goes on. Unlike leave it does not move the other calls.
func (n *nodes) after(one *node) *node {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.passReaders(one)
	return n.list[(slices.Index(n.list, one)+1)%len(n.list)]
}

// passReaders lets the next streams begin elsewhere than at a node that did not serve; n.mu is held.
func (n *nodes) passReaders(failed *node) {
	if n.list[n.near] == failed {
		n.near = (n.near + 1) % len(n.list)
	}
}

// leave moves on from a node that did not serve, to the leader if the answer named one. Calls that failed at the same time
// move on once.
func (n *nodes) leave(failed *node, leader string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.passReaders(failed)
	if n.list[n.current] != failed {
		return
	}
	n.current = (n.current + 1) % len(n.list)
	if leader == "" {
		return
	}
	base := leaderURL(leader, failed)
	if base == "" {
		return
	}
	if i := n.add(base); i >= 0 {
		n.current = i
	}
}

// suspect says that a node gave no sign of life in time. Calls that wait there for long, claims above all, are then sent
// elsewhere: a machine that froze or lost its power does not even close its connections.
func (n *nodes) suspect(silent *node) {
	n.mu.Lock()
	defer n.mu.Unlock()
	close(silent.silent)
	silent.silent = make(chan struct{})
}

// silence gives the channel that closes when the node is next suspected.
func (n *nodes) silence(of *node) <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	return of.silent
}

// leaderHeader is on the answers of a node that passed the call on: the address of the leader's API.
const leaderHeader = "Fairlane-Leader"

const (
	// visitLimit of a visit to the leader before any call goes there.
	visitLimit = 2 * time.Second
	// visitPause before the next visit to an address that cannot be reached from here, or is another cluster's; visitSoon when it only
	// did not lead.
	visitPause = time.Minute
	visitSoon  = time.Second
)

// listener sends to one node and hears when the node says that another one leads.
type listener struct {
	connect.HTTPClient
	nodes *nodes
	of    *node
}

func (l *listener) Do(req *http.Request) (*http.Response, error) {
	res, err := endpoint.Do(l.HTTPClient.Do, req)
	if err == nil {
		if leader := res.Header[leaderHeader]; len(leader) > 0 {
			l.nodes.passedOn(l.of, leader[0])
		}
	}
	return res, err
}

// passedOn says that calls to a node go on to the leader, so that they had better be sent there at once. The leader is visited in the
// background: behind a load balancer or NAT its address may lead nowhere, or to a machine that is none of ours. Calls move when the visit went
// well; until then, and otherwise, nothing changes for them.
func (n *nodes) passedOn(from *node, leader string) {
	base := leaderURL(leader, from)
	if base == "" {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.visiting || n.list[n.current] != from || n.alive.Err() != nil || time.Now().Before(n.barred[base]) {
		return
	}
	n.visiting = true
	go n.visit(from, base)
}

// visit the leader, and move there.
func (n *nodes) visit(from *node, base string) {
	ctx, cancel := context.WithTimeout(n.alive, visitLimit)
	defer cancel()
	pause := n.mayLead(ctx, from, base)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.visiting = false
	if pause == 0 && n.list[n.current] == from {
		if i := n.add(base); i >= 0 {
			n.current = i
			return
		}
		pause = visitPause
	}
	if pause == 0 {
		return
	}
	if len(n.barred) >= maxNodes {
		clear(n.barred)
	}
	n.barred[base] = time.Now().Add(pause)
}

// leaderAt gives the node at the address that another one gave for the leader, once the leader of its cluster has answered there; nil: it has not, and
// for that long it is not to be asked again.
func (n *nodes) leaderAt(ctx context.Context, leader string, from *node) (*node, time.Duration) {
	base := leaderURL(leader, from)
	if base == "" {
		return nil, visitPause
	}
	if pause := n.mayLead(ctx, from, base); pause > 0 {
		return nil, pause
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if i := n.add(base); i >= 0 {
		return n.list[i], 0
	}
	return nil, visitPause
}

// mayLead asks whether the leader of the cluster of a node answers at an address; 0: it does, else how long not to ask again.
func (n *nodes) mayLead(ctx context.Context, from *node, base string) (pause time.Duration) {
	there, err := n.status(ctx, base)
	if err != nil {
		return visitPause
	}
	here, err := n.status(ctx, from.url)
	switch {
	case err != nil:
		return visitSoon
	case there.GetClusterId() != here.GetClusterId() || there.GetClusterId() == "":
		return visitPause
	case there.GetRole() != "leader":
		return visitSoon
	}
	return 0
}

func (n *nodes) status(ctx context.Context, base string) (*fairlanev1.StatusResponse, error) {
	cluster := fairlanev1connect.NewClusterServiceClient(n.client, base, wireOptions)
	return cluster.Status(ctx, &fairlanev1.StatusRequest{})
}
