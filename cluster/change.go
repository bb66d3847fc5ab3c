package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/internal/transport"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Changes of the members by an operator. One at a time, each compared with the configuration from which it was made, and none that leaves the
// voters without a majority that answers. Only the leader makes them; its own removal or demotion it leaves to the next one.

// successorWait is how long a former leader waits to hear who leads.
const successorWait = 5 * time.Second

// TransferError says that leadership was not handed over.
type TransferError struct {
	ID  string // to whom; empty: to any
	Why string
}

func (e *TransferError) Error() string {
	return fmt.Sprintf("leadership was not transferred: %s", e.Why)
}

// RemoveNode takes a node out of the cluster for good. expected is the index of the configuration that the caller saw; 0: any. It gives the new
// index; again for a node that was removed already. Errors: *UnknownNodeError, *ConfigurationError, *UnsafeChangeError: nothing was done. Removing the leader hands leadership over first and
// answers ErrNotLeader: the next leader is to be asked.
func (n *Node) RemoveNode(ctx context.Context, id string, expected uint64) (uint64, error) {
	index, err := n.change(ctx, "removal", id, expected, func(r roster, server raft.Server) error {
		if isVoter(server) {
			if err := n.waitQuorum(ctx, "removal", id, r.without(server.ID)); err != nil {
				return err
			}
			if err := n.yieldIfSelf(ctx, id, r); err != nil {
				return err
			}
		}
		return n.remove(ctx, r, server, "requested by an operator")
	})
	var unknown *UnknownNodeError
	if errors.As(err, &unknown) && n.wasRemoved(id) {
		return n.machine.configuration.index.Load(), nil // a repeated call: it is done
	}
	return index, err
}

// PromoteNode makes a non-voter a voter, at once. A voter it leaves as it is. Otherwise like RemoveNode.
func (n *Node) PromoteNode(ctx context.Context, id string, expected uint64) (uint64, error) {
	return n.change(ctx, "promotion", id, expected, func(r roster, server raft.Server) error {
		if isVoter(server) {
			return nil
		}
		if contact := n.wire.Contact(server.ID); !n.answers(server.ID) || contact.LastIndex+promoteBehind < n.raft.LastIndex() {
			why := fmt.Sprintf("it last responded %s ago, and its log is at entry %d of %d", ago(contact.Answered), contact.LastIndex, n.raft.LastIndex())
			return &UnsafeChangeError{Change: "promotion", ID: id, Why: why, Todo: "Wait until it has caught up; fairlane cluster status shows its progress."}
		}
		if err := n.waitQuorum(ctx, "promotion", id, r.with(server.ID, raft.Voter)); err != nil {
			return err
		}
		l, err := n.lead()
		if err != nil {
			return err
		}
		if err := l.succeed(r, server, newPatience()); err != nil { // It may replace a displaced voter.
			return err
		}
		if n.record(id).GetDemoted() { // the state machine records this change as a promotion
			err = n.mark(ctx, server, func(node *logv1.SetNode) { node.Demoted = false })
		} else {
			err = n.recordPromotion(ctx, id)
		}
		if err != nil {
			return err
		}
		n.log.Info("promoting a node at an operator's request", "node", id)
		return n.reconfigure(ctx, r, n.raft.AddVoter(server.ID, server.Address, r.index, 0))
	})
}

// DemoteNode makes a voter a non-voter, which stays one until it is promoted by hand. A non-voter it only keeps from being promoted. Otherwise
// like RemoveNode. It needs rules 5.
func (n *Node) DemoteNode(ctx context.Context, id string, expected uint64) (uint64, error) {
	return n.change(ctx, "demotion", id, expected, func(r roster, server raft.Server) error {
		l, err := n.lead()
		if err != nil {
			return err
		}
		if err := l.awaitRules(ctx, memberRules); err != nil {
			return err
		}
		if isVoter(server) {
			if err := n.waitQuorum(ctx, "demotion", id, r.with(server.ID, raft.Nonvoter)); err != nil {
				return err
			}
			if err := n.yieldIfSelf(ctx, id, r); err != nil {
				return err
			}
		}
		// Before it votes no longer: else this leader could promote it in between.
		if err := n.mark(ctx, server, func(node *logv1.SetNode) { node.Demoted = true }); err != nil || !isVoter(server) {
			return err
		}
		n.log.Info("demoting a node at an operator's request", "node", id)
		return n.reconfigure(ctx, r, n.raft.DemoteVoter(server.ID, r.index, 0))
	})
}

// TransferLeadership hands leadership over to a voter; empty: to the one that answers and has most of the log. It gives who leads then. The error
// is a *TransferError, *UnknownNodeError, or ErrNotLeader.
func (n *Node) TransferLeadership(ctx context.Context, id string) (leader string, err error) {
	_, err = n.change(ctx, "transfer", cmp.Or(id, n.id), 0, func(r roster, server raft.Server) error {
		if id == n.id {
			return nil // it leads already
		}
		if id == "" {
			return n.yield(ctx, r)
		}
		if !isVoter(server) {
			return &TransferError{ID: id, Why: "it is not a voter"}
		}
		if !n.answers(server.ID) {
			return &TransferError{ID: id, Why: fmt.Sprintf("it last responded %s ago", ago(n.wire.Contact(server.ID).Answered))}
		}
		return n.transfer(ctx, server)
	})
	if err != nil || id == n.id {
		return id, err
	}
	return n.nextLeader(ctx)
}

