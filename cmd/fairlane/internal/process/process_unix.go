//go:build unix

package process

import (
	"errors"
	"os"
	"os/exec"
	"os/signal"
	"syscall"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/supervise"
)

// init keeps SIGHUP from ending a server, for which it means a reload. Go ends a process on SIGHUP until
// somebody listens for it, and main runs only after the init functions of all packages: much later.
func init() {
	if len(os.Args) > 1 && os.Args[1] == "server" {
		KeepOnHangup()
	}
}

// KeepOnHangup keeps SIGHUP from ending this process, from now on.
func KeepOnHangup() { signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP) }

// Own puts the command, before it is started, into a process group of its own. On Linux the kernel also kills it when this
// process dies in whatever way.
func Own(cmd *exec.Cmd) {
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.Setpgid = true
	supervise.DieWithParent(cmd.SysProcAttr)
}

// Signal sends a signal to the whole group of a started command. A group that is gone is no error.
func Signal(cmd *exec.Cmd, s syscall.Signal) error {
	if cmd.Process == nil {
		return nil
	}
	if err := syscall.Kill(-cmd.Process.Pid, s); err != nil && !errors.Is(err, syscall.ESRCH) {
		return err
	}
	return nil
}

// Killed reports whether a signal ended a process.
func Killed(state *os.ProcessState) bool { return state.ExitCode() < 0 }
