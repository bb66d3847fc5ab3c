package main

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/resume"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/shell"
)

func newRunCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "run", Short: "Run steps and wait for children or signals, in a command under fairlane work",
		Long: `Use steps, cursors, children and signals in a command that "fairlane work" runs, so that a failure costs
only the step that failed. These commands reach the worker through the socket in FAIRLANE_RUN, and
ignore the connection settings. See docs/command-workers.md#resumable-commands.

They exit with status 75 if the job is suspended, and with status 100 after an error that another
attempt would repeat. With "set -e", the script then exits with that status.`,
		// The worker's settings, such as a relative path to a TLS file, must not fail its command.
		PersistentPreRunE: func(*cobra.Command, []string) error { return nil },
	}
	cmd.AddCommand(newRunStepCmd(a), newRunSaveCmd(a), newRunLoadCmd(a), newRunKeyCmd(a), newRunEnqueueCmd(a), newRunWaitCmd(a), newRunWaitSignalCmd(a))
	return cmd
}

// askWorker sends a request to the worker that runs this command's job.
func (a *app) askWorker(cmd *cobra.Command, req resume.Request, run func() ([]byte, error)) ([][]byte, error) {
	socket, _ := a.env(resume.Variable)
	if socket == "" {
		return nil, usagef(`%s: %s is not set. Use this in a command that "fairlane work" runs. If you do, upgrade the worker, or look for a warning in its log`,
			cmd.CommandPath(), resume.Variable)
	}
	req.Within, _ = a.env(resume.StepVariable)
	values, err := resume.Call(cmd.Context(), socket, req, run)
	refusal, ok := errors.AsType[*resume.Error](err)
	if !ok {
		return values, err
	}
	err = &fairlane.Error{Reason: fairlane.Reason(refusal.Reason), Code: refusal.Code, Message: refusal.Message}
	switch {
	case refusal.Suspended:
		return nil, &exitError{code: shell.ExitSnooze}
	case refusal.Permanent:
		return nil, &exitError{shell.ExitDiscard, err}
	}
	return nil, &exitError{exitFailed, err}
}

// printValues writes one value unchanged, or several with a newline at the end of each.
func (a *app) printValues(values [][]byte, err error) error {
	if err != nil {
		return err
	}
	out, flush := a.streamOut()
	for _, value := range values {
		if len(values) > 1 && !bytes.HasSuffix(value, []byte("\n")) {
			value = append(value, '\n')
		}
		if _, err := out.Write(value); err != nil {
			return err
		}
	}
	return flush()
}

func newRunStepCmd(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "step NAME -- COMMAND [ARGUMENT]...", Short: "Run a command once for the job, and save its stdout", Args: cobra.MinimumNArgs(2),
		Long: `Print the output that an earlier attempt saved under NAME. If there is none, run the command, save its
stdout (at most 256 KiB), and print it once the cluster has stored it. If the command fails, nothing is
saved or printed, and its exit status is passed on.

The command inherits stdin and stderr, and finds NAME in FAIRLANE_STEP. A saved step does not read
stdin, so read the job's payload before the first step.`,
		Example: `  outline=$(fairlane run step outline -- ./outline.sh "$topic")`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.ArgsLenAtDash() > 1 {
				return usagef(`unexpected argument %q before "--"; if it is part of the step's name, quote the name`, args[1])
			}
			if cmd.ArgsLenAtDash() == 0 && args[1] != "--" {
				return usagef(`the step's name is missing before "--"; usage: %s`, cmd.UseLine())
			}
			argv := args[1:]
			if cmd.ArgsLenAtDash() == 0 && len(argv) > 1 { // "-- NAME -- COMMAND", for a name that starts with a hyphen
				argv = argv[1:]
			}
			return a.printValues(a.askWorker(cmd, resume.Request{Op: resume.Step, Name: []byte(args[0])}, func() ([]byte, error) { return a.runStep(args[0], argv) }))
		},
	}
}

// The exit statuses of a shell for a command that it cannot run, and for one that it cannot find.
const (
	exitCannotRun = 126
	exitNotFound  = 127
)

// runStep returns a command's stdout. It does not forward the first signal, because the worker sends
// its SIGTERM to every process, and a step that still succeeds must be saved.
func (a *app) runStep(name string, argv []string) ([]byte, error) {
	command := exec.Command(argv[0], argv[1:]...)
	command.Stdin, command.Stderr = a.in, a.err
	command.Env = append(command.Environ(), resume.StepVariable+"="+name)
	stdout, err := command.StdoutPipe()
	if err == nil {
		err = command.Start()
	}
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, syscall.ENOENT) {
		return nil, &exitError{exitNotFound, err}
	}
	if err != nil {
		return nil, &exitError{exitCannotRun, err}
	}
	defer a.onAbort(func() { _ = command.Process.Kill() })()
	value, unread := io.ReadAll(io.LimitReader(stdout, shell.ResultBytes))
	rest, _ := io.Copy(io.Discard, stdout)
	err = command.Wait()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		if status, ok := exit.Sys().(syscall.WaitStatus); ok && status.Signaled() {
			return nil, &exitError{exitSignal + int(status.Signal()), fmt.Errorf("%s: %w", argv[0], err)}
		}
		return nil, &exitError{code: exit.ExitCode()}
	}
	if rest > 0 {
		return nil, &exitError{shell.ExitDiscard, fmt.Errorf(
			"the step's output is %d bytes, and the limit is 256 KiB; write large data to a file or to object storage, and print its location", int64(len(value))+rest)}
	}
	return value, cmp.Or(err, unread)
}

func newRunSaveCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "save NAME [VALUE]", Short: "Save a cursor for later attempts", Args: cobra.RangeArgs(1, 2),
		Long: `Save a cursor, which "fairlane run load" prints in this and later attempts. It overwrites the previous
value. VALUE is taken literally; without it, the value is read from stdin. It is at most 256 KiB.`,
		Example: `  fairlane run save row "$row"`,
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			req := resume.Request{Op: resume.Save, Name: []byte(args[0])}
			if len(args) > 1 {
				req.Value = []byte(args[1])
			} else if req.Value, err = a.contents("-"); err != nil {
				return err
			}
			_, err = a.askWorker(cmd, req, nil)
			return err
		},
	}
	cmd.Flags().SetInterspersed(false) // a value can start with a hyphen
	return cmd
}

func newRunLoadCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "load NAME [DEFAULT]", Short: "Print a cursor", Args: cobra.RangeArgs(1, 2),
		Long:    `Print the latest value of a cursor. If none has been saved, print DEFAULT, or nothing.`,
		Example: `  row=$(fairlane run load row 0)`,
		RunE: func(cmd *cobra.Command, args []string) error {
			values, err := a.askWorker(cmd, resume.Request{Op: resume.Load, Name: []byte(args[0])}, nil)
			if len(values) == 0 && len(args) > 1 {
				values = [][]byte{[]byte(args[1])}
			}
			return a.printValues(values, err)
		},
	}
	cmd.Flags().SetInterspersed(false)
	return cmd
}

func newRunKeyCmd(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "key NAME", Short: "Print the idempotency key for a step's external call", Args: cobra.ExactArgs(1),
		Long: `Print an idempotency key for the external call that the step NAME makes. It is the same in every
attempt, and in every manual retry that keeps the job's checkpoints.`,
		Example: `  fairlane run step charge -- ./charge.sh --idempotency-key "$(fairlane run key charge)"`,
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.printValues(a.askWorker(cmd, resume.Request{Op: resume.Key, Name: []byte(args[0])}, nil))
		},
	}
}