// nextLeader waits until another node leads.
func (n *Node) nextLeader(ctx context.Context) (string, error) {
	wait := successorWait + writesPerPause*n.slowestWrite()
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	look := time.NewTicker(leaderLook)
	defer look.Stop()
	for {
		if leader, _, ok := n.Leader(); ok && !n.IsLeader() {
			return leader, nil
		}
		select {
		case <-look.C:
		case <-ctx.Done():
			return "", &TransferError{Why: fmt.Sprintf("this node stepped down, but no new leader is known after %v", wait.Round(time.Second))}
		}
	}
}

// change holds the members, checks what every change needs, and gives the configuration's index after it.
func (n *Node) change(ctx context.Context, what, id string, expected uint64, do func(roster, raft.Server) error) (uint64, error) {
	if !n.IsLeader() {
		return 0, ErrNotLeader
	}
	release, err := n.membership.hold(ctx)
	if err != nil {
		return 0, err
	}
	defer release()
	r := n.roster()
	switch server, known := serverOf(r.servers, raft.ServerID(id)); {
	case !n.IsLeader() || r.index == 0:
		return 0, ErrNotLeader
	case expected != 0 && expected != r.index:
		return 0, &ConfigurationError{Expected: expected, Now: r.index}
	case !known:
		return 0, &UnknownNodeError{ID: id}
	default:
		if err := do(r, server); err != nil {
			n.log.Debug("membership change failed", "change", what, "node", id, "error", err)
			return 0, err
		}
	}
	return n.machine.configuration.index.Load(), nil
}

// checkQuorum refuses a change after which no majority of the voters answers.
func (n *Node) checkQuorum(what, id string, after []raft.Server) error {
	return n.checkQuorumOf(n.answers, what, id, after)
}

// checkQuorumOf is checkQuorum with the given test for a healthy voter.
func (n *Node) checkQuorumOf(alive func(raft.ServerID) bool, what, id string, after []raft.Server) error {
	voters, healthy := 0, 0
	var silent []string
	for _, server := range after {
		if !isVoter(server) {
			continue
		}
		if voters++; alive(server.ID) {
			healthy++
		} else {
			silent = append(silent, string(server.ID))
		}
	}
	switch {
	case voters == 0:
		return &UnsafeChangeError{Change: what, ID: id, Why: "it is the last voter", Todo: "Add another node, and wait until it becomes a voter."}
	case healthy < voters/2+1:
		return &UnsafeChangeError{Change: what, ID: id,
			Why: fmt.Sprintf("only %d of the %d voters in the new configuration responded in the last %v, and a majority is %d; unreachable: %s",
				healthy, voters, healthyAge, voters/2+1, strings.Join(silent, ", ")),
			Todo: "Start the unreachable nodes, or remove them first."}
	}
	return nil
}

// waitQuorum waits until a majority of the new voters has responded to a request sent after this call.
// An earlier request proves too little: if that voter has just died, the change cannot be
// committed, and raft uses the new configuration all the same.
func (n *Node) waitQuorum(ctx context.Context, what, id string, after []raft.Server) error {
	since := time.Now()
	alive := func(voter raft.ServerID) bool {
		return string(voter) == n.id || n.wire.Contact(voter).AliveAfter(since)
	}
	ctx, cancel := context.WithTimeout(ctx, healthyAge)
	defer cancel()
	look := time.NewTicker(leaderLook)
	defer look.Stop()
	for {
		err := n.checkQuorumOf(alive, what, id, after)
		switch {
		case err == nil, !slices.ContainsFunc(after, isVoter):
			return err
		case !n.IsLeader():
			return ErrNotLeader
		}
		select {
		case <-look.C:
		case <-ctx.Done():
			return err
		}
	}
}

// reconfigure waits for a change that raft was asked for. The caller holds the members.
func (n *Node) reconfigure(ctx context.Context, r roster, change raft.Future) error {
	err := await(ctx, change)
	switch {
	case err == nil:
		return nil
	case strings.HasPrefix(err.Error(), "configuration changed since"): // raft has no name for it
		return &ConfigurationError{Expected: r.index, Now: n.machine.configuration.index.Load()}
	default:
		return membershipError(ctx, err)
	}
}

// remove a server and remember that it was. The caller holds the members and has checked that it is safe.
func (n *Node) remove(ctx context.Context, r roster, server raft.Server, why string) error {
	n.log.Warn("removing a node from the cluster", "node", server.ID, "address", server.Address, "voter", isVoter(server), "reason", why)
	// The request may have come through the removed node, which stops. The record that the leader
	// would add later could not name the caller.
	ctx = n.outlasting(ctx)
	if err := n.reconfigure(ctx, r, n.raft.RemoveServer(server.ID, r.index, 0)); err != nil {
		return err
	}
	if err := n.forget(ctx, string(server.ID)); err != nil {
		n.log.Warn("a node was removed, but the removal is not recorded yet; the leader will retry", "node", server.ID, "error", err)
	}
	return nil
}

