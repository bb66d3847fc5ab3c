// Package shell runs one command for one job: payload in, result out, and nothing left running.
package shell

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/fairlane-scheduler/fairlane/fsm"
)

const (
	// ResultBytes is the most that a command may print on its standard output.
	ResultBytes = fsm.MaxPayloadBytes
	// tailBytes of the error output go into the job's error.
	tailBytes = 4 << 10
)

// Exit codes of a command that mean more than "failed, try again".
const (
	ExitDiscard = 100 // failed, and trying again is no use
	ExitSnooze  = 75  // not now (EX_TEMPFAIL of sysexits.h): costs no attempt
)

// Command is what runs for each job.
type Command struct {
	Argv []string
	// Grace is the time between SIGTERM and SIGKILL when the run is called off.
	Grace time.Duration
	// MemoryBytes, unless it is 0, is what the command's processes may use together before they are
	// killed with a *MemoryError. See CheckMemory.
	MemoryBytes uint64
	// KillDetached also kills the processes that a successful command has left behind with setsid.
	KillDetached bool
	// Stdout also gets the command's standard output, as it comes; nil: nobody does. When it fails, so does the run.
	Stdout io.Writer
	// OnStart, if set, gets the reader of stdout just before the command starts.
	OnStart func(*Stdout)
	// Stderr also gets the command's error output, as it comes.
	Stderr io.Writer
	// OnAbort registers what kills the run when this process is told to end at once, until the function given back is called; nil: nothing does.
	OnAbort func(kill func()) (done func())
	// Linger, if set, is called when the command has exited. The processes that it left keep running
	// until Linger returns, which it must do when ctx is done.
	Linger func(ctx context.Context, failed bool)
	// OnSuccess, if set, is called after Linger if the command has exited with status 0 before it was
	// told to stop. Its output may not have been read yet.
	OnSuccess func()
}

// ExitError is a command that ended with another code than 0, or by a signal (code -1).
type ExitError struct {
	Code   int
	Signal syscall.Signal // 0: none ended it
	Status string         // "exit status 3", "signal: aborted (SIGABRT)"
	Tail   string         // the end of the error output
}

func (e *ExitError) Error() string {
	if e.Tail == "" {
		return e.Status
	}
	return e.Status + ": " + e.Tail
}

// end of a command.
type end struct {
	// failed is why the command could not be started; nil: it ran.
	failed error
	status syscall.WaitStatus
}

func (e end) succeeded() bool { return e.failed == nil && e.status.ExitStatus() == 0 }

// ErrResultTooLarge is a command that printed more than ResultBytes.
var ErrResultTooLarge = fmt.Errorf("the output is larger than %d bytes", ResultBytes)

// Run runs the command once with env as its whole environment and payload as its input, and gives its standard output. When
// ctx ends, the command and all that it started get SIGTERM, after the grace SIGKILL, and the error is the cause of ctx.
//
// Nothing is left running, but for one case: a command that succeeds may leave a process behind that has called setsid. A *StartError says that
// the command did not run.
func (c Command) Run(ctx context.Context, env []string, payload []byte) ([]byte, error) {
	path, err := c.find()
	if err != nil {
		return nil, err
	}
	var tail tail
	cmd := &exec.Cmd{Env: env, Stdin: bytes.NewReader(payload), WaitDelay: time.Second}
	stdout, theirStdout, err := Pipe()
	if err != nil {
		return nil, &StartError{Argv: c.Argv, Err: err}
	}
	defer stdout.Close()
	defer theirStdout.Close()
	cmd.Stdout = theirStdout
	stderr, err := cmd.StderrPipe()
	if err != nil {
		return nil, &StartError{Argv: c.Argv, Err: err}
	}
	out := &Stdout{ID: FileID(cmd.Stdout), stream: c.Stdout}
	out.pipe, _ = stdout.SyscallConn() // it fails only for a nil file
	if c.OnStart != nil {
		c.OnStart(out)
	}
	tree, err := startTree(cmd, path, c.Argv)
	theirStdout.Close()
	if err != nil {
		stderr.Close()
		return nil, &StartError{Argv: c.Argv, Err: explain(path, err)}
	}
	if c.OnAbort != nil {
		defer c.OnAbort(tree.kill)()
	}
	var copying sync.WaitGroup
	copying.Go(func() {
		out.readAll()
		stdout.Close() // after an error the command is told by SIGPIPE
	})
	copying.Go(func() { _, _ = io.Copy(io.MultiWriter(&tail, careless{c.Stderr}), stderr) })

	read := make(chan struct{})
	go func() {
		copying.Wait()
		close(read)
	}()
	stopWatching := watchMemory(tree, c.MemoryBytes)
	end := c.await(ctx, tree, read)
	exceeded := stopWatching()
	succeeded := end.succeeded() && ctx.Err() == nil
	if succeeded {
		out.Sync() // a blocked stream may have left the end of the result in the pipe
	}
	if left := tree.close(succeeded && !c.KillDetached); left > 0 {
		fmt.Fprintf(careless{c.Stderr}, "fairlane: %d processes of %q survived SIGKILL: they are blocked in the kernel or belong to another user\n", left, c.Argv)
	}
	stdout.Close()
	<-read // both pipes are closed
	switch {
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case end.failed != nil:
		return nil, &StartError{Argv: c.Argv, Err: explain(path, end.failed)}
	case !succeeded && exceeded != nil:
		return nil, exceeded
	case !succeeded:
		if why := c.neverBegan(path); why != nil {
			return nil, &StartError{Argv: c.Argv, Err: why}
		}
		return nil, exitError(end.status, tail.text())
	}
	return out.outcome()
}

