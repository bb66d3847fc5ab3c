package fairlane

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/genproto/googleapis/rpc/errdetails"

	"github.com/fairlane-scheduler/fairlane/internal/endpoint"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Reason identifies why the cluster or the SDK rejected an operation. Test for it with errors.Is:
//
//	if errors.Is(err, fairlane.ErrUnknownJob) { ... }
type Reason string

// Reasons returned by the cluster. docs/errors.md explains each one.
const (
	ErrUnknownOutcome     Reason = "UNKNOWN_OUTCOME"
	ErrNotLeader          Reason = "NOT_LEADER"
	ErrNoLeader           Reason = "NO_LEADER"
	ErrBusy               Reason = "BUSY"
	ErrShuttingDown       Reason = "SHUTTING_DOWN"
	ErrSlowWatcher        Reason = "SLOW_WATCHER"
	ErrClusterForming     Reason = "CLUSTER_FORMING"
	ErrClusterTooOld      Reason = "CLUSTER_TOO_OLD"
	ErrClaimLost          Reason = "LOST_CLAIM"
	ErrUnknownJob         Reason = "UNKNOWN_JOB"
	ErrWrongState         Reason = "WRONG_STATE"
	ErrCheckpointLimit    Reason = "CHECKPOINT_LIMIT"
	ErrPathChanged        Reason = "PATH_CHANGED"
	ErrOutputGap          Reason = "OUTPUT_GAP"
	ErrSessionEnded       Reason = "SESSION_ENDED"
	ErrSessionReplaced    Reason = "SESSION_REPLACED"
	ErrTooOld             Reason = "TOO_OLD"
	ErrTooManyOpen        Reason = "TOO_MANY_OPEN"
	ErrNumberReused       Reason = "NUMBER_REUSED"
	ErrKeyReused          Reason = "KEY_REUSED"
	ErrUnknownQueue       Reason = "UNKNOWN_QUEUE"
	ErrBadLanes           Reason = "BAD_LANES"
	ErrUnknownWorker      Reason = "UNKNOWN_WORKER"
	ErrUnknownLane        Reason = "UNKNOWN_LANE"
	ErrNotAWorker         Reason = "NOT_A_WORKER"
	ErrStateFull          Reason = "STATE_FULL"
	ErrQuotaExceeded      Reason = "QUOTA_EXCEEDED"
	ErrNotAll             Reason = "NOT_ALL"
	ErrUnknownSchedule    Reason = "UNKNOWN_SCHEDULE"
	ErrStaleRevision      Reason = "STALE_REVISION"
	ErrMaxInstances       Reason = "MAX_INSTANCES"
	ErrBadSpec            Reason = "BAD_SPEC"
	ErrNeverFires         Reason = "NEVER_FIRES"
	ErrTooManyTicks       Reason = "TOO_MANY_TICKS"
	ErrBacklogFull        Reason = "BACKLOG_FULL"
	ErrUnknownCoordinator Reason = "UNKNOWN_COORDINATOR"
	ErrUnknownLimit       Reason = "UNKNOWN_LIMIT"
	ErrLimitInUse         Reason = "LIMIT_IN_USE"
	ErrBatchClosed        Reason = "BATCH_CLOSED"
	ErrUniqueConflict     Reason = "UNIQUE_CONFLICT"
	ErrInvalidArgument    Reason = "INVALID_ARGUMENT"
	ErrTooLarge           Reason = "TOO_LARGE"
	ErrMalformed          Reason = "MALFORMED"
	ErrNotPermitted       Reason = "NOT_PERMITTED"
	ErrNoKey              Reason = "NO_KEY"
	ErrBadKey             Reason = "BAD_KEY"
	ErrKeyEnded           Reason = "KEY_ENDED"
	ErrNotYours           Reason = "NOT_YOURS"
	ErrOutsideKey         Reason = "OUTSIDE_KEY"
	ErrTooManyCalls       Reason = "TOO_MANY_CALLS"
)

