package harness

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"testing"
	"time"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// LogStores are the two that every fault runs on.
var LogStores = []string{"raft-wal", "raft-boltdb"}

// startPatience is how long a cluster may take to form, and a node to come back.
const startPatience = 2 * time.Minute

// SnapshotEvery is the environment of a node that makes a snapshot after so many batches.
func SnapshotEvery(batches int) string { return fmt.Sprintf("FAIRLANE_SNAPSHOT_BATCHES=%d", batches) }

// Options of a cluster. The zero value is three nodes on raft-wal.
type Options struct {
	Nodes    int
	LogStore string
	Env      []string                // for every node, at every start
	NodeEnv  func(node int) []string // for one node, at every start
	FirstEnv func(node int) []string // for one node, at its first start only
	Binary   string                  // of the first start of every node; empty: that of this version
	NoGossip bool                    // nodes find each other by the addresses that they are given, alone
	Patience time.Duration           // bounds one attempt of a call; 0: DefaultPatience
	TLS      bool                    // certificates for every node; calls are made with an operator's

	// BinaryNodes limits Binary to the first N nodes; the others run this version. 0 means all.
	BinaryNodes int
	// Keyless is the reason why this cluster starts without authentication. Empty: it is on.
	Keyless string
	// Plain runs the nodes without the race detector, for tests of size, memory or throughput.
	Plain bool
}

// binary returns the binary of this version that the nodes run.
func (o Options) binary() (string, error) {
	if o.Plain {
		return PlainBinary()
	}
	return Binary()
}

// DefaultPatience is longer than a follower holds a call for want of a leader.
const DefaultPatience = 7 * time.Second

// Cluster is a set of server processes. Its methods may be called by many goroutines, those of one Node by one at a time.
type Cluster struct {
	Nodes []*Node
	Dir   string

	added   []*Node // includes those that a test has taken out of Nodes
	options Options
	http    *http.Client
	tls     *tls.Config // of calls; nil: plain text
}

// Start forms a cluster and waits until every node is ready and a voter. It ends with the test; the data folders and logs
// are kept, and their path printed, when the test failed.
func Start(t testing.TB, o Options) *Cluster {
	t.Helper()
	c := Prepare(t, o)
	if err := c.form(); err != nil {
		t.Fatalf("form a cluster: %v", err)
	}
	return c
}

// Prepare a cluster of nodes that are not started. It ends like one of Start. The test must call
// Secure, unless the options are Keyless.
func Prepare(t testing.TB, o Options) *Cluster {
	t.Helper()
	if o.Nodes == 0 {
		o.Nodes = 3
	}
	if o.LogStore == "" {
		o.LogStore = LogStores[0]
	}
	if o.Patience == 0 {
		o.Patience = DefaultPatience
	}
	if _, err := o.binary(); err != nil { // before anybody's patience begins: a busy machine builds for long
		t.Fatal(err)
	}
	dir, err := os.MkdirTemp("", "fairlane-e2e-")
	if err != nil {
		t.Fatal(err)
	}
	c := &Cluster{Dir: dir, options: o, http: newHTTPClient()}
	t.Cleanup(func() { c.end(t) })
	if o.TLS {
		if err := c.makeCerts(); err != nil {
			t.Fatalf("certificates: %v", err)
		}
	}
	for range o.Nodes {
		if _, err := c.Add(); err != nil {
			t.Fatal(err)
		}
	}
	return c
}

func newHTTPClient() *http.Client {
	dialer := &net.Dialer{Timeout: time.Second}
	return &http.Client{Transport: &keyed{Transport: &http.Transport{
		DialContext:         dialer.DialContext,
		MaxIdleConnsPerHost: 512,
		IdleConnTimeout:     30 * time.Second,
		DisableCompression:  true,
	}}}
}

// newSingleClient is an HTTP/2 client: all its calls to one address share one connection.
func newSingleClient() *http.Client {
	client := newHTTPClient()
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	client.Transport.(*keyed).Protocols = protocols
	return client
}

func (c *Cluster) form() error {
	ctx, cancel := context.WithTimeout(context.Background(), startPatience)
	defer cancel()
	for _, n := range c.Nodes {
		var env []string
		if c.options.FirstEnv != nil {
			env = c.options.FirstEnv(n.Number)
		}
		if err := n.Start(env...); err != nil {
			return err
		}
		if n.Number > 0 {
			continue
		}
		if err := n.WaitReady(ctx); err != nil {
			return err
		}
		if c.options.Keyless == "" { // The others join a cluster that requires keys.
			if err := c.Secure(ctx); err != nil {
				return err
			}
		}
	}
	for _, n := range c.Nodes {
		if err := n.WaitReady(ctx); err != nil {
			return err
		}
	}
	if err := c.WaitVoters(ctx); err != nil || c.options.Keyless != "" {
		return err
	}
	return c.waitEnforced(ctx)
}

