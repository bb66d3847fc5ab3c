// Package resume connects "fairlane run" to the worker that runs its job, through a Unix socket for
// each attempt. The worker keeps the claim and the API key, and the SDK applies the rules.
//
// A connection carries one Request and its Response, as JSON. If a step has to run, the worker first
// sends a Response with Run set, and gets a second Request with the value. A connection that closes
// instead is a step that failed.
package resume

import (
	"time"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/supervise"
)

// Variable is the environment variable with the path of the attempt's socket.
const Variable = supervise.SocketVariable

// StepVariable is the environment variable that gives a step's command the name of its step.
const StepVariable = "FAIRLANE_STEP"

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
	// Children are the children to wait for, or the siblings that a new child runs after.
	Children []string      `json:"children,omitempty"`
	Timeout  time.Duration `json:"timeout,omitempty"`
}

// Response has the outcome of a request.
type Response struct {
	Run bool `json:"run,omitempty"`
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