// Reasons that originate in the SDK.
const (
	// ErrCancelled is the cause of a handler's context when its job is cancelled. [TaskHandle.Wait]
	// also returns it for a cancelled job.
	ErrCancelled Reason = "CANCELLED"
	// ErrFailed is returned by [TaskHandle.Wait] for a job that ran out of attempts or was
	// discarded.
	ErrFailed Reason = "JOB_FAILED"
	// ErrTimedOut is returned by [TaskHandle.Wait] for a job whose last attempt lost its lease or
	// timed out, or that expired before it could start ([StartWithin]), and for a batch that was
	// not sealed in time. A handler's own timeout is [ErrAttemptTimedOut].
	ErrTimedOut Reason = "JOB_TIMED_OUT"
	// ErrDraining is the cause of a handler's context when the worker's shutdown grace period
	// expires, or when its job is released between steps, for a shutdown or for lack of space.
	ErrDraining Reason = "DRAINING"
	// ErrHandlersLeft is returned by [Worker.Run] if handlers keep running after their contexts are
	// cancelled.
	ErrHandlersLeft Reason = "HANDLERS_LEFT"
	// ErrClosed is returned by a closed client or producer.
	ErrClosed Reason = "CLIENT_CLOSED"
	// ErrStore means that a value could not be written to the [Store] or read from it.
	ErrStore Reason = "STORE"
	// ErrOutputDropped is returned by [Client.StreamAll] if output was dropped before it was read.
	ErrOutputDropped Reason = "OUTPUT_DROPPED"
	// ErrResultsMissing is returned by [Client.Results] if prerequisites have been deleted, and by
	// [WaitFor] if a child has.
	ErrResultsMissing Reason = "RESULTS_MISSING"
	// ErrSuspended matches the error of a wait that suspends the job, which also matches ErrSnoozed.
	// The handler should return it. The job is suspended whatever the handler returns.
	ErrSuspended Reason = "SUSPENDED"
	// ErrChildFailed matches a [*ChildError].
	ErrChildFailed Reason = "CHILD_FAILED"
	// ErrSignalTimeout is returned by [WaitForSignal] if the signal did not arrive in time.
	ErrSignalTimeout Reason = "SIGNAL_TIMEOUT"
	// ErrSnoozed matches the error of [Snooze], for example in middleware.
	ErrSnoozed Reason = "SNOOZED"
	// ErrRateLimited matches the error of [RateLimited], which also matches ErrSnoozed.
	ErrRateLimited Reason = "RATE_LIMITED"
	// ErrGivenBack matches the error of [GiveBack].
	ErrGivenBack Reason = "GIVEN_BACK"
	// ErrDiscarded matches the error of [Discard].
	ErrDiscarded Reason = "DISCARDED"
	// ErrRetryAfter matches the error of [RetryAfter].
	ErrRetryAfter Reason = "RETRY_AFTER"
)

// errCallTimedOut is a server that ran out of the time of one attempt; its word that nothing happened is not relied on.
const errCallTimedOut Reason = "TIMED_OUT"

// Error returns the reason in lower-case words.
func (r Reason) Error() string {
	return "fairlane: " + strings.ToLower(strings.ReplaceAll(string(r), "_", " "))
}

// Error is a rejected request, or a request that received no response. errors.Is matches its Reason
// and the error that it wraps.
type Error struct {
	Reason   Reason
	Code     string // a stable code such as FL1201; empty for most errors that originate in the SDK
	Message  string
	Metadata map[string]string
	// RetryAfter is how long the cluster asks the caller to wait before retrying, or 0 if it did
	// not specify a delay.
	RetryAfter time.Duration

	status connect.Code
	cause  error
}

func (e *Error) Error() string {
	text := e.Message
	if text == "" {
		text = strings.TrimPrefix(e.Reason.Error(), "fairlane: ")
	}
	if e.Code != "" {
		text += " [" + e.Code + "]"
	}
	if e.cause != nil && e.Message == "" {
		text = strings.TrimPrefix(text+": "+e.cause.Error(), ": ") // no answer has no reason
	}
	return "fairlane: " + text
}

// Is reports whether target is the reason of this error.
func (e *Error) Is(target error) bool {
	r, ok := target.(Reason)
	return ok && r == e.Reason && r != ""
}

// Unwrap returns the underlying error: a context error, or the last error of a request whose
// outcome is unknown.
func (e *Error) Unwrap() error { return e.cause }

// ReasonOf returns the outermost reason in err's chain, including that of a [JobError]. It returns
// "" if there is none.
func ReasonOf(err error) Reason {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Reason
	}
	if e, ok := errors.AsType[*JobError](err); ok {
		return endReasons[e.State]
	}
	r, _ := errors.AsType[Reason](err)
	return r
}

// JobError reports a job that finished without succeeding. errors.Is matches [ErrFailed],
// [ErrTimedOut] or [ErrCancelled].
type JobError struct {
	ID      JobID
	State   State
	Message string // the error from the last attempt
}

func (e *JobError) Error() string {
	state := "has " + strings.ReplaceAll(stateName(e.State), "_", " ")
	if e.State == StateCancelled {
		state = "was cancelled"
	}
	if e.Message == "" {
		return fmt.Sprintf("fairlane: job %d %s", e.ID, state)
	}
	return fmt.Sprintf("fairlane: job %d %s: %s", e.ID, state, e.Message)
}

// Is reports whether target is the reason that belongs to the job's state.
func (e *JobError) Is(target error) bool {
	reason, ok := endReasons[e.State]
	return ok && target == reason
}

// endReasons of jobs that did not succeed.
var endReasons = map[State]Reason{StateFailed: ErrFailed, StateTimedOut: ErrTimedOut, StateCancelled: ErrCancelled}

