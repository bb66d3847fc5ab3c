package resume

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/shell"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/supervise"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const (
	// maxSocketPath is the longest path of a socket that every system accepts.
	maxSocketPath = 100
	// maxRequestBytes exceeds the largest payload file in base64.
	maxRequestBytes = 32 << 20
	// failedStepWait is how long running steps can delay the failure of their command, as in the SDK.
	failedStepWait = time.Minute
	acceptPause    = 50 * time.Millisecond
)

// Attempt is what a Server serves.
type Attempt struct {
	Job *fairlane.RawJob
	// ReadCost passes the cost that the command has reported so far to the job.
	ReadCost func()
	// NoChildren, if it is not nil, is the reason that the command may not enqueue children.
	NoChildren error
	// IsStopped reports whether the signal that stops the worker may have caused a failure.
	IsStopped func(*shell.ExitError) bool
}

// Server serves the socket of one attempt. It is safe for concurrent use.
type Server struct {
	attempt   Attempt
	listener  net.Listener
	ownDir    string          // empty unless the socket needed a shorter path
	open      context.Context // done after Close
	close     context.CancelFunc
	waiting   context.Context // done when the command has exited
	dropWaits context.CancelFunc
	serving   sync.WaitGroup
	stdout    atomic.Pointer[shell.Stdout]

	mu        sync.Mutex
	children  map[string]fairlane.Child[fairlane.Raw]
	failed    *fairlane.ChildError // of the latest wait that had one
	suspended bool
	running   map[string]*runningStep
	// justFailed has the errors of steps by exit status, until the next step or wait begins.
	justFailed map[int]error
	steps      int           // that are running or being saved
	idle       chan struct{} // closed when steps returns to 0
}

// Listen creates the socket in dir, which no other user may be able to enter. ctx is the handler's.
// The caller must Close the server.
func Listen(ctx context.Context, dir string, attempt Attempt) (_ *Server, err error) {
	s := &Server{attempt: attempt, running: map[string]*runningStep{}, justFailed: map[int]error{}}
	if len(dir+"/run") > maxSocketPath {
		if s.ownDir, err = os.MkdirTemp("/tmp", supervise.SocketDirPrefix); err != nil {
			return nil, err
		}
		dir = s.ownDir
	}
	if s.listener, err = new(net.ListenConfig).Listen(ctx, "unix", filepath.Join(dir, "run")); err != nil {
		return nil, errors.Join(err, os.RemoveAll(s.ownDir))
	}
	// A stopped command can still save during --kill-after.
	s.open, s.close = context.WithCancel(context.WithoutCancel(ctx))
	s.waiting, s.dropWaits = context.WithCancel(s.open)
	s.serving.Go(s.accept)
	return s, nil
}

// Path returns the path of the socket.
func (s *Server) Path() string { return s.listener.Addr().String() }

// SetStdout must be called before the command starts.
func (s *Server) SetStdout(stdout *shell.Stdout) { s.stdout.Store(stdout) }

// Close removes the socket, and waits for the saves that have begun.
func (s *Server) Close() error {
	s.close()
	err := s.listener.Close()
	s.serving.Wait()
	return errors.Join(err, os.RemoveAll(s.ownDir))
}

// AwaitSteps waits for the steps that a command has left running in the background, if the job is
// suspended or the command has failed. They have been paid for, and would otherwise be killed.
// Waits in the background are dropped.
func (s *Server) AwaitSteps(ctx context.Context, failed bool) {
	s.dropWaits()
	s.mu.Lock()
	steps, idle, suspended := s.steps, s.idle, s.suspended
	s.mu.Unlock()
	if steps == 0 || !suspended && !failed {
		return
	}
	var limit <-chan time.Time
	if !suspended {
		limit = time.After(failedStepWait)
	}
	select {
	case <-idle:
	case <-limit:
	case <-ctx.Done():
	}
}

func (s *Server) accept() {
	for s.open.Err() == nil {
		conn, err := s.listener.Accept()
		if err == nil {
			s.serving.Go(func() { s.serve(conn) })
			continue
		}
		select { // the worker may be out of file descriptors
		case <-s.open.Done():
		case <-time.After(acceptPause):
		}
	}
}

func (s *Server) serve(conn net.Conn) {
	defer conn.Close()
	defer context.AfterFunc(s.open, func() { conn.Close() })()
	encoder, decoder := json.NewEncoder(conn), json.NewDecoder(io.LimitReader(conn, maxRequestBytes))
	var req Request
	if err := decoder.Decode(&req); err != nil {
		_ = encoder.Encode(Response{Error: &Error{Message: "the worker cannot read the request: " + err.Error()}})
		return
	}
	ctx, hangUp := context.WithCancel(s.begin(req))
	defer hangUp()
	reports := make(chan Request)
	s.serving.Go(func() {
		defer hangUp()
		defer close(reports)
		for report := (Request{}); decoder.Decode(&report) == nil; report = (Request{}) {
			select {
			case reports <- report:
			case <-ctx.Done():
				return
			}
		}
	})
	var res Response
	var err error
	if req.Op == Step {
		defer s.countStep()()
		res.Values, err = s.step(ctx, req, encoder, reports)
	} else {
		if req.Op.waits() {
			defer context.AfterFunc(s.waiting, hangUp)()
		}
		res.Values, err = s.do(ctx, req)
	}
	if err != nil {
		res = s.record(req, err)
	}
	_ = encoder.Encode(res) // the command may have been killed
}

