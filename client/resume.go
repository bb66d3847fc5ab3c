package fairlane

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/fairlane-scheduler/fairlane/client/internal/goroutine"
	"github.com/fairlane-scheduler/fairlane/client/internal/savederror"
	"github.com/fairlane-scheduler/fairlane/client/internal/testhook"
	"github.com/fairlane-scheduler/fairlane/internal/scripted"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// RunningJob is the job that a handler received: a [*Job], a [*RawJob] or a [JobMeta].
type RunningJob interface{ resumption() *resumption }

// resumeSlot is all that a job without checkpoints pays for them.
type resumeSlot struct {
	claim    *claim // nil in fairlanetest, which sets recorder and state
	recorder testhook.Recorder
	owner    JobID
	// goroutine calls the handler.
	goroutine uint64
	// stored, replayRecords and unfinishedChildren describe the job when it was claimed.
	stored, replayRecords, unfinishedChildren bool
	renewed                                   atomic.Bool // no earlier attempt counts toward max_attempts
	preface                                   preface
	state                                     atomic.Pointer[resumption]
}

func (m JobMeta) resumption() *resumption {
	if m.resume == nil {
		return newResumption(context.Background(), offlineClient(), noCluster{}, &m)
	}
	if m.resume.state.Load() == nil {
		m.resume.state.CompareAndSwap(nil, m.resume.claim.newResumption())
	}
	return m.resume.state.Load()
}

type checkpointKey struct {
	kind fairlanev1.CheckpointType
	name string
}

// resumption is what one attempt knows about its job's checkpoints. It is safe for concurrent use.
type resumption struct {
	client  *Client
	cluster testhook.Checkpoints
	slot    *resumeSlot
	claim   *claim // nil without a worker
	logger  *slog.Logger
	job     JobID
	user    string
	cost    *actualCost     // can be nil
	attempt context.Context // done when the handler is told to stop
	session context.Context // done when no save can succeed any more
	lease   time.Duration
	script  bool // the operations come from "fairlane run"
	pace    pace

	replay  atomic.Bool // the cluster records errors, order, output and waits
	stepped atomic.Bool // the handler has called a step
	warned  sync.Map    // by message
	// halted is closed by halt, when the attempt is suspended, aborted or closed.
	halted chan struct{}
	halt   func()

	// loading and confirming let concurrent steps share one request.
	loading, confirming gate
	reopening, showing  gate // see beginWait and showSkipped
	unread              bool // the job has checkpoints that are not in saved; loading guards it

	// fetching guards the sorted IDs that prefetch has not read, and the ID of its latest read.
	fetching  gate
	unfetched []uint64
	fetched   uint64

	mu          sync.Mutex
	saved       map[checkpointKey]*fairlanev1.JobCheckpoint
	completed   map[checkpointKey]bool // the steps and children of this attempt
	cursors     map[string]cursor      // saved by this attempt
	cursorOrder uint64                 // the highest order of a cursor that was loaded from an earlier attempt
	sizes       map[checkpointKey]int
	totalBytes  int // the sum of sizes
	sequence    uint64
	settled     uint64          // the requests up to this sequence number have returned
	returned    map[uint64]bool // those above it that have
	confirmedAt *instant        // when the latest successful save was sent
	unwaited    map[JobID]string
	ended       map[JobID]*JobInfo // children by first ID, with sealed results
	mayWait     bool               // a child is probably unfinished
	suspended   *suspension
	aborted     error // the outcome, whatever the handler returns
	closed      bool
	steps       sync.WaitGroup // only grows until closed is set
	saves       int            // that have begun and not returned
	saveEnded   sync.Cond

	history
	sequencer
	idleness
	grants        grants
	top           scope
	tags          map[goroutine.Tag]*operation // nil for a goroutine outside steps
	running       map[*operation]bool
	preparing     int        // steps that are confirming the claim
	ran           bool       // a step's function has started
	slow          []slowStep // oldest first
	reportsSlow   bool       // a request has listed running steps
	rewrites      rewrites
	failures      map[savederror.Identity][]stepFailure
	replayedError bool
}

