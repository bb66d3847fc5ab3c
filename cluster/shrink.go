package cluster

import (
	"context"
	"time"

	"github.com/hashicorp/raft"
)

// With Config.AutoShrink, the membership follows an orchestrator that stops nodes without saying
// whether they will return. A node that stops or is unreachable loses its vote, which promote
// restores if it returns. Removal is final, so it waits for Timing.DeadAfter.

const (
	// minVoters is the smallest configuration that tolerates a failure.
	minVoters = 3
	// stoppingRules is the first format version whose nodes say that they are stopping.
	stoppingRules = 8
	// demoteAfter is how long a voter can be unreachable and keep its vote.
	demoteAfter = 10 * time.Second
	// followersFirst delays a stopping leader, so that followers that stop at the same time lose
	// their votes before it chooses its successor.
	followersFirst = 250 * time.Millisecond
)

// canSpare reports whether id is a voter that the cluster may lose automatically.
func (n *Node) canSpare(servers []raft.Server, id raft.ServerID) bool {
	others, votes := 0, false
	for _, server := range servers {
		if server.ID == id {
			votes = isVoter(server)
		} else if isVoter(server) {
			others++
		}
	}
	return n.config.AutoShrink && votes && others >= minVoters
}

// PrepareToStop keeps this process from being promoted, and reports whether it should have the
// leader call ReleaseVote before it stops.
func (n *Node) PrepareToStop() bool {
	n.membership.stopping.Store(true)
	// Non-voters count too: their demotion may not be committed yet, and may need this node.
	return n.config.AutoShrink && len(n.servers()) > minVoters
}

// Stopping reports whether PrepareToStop was called.
func (n *Node) Stopping() bool { return n.membership.stopping.Load() }

// mayBeStopping is true until a node denies it in response to a request sent after since. A node
// replicates the log until the end of its shutdown, so Raft alone would find it healthy.
func (n *Node) mayBeStopping(id raft.ServerID, since time.Time) bool {
	if !n.config.AutoShrink || n.record(string(id)).GetRules() < stoppingRules {
		return false
	}
	n.health.mu.Lock()
	defer n.health.mu.Unlock()
	h := n.health.heard[string(id)]
	return h.Stopping || h.at.Add(-h.RoundTrip).Before(since)
}

// ReleaseVote demotes a voter that is about to stop, until it is healthy again. It does nothing
// without Config.AutoShrink, or if fewer than three voters would remain. Its errors are those of
// RemoveNode.
func (n *Node) ReleaseVote(ctx context.Context, id string) error {
	n.health.mu.Lock()
	delete(n.health.heard, id) // so that it is neither promoted nor preferred as the next leader
	n.health.mu.Unlock()
	if id == n.id {
		select {
		case <-time.After(followersFirst):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	_, err := n.change(ctx, "demotion", id, 0, func(r roster, server raft.Server) error {
		if !n.canSpare(r.servers, server.ID) {
			return nil
		}
		return n.suspendVote(ctx, r, server, "it is shutting down")
	})
	return err
}

// suspendVote demotes a voter without marking it as demoted. The caller holds the membership.
func (n *Node) suspendVote(ctx context.Context, r roster, server raft.Server, reason string) error {
	id := string(server.ID)
	if err := n.waitQuorum(ctx, "demotion", id, r.with(server.ID, raft.Nonvoter)); err != nil {
		return err
	}
	if err := n.yieldIfSelf(ctx, id, r); err != nil {
		return err
	}
	n.log.Warn("demoting a voter; it will be removed unless it returns", "node", id, "reason", reason, "dead after", n.config.Timing.DeadAfter)
	return n.reconfigure(ctx, r, n.raft.DemoteVoter(server.ID, r.index, 0))
}

// shrink demotes an unreachable voter or removes a dead non-voter, and reports whether it tried.
func (l *leadership) shrink(r roster, server raft.Server, p *patience) bool {
	n := l.node
	if !n.config.AutoShrink || l.rules.Load() < memberRules {
		return false
	}
	// A member that has just joined has not responded yet, however long this node has led.
	if p.listed[server.ID].IsZero() {
		p.listed[server.ID] = time.Now()
	}
	silence := min(p.silence(n.wire.Contact(server.ID)), time.Since(p.listed[server.ID]))
	var err error
	switch deadAfter := n.config.Timing.DeadAfter; {
	case silence >= min(demoteAfter, deadAfter) && n.canSpare(r.servers, server.ID):
		err = n.suspendVote(l.ctx, r, server, "it is unreachable")
	case silence >= deadAfter && !isVoter(server):
		delete(p.listed, server.ID)
		err = n.remove(l.ctx, r, server, "it was unreachable for "+deadAfter.String()+", and --auto-shrink is set")
	default:
		return false
	}
	if err != nil && l.ctx.Err() == nil {
		n.log.Warn("could not shrink the cluster", "node", server.ID, "error", err)
	}
	return true
}
