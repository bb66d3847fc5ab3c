package fairlane

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/fairlane-scheduler/fairlane/client/internal/testhook"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// RunningJob is the job that a handler received: a [*Job], a [*RawJob] or a [JobMeta].
type RunningJob interface{ resumption() *resumption }

// resumeSlot is all that a job without checkpoints pays for them.
type resumeSlot struct {
	claim *claim // nil in fairlanetest, which sets state
	owner JobID
	// stored and unfinishedChildren describe the job when it was claimed.
	stored, unfinishedChildren bool
	state                      atomic.Pointer[resumption]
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
	job     JobID
	user    string
	cost    *actualCost     // can be nil
	attempt context.Context // done when the handler is told to stop
	session context.Context // done when no save can succeed any more
	lease   time.Duration

	// loading and confirming let concurrent steps share one request.
	loading, confirming gate
	unread              bool // the job has checkpoints that are not in saved; loading guards it

	mu          sync.Mutex
	saved       map[checkpointKey]*fairlanev1.JobCheckpoint
	completed   map[checkpointKey]bool // the steps and children of this attempt
	cursors     map[string]cursor      // saved by this attempt
	sequence    uint64
	confirmedAt *instant // when the latest successful save was sent
	unwaited    map[JobID]string
	ended       map[JobID]*JobInfo // children by first ID, with sealed results
	mayWait     bool               // a child is probably unfinished
	suspended   *suspension
	closed      bool
	steps       sync.WaitGroup // only grows until closed is set
}

func newResumption(attempt context.Context, client *Client, cluster testhook.Checkpoints, job *JobMeta) *resumption {
	return &resumption{
		client: client, cluster: cluster, job: job.ID, user: job.User, cost: job.actual, attempt: attempt, session: context.Background(),
		loading: make(gate, 1), confirming: make(gate, 1),
		saved: map[checkpointKey]*fairlanev1.JobCheckpoint{}, completed: map[checkpointKey]bool{}, cursors: map[string]cursor{},
		unwaited: map[JobID]string{}, ended: map[JobID]*JobInfo{},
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

// refusal says why no step, enqueue or wait can start, or is nil. r.mu is held.
func (r *resumption) refusal(ctx context.Context) error {
	switch {
	case r.suspended != nil:
		return r.interrupt(ctx)
	case r.closed:
		return errHandlerReturned
	case r.attempt.Err() != nil:
		return context.Cause(r.attempt)
	}
	return context.Cause(ctx)
}

// begin precedes a step, an enqueue or a wait.
func (r *resumption) begin(ctx context.Context) error {
	r.mu.Lock()
	err := r.refusal(ctx)
	r.mu.Unlock()
	if err != nil {
		return err
	}
	return r.load(ctx)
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
	err := r.read(ctx, checkpointKey{})
	r.unread = err != nil
	return err
}

// read adds one checkpoint to saved if it exists, or all of them if only is zero.
func (r *resumption) read(ctx context.Context, only checkpointKey) error {
	for after := ""; ; {
		res, err := r.cluster.ListCheckpoints(ctx, &fairlanev1.ListCheckpointsRequest{
			Id: uint64(r.job), Values: true, Type: only.kind, Name: only.name, After: after, Limit: maxListed,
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

// suspension is the error of a wait that suspends the job.
type suspension struct {
	signal  string // empty for children
	timeout time.Duration
}

func (s *suspension) Error() string {
	if s.signal == "" {
		return "fairlane: the job is suspended until its children have ended"
	}
	return fmt.Sprintf("fairlane: the job is suspended until it gets the signal %q", s.signal)
}

func (s *suspension) Unwrap() []error { return []error{ErrSuspended, ErrSnoozed} }

// suspend records a suspension unless there is one, and returns the first.
func (r *resumption) suspend(ctx context.Context, s suspension) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.suspended == nil {
		if r.closed {
			return errHandlerReturned
		}
		r.suspended = &s
	}
	return r.interrupt(ctx)
}

var errNotSuspended = errors.New("fairlane: the handler returned ErrSuspended, but no wait of this attempt suspended the job; use Snooze to run it later")

// outcome returns the error that counts when the handler has returned err.
func (s *resumeSlot) outcome(err error) error {
	r := s.state.Load()
	if r != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
	}
	switch {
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
	suspended := r.suspended
	r.mu.Unlock()
	var limit <-chan time.Time
	switch {
	case suspended != nil:
		err = suspended
	case err == nil:
		return nil
	default:
		limit = time.After(failedStepWait)
	}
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
		return err
	}
}
