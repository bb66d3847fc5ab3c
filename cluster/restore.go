package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/archive"
	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

const (
	// restoreContact is how old the last answer of a voter may be when a restore begins.
	restoreContact = 3 * time.Second
	// Unnamed stands for a cluster that has no id yet.
	Unnamed = "unnamed"
)

// RestoreError says that nothing was restored and nothing was changed.
type RestoreError struct {
	Why  string
	Todo string // what the operator can do, a sentence
}

func (e *RestoreError) Error() string { return "nothing was restored: " + e.Why + ". " + e.Todo }

// ForeignError says that an archive is of another cluster, which the caller did not name. Nothing was changed.
type ForeignError struct{ Archive, Cluster string }

func (e *ForeignError) Error() string {
	return fmt.Sprintf("the backup is from cluster %s, but this is cluster %s", e.Archive, e.Cluster)
}

// Restored says what a restore made.
type Restored struct {
	Header archive.Header
	Epoch  uint32
	// Keys is what happened to the API keys, the auth mode and the audit trail.
	Keys *RestoredKeys
}

// RestoreOptions are the choices of a restore. The zero value restores a backup of this cluster.
type RestoreOptions struct {
	// FromCluster is the ID of the cluster that the backup must be of; empty: this one.
	FromCluster string
	// KeysFrom is KeysFromCluster or KeysFromBackup. If it is empty, a backup of this cluster keeps
	// the current keys, and a backup of another cluster brings its own but never lowers the auth mode.
	KeysFrom string
	// By names the caller in the audit trail.
	By string
	// DryRun makes every check and reports what would change. Restored.Epoch is then 0.
	DryRun bool
	// Permit, if not nil, may refuse the restore with an error, which is returned unchanged. The
	// state does not change between this call and the restore.
	Permit func(*RestoredKeys) error
}

// Restore replaces the state of the cluster by that of an archive, on the leader. All of in is read and verified before anything changes. from is
// the id of the cluster that the archive must be of; empty: this one. All claims and sessions end, and the epoch rises, so no former fence counts
// any longer. No job ID is issued again. Errors after which nothing is changed: *archive.Error, *ForeignError, *RestoreError, ErrNotLeader, those of in.
// ErrUnknownOutcome: this node no longer knows, and has stopped if it is not sure to agree with the others.
func (n *Node) Restore(ctx context.Context, in io.Reader, from string) (Restored, error) {
	return n.RestoreWith(ctx, in, RestoreOptions{FromCluster: from})
}

// RestoreWith is Restore with options.
func (n *Node) RestoreWith(ctx context.Context, in io.Reader, options RestoreOptions) (Restored, error) {
	if from := options.KeysFrom; from != "" && from != KeysFromCluster && from != KeysFromBackup {
		return Restored{}, &RestoreError{fmt.Sprintf("%q is not a valid source of keys", from), "Choose cluster or backup."}
	}
	if !n.restoring.TryLock() {
		return Restored{}, &RestoreError{"another restore is in progress", "Wait for it to finish."}
	}
	defer n.restoring.Unlock()
	if err := n.awaitDuties(ctx); err != nil {
		return Restored{}, err
	}
	header, state, err := archive.ReadWith(in, n.machine.payloads.Beside())
	if err != nil {
		return Restored{}, err
	}
	n.awaitFormed(ctx, header.Rules)
	if err := n.awaitVoters(ctx); err != nil { // first: without a majority the pause would not end
		return Restored{}, err
	}
	term, resume, err := n.pauseWrites(ctx)
	if err != nil {
		return Restored{}, err
	}
	defer resume()
	o, keys, err := n.planRestore(header, state, options)
	if err != nil {
		return Restored{}, err
	}
	if options.DryRun {
		return Restored{Header: header, Keys: keys}, nil
	}
	if state, err = fsm.Reopen(state, o); err != nil {
		return Restored{}, &archive.Error{Why: err.Error()}
	}
	old := n.activeLeadership()
	if old == nil { // duties that start during the restore would escape the cancellation below
		return Restored{}, ErrNotLeader
	}
	if err := n.replaceState(ctx, state, term); err != nil {
		return Restored{}, err
	}
	// watchLeadership restarts the duties, but perhaps only after writes resume. Until then the
	// old proposer would commit to the restored state, and be cancelled with a batch in flight.
	old.cancel()
	n.log.Warn("the cluster state was restored from a backup", "cluster", header.ClusterID, "index", header.Index, "epoch", state.Epoch(),
		"by", options.By, "keys_from", keys.From, "auth", keys.AuthAfter)
	return Restored{Header: header, Epoch: state.Epoch(), Keys: keys}, nil
}

