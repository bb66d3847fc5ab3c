package repair

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/cluster/certs"
	"github.com/fairlane-scheduler/fairlane/cluster/durable"
	"github.com/fairlane-scheduler/fairlane/cluster/fault"
	"github.com/fairlane-scheduler/fairlane/cluster/logonce"
	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
)

// maxCopies is how many corrupt copies a directory may hold, and so how often it is repaired before
// an operator has to look at the disk.
const maxCopies = 2

// Remedies for a node that can't repair itself.
const (
	replaceByHand = "move this data directory away and keep it, and start this node with an empty one, with --join and the API addresses of " +
		"the other nodes, and without --bootstrap or --bootstrap-expect"
	replaceAndRemove = "To replace the node manually, " + replaceByHand + ". The leader removes the old member once the new one is a voter"
)

// stage of a repair; the package comment describes each. The empty stage is not recorded.
type stage string

const (
	stageFound    stage = "found"
	stageRemoving stage = "removing"
	stageMoving   stage = "moving"
	stageJoining  stage = "joining"
)

// state is the content of stateFile. Its identity is that of the corrupt node.
type state struct {
	Stage stage `json:"stage"`
	identity
	// Path is the corrupt file, and Cause what is wrong with it.
	Path  string `json:"path"`
	Cause string `json:"cause"`
	// Copy is the name of the subdirectory for the old data, from stageMoving on.
	Copy string `json:"copy,omitempty"`
}

// Config describes the server whose data directory is guarded.
type Config struct {
	Dir string
	// Auto allows a repair to begin.
	Auto bool
	// Rejoin allows the repair of a node that somebody else has removed.
	Rejoin bool
	// JoinAddresses are API addresses of other nodes.
	JoinAddresses []string
	// Certs is nil without TLS.
	Certs *certs.Bundle
	// Keep lists paths that the server is configured with. Those inside Dir are not moved.
	Keep   []string
	Logger hclog.Logger
	// Waiting is called after every attempt that leaves the repair waiting, with the reason.
	Waiting func(why string)
}

// Repairer holds a data directory for one server process. Call Resume, then Repair for each error of
// opening the node, then Opened. Fatal, Join and RecordMembers may run concurrently after Resume.
type Repairer struct {
	Config
	lock   io.Closer // nil: the file system can't lock a directory
	logged *logonce.Log

	mu      sync.Mutex // guards state while a node may be running
	state   state
	unknown int // how often a leader did not know the node

	// Tests replace these.
	dial       func(clusterID, raftAddress string) client
	stepDone   func(step string) // called after each durable step
	retryPause time.Duration
}

// Open creates and locks the data directory, and reads the stage of an interrupted repair.
func Open(ctx context.Context, c Config) (*Repairer, error) {
	r := &Repairer{Config: c, logged: logonce.New(c.Logger, time.Minute), stepDone: func(string) {}, retryPause: retryPause}
	r.dial = r.dialPeer
	err := durable.MkdirAll(c.Dir, 0o700)
	if err == nil {
		r.lock, err = lockDirectory(ctx, c.Dir)
	}
	if err != nil {
		return nil, fmt.Errorf("--data: %w", err)
	}
	path := filepath.Join(c.Dir, stateFile)
	if err := readRecord(path, &r.state); err != nil && !errors.Is(err, fs.ErrNotExist) {
		r.Close()
		return nil, fault.OfData(fmt.Errorf("%s records an unfinished repair and can't be read: %w. %s", path, err, replaceAndRemove))
	}
	return r, nil
}

// Close releases the directory.
func (r *Repairer) Close() {
	if r.lock != nil {
		_ = r.lock.Close() // nothing was written to it
	}
}

// MayBootstrap is false for a directory that a repair has touched: its cluster already exists.
func (r *Repairer) MayBootstrap() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	found, err := copies(r.Dir)
	return err == nil && len(found) == 0 && r.state.Stage == ""
}

// Resume continues an interrupted repair until the node can be opened. Errors are as for Repair.
func (r *Repairer) Resume(ctx context.Context) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch r.state.Stage {
	case "", stageJoining:
		return nil
	case stageFound, stageRemoving:
		if !r.Auto {
			return nil
		}
		return r.run(ctx)
	case stageMoving:
		return r.setAside()
	}
	return &fault.DataError{Err: fmt.Errorf("%s records the repair stage %q, which this version does not know. Start the version that wrote it",
		filepath.Join(r.Dir, stateFile), r.state.Stage)}
}

// Repair handles an error of opening the node. It returns nil when the old identity is removed and
// the directory is ready for a new node, and waits for that until ctx ends. It returns cause itself
// if that is not corruption or automatic repair is off, and a *fault.DataError if it refuses.
func (r *Repairer) Repair(ctx context.Context, cause error) error {
	damage := corruption(cause)
	if !r.Auto || damage == nil {
		return cause
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.begin(damage); err != nil {
		return err
	}
	return r.run(ctx)
}

// Opened cancels a repair that has not touched the data, because the node runs on that data again.
// With automatic repair on, Resume has already left those stages.
func (r *Repairer) Opened() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.Auto || r.state.Stage != stageFound && r.state.Stage != stageRemoving {
		return
	}
	r.Logger.Warn("an unfinished repair is cancelled, because --repair is off and the data opens", "file", r.state.Path)
	if err := r.clear(); err != nil {
		r.Logger.Warn("the repair resumes at the next start with --repair auto", "error", err)
	}
}

