package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"syscall"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"
	"google.golang.org/genproto/googleapis/rpc/errdetails"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/cluster/certs"
	"github.com/fairlane-scheduler/fairlane/cluster/fault"
	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/clierr"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/config"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/terminal"
	"github.com/fairlane-scheduler/fairlane/internal/endpoint"
	"github.com/fairlane-scheduler/fairlane/internal/logentry"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// Exit codes. They are part of the contract with scripts: see docs/cli.md.
const (
	exitOK          = 0
	exitFailed      = 1
	exitUsage       = 2
	exitUnreachable = 3 // no node answered, or the cluster has no leader

	exitJobFailed    = 4 // job wait: failed
	exitJobCancelled = 5 // job wait: cancelled
	exitJobTimedOut  = 6 // job wait: timed out

	exitDiffers = 7 // schedule put --dry-run --exit-code: there would be changes
	exitGap     = 8 // job list --export --fail-on-gap: jobs may have been deleted

	exitFatal  = 70  // a node that must not run any longer; supervisors do not restart it
	exitAgain  = 75  // a node that ended by itself and may be started again
	exitConfig = 78  // server: the configuration is wrong, or names what can't be used; supervisors do not restart it
	exitSignal = 128 // plus the number of the signal
)

// exitError ends the process with a code of its own. Without an error nothing is printed: the output said it all.
type exitError struct {
	code int
	err  error
}

func (e *exitError) Error() string {
	if e.err == nil {
		return fmt.Sprintf("exit status %d", e.code)
	}
	return e.err.Error()
}

func (e *exitError) Unwrap() error { return e.err }

// usagef is the error of a command line, a variable or a file that asks for something that does not exist.
func usagef(format string, args ...any) error {
	return &exitError{exitUsage, fmt.Errorf(format, args...)}
}

// serverError gives an error that ended a node its exit code. exitConfig says that every other start
// would end in the same way: a wrong setting, a missing file, a directory that this user may not write.
// What another start can find gone keeps its code, such as a port in use. A node never ends with
// exitUsage by itself, because a panic ends a Go program with the same number.
func serverError(err error) error {
	var settings *fault.SettingsError
	var untimely *certs.TimeError
	reason, _, _ := rpcerr.ReasonOf(err)
	switch code := exitCode(err); {
	case code == exitOK, code == exitFatal, code == exitAgain:
		return err
	case errors.As(err, &untimely):
		return err
	case code == exitUsage, reason == rpcerr.WrongCluster, errors.As(err, &settings), errors.Is(err, fs.ErrPermission), errors.Is(err, fs.ErrNotExist),
		errors.Is(err, syscall.ENOTDIR), errors.Is(err, syscall.EISDIR), errors.Is(err, syscall.EROFS):
		return &exitError{exitConfig, err}
	}
	return err
}

func exitCode(err error) int {
	var own *exitError
	var usage *clierr.UsageError
	var removed *cluster.RemovedError
	var damaged *fault.DataError
	var unconfirmed *raftstore.UnconfirmedError
	var file *config.FileError
	var setting *config.SettingError
	var again *fault.RestartError
	switch {
	case err == nil:
		return exitOK
	case errors.As(err, &own):
		return own.code
	case errors.As(err, &usage):
		return exitUsage
	case errors.As(err, &removed), errors.As(err, &unconfirmed), errors.As(err, &damaged):
		return exitFatal
	case errors.As(err, &again):
		return exitAgain
	case errors.As(err, &file), errors.As(err, &setting), errors.Is(err, config.ErrBothLanesAndCapacity):
		return exitUsage
	case errors.Is(err, fairlane.ErrNoLeader), errors.Is(err, fairlane.ErrNotLeader), errors.Is(err, fairlane.ErrUnknownOutcome),
		errors.Is(err, fairlane.ErrShuttingDown), errors.Is(err, fairlane.ErrBusy),
		connect.CodeOf(err) == connect.CodeUnavailable, connect.CodeOf(err) == connect.CodeDeadlineExceeded,
		errors.Is(err, context.DeadlineExceeded):
		return exitUnreachable
	}
	return exitFailed
}