// WaitVoters waits until every node of the cluster is a voter in the eyes of the leader.
func (c *Cluster) WaitVoters(ctx context.Context) error {
	for {
		voters := 0
		if _, status, err := c.Leader(ctx); err == nil {
			for _, m := range status.GetMembers() {
				if m.GetVoter() {
					voters++
				}
			}
		}
		if voters == len(c.Nodes) {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%d of %d nodes are voters: %w", voters, len(c.Nodes), ctx.Err())
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// end ends all processes and waits for them.
func (c *Cluster) end(t testing.TB) {
	var cpu time.Duration
	for _, n := range c.added {
		n.Kill()
		for _, release := range n.releases {
			release()
		}
		if n.command != nil {
			CheckLog(t, n.LogPath())
			cpu += n.cpu
		}
	}
	c.http.CloseIdleConnections()
	t.Logf("the nodes used %v of CPU time", cpu.Round(100*time.Millisecond))
	if c.options.Keyless == "" && !c.keys().byRole.Load() && !t.Failed() && !t.Skipped() {
		t.Error("the cluster ran without authentication: call Secure, or give the reason in Options.Keyless")
	}
	if t.Failed() {
		t.Logf("data folders and logs of the nodes are kept in %s", c.Dir)
		return
	}
	if err := os.RemoveAll(c.Dir); err != nil {
		t.Errorf("remove the data folders: %v", err)
	}
}

// Leader asks the running nodes who leads and gives the node that says so of itself, and its status.
func (c *Cluster) Leader(ctx context.Context) (*Node, *fairlanev1.StatusResponse, error) {
	var errs []error
	// A frozen node must not hold up the first round, and a slow one must get its turn later.
	for patience := 500 * time.Millisecond; ; patience = min(patience+100*time.Millisecond, DefaultPatience) {
		errs = errs[:0]
		for _, n := range c.Nodes {
			if !n.Running() {
				continue
			}
			ask, cancel := context.WithTimeout(ctx, patience)
			status, err := n.Dial().Cluster.Status(ask, &fairlanev1.StatusRequest{})
			cancel()
			if err != nil {
				errs = append(errs, err)
			} else if status.GetRole() == "leader" {
				return n, status, nil
			}
		}
		select {
		case <-ctx.Done():
			return nil, nil, fmt.Errorf("no node leads: %w", errors.Join(append(errs, ctx.Err())...))
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// MakeLeader transfers the leadership to a node and waits until it leads or has exited, as it may
// at a failpoint. A transfer to a node that has just restarted can time out, so it is retried.
func (c *Cluster) MakeLeader(ctx context.Context, n *Node) error {
	for n.Running() {
		status, err := c.At(n).Cluster.Status(ctx, &fairlanev1.StatusRequest{})
		if status.GetRole() == "leader" {
			break
		}
		if err == nil {
			_, err = c.At(n).Cluster.TransferLeadership(ctx, &fairlanev1.TransferLeadershipRequest{NodeId: status.GetNodeId()})
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("node %d does not lead: %w", n.Number, errors.Join(err, ctx.Err()))
		case <-time.After(50 * time.Millisecond):
		}
	}
	return nil
}

// Followers gives the running nodes that do not lead.
func (c *Cluster) Followers(ctx context.Context) ([]*Node, error) {
	leader, _, err := c.Leader(ctx)
	if err != nil {
		return nil, err
	}
	var followers []*Node
	for _, n := range c.Nodes {
		if n != leader && n.Running() {
			followers = append(followers, n)
		}
	}
	return followers, nil
}

// Restart starts a killed node again and waits until it is ready.
func (c *Cluster) Restart(ctx context.Context, n *Node, env ...string) error {
	if err := n.Start(env...); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, startPatience)
	defer cancel()
	return n.WaitReady(ctx)
}

// Digests logs a checkpoint and gives every running node's digest of its state at that index, in the order of Nodes.
func (c *Cluster) Digests(ctx context.Context) ([]string, error) {
	var checkpoint *fairlanev1.CheckpointResponse
	err := c.Any(ctx, func(ctx context.Context, api API) (err error) {
		checkpoint, err = api.Cluster.Checkpoint(ctx, &fairlanev1.CheckpointRequest{})
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("checkpoint: %w", err)
	}
	var digests []string
	for _, n := range c.Nodes {
		if !n.Running() {
			continue
		}
		answer, err := n.Dial().Cluster.Digest(ctx, &fairlanev1.DigestRequest{Index: checkpoint.GetIndex(), WaitMs: 30_000})
		if err != nil {
			return nil, fmt.Errorf("digest of node %d at index %d: %w", n.Number, checkpoint.GetIndex(), err)
		}
		if answer.GetIndex() != checkpoint.GetIndex() || answer.GetDigest() == "" {
			return nil, fmt.Errorf("digest of node %d: asked at index %d, got %v", n.Number, checkpoint.GetIndex(), answer)
		}
		digests = append(digests, answer.GetDigest())
	}
	return digests, nil
}

// CheckDigests fails the test unless at least two nodes run and all have the same digest.
func (c *Cluster) CheckDigests(t testing.TB) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), startPatience)
	defer cancel()
	digests, err := c.Digests(ctx)
	if err != nil {
		t.Errorf("digests: %v", err)
		return
	}
	if len(digests) < 2 {
		t.Errorf("digests of %d nodes only", len(digests))
	}
	for _, d := range digests {
		if d != digests[0] {
			t.Errorf("digests differ: %v", digests)
			return
		}
	}
}
