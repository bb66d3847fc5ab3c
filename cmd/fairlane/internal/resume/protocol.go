// Package resume connects "fairlane run" to the worker that runs its job, through a Unix socket for
// each attempt. The worker keeps the claim and the API key, and the SDK applies the rules.
//
// A connection carries one Request and its Response, as JSON. If a step has to run, the worker first
// sends a Response with Run set, and gets further Requests: any number with output, and one with the
// value or the failure. A connection that closes early fails its step or drops its wait.
package resume

import (
	"fmt"
	"time"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/supervise"
)

// Variable is the environment variable with the path of the attempt's socket.
const Variable = supervise.SocketVariable

// StepVariable is the environment variable that gives a step's command the name of its step.
const StepVariable = "FAIRLANE_STEP"

// StreamVariable is the environment variable with the shell.FileID of a streaming step's stdout.
const StreamVariable = "FAIRLANE_STEP_STREAM"

// Op is the type of a request.
type Op string

// The requests, named after the subcommands of "fairlane run".
const (
	Step       Op = "step"
	Save       Op = "save"
	Load       Op = "load"
	Key        Op = "key"
	Enqueue    Op = "enqueue"
	Wait       Op = "wait"
	WaitEnded  Op = "wait-ended"
	WaitSignal Op = "wait-signal"
	Sleep      Op = "sleep"
)

// Request asks for one operation. Names are bytes because JSON would replace invalid UTF-8, which
// the worker must see to reject it.
type Request struct {
	Op   Op     `json:"op"`
	Name []byte `json:"name,omitempty"`
	// Within is the step whose command sends the request, if there is one.
	Within string `json:"within,omitempty"`
	// Value is a step's or a cursor's value, or a child as an encoded NewJob.
	Value []byte `json:"value,omitempty"`
	// HasPriority says that a new child does not inherit its priority, even if that is 0.
	HasPriority bool `json:"hasPriority,omitempty"`
	// Children are the children to wait for, or the siblings that a new child runs after.
	Children []string      `json:"children,omitempty"`
	Timeout  time.Duration `json:"timeout,omitempty"`
	// Stdout is the shell.FileID of the caller's stdout, for a step that streams.
	Stdout string `json:"stdout,omitempty"`
	// Output and Failure come from a step's command.
	Output  []byte     `json:"output,omitempty"`
	Failure *StepError `json:"failure,omitempty"`
}

// StepError is the failure of a step's command. It is saved under the names of its type and fields.
type StepError struct {
	Status int `json:"status"`
	// Message is empty if the command exited by itself.
	Message string `json:"message,omitempty"`
}

func (e *StepError) Error() string { return fmt.Sprintf("the step exited with status %d", e.Status) }

// Response has the outcome of a request.
type Response struct {
	Run bool `json:"run,omitempty"`
	// Reports allows Output and Failure. A worker that has run since before an upgrade would take them
	// for the step's value.
	Reports bool       `json:"reports,omitempty"`
	Failure *StepError `json:"failure,omitempty"`
	// Values has a value, or a result for each child. After WaitEnded they are encoded jobs.
	Values [][]byte `json:"values,omitempty"`
	Error  *Error   `json:"error,omitempty"`
}

// Error is a request that the worker did not complete.
type Error struct {
	Message string `json:"message"`
	Reason  string `json:"reason,omitempty"`
	Code    string `json:"code,omitempty"`
	// Suspended means that the job is suspended, and Permanent that another attempt would get the
	// same error.
	Suspended bool `json:"suspended,omitempty"`
	Permanent bool `json:"permanent,omitempty"`
}

func (e *Error) Error() string { return e.Message }