// await the end of the command, and for up to Grace the end of its output, which closes read: what
// it left running may still write.
func (c Command) await(ctx context.Context, tree *tree, read <-chan struct{}) end {
	select {
	case last := <-tree.ended:
		if c.Linger != nil {
			c.Linger(ctx, last.status.ExitStatus() != 0)
		}
		if c.OnSuccess != nil && last.succeeded() {
			c.OnSuccess()
		}
		select {
		case <-read:
		case <-time.After(c.Grace):
		case <-ctx.Done():
			c.stop(tree, read)
		}
		return last
	case <-ctx.Done():
		c.stop(tree, read)
		return <-tree.ended
	}
}

// stop sends SIGTERM, and SIGKILL to what is left after Grace. It waits for every process, because
// one that holds no pipe may have to clean up too.
func (c Command) stop(tree *tree, read <-chan struct{}) {
	tree.terminate()
	grace := time.After(c.Grace)
	for _, done := range []<-chan struct{}{tree.read, read} {
		select {
		case <-done:
		case <-grace:
			tree.kill()
			return
		}
	}
}

// exitError in the words of os/exec, and with the name of the signal.
func exitError(s syscall.WaitStatus, tail string) *ExitError {
	e := &ExitError{Code: -1, Status: "exit status " + strconv.Itoa(s.ExitStatus()), Tail: tail}
	if s.Exited() {
		e.Code = s.ExitStatus()
		if signal := syscall.Signal(e.Code - shellSignalBase); slices.Contains(crashes, signal) && runtime.GOOS != "windows" {
			e.Status += " (probably " + signalText(signal) + ")"
		} else if uint32(e.Code) >= minWindowsError {
			e.Status = fmt.Sprintf("exit status %#x", uint32(e.Code)) // as Microsoft's documentation lists them
		}
		return e
	}
	e.Signal = s.Signal()
	if e.Status = "signal: " + s.Signal().String(); s.CoreDump() {
		e.Status += " (core dumped)"
	}
	if text := signalText(e.Signal); text != "" {
		e.Status += " (" + text + ")"
	}
	return e
}

// A shell whose command was killed exits with shellSignalBase plus the signal's number. Only
// crashes are read that way, because scripts also choose such statuses themselves.
const shellSignalBase = 128

const (
	minWindowsError = 0x80000000
	// windowsInterrupted is the exit code of a Windows process that Ctrl-C or Ctrl-Break has ended.
	windowsInterrupted = 0xC000013A
)

// Interrupted reports whether the command ended like one that was asked to stop.
func (e *ExitError) Interrupted() bool {
	return uint32(e.Code) == windowsInterrupted || slices.ContainsFunc([]syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP},
		func(s syscall.Signal) bool { return e.Signal == s || e.Code == shellSignalBase+int(s) })
}

var crashes = []syscall.Signal{syscall.SIGKILL, syscall.SIGSEGV, syscall.SIGABRT, syscall.SIGBUS, syscall.SIGILL, syscall.SIGFPE}

// signalText is empty for a signal without a name.
func signalText(signal syscall.Signal) string {
	if signal == syscall.SIGKILL {
		return "SIGKILL, which the OOM killer sends when memory runs out"
	}
	return signalName(signal)
}

// careless writes what it can: that a worker's log can't be written, because its disk is full or its terminal closed, is no failure of a job.
type careless struct{ io.Writer }

func (w careless) Write(p []byte) (int, error) {
	_, _ = w.Writer.Write(p)
	return len(p), nil
}

// bounded keeps the first ResultBytes and swallows the rest, so that a command that prints too much ends by itself. The
// buffer is not embedded: its ReadFrom would go around the bound.
type bounded struct {
	kept bytes.Buffer
	over bool
}

func (b *bounded) Write(p []byte) (int, error) {
	room := ResultBytes - b.kept.Len()
	if len(p) > room {
		b.over = true
	}
	b.kept.Write(p[:min(len(p), room)])
	return len(p), nil
}

// tail keeps the last tailBytes.
type tail struct{ kept []byte }

func (t *tail) Write(p []byte) (int, error) {
	t.kept = append(t.kept, p...)
	if over := len(t.kept) - tailBytes; over > 0 {
		t.kept = append(t.kept[:0], t.kept[over:]...)
	}
	return len(p), nil
}

func (t *tail) text() string { return strings.TrimSpace(strings.ToValidUTF8(string(t.kept), "?")) }
