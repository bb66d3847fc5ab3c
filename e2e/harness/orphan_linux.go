package harness

import (
	"os/exec"
	"syscall"
)

// KillWithParent makes the kernel kill the command if the test process dies without cleaning up.
// Call it before the command starts.
func KillWithParent(command *exec.Cmd) {
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}