// forget the record of a removed node, and remember its id. Should this leader end in between, the next one does it: see forgetRemoved.
func (n *Node) forget(ctx context.Context, id string) error {
	if n.rulesInForce() < memberRules {
		return nil // the state cannot remember it: the id may come back
	}
	result, err := n.Propose(ctx, n.signed(ctx, &logv1.Command{Op: &logv1.Command_ForgetNode{ForgetNode: &logv1.ForgetNode{Id: id}}}))
	if err == nil && result.GetRefusal() != nil {
		err = fmt.Errorf("cluster: the removal of node %s was not recorded: %v", id, result.GetRefusal())
	}
	return err
}

// wasRemoved tells whether the state remembers that a node was removed.
func (n *Node) wasRemoved(id string) (removed bool) {
	n.View(func(m *fsm.Machine) { removed = m.Removed(id) })
	return removed
}

// yieldIfSelf hands leadership over when the change is about this leader, and says so with ErrNotLeader: the next one makes the change.
func (n *Node) yieldIfSelf(ctx context.Context, id string, r roster) error {
	if id != n.id {
		return nil
	}
	if err := n.yield(ctx, r); err != nil {
		return err
	}
	return fmt.Errorf("%w: it transferred leadership so that another node can make the change", ErrNotLeader)
}

// yield leadership to a voter that answers and is fit to lead, if one is known; of these the one with most of the log.
func (n *Node) yield(ctx context.Context, r roster) error {
	if to, found := n.heir(false); found && n.answers(to.ID) {
		return n.transfer(ctx, to)
	}
	// Nobody has said yet that it is fit.
	voters := slices.DeleteFunc(slices.Clone(r.servers), func(s raft.Server) bool {
		return !isVoter(s) || string(s.ID) == n.id || !n.answers(s.ID)
	})
	if len(voters) == 0 {
		return &TransferError{Why: fmt.Sprintf("no other voter responded in the last %v", healthyAge)}
	}
	return n.transfer(ctx, slices.MaxFunc(voters, func(a, b raft.Server) int {
		return cmp.Or(cmp.Compare(n.wire.Contact(a.ID).LastIndex, n.wire.Contact(b.ID).LastIndex), cmp.Compare(a.ID, b.ID))
	}))
}

// transfer leadership to one voter, once.
func (n *Node) transfer(ctx context.Context, to raft.Server) error {
	switch err := n.transferTo(ctx, to); {
	case err == nil:
		return nil
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrRaftShutdown):
		return fmt.Errorf("%w: %w", ErrNotLeader, err)
	default:
		return &TransferError{ID: string(to.ID), Why: err.Error()}
	}
}

// ago says how long ago it was.
func ago(at time.Time) string {
	if at.IsZero() {
		return "more than " + healthyAge.String()
	}
	return time.Since(at).Round(time.Millisecond).String()
}

// nowhereOf gives the address of a node in the configuration between that somebody else was found at its former one and that its own is corrected: raft
// wants every address once, and nodes may have changed places in a circle. Meanwhile raft calls the node where gossip says it is.
func nowhereOf(id raft.ServerID) raft.ServerAddress {
	return raft.ServerAddress(string(id) + transport.MovedAway)
}

// isDisplaced reports whether another node has taken a member's address, and the member has not
// registered a new one.
func isDisplaced(server raft.Server) bool { return server.Address == nowhereOf(server.ID) }

// vacate the address for the node that is there now, and give the members as they are then. sure: nobody else can be there. Else the former holder
// must live elsewhere, as gossip knows. The caller holds the members.
func (n *Node) vacate(ctx context.Context, r roster, address raft.ServerAddress, id raft.ServerID, sure bool) (roster, error) {
	for _, holder := range r.servers {
		if holder.Address != address || holder.ID == id {
			continue
		}
		if !sure && !n.livesElsewhere(holder) {
			return r, &UnsafeChangeError{
				Change: "joining", ID: string(id), Why: "member " + string(holder.ID) + " is already registered at the Raft address " + string(address),
				Todo: "Remove that node first, or start it at its new address.",
			}
		}
		n.log.Info("a node's previous address now belongs to another node", "node", holder.ID, "address", address, "other", id)
		if err := n.reconfigure(ctx, r, n.wire.Readdress(holder.ID, nowhereOf(holder.ID), r.index)); err != nil {
			return r, err
		}
		return n.roster(), nil
	}
	return r, nil
}

// livesElsewhere tells whether a member is known to run at another address than that of the configuration.
func (n *Node) livesElsewhere(server raft.Server) bool {
	at, err := n.find(server.ID, server.Address)
	return err == nil && at != server.Address
}
