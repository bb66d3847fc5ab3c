package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os/exec"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/resume"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/shell"
)

func newRunStepCmd(a *app) *cobra.Command {
	var streams bool
	cmd := &cobra.Command{
		Use: "step NAME -- COMMAND [ARGUMENT]...", Short: "Run a command once for the job, and save its stdout", Args: cobra.MinimumNArgs(2),
		Long: `Print the output that an earlier attempt saved under NAME. If there is none, run the command, save its
stdout (at most 256 KiB), and print it once the cluster has stored it. If the command fails, nothing is
printed, and its exit status is returned. A script that continues after that failure gets the same status
when it resumes. If the script exits with that status, the next attempt runs the step again.

With --stream, readers of the job's output get stdout while the command runs, and again from the saved
step when the job resumes. They see it once, with or without "fairlane work --stream".

The command inherits stdin and stderr, and finds NAME in FAIRLANE_STEP. A saved step does not read
stdin, so read the job's payload before the first step.`,
		Example: `  outline=$(fairlane run step outline -- ./outline.sh "$topic")
  fairlane run step answer --stream -- ./answer.sh "$outline"`,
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
			req := resume.Request{Op: resume.Step, Name: []byte(args[0])}
			if outer, _ := a.env(resume.StreamVariable); outer != "" && outer == shell.FileID(a.out) {
				streams = false // the enclosing step streams the value
			}
			if streams {
				req.Stdout = shell.FileID(a.out)
			}
			return a.printValues(a.askWorker(cmd, req, func(stream io.Writer) ([]byte, *resume.StepError) {
				if !streams {
					stream = nil
				}
				return a.runStep(args[0], argv, stream)
			}))
		},
	}
	cmd.Flags().BoolVar(&streams, "stream", false, "also send the command's stdout to the job's output while it runs")
	return cmd
}

// The exit statuses of a shell for a command that it cannot run, and for one that it cannot find.
const (
	exitCannotRun = 126
	exitNotFound  = 127
)

// runStep returns a command's stdout. It does not forward the first signal, because the worker sends
// its SIGTERM to every process, and a step that still succeeds must be saved. stream can be nil.
func (a *app) runStep(name string, argv []string, stream io.Writer) ([]byte, *resume.StepError) {
	command := exec.Command(argv[0], argv[1:]...)
	command.Stdin, command.Stderr = a.in, a.err
	command.Env = append(command.Environ(), resume.StepVariable+"="+name)
	stdout, theirStdout, err := shell.Pipe()
	if err != nil {
		return nil, &resume.StepError{Status: exitCannotRun, Message: err.Error()}
	}
	defer stdout.Close()
	command.Stdout = theirStdout
	kept := io.LimitReader(stdout, shell.ResultBytes)
	if stream != nil {
		kept = io.TeeReader(kept, stream)
		command.Env = append(command.Env, resume.StreamVariable+"="+shell.FileID(command.Stdout))
	}
	err = command.Start()
	theirStdout.Close()
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
		return nil, &resume.StepError{Status: exitNotFound, Message: err.Error()}
	}
	if err != nil {
		return nil, &resume.StepError{Status: exitCannotRun, Message: err.Error()}
	}
	defer a.onAbort(func() { _ = command.Process.Kill() })()
	value, unread := io.ReadAll(kept)
	rest, _ := io.Copy(io.Discard, stdout)
	err = command.Wait()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		if status, ok := exit.Sys().(syscall.WaitStatus); ok && status.Signaled() {
			return nil, &resume.StepError{Status: exitSignal + int(status.Signal()), Message: fmt.Sprintf("%s: %v", argv[0], err)}
		}
		return nil, &resume.StepError{Status: exit.ExitCode()}
	}
	if rest > 0 {
		return nil, &resume.StepError{Status: shell.ExitDiscard, Message: fmt.Sprintf(
			"the step's output is %d bytes, and the limit is 256 KiB; write large data to a file or to object storage, and print its location", int64(len(value))+rest)}
	}
	if err := cmp.Or(err, unread); err != nil {
		return nil, &resume.StepError{Status: exitFailed, Message: err.Error()}
	}
	return value, nil
}
