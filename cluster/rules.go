package cluster

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// silentRules are those of a node that never said what it can apply: of the last version that did not say so.
const silentRules = 2

// formingWait is how long a command is held that needs newer rules, while a member has not said yet
// which it can apply. A member that answers raft for longer and still says nothing is of a version that
// never says it.
const formingWait = 5 * time.Second

// A leader proposes under the highest rules that every member can apply, so a node of a former version is never sent what it does not know. Once
// a batch had them they stay: the log cannot be taken back.

// raiseRules of this leadership as far as the members allow. They never fall: while a node of an old version is a member it cannot have been
// added after they rose, see checkRules.
func (l *leadership) raiseRules() {
	rules := l.node.commonRules()
	before := l.rules.Load()
	if rules <= before {
		return
	}
	l.rules.Store(rules)
	if before > 0 {
		l.node.log.Info("every node supports a newer format version", "rules", rules, "before", before)
		l.requestBatch() // or the nodes of an idle cluster would go on reporting the old version
	}
}

// tooOld says which member keeps the rules down: one that said so, else one that has not spoken yet.
func (l *leadership) tooOld(needs uint32) *RulesError {
	n := l.node
	var nodes []*logv1.SetNode
	n.View(func(m *fsm.Machine) { nodes = m.Nodes() })
	refusal := &RulesError{Needs: needs, Rules: l.rules.Load(), Forming: true}
	for _, server := range n.servers() {
		id := string(server.ID)
		can, said := n.rulesOf(nodes, id)
		switch {
		case can >= needs:
		case said, n.answers(server.ID) && time.Since(l.began) > formingWait:
			refusal.Node, refusal.Forming = id, false
			return refusal
		default:
			refusal.Node = id
		}
	}
	return refusal
}

// awaitRules while a member has not said yet which rules it can apply, as in a cluster that was just
// formed. The error is a *RulesError or ErrNotLeader.
func (l *leadership) awaitRules(ctx context.Context, needs uint32) error {
	ctx, cancel := context.WithTimeout(ctx, formingWait)
	defer cancel()
	look := time.NewTicker(leaderLook)
	defer look.Stop()
	for {
		l.raiseRules()
		if l.rules.Load() >= needs {
			return nil
		}
		refusal := l.tooOld(needs)
		if !refusal.Forming {
			return refusal
		}
		select {
		case <-look.C:
		case <-l.ctx.Done():
			return ErrNotLeader
		case <-ctx.Done():
			return refusal
		}
	}
}

// AwaitRules returns the error that a command of this format version would get: a *RulesError, or
// ErrNotLeader. It is for dry runs.
func (n *Node) AwaitRules(ctx context.Context, needs uint32) error {
	l := n.leading.Load()
	if l == nil {
		return ErrNotLeader
	}
	return l.awaitRules(ctx, needs)
}

// awaitFormed gives a cluster that was just formed a moment to raise its rules and to get its id.
func (n *Node) awaitFormed(ctx context.Context, rules uint32) {
	l := n.leading.Load()
	if l == nil || l.awaitRules(ctx, rules) != nil || l.rules.Load() < namingRules {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, formingWait)
	defer cancel()
	look := time.NewTicker(leaderLook)
	defer look.Stop()
	for {
		if id, _ := n.Cluster(); id != "" {
			return
		}
		select {
		case <-look.C:
		case <-ctx.Done():
			return
		}
	}
}

// commonRules are the highest that all members can apply, but at least those of the log.
func (n *Node) commonRules() uint32 {
	var nodes []*logv1.SetNode
	var logged uint32
	n.View(func(m *fsm.Machine) { nodes, logged = m.Nodes(), m.Rules() })
	rules := uint32(fsm.Rules)
	for _, server := range n.servers() {
		can, _ := n.rulesOf(nodes, string(server.ID))
		rules = min(rules, can)
	}
	return max(fsm.KnownRules(rules), logged)
}

// ownRules are the highest that this node can apply.
func (n *Node) ownRules() uint32 {
	if n.config.rules != 0 {
		return n.config.rules
	}
	return fsm.Rules
}

// rulesOf a member are those that the replicated state has, else what the member says by gossip: a new
// cluster works from its first second. said: the member has told them.
func (n *Node) rulesOf(nodes []*logv1.SetNode, id string) (rules uint32, said bool) {
	if id == n.id {
		return n.ownRules(), true
	}
	if rules := nodeOf(nodes, id).GetRules(); rules > 0 {
		return rules, true
	}
	if n.gossip != nil {
		for _, m := range n.gossip.Members() {
			if m.ID == id && m.Rules > 0 {
				return m.Rules, true
			}
		}
	}
	return silentRules, false
}

// checkRules refuses a new member, or one that was started in a former version, that could not apply the log: it would stop at once, and count
// as a voter that is down.
func (n *Node) checkRules(id string, rules uint32) error {
	var logged uint32
	n.View(func(m *fsm.Machine) { logged = m.Rules() })
	if l := n.leading.Load(); l != nil {
		logged = max(logged, l.rules.Load()) // of the next batch
	}
	if rules == 0 {
		rules = silentRules
	}
	if rules < logged {
		return &RulesError{Needs: logged, Rules: rules, Node: id}
	}
	return nil
}

// Announced tells whether the replicated state says what this node can apply. Until it does, the node asks to be recorded again. It is true of a
// node that is no member.
func (n *Node) Announced() bool {
	member := false
	for _, server := range n.servers() {
		member = member || server.ID == raft.ServerID(n.id)
	}
	said := uint32(0)
	n.View(func(m *fsm.Machine) { said = nodeOf(m.Nodes(), n.id).GetRules() })
	return !member || said == n.ownRules()
}