// Fatal handles the error that stops a running node, and returns the error to exit with. If the node
// can be repaired it records that for the next start, and the error is a *fault.RestartError.
func (r *Repairer) Fatal(cause error) (recorded bool, exit error) {
	damage := corruption(cause)
	if !r.Auto || damage == nil {
		return false, cause
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.begin(damage); err != nil {
		return false, err
	}
	if err := r.check(); err != nil {
		return false, err
	}
	if err := r.enter(stageFound); err != nil {
		return false, fmt.Errorf("%w. Automatic repair is not possible: %w", cause, err)
	}
	return true, &fault.RestartError{Err: fmt.Errorf("%s is corrupt: %s. Start this node again to begin the repair", r.state.Path, r.state.Cause)}
}

// corruption returns nil unless err calls for a repair.
func corruption(err error) *raftstore.DamageError {
	var restart *fault.RestartError
	var removed *cluster.RemovedError
	var damage *raftstore.DamageError
	if errors.As(err, &restart) || errors.As(err, &removed) || !errors.As(err, &damage) {
		return nil
	}
	return damage
}

// begin notes the corruption in memory.
func (r *Repairer) begin(damage *raftstore.DamageError) error {
	r.state.Path, r.state.Cause = damage.Path, fmt.Sprint(damage.Cause)
	if damage.Todo != "" {
		r.state.Cause += " (to fix it manually: " + damage.Todo + ")"
	}
	if r.state.Stage == stageJoining {
		return r.refusal("the data became corrupt again before the last repair was complete, so the disk is probably failing. Check or replace it. " + replaceAndRemove)
	}
	return nil
}

// check refuses what can be refused without asking another node, and reads the identity.
func (r *Repairer) check() error {
	if r.lock == nil {
		return r.refuse("the file system can't lock " + r.Dir + ", so another process could be using it. " + replaceAndRemove)
	}
	found, err := copies(r.Dir)
	if err != nil {
		return err
	}
	if len(found) >= maxCopies {
		return r.refuse(fmt.Sprintf("this node was already repaired %d times, so the disk is probably failing. Check or replace it. To allow another repair, "+
			"delete %s or move them out of %s", len(found), strings.Join(found, " and "), r.Dir))
	}
	id, err := r.identify(r.state.Path)
	if err != nil {
		return r.refuse(fmt.Sprintf("the identity of this node can't be trusted: %v. %s", err, replaceAndRemove))
	}
	r.state.identity = id
	return nil
}

// run takes a repair from its beginning to stageJoining.
func (r *Repairer) run(ctx context.Context) error {
	if err := r.check(); err != nil {
		return err
	}
	if len(r.state.Peers) == 0 && len(r.JoinAddresses) == 0 {
		return r.refuse("no other member is known, so this may be the only copy of the data. If the cluster has other nodes, start this one with --join and " +
			"their API addresses. Otherwise move this data directory away and keep it, start with an empty one, and restore a backup")
	}
	r.Logger.Warn("this node's data is corrupt; starting repair by asking the leader to remove this node",
		"node", r.state.NodeID, "file", r.state.Path, "error", r.state.Cause)
	if err := r.awaitRemoval(ctx); err != nil {
		return err
	}
	r.state.Copy = copyPrefix + time.Now().UTC().Format("20060102T150405.000000Z")
	if err := r.enter(stageMoving); err != nil {
		return err
	}
	return r.setAside()
}

// setAside does the work of stageMoving.
func (r *Repairer) setAside() error {
	target := filepath.Join(r.Dir, r.state.Copy)
	if err := r.moveData(); err != nil {
		return fmt.Errorf("repair: move the corrupt data to %s: %w. The next start continues", target, err)
	}
	r.Logger.Warn("the other voters removed this node, and its data is set aside; it joins as a new member", "removed", r.state.NodeID, "copy", target)
	return r.enter(stageJoining)
}

// enter records a stage.
func (r *Repairer) enter(next stage) error {
	state := r.state
	state.Stage = next
	if err := writeRecord(filepath.Join(r.Dir, stateFile), state); err != nil {
		return fmt.Errorf("repair: record the stage: %w", err)
	}
	r.state = state
	r.stepDone("enter " + string(next))
	return nil
}

// clear ends the repair.
func (r *Repairer) clear() error {
	if err := durable.Remove(filepath.Join(r.Dir, stateFile)); err != nil {
		return fmt.Errorf("repair: %w", err)
	}
	r.state = state{}
	return nil
}

// refuse gives up. If no leader was asked yet it leaves no record, so that the next start opens the
// data again and notices a fix.
func (r *Repairer) refuse(why string) error {
	err := r.refusal(why)
	if r.state.Stage == stageFound {
		err = errors.Join(err, r.clear())
	}
	return err
}

func (r *Repairer) refusal(why string) error {
	return &fault.DataError{Err: fmt.Errorf("%s is corrupt: %s. The data is untouched, and automatic repair is not possible: %s", r.state.Path, r.state.Cause, why)}
}