// report prints an error on the error output: a sentence, or with -o json an object with the code, the reason and the
// message that the cluster gave.
func (a *app) report(err error) {
	var own *exitError
	if errors.As(err, &own) && own.err == nil {
		return
	}
	d := describe(err)
	d.Message = endpoint.HideKeys(d.Message) // wherever one was typed
	if a.output == outputJSON {
		text, _ := json.Marshal(map[string]description{"error": d})
		fmt.Fprintf(a.err, "%s\n", terminal.JSON(text))
		return
	}
	fmt.Fprint(a.err, d.Stack)
	text := d.Message
	if !strings.HasPrefix(text, "fairlane ") && !strings.HasPrefix(text, "fairlane: ") { // else it names the verb, or is the SDK's
		text = "fairlane: " + text
	}
	if d.Reason != "" {
		text += fmt.Sprintf(" (%s)", strings.TrimSpace(d.Reason+" "+d.Code))
	}
	fmt.Fprintln(a.err, terminal.Indent(text))
}

// description is an error as scripts see it. Reason and Code are the cluster's stable words; empty: it is not the cluster's.
type description struct {
	Message  string            `json:"message"`
	Reason   string            `json:"reason,omitempty"`
	Code     string            `json:"code,omitempty"`
	Metadata map[string]string `json:"metadata,omitempty"`
	Stack    string            `json:"stack,omitempty"` // of a panic in the state machine
	ExitCode int               `json:"exit_code"`
}

// describe takes the sentence and, if it came from the cluster, the stable words out of an error.
func describe(err error) description {
	if hinted, ok := errors.AsType[*clierr.HintedError](err); ok {
		d := describe(hinted.Unwrap())
		d.Message += hinted.Hint
		return d
	}
	d := description{ExitCode: exitCode(err)}
	if err == nil {
		return d
	}
	d.Message = err.Error()
	if bug, ok := errors.AsType[*logentry.PanicError](err); ok {
		d.Stack = bug.Stack
	}
	var sdk *fairlane.Error
	if errors.As(err, &sdk) {
		if sdk.Message != "" {
			d.Message = sdk.Message
		}
		d.Reason, d.Code, d.Metadata = string(sdk.Reason), sdk.Code, sdk.Metadata
		return d
	}
	var remote *connect.Error
	if !errors.As(err, &remote) {
		return d
	}
	for _, detail := range remote.Details() {
		if value, err := detail.Value(); err == nil {
			if info, ok := value.(*errdetails.ErrorInfo); ok {
				d.Message = remote.Message()
				d.Reason, d.Code, d.Metadata = info.GetReason(), info.GetMetadata()["code"], info.GetMetadata()
			}
		}
	}
	return d
}

// suggest makes verbs that name something look, when there is no such thing, for a name that is near.
// what is the name's place in the refusal.
func (a *app) suggest(reason, what string, names func(context.Context) ([]string, error), verbs ...*cobra.Command) {
	for _, verb := range verbs {
		run := verb.RunE
		verb.RunE = func(cmd *cobra.Command, args []string) error {
			err := run(cmd, args)
			d := describe(err)
			if err == nil || d.Reason != reason {
				return err
			}
			missing := cmp.Or(d.Metadata[what], slices.Concat(args, []string{""})[0])
			known, failed := names(cmd.Context())
			if near, ok := config.Nearest(missing, known); ok && failed == nil {
				return clierr.WithHint(err, fmt.Sprintf(" Did you mean %s?", near))
			}
			return err
		}
	}
}

// scheduleNames of the first page, which is enough for a guess.
func (a *app) scheduleNames(ctx context.Context) (names []string, err error) {
	page, err := call(ctx, a, schedulesOf, fairlanev1connect.ScheduleServiceClient.ListSchedules, &fairlanev1.ListSchedulesRequest{Limit: pageSize})
	for _, s := range page.GetSchedules() {
		names = append(names, s.GetSchedule().GetName())
	}
	return names, err
}

func (a *app) coordinatorNames(ctx context.Context) (names []string, err error) {
	page, err := call(ctx, a, schedulesOf, fairlanev1connect.ScheduleServiceClient.ListCoordinators, &fairlanev1.ListCoordinatorsRequest{Limit: pageSize})
	for _, c := range page.GetCoordinators() {
		names = append(names, c.GetName())
	}
	return names, err
}