func newResumption(attempt context.Context, client *Client, cluster testhook.Checkpoints, job *JobMeta) *resumption {
	r := &resumption{
		client: client, cluster: cluster, job: job.ID, user: job.User, cost: job.actual, attempt: attempt, session: context.Background(),
		loading: make(gate, 1), confirming: make(gate, 1), reopening: make(gate, 1), showing: make(gate, 1), fetching: make(gate, 1),
		slot: cmp.Or(job.resume, &resumeSlot{}), logger: defaultLogger, pace: goroutinePace, halted: make(chan struct{}),
		saved: map[checkpointKey]*fairlanev1.JobCheckpoint{}, completed: map[checkpointKey]bool{}, cursors: map[string]cursor{},
		unwaited: map[JobID]string{}, ended: map[JobID]*JobInfo{}, sizes: map[checkpointKey]int{}, returned: map[uint64]bool{},
		history: history{records: map[checkpointKey]*record{}}, idleness: idleness{blocked: map[*operation]int{}},
		tags: map[goroutine.Tag]*operation{nil: nil}, running: map[*operation]bool{}, failures: map[savederror.Identity][]stepFailure{},
	}
	r.saveEnded.L = &r.mu
	r.halt = sync.OnceFunc(func() { close(r.halted) })
	r.replay.Store(r.slot.replayRecords)
	if scripted.Marked(attempt) {
		r.script, r.pace = true, scriptPace
	}
	return r
}

// warn logs a message once in the attempt.
func (r *resumption) warn(message string, args ...any) {
	if _, logged := r.warned.LoadOrStore(message, true); !logged {
		r.logger.With("job", r.job).Warn(message, args...)
	}
}

// gate is a mutex that a caller can stop waiting for.
type gate chan struct{}