// leader gives the address of the leader if the refusal names it.
func (e *Error) leader() string { return e.Metadata["leader_url"] }

// fromWire turns the error of one attempt into ours. An error that no server wrote has no reason.
func fromWire(err error) *Error {
	out := &Error{status: connect.CodeOf(err), cause: err}
	if mismatch, ok := errors.AsType[*endpoint.MismatchError](err); ok {
		out.Message = mismatch.Error()
		if mismatch.TooLarge {
			out.Reason, out.Code, out.Metadata = ErrTooLarge, "FL1502", map[string]string{"code": "FL1502", "by": "proxy"}
		}
		return out
	}
	wire, ok := errors.AsType[*connect.Error](err)
	if !ok || !connect.IsWireError(err) {
		return out
	}
	out.Message = wire.Message()
	for _, detail := range wire.Details() {
		value, err := detail.Value()
		if err != nil {
			continue // a detail of a newer server; the others still count
		}
		switch d := value.(type) {
		case *errdetails.ErrorInfo:
			out.Reason = Reason(d.GetReason())
			out.Code = d.GetMetadata()["code"]
			out.Metadata = d.GetMetadata()
		case *errdetails.RetryInfo:
			out.RetryAfter = d.GetRetryDelay().AsDuration()
		}
	}
	return out
}

// wrongState is the cluster's refusal of a call about a job that has ended in this state.
func wrongState(id JobID, state State, want string) *Error {
	job, is := strconv.FormatUint(uint64(id), 10), "has "+strings.ReplaceAll(stateName(state), "_", " ")
	return &Error{Reason: ErrWrongState, Code: "FL1203",
		Message:  fmt.Sprintf("job %s %s, but this operation requires it to be %s. Nothing was changed. For details, run fairlane job get %s.", job, is, want, job),
		Metadata: map[string]string{"code": "FL1203", "job": job, "state": stateName(state), "want": want}}
}

func stateName(s State) string { return strings.ToLower(strings.TrimPrefix(s.String(), "JOB_STATE_")) }

// fromBody turns an error inside an answer into ours; nil: there is none.
func fromBody(b *fairlanev1.ErrorBody) error {
	if b == nil {
		return nil
	}
	return refusalOf(b)
}

// refusalOf is fromBody for an error that is there.
func refusalOf(b *fairlanev1.ErrorBody) *Error {
	e := &Error{Reason: Reason(b.GetReason()), Code: b.GetCode(), Message: b.GetMessage(), Metadata: b.GetMetadata()}
	if ms, err := strconv.ParseInt(b.GetMetadata()["retry_ms"], 10, 64); err == nil {
		e.RetryAfter = time.Duration(ms) * time.Millisecond
	}
	return e
}

// verdict is what one failed attempt says about the call.
type verdict uint8

const (
	verdictFinal   verdict = iota // an answer: send no more
	verdictNothing                // this attempt did nothing: send again
	verdictUnknown                // nobody can say what this attempt did: send again
)

// judge decides from the error of one attempt.
func (e *Error) judge() verdict {
	switch e.Reason {
	case ErrNotLeader, ErrNoLeader, ErrBusy, ErrShuttingDown, ErrTooManyOpen, ErrSlowWatcher, ErrClusterForming, ErrTooManyCalls:
		return verdictNothing
	case ErrUnknownOutcome, errCallTimedOut:
		return verdictUnknown
	case "":
	default:
		return verdictFinal
	}
	if isDial(e.cause) || e.isMismatch() {
		return verdictNothing
	}
	if !connect.IsWireError(e.cause) {
		return verdictUnknown // the connection broke
	}
	switch e.status {
	case connect.CodeUnavailable, connect.CodeUnknown, connect.CodeDeadlineExceeded, connect.CodeCanceled,
		connect.CodeAborted, connect.CodeInternal, connect.CodeResourceExhausted:
		return verdictUnknown // something between us and the cluster answered, or a server that says no more
	}
	return verdictFinal
}

// isMismatch reports that what answers at the address cannot be talked to in this way, for example without TLS.
func (e *Error) isMismatch() bool {
	_, ok := errors.AsType[*endpoint.MismatchError](e.cause)
	return ok
}

// isDial reports that no connection came about, so that nothing was sent.
func isDial(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "dial"
}

// unknownOutcome says that a call may or may not have taken place, and why we stopped asking.
func unknownOutcome(why error) error {
	return &Error{
		Reason:  ErrUnknownOutcome,
		Code:    "FL1103",
		Message: "the request may or may not have been applied: " + why.Error(),
		cause:   why,
	}
}

// gaveUp is the error of a call whose context ended; last is what the last attempt said, perhaps nil.
func gaveUp(ctx context.Context, last error) error {
	why := context.Cause(ctx)
	if last == nil {
		return why
	}
	return fmt.Errorf("%w (last attempt: %w)", why, last)
}
