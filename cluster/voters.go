package cluster

import (
	"math"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/internal/transport"
	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/beat"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// What the leader does by itself about the members: it promotes nodes that have caught up, and removes a dead voter whose successor votes.
// One change at each look, each under the same checks as those of an operator.
//
// A voter is displaced when another node has registered at its address. That usually means that its
// data is gone, but proves nothing: it may be restarting elsewhere, as a pod does whose IP address
// was reassigned. So it loses its vote as soon as a successor votes, which is undone if it returns.
// Removal is final, and waits for Timing.DeadAfter.

const (
	// memberLook is how often the leader looks whether a node can be promoted.
	memberLook = 100 * time.Millisecond
	// settledLook is how often it looks after members that all vote. A change of the members ends the wait.
	settledLook = time.Second
)

// patience is when this leader last knew something good of the nodes. Its goroutine alone.
type patience struct {
	began   time.Time
	healthy map[raft.ServerID]time.Time // since when a non-voter is healthy and caught up
	listed  map[raft.ServerID]time.Time // when shrink first saw a member
}

func newPatience() *patience {
	return &patience{began: time.Now(), healthy: make(map[raft.ServerID]time.Time), listed: make(map[raft.ServerID]time.Time)}
}

// silence of a node so far, as this leader has seen it.
func (p *patience) silence(c transport.Contact) time.Duration {
	if c.Answered.After(p.began) {
		return time.Since(c.Answered)
	}
	return time.Since(p.began)
}

// keepMembers records the leader's own addresses and looks after the other members, until the leadership ends.
func (l *leadership) keepMembers() {
	n := l.node
	own := &logv1.SetNode{Id: n.id, RaftAddress: string(n.wire.LocalAddr()), ApiAddress: n.config.APIAdvertise, Rules: n.ownRules()}
	recorded := false
	n.wire.Forget()
	p := newPatience()
	timer := time.NewTimer(memberLook)
	defer timer.Stop()
	for {
		if !recorded {
			recorded = n.recordNode(l.ctx, own) == nil
		}
		l.raiseRules()
		l.lookAfter(p)
		if recorded && time.Since(l.began) > formingWait && !slices.ContainsFunc(n.servers(), isNonvoter) {
			timer.Reset(beat.Until(settledLook))
		} else {
			timer.Reset(memberLook)
		}
		select {
		case <-timer.C:
		case <-n.machine.configuration.changed:
		case <-l.ctx.Done():
			return
		}
	}
}

// lookAfter the other members, until one change was made or tried.
func (l *leadership) lookAfter(p *patience) {
	n := l.node
	release, ok := n.membership.tryHold()
	if !ok {
		return // an operator's change is under way
	}
	defer release()
	r := n.roster()
	if r.index == 0 {
		return
	}
	if l.forgetRemoved(r) {
		return
	}
	for _, server := range r.servers {
		if string(server.ID) == n.id {
			if l.moveSelf(r, server) {
				return
			}
		} else if l.promote(r, server, p) || l.revive(r, server) || l.replace(r, server, p) || l.shrink(r, server, p) {
			return
		}
	}
}

// moveSelf corrects this leader's own address after a restart elsewhere: there is no leader that it could ask.
func (l *leadership) moveSelf(r roster, server raft.Server) bool {
	here := l.node.wire.LocalAddr()
	if server.Address == here {
		return false
	}
	r, err := l.node.vacate(l.ctx, r, here, server.ID, true)
	if err == nil {
		err = l.node.reconfigure(l.ctx, r, l.node.raft.AddVoter(server.ID, here, r.index, 0))
	}
	if err != nil && l.ctx.Err() == nil {
		l.node.log.Warn("could not update this node's address", "error", err)
	}
	return true
}

// promote a node that was caught up and healthy for Timing.PromoteAfter, unless an operator demoted it.
func (l *leadership) promote(r roster, server raft.Server, p *patience) bool {
	n := l.node
	contact := n.wire.Contact(server.ID)
	if isVoter(server) || time.Since(contact.At) > contactAge || contact.LastIndex+promoteBehind < n.raft.LastIndex() || n.record(string(server.ID)).GetDemoted() {
		delete(p.healthy, server.ID)
		return false
	}
	began, known := p.healthy[server.ID]
	if !known {
		p.healthy[server.ID] = time.Now()
		return false
	}
	if time.Since(began) < n.config.Timing.PromoteAfter || n.mayBeStopping(server.ID, began) {
		return false
	}
	delete(p.healthy, server.ID) // an attempt that fails is not repeated at once
	err := n.checkQuorum("promotion", string(server.ID), r.with(server.ID, raft.Voter))
	if err == nil {
		err = l.succeed(r, server, p)
	}
	if err == nil {
		n.log.Info("a node has caught up; promoting it to voter", "node", server.ID, "address", server.Address)
		err = n.reconfigure(l.ctx, r, n.raft.AddVoter(server.ID, server.Address, r.index, 0))
	}
	if err != nil && l.ctx.Err() == nil {
		n.log.Warn("promotion failed", "node", server.ID, "error", err)
	}
	return true
}

// succeed notes, before a node becomes a voter, which voter it replaces: of those that have no
// successor, a displaced one, or else the one that has been unreachable longest.
// It is in the replicated state, so the next leader knows it too.
func (l *leadership) succeed(r roster, successor raft.Server, p *patience) error {
	n := l.node
	if l.rules.Load() < memberRules {
		return nil
	}
	var dead raft.Server
	longest := healthyAge
	for _, server := range r.servers {
		marked := n.record(string(server.ID)).GetSuccessor()
		if marked == string(successor.ID) {
			return nil // of a former attempt
		}
		silence := p.silence(n.wire.Contact(server.ID))
		if isDisplaced(server) {
			silence = math.MaxInt64
		}
		if isVoter(server) && string(server.ID) != n.id && marked == "" && silence > longest {
			dead, longest = server, silence
		}
	}
	if dead.ID == "" {
		return nil
	}
	return n.mark(l.ctx, dead, func(node *logv1.SetNode) { node.Successor = string(successor.ID) })
}

// revive a voter that answers again: it needs no successor.
func (l *leadership) revive(_ roster, server raft.Server) bool {
	n := l.node
	// A displaced node's last response may be recent, and still from before it was replaced.
	if isDisplaced(server) || time.Since(n.wire.Contact(server.ID).Answered) > contactAge || n.record(string(server.ID)).GetSuccessor() == "" {
		return false
	}
	n.log.Info("an unreachable voter is back and remains a member", "node", server.ID)
	if err := n.mark(l.ctx, server, func(node *logv1.SetNode) { node.Successor = "" }); err != nil && l.ctx.Err() == nil {
		n.log.Warn("a voter is reachable again but is still marked as replaced", "node", server.ID, "error", err)
	}
	return true
}

// replace acts once a node's successor votes and responds: it removes the node if it is dead, and
// demotes it before that if it is displaced.
func (l *leadership) replace(r roster, server raft.Server, p *patience) bool {
	n := l.node
	silence := p.silence(n.wire.Contact(server.ID))
	dead := silence >= n.config.Timing.DeadAfter && (isVoter(server) || isDisplaced(server))
	vacated := silence > contactAge && isVoter(server) && isDisplaced(server)
	if !dead && !vacated {
		return false
	}
	successor, known := serverOf(r.servers, raft.ServerID(n.record(string(server.ID)).GetSuccessor()))
	if !known || !isVoter(successor) || !n.answers(successor.ID) {
		return false
	}
	if !dead {
		l.demoteDisplaced(r, server, successor)
		return true
	}
	err := n.checkQuorum("removal", string(server.ID), r.without(server.ID))
	if err == nil {
		err = n.remove(l.ctx, r, server, "it was unreachable for "+n.config.Timing.DeadAfter.String()+" and its replacement "+string(successor.ID)+" is a voter")
	}
	if err != nil && l.ctx.Err() == nil {
		n.log.Warn("could not remove a dead voter", "node", server.ID, "error", err)
	}
	return true
}

// demoteDisplaced takes a node's vote without marking it as demoted, so that promote restores the
// vote if the node returns.
func (l *leadership) demoteDisplaced(r roster, server, successor raft.Server) {
	n := l.node
	err := n.checkQuorum("demotion", string(server.ID), r.with(server.ID, raft.Nonvoter))
	if err == nil {
		n.log.Warn("demoting a voter whose address belongs to another node; it will be removed unless it returns",
			"node", server.ID, "replacement", successor.ID, "dead after", n.config.Timing.DeadAfter)
		err = n.reconfigure(l.ctx, r, n.raft.DemoteVoter(server.ID, r.index, 0))
	}
	if err != nil && l.ctx.Err() == nil {
		n.log.Warn("could not demote a replaced voter", "node", server.ID, "error", err)
	}
}

// forgetRemoved finishes what a former leader began: a node that has a record and is no member was removed.
func (l *leadership) forgetRemoved(r roster) bool {
	n := l.node
	if l.rules.Load() < memberRules {
		return false
	}
	var nodes []*logv1.SetNode
	n.View(func(m *fsm.Machine) { nodes = m.Nodes() })
	for _, node := range nodes {
		if _, member := serverOf(r.servers, raft.ServerID(node.GetId())); member {
			continue
		}
		if err := n.forget(l.ctx, node.GetId()); err != nil && l.ctx.Err() == nil {
			n.log.Warn("could not delete the record of a removed node", "node", node.GetId(), "error", err)
		}
		return true
	}
	return false
}