func (g gate) enter(ctx context.Context) error {
	select {
	case g <- struct{}{}:
		return nil
	default:
	}
	select {
	case g <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (g gate) leave() { <-g }

var errHandlerReturned = errors.New("fairlane: the job's handler has returned; wait for its goroutines before you return")

// stopped says why the attempt cannot go on, or is nil. r.mu is held.
func (r *resumption) stopped() error {
	switch {
	case r.aborted != nil:
		return r.aborted
	case r.suspended != nil:
		return r.suspended
	case r.closed:
		return errHandlerReturned
	}
	return context.Cause(r.attempt)
}

// refusal says why a caller cannot go on, or is nil. If the attempt has stopped, it marks the steps
// that enclose the caller. r.mu is held.
func (r *resumption) refusal(ctx context.Context) error {
	err := r.stopped()
	if err == nil {
		return context.Cause(ctx)
	}
	for step := r.enclosingStep(ctx); step != nil; step = step.parent {
		step.interrupted = err
	}
	return err
}

// abort makes err the attempt's outcome, unless it has one. r.mu is held.
func (r *resumption) abort(err error) {
	if r.aborted == nil && r.suspended == nil && !r.closed {
		r.aborted = err
		r.halt()
	}
}

// failAttempt aborts the attempt unless err is nil. A handler that went on from err would take a path
// that no replay repeats.
func (r *resumption) failAttempt(err error) error {
	if err != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.abort(err)
		for step := range r.running {
			if step.open > 0 {
				step.interrupted = err
			}
		}
	}
	return err
}

// begin precedes a step, an enqueue or a wait. It does not check whether ctx is done.
func (r *resumption) begin(ctx context.Context) error {
	r.claim.observeStop() // a replayed operation would not wait for the cluster
	r.mu.Lock()
	r.wentOn(nil)
	err := r.refusal(context.WithoutCancel(ctx))
	r.mu.Unlock()
	if err != nil {
		return err
	}
	return r.failAttempt(r.load(r.attempt))
}

// load reads the job's checkpoints, once.
func (r *resumption) load(ctx context.Context) error {
	if err := r.loading.enter(ctx); err != nil {
		return err
	}
	defer r.loading.leave()
	if !r.unread {
		return nil
	}
	if err := r.read(ctx, checkpointKey{}); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.unread = false
	r.index(r.saved)
	r.noteStored()
	for key, c := range r.saved {
		r.countBytes(key, len(c.GetValue())+len(c.GetOutput()))
	}
	return nil
}

// read adds one checkpoint to saved if it exists, or all of them if only is zero.
func (r *resumption) read(ctx context.Context, only checkpointKey) error {
	for after := ""; ; {
		res, err := r.cluster.ListCheckpoints(ctx, &fairlanev1.ListCheckpointsRequest{
			Id: uint64(r.job), Values: true, Type: only.kind, Name: only.name, After: after, Limit: maxListed, Replay: r.slot.replayRecords,
		})
		if err != nil {
			return err
		}
		r.mu.Lock()
		for _, c := range res.GetCheckpoints() {
			r.saved[checkpointKey{c.GetType(), c.GetName()}] = c
		}
		r.mu.Unlock()
		if after = res.GetNextAfter(); after == "" {
			return nil
		}
	}
}

// find returns nil if there is no such checkpoint.
func (r *resumption) find(key checkpointKey) *fairlanev1.JobCheckpoint {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.saved[key]
}

func checkName(what, name string) error {
	if name != "" && len(name) <= maxNameBytes && utf8.ValidString(name) {
		return nil
	}
	return invalidArgument("name", fmt.Sprintf("of the %s %q has %d bytes; it must be 1 to %d bytes of valid UTF-8", what, cut(name, maxNameBytes), len(name), maxNameBytes))
}

// permanent marks the errors that another attempt would pay for and get again.
func permanent(err error) error {
	if isBadResult(err) || errors.Is(err, ErrCheckpointLimit) {
		return Discard(err)
	}
	return err
}

var errNotSuspended = errors.New("fairlane: the handler returned ErrSuspended, but no wait of this attempt suspended the job; use Snooze to run it later")

// outcome returns the error that counts when the handler has returned err.
func (s *resumeSlot) outcome(err error) error {
	r := s.state.Load()
	if r != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.wentOn(err)
	}
	switch {
	case r != nil && r.aborted != nil:
		return r.aborted
	case r != nil && r.suspended != nil:
		return r.suspended
	case r != nil && err == nil:
		return r.checkWaited()
	case err != nil && errors.Is(err, ErrSuspended):
		return errNotSuspended
	}
	return err
}

const (
	// failedStepWait is how long running steps can delay a failure, and stoppedStepWait how long they
	// can delay anything once their context is done.
	failedStepWait  = time.Minute
	stoppedStepWait = 10 * time.Second
)

// close ends the attempt with the handler's or the middleware's error, and returns its outcome.
// Unless the job has succeeded, it waits for running steps, which have been paid for.
func (s *resumeSlot) close(err error) error {
	r := s.state.Load()
	if r == nil {
		return err
	}
	r.mu.Lock()
	r.closed = true
	r.halt()
	suspended, err := r.suspended, cmp.Or(r.aborted, err)
	if suspended != nil && r.claim != nil {
		r.claim.lane.session.children.put(r.job, r.ended)
	}
	r.unlock()
	r.releaseWrites()
	switch {
	case suspended != nil:
		err = suspended
		r.awaitSteps(nil)
	case err == nil && r.claim.cutError() == nil:
		return r.showSkipped(r.session, math.MaxUint64)
	default:
		r.awaitSteps(time.After(failedStepWait))
	}
	r.awaitSaves()
	ctx, cancel := context.WithTimeout(r.session, goodbyeLimit)
	defer cancel()
	_ = r.reportEchoes(ctx) // at worst, the next attempt shows a text once instead of twice
	r.forget(err)
	return err
}

func (r *resumption) awaitSteps(limit <-chan time.Time) {
	done := make(chan struct{})
	go func() {
		r.steps.Wait()
		close(done)
	}()
	for stopped := r.attempt.Done(); ; {
		select {
		case <-stopped:
			stopped, limit = nil, time.After(stoppedStepWait)
			continue
		case <-done:
		case <-limit:
		case <-r.session.Done():
		}
		return
	}
}
