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
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/client"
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
}

// Server serves the socket of one attempt. It is safe for concurrent use.
type Server struct {
	attempt  Attempt
	listener net.Listener
	ownDir   string          // empty unless the socket needed a shorter path
	open     context.Context // done after Close
	close    context.CancelFunc
	serving  sync.WaitGroup

	mu        sync.Mutex
	children  map[string]fairlane.Child[fairlane.Raw]
	failed    *fairlane.ChildError // of the latest wait that had one
	suspended bool
	// interrupted has the steps whose commands were told of the suspension. If one succeeds all the
	// same, its output is not the step's value.
	interrupted map[string]bool
	steps       int           // that are running or being saved
	idle        chan struct{} // closed when steps returns to 0
}

// Listen creates the socket in dir, which no other user may be able to enter. ctx is the handler's.
// The caller must Close the server.
func Listen(ctx context.Context, dir string, attempt Attempt) (_ *Server, err error) {
	s := &Server{attempt: attempt, interrupted: map[string]bool{}}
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
	s.serving.Go(s.accept)
	return s, nil
}

// Path returns the path of the socket.
func (s *Server) Path() string { return s.listener.Addr().String() }

// Close removes the socket, and waits for the saves that have begun.
func (s *Server) Close() error {
	s.close()
	err := s.listener.Close()
	s.serving.Wait()
	return errors.Join(err, os.RemoveAll(s.ownDir))
}

// AwaitSteps waits for the steps that a command has left running in the background, if the job is
// suspended or the command has failed. They have been paid for, and would otherwise be killed.
func (s *Server) AwaitSteps(ctx context.Context, failed bool) {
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

// Blame adds the child that a wait found unsuccessful to a permanent failure of the command, so that
// a repair of that child retries the job too.
func (s *Server) Blame(err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failed == nil {
		return err
	}
	return &childFailure{err, s.failed}
}

// childFailure has the text of the command's error, whose stderr already names the child.
type childFailure struct {
	error
	child *fairlane.ChildError
}

func (f *childFailure) Unwrap() []error { return []error{f.error, f.child} }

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
	if req.Op == Step {
		defer s.countStep()()
	}
	values, err := s.do(req, func(context.Context) (fairlane.Raw, error) {
		var done Request
		err := encoder.Encode(Response{Run: true})
		if err == nil {
			err = decoder.Decode(&done)
		}
		s.attempt.ReadCost()
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.interrupted[string(req.Name)] {
			return nil, fairlane.ErrSuspended
		}
		return done.Value, err
	})
	res := Response{Values: values}
	if err != nil {
		res = Response{Error: s.record(req, err)}
	}
	_ = encoder.Encode(res) // the command may have been killed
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
func (s *Server) record(req Request, err error) *Error {
	out := &Error{
		Message: strings.TrimPrefix(err.Error(), "fairlane: "), Reason: string(fairlane.ReasonOf(err)),
		Suspended: errors.Is(err, fairlane.ErrSuspended), Permanent: errors.Is(err, fairlane.ErrDiscarded),
	}
	if e, ok := errors.AsType[*fairlane.Error](err); ok {
		out.Code, out.Message = e.Code, strings.TrimSuffix(out.Message, " ["+e.Code+"]")
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if out.Suspended {
		s.suspended, s.interrupted[req.Within] = true, true
	}
	if child, ok := errors.AsType[*fairlane.ChildError](err); ok {
		s.failed = child
	}
	return out
}

func (s *Server) do(req Request, run func(context.Context) (fairlane.Raw, error)) ([][]byte, error) {
	ctx, job, name := s.open, s.attempt.Job, string(req.Name)
	switch req.Op {
	case Step:
		value, err := fairlane.Step(ctx, job, name, run)
		return [][]byte{value}, err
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
		return nil, s.enqueue(name, req)
	case Wait, WaitEnded:
		return s.wait(req)
	case WaitSignal:
		value, err := fairlane.WaitForSignal[fairlane.Raw](ctx, job, name, req.Timeout)
		return [][]byte{value}, err
	}
	return nil, fmt.Errorf("the worker does not know the request %q; the worker and its command must use the same release", req.Op)
}

func (s *Server) enqueue(name string, req Request) error {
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
	if len(siblings) > 0 {
		after := make([]fairlane.JobRef, len(siblings))
		for i, sibling := range siblings {
			after[i] = sibling
		}
		options = append(options, fairlane.AfterJobs(after...))
	}
	child, err := fairlane.EnqueueChild(s.open, s.attempt.Job, name, given.GetKind(), nil, options...)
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
	if s.suspended { // which is why a child may be missing
		return nil, fairlane.ErrSuspended
	}
	children := make([]fairlane.Child[fairlane.Raw], len(names))
	for i, name := range names {
		if children[i] = s.children[name]; children[i].ID == 0 {
			return nil, fairlane.Discard(fmt.Errorf("this attempt has not enqueued a child named %q; run \"fairlane run enqueue\" for it in every attempt, outside any step", name))
		}
	}
	return children, nil
}

func (s *Server) wait(req Request) ([][]byte, error) {
	children, err := s.find(req.Children)
	if err != nil {
		return nil, err
	}
	values := make([][]byte, len(children))
	if req.Op == Wait {
		results, err := fairlane.WaitFor(s.open, s.attempt.Job, children...)
		for i, result := range results {
			values[i] = result
		}
		return values, err
	}
	jobs, err := fairlane.WaitForEnded(s.open, s.attempt.Job, children...)
	for i, job := range jobs {
		if values[i], err = proto.Marshal(job); err != nil {
			break
		}
	}
	return values, err
}
