package resume

import (
	"context"
	"encoding/json"
	"errors"
	"syscall"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/shell"
	"github.com/fairlane-scheduler/fairlane/internal/scripted"
)

// exitKilled is the status of a step whose "fairlane run" disappeared.
const exitKilled = 128 + int(syscall.SIGKILL)

// runningStep is a step whose command runs.
type runningStep struct {
	ctx context.Context // of its function, which makes the command's requests part of the step
	// interrupted is true if the command was told of a suspension. The server's mutex guards it.
	interrupted bool
}

// step replays a step, or has the caller run its command. ctx only ends a wait for a named limit.
func (s *Server) step(ctx context.Context, req Request, encoder *json.Encoder, reports <-chan Request) ([][]byte, error) {
	caller, leave := context.WithCancelCause(context.Background())
	defer leave(nil)
	defer context.AfterFunc(s.waiting, func() { leave(fairlane.ErrSuspended) })()
	defer context.AfterFunc(ctx, func() {
		if s.waiting.Err() == nil {
			leave(&StepError{Status: exitKilled})
		}
	})()
	ctx = scripted.WithCaller(context.WithoutCancel(ctx), caller)
	stdout := s.stdout.Load()
	stdout.Sync() // the script's earlier output comes before the step's
	value, err := fairlane.Step(ctx, s.attempt.Job, string(req.Name), func(ctx context.Context) (fairlane.Raw, error) {
		return s.runCommand(ctx, string(req.Name), encoder, reports)
	})
	if err == nil && req.Stdout != "" && req.Stdout == stdout.ID { // printing the value could stream it a second time
		stdout.AddToResult(value)
		return nil, nil
	}
	return [][]byte{value}, err
}

func (s *Server) runCommand(ctx context.Context, name string, encoder *json.Encoder, reports <-chan Request) (fairlane.Raw, error) {
	step := &runningStep{ctx: ctx}
	s.mu.Lock()
	s.running[name] = step
	s.mu.Unlock()
	_ = encoder.Encode(Response{Run: true, Reports: true}) // if that fails, so does reading
	end := Request{Failure: &StepError{Status: exitKilled}}
	for report := range reports {
		if len(report.Output) == 0 {
			end = report
			break
		}
		_, _ = s.attempt.Job.Output().Write(report.Output) // rejected output fails the attempt
	}
	s.attempt.ReadCost()
	s.mu.Lock()
	delete(s.running, name)
	interrupted := step.interrupted
	s.mu.Unlock()
	switch {
	case interrupted && (s.waiting.Err() != nil || end.Failure != nil && end.Failure.Status == shell.ExitSnooze):
		return nil, fairlane.ErrSuspended
	case end.Failure == nil:
		return end.Value, nil
	case s.open.Err() != nil: // it outlived the script, so its end is not its outcome
		return nil, fairlane.ErrSuspended
	case s.attempt.IsStopped(&shell.ExitError{Code: end.Failure.Status}):
		return nil, fairlane.ErrDraining
	}
	return nil, end.Failure
}

// Blame adds to the job's outcome what the command's end, which can be nil, has passed on: the
// suspension, the error of a step that has just failed with the same status, or an unsuccessful
// child, whose repair then retries the job too.
func (s *Server) Blame(outcome, end error) error {
	exit, ok := errors.AsType[*shell.ExitError](end)
	if !ok {
		return outcome
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.suspended && exit.Code == shell.ExitSnooze {
		return fairlane.ErrSuspended
	}
	if step := s.justFailed[exit.Code]; step != nil {
		outcome = &causedError{outcome, step}
	}
	if s.failed != nil && exit.Code == shell.ExitDiscard {
		outcome = &causedError{outcome, s.failed}
	}
	return outcome
}

// causedError has the text of the command's error, whose stderr already describes the cause.
type causedError struct {
	error
	cause error
}

func (e *causedError) Unwrap() []error { return []error{e.error, e.cause} }