// activeLeadership returns nil unless this node's duties are running and have not been cancelled.
func (n *Node) activeLeadership() *leadership {
	if l := n.leading.Load(); l != nil && l.ctx.Err() == nil {
		return l
	}
	return nil
}

// awaitDuties waits while a leader's duties start, as they do after an election or a restore.
func (n *Node) awaitDuties(ctx context.Context) error {
	limit := time.After(formingWait)
	for {
		changed := n.NextLeaderChange()
		if n.activeLeadership() != nil {
			return nil
		}
		if n.raft.State() != raft.Leader {
			return ErrNotLeader
		}
		select {
		case <-changed:
		case <-limit:
			return ErrNotLeader
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// pauseWrites stops the proposer until resume is called. When it returns, this node's state holds
// every committed entry, and stays unchanged as long as the node leads in the returned term.
// Without the pause, a key that is revoked while a restore is prepared would be valid after it.
func (n *Node) pauseWrites(ctx context.Context) (term uint64, resume func(), err error) {
	n.proposing.Lock()
	n.replacing.Store(true)
	resume = func() {
		n.replacing.Store(false)
		n.proposing.Unlock()
	}
	term = n.raft.CurrentTerm()
	applied := make(chan error, 1)
	go func() { applied <- n.raft.Barrier(0).Error() }()
	select {
	case err = <-applied:
		if err == nil {
			return term, resume, nil
		}
		err = ErrNotLeader
	case <-ctx.Done():
		err = ctx.Err()
	case <-n.life.Done():
		err = ErrShutdown
	}
	resume()
	return 0, nil, err
}

// planRestore decides how the state of an archive is reopened in this cluster, if it may be.
func (n *Node) planRestore(h archive.Header, state *fsm.Machine, options RestoreOptions) (fsm.Reopening, *RestoredKeys, error) {
	var epoch uint32
	var nodes []*logv1.SetNode
	var current keySet
	o := fsm.Reopening{NowMs: n.config.Clock.WallMillis(), By: options.By}
	n.machine.alone(func(m *fsm.Machine) {
		o.Replaces, current = m.Snapshot(), keysOf(m)
		epoch, nodes, o.Removed = m.Epoch(), m.Nodes(), slices.Clone(m.RemovedNodes())
		o.ClusterID, o.ClusterName = m.ClusterID()
	})
	if l := n.leading.Load(); o.ClusterID == "" && l != nil && l.rules.Load() >= namingRules {
		return o, nil, &RestoreError{"the cluster does not have an ID yet", "Retry in a few seconds."}
	}
	own, archived := named(o.ClusterID), named(h.ClusterID)
	if wanted := options.FromCluster; archived != wanted && (wanted != "" || archived != own) {
		return o, nil, &ForeignError{Archive: archived, Cluster: own}
	}
	for _, server := range n.servers() {
		if can, _ := n.rulesOf(nodes, string(server.ID)); can < h.Rules {
			return o, nil, &RestoreError{fmt.Sprintf("the backup needs format version %d, but node %s supports only %d", h.Rules, server.ID, can), "Upgrade every node first."}
		}
	}
	o.Nodes = nodes
	o.Epoch = fsm.NextEpoch(max(epoch, state.Epoch()), o.NowMs)
	keys := chooseKeys(&o, current, keysOf(state), options.KeysFrom, archived == own)
	o.Note = restoreNote(h, keys)
	if options.Permit != nil {
		return o, keys, options.Permit(keys)
	}
	return o, keys, nil
}

func named(clusterID string) string {
	if clusterID == "" {
		return Unnamed
	}
	return clusterID
}

// awaitVoters is votersAnswer, but gives a new leader time to hear from the voters. A client that
// retries after a leader change arrives before they have responded.
func (n *Node) awaitVoters(ctx context.Context) error {
	for {
		err, l := n.votersAnswer(), n.leading.Load()
		if err == nil || l == nil || time.Since(l.began) > restoreContact {
			return err
		}
		select {
		case <-time.After(leaderLook):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// votersAnswer refuses a restore while a voter is away: it would come back with a log of which nobody knows what it is worth.
func (n *Node) votersAnswer() error {
	if n.raft.State() != raft.Leader { // only a leader hears from the voters
		return ErrNotLeader
	}
	var silent []string
	for _, server := range n.servers() {
		if isVoter(server) && string(server.ID) != n.id && time.Since(n.wire.Contact(server.ID).At) > restoreContact {
			silent = append(silent, string(server.ID))
		}
	}
	if len(silent) > 0 {
		return &RestoreError{fmt.Sprintf("%d voters are unreachable: %s", len(silent), strings.Join(silent, ", ")),
			"Start them, or remove those that are permanently gone, and retry."}
	}
	return nil
}

// replaceState hands a verified state to raft, which ends this process if it cannot be read again.
//
// Between raft's taking it and its reaching a majority this node alone has it. Were it to end or lose its leadership there, it would come back with
// a state that the others may not have, and raft would not notice. So a file says in the meantime that this node must not start again.
func (n *Node) replaceState(ctx context.Context, state *fsm.Machine, term uint64) error {
	snapshot := state.Snapshot()
	size, err := snapshot.WriteTo(io.Discard)
	if err != nil {
		return err
	}
	if err := errors.Join(ctx.Err(), n.votersAnswer()); err != nil {
		return err
	}
	if n.raft.CurrentTerm() != term { // another leader may have changed the state
		return ErrNotLeader
	}
	alone := len(n.servers()) == 1
	if !alone {
		if err := raftstore.MarkRestore(n.config.DataDir, state.Epoch()); err != nil {
			return fmt.Errorf("cluster: restore: %w", err)
		}
	}
	read, write := io.Pipe()
	written := make(chan struct{})
	go func() {
		_, err := snapshot.WriteTo(write)
		write.CloseWithError(err) // nil: the end
		close(written)
	}()
	done := make(chan error, 1)
	go func() {
		meta := &raft.SnapshotMeta{Version: raft.SnapshotVersionMax, Index: state.AppliedIndex(), Term: term, Size: size}
		done <- n.raft.Restore(meta, read, 0)
	}()
	select {
	case err = <-done:
	case <-n.life.Done(): // raft may never answer; what it began is judged at the next start
		err = fmt.Errorf("%w: %w", ErrUnknownOutcome, ErrShutdown)
	}
	read.Close()
	<-written
	if err != nil {
		return n.notRestored(state.Epoch(), err)
	}
	if alone {
		return nil
	}
	return raftstore.ClearRestore(n.config.DataDir)
}

// notRestored sorts an error of raft: either its state is the former one and nothing happened, or this node must not go on.
func (n *Node) notRestored(epoch uint32, err error) error {
	if errors.Is(err, ErrUnknownOutcome) {
		return err
	}
	var now uint32
	n.View(func(m *fsm.Machine) { now = m.Epoch() })
	if now < epoch {
		if e := raftstore.ClearRestore(n.config.DataDir); e != nil {
			return e
		}
		if errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrLeadershipTransferInProgress) {
			return ErrNotLeader
		}
		return &RestoreError{"Raft rejected it: " + err.Error(), "Retry when no membership change is in progress."}
	}
	if len(n.servers()) > 1 {
		n.fatal(raftstore.Unconfirmed(n.config.DataDir))
	}
	return fmt.Errorf("%w: the leader changed before a majority had the restored state: %w", ErrUnknownOutcome, err)
}
