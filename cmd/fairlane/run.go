package main

import (
	"bytes"
	"errors"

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

They exit with status 75 if the job is suspended or released, and with status 100 after an error that
another attempt would repeat. With "set -e", the script then exits with that status.`,
		// The worker's settings, such as a relative path to a TLS file, must not fail its command.
		PersistentPreRunE: func(*cobra.Command, []string) error { return nil },
	}
	cmd.AddCommand(newRunStepCmd(a), newRunSaveCmd(a), newRunLoadCmd(a), newRunKeyCmd(a), newRunEnqueueCmd(a), newRunWaitCmd(a), newRunWaitSignalCmd(a), newRunSleepCmd(a))
	return cmd
}

// askWorker sends a request to the worker that runs this command's job.
func (a *app) askWorker(cmd *cobra.Command, req resume.Request, run resume.Command) ([][]byte, error) {
	socket, _ := a.env(resume.Variable)
	if socket == "" {
		return nil, usagef(`%s: %s is not set. Use this in a command that "fairlane work" runs. If you do, upgrade the worker, or look for a warning in its log`,
			cmd.CommandPath(), resume.Variable)
	}
	req.Within, _ = a.env(resume.StepVariable)
	values, err := resume.Call(cmd.Context(), socket, req, run)
	if failure, ok := errors.AsType[*resume.StepError](err); ok {
		if failure.Message == "" {
			return nil, &exitError{code: failure.Status}
		}
		return nil, &exitError{failure.Status, errors.New(failure.Message)}
	}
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
attempt, and in every manual retry that keeps all of the job's checkpoints.`,
		Example: `  fairlane run step charge -- ./charge.sh --idempotency-key "$(fairlane run key charge)"`,
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.printValues(a.askWorker(cmd, resume.Request{Op: resume.Key, Name: []byte(args[0])}, nil))
		},
	}
}
