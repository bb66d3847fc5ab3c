package fairlanetest

import (
	"os/exec"
	"syscall"
)

// killWithParent ends the node if the test process dies without cleaning up, as at a timeout.
func killWithParent(command *exec.Cmd) {
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}