func (op Op) waits() bool { return op == Wait || op == WaitEnded || op == WaitSignal || op == Sleep }

// begin returns the context for a request.
func (s *Server) begin(req Request) context.Context {
	s.mu.Lock()
	defer s.mu.Unlock()
	if req.Op == Step || req.Op.waits() {
		clear(s.justFailed)
	}
	if step := s.running[req.Within]; step != nil {
		return step.ctx
	}
	return s.open
}

func (s *Server) countStep() (done func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.steps++; s.steps == 1 {
		s.idle = make(chan struct{})
	}
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.steps--; s.steps == 0 {
			close(s.idle)
		}
	}
}

// record remembers what an error means for the attempt, and returns it as it is sent.
func (s *Server) record(req Request, err error) Response {
	out := &Error{
		Message: strings.TrimPrefix(err.Error(), "fairlane: "), Reason: string(fairlane.ReasonOf(err)),
		Suspended: errors.Is(err, fairlane.ErrSuspended), Permanent: errors.Is(err, fairlane.ErrDiscarded),
	}
	if e, ok := errors.AsType[*fairlane.Error](err); ok {
		out.Code, out.Message = e.Code, strings.TrimSuffix(out.Message, " ["+e.Code+"]")
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if failure, ok := errors.AsType[*StepError](err); ok {
		s.justFailed[failure.Status] = err
		return Response{Failure: failure}
	}
	exited := s.waiting.Err() != nil
	s.suspended = s.suspended || out.Suspended && !exited
	// A release, and a wait that has outlived the script, end a caller as quietly as a suspension.
	out.Suspended = out.Suspended || errors.Is(err, fairlane.ErrDraining) || exited && errors.Is(err, context.Canceled)
	if step := s.running[req.Within]; step != nil && out.Suspended {
		step.interrupted = true
	}
	if child, ok := errors.AsType[*fairlane.ChildError](err); ok {
		s.failed = child
	}
	return Response{Error: out}
}

func (s *Server) do(ctx context.Context, req Request) ([][]byte, error) {
	job, name := s.attempt.Job, string(req.Name)
	switch req.Op {
	case Sleep:
		return nil, fairlane.Sleep(ctx, job, name, req.Timeout)
	case Save:
		s.attempt.ReadCost()
		return nil, fairlane.Save(ctx, job, name, fairlane.Raw(req.Value))
	case Load:
		value, found, err := fairlane.Load[fairlane.Raw](ctx, job, name)
		if !found {
			return nil, err
		}
		return [][]byte{value}, nil
	case Key:
		return [][]byte{[]byte(job.StepKey(name) + "\n")}, nil
	case Enqueue:
		return nil, s.enqueue(ctx, name, req)
	case Wait, WaitEnded:
		return s.wait(ctx, req)
	case WaitSignal:
		value, err := fairlane.WaitForSignal[fairlane.Raw](ctx, job, name, req.Timeout)
		return [][]byte{value}, err
	}
	return nil, fmt.Errorf("the worker does not know the request %q; the worker and its command must use the same release", req.Op)
}

func (s *Server) enqueue(ctx context.Context, name string, req Request) error {
	if s.attempt.NoChildren != nil {
		return s.attempt.NoChildren
	}
	given := &fairlanev1.NewJob{}
	if err := proto.Unmarshal(req.Value, given); err != nil {
		return err
	}
	siblings, err := s.find(req.Children)
	if err != nil {
		return err
	}
	options := []fairlane.EnqueueOption{func(j *fairlanev1.NewJob) { proto.Merge(j, given) }}
	if req.HasPriority {
		options = append(options, fairlane.Priority(given.GetPriority()))
	}
	if len(siblings) > 0 {
		after := make([]fairlane.JobRef, len(siblings))
		for i, sibling := range siblings {
			after[i] = sibling
		}
		options = append(options, fairlane.AfterJobs(after...))
	}
	child, err := fairlane.EnqueueChild(ctx, s.attempt.Job, name, given.GetKind(), nil, options...)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.children == nil {
		s.children = map[string]fairlane.Child[fairlane.Raw]{}
	}
	s.children[name] = child
	return nil
}

// find returns children that this attempt has enqueued.
func (s *Server) find(names []string) ([]fairlane.Child[fairlane.Raw], error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	children := make([]fairlane.Child[fairlane.Raw], len(names))
	for i, name := range names {
		if children[i] = s.children[name]; children[i].ID == 0 {
			if s.suspended { // which is why it is missing
				return nil, fairlane.ErrSuspended
			}
			return nil, fairlane.Discard(fmt.Errorf("this attempt has not enqueued a child named %q; run \"fairlane run enqueue\" for it in every attempt, outside any step", name))
		}
	}
	return children, nil
}

func (s *Server) wait(ctx context.Context, req Request) ([][]byte, error) {
	children, err := s.find(req.Children)
	if err != nil {
		return nil, err
	}
	values := make([][]byte, len(children))
	if req.Op == Wait {
		results, err := fairlane.WaitFor(ctx, s.attempt.Job, children...)
		for i, result := range results {
			values[i] = result
		}
		return values, err
	}
	jobs, err := fairlane.WaitForEnded(ctx, s.attempt.Job, children...)
	for i, job := range jobs {
		if values[i], err = proto.Marshal(job); err != nil {
			break
		}
	}
	return values, err
}
