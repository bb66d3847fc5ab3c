package process

import (
	"errors"
	"math"
	"os"
	"os/exec"
	"runtime"
	"sync"
	"syscall"
	"unsafe"

	"golang.org/x/sys/windows"
)

// KeepOnHangup does nothing, because Windows has no SIGHUP.
func KeepOnHangup() {}

// Own gives a command that has not started its own process group, which Ctrl-C does not reach.
// Windows kills the command and its descendants when this process dies.
func Own(cmd *exec.Cmd) {
	joinJob()
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.CreationFlags |= windows.CREATE_NEW_PROCESS_GROUP
}

// joinJob puts this process into a job object whose only handle it holds. Children are members from
// their creation, so there is no moment at which one could be left behind.
var joinJob = sync.OnceFunc(func() {
	if job, err := NewJob(); err == nil {
		_ = windows.AssignProcessToJobObject(job, windows.CurrentProcess()) // an orderly exit stops the children anyway
	}
})

// NewJob creates a job object whose processes are killed when its handle is closed.
func NewJob() (windows.Handle, error) {
	job, err := windows.CreateJobObject(nil, nil)
	if err != nil {
		return 0, os.NewSyscallError("CreateJobObject", err)
	}
	var limits windows.JOBOBJECT_EXTENDED_LIMIT_INFORMATION
	limits.BasicLimitInformation.LimitFlags = windows.JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE
	var pinned runtime.Pinner // the call takes a uintptr, so the value must not be on a stack that can move
	pinned.Pin(&limits)
	defer pinned.Unpin()
	_, err = windows.SetInformationJobObject(job, windows.JobObjectExtendedLimitInformation, uintptr(unsafe.Pointer(&limits)), uint32(unsafe.Sizeof(limits)))
	if err != nil {
		return 0, errors.Join(os.NewSyscallError("SetInformationJobObject", err), windows.Close(job))
	}
	return job, nil
}

// Interrupt sends Ctrl-Break to the group of a command that Own has prepared. It fails if this
// process has no console.
func Interrupt(cmd *exec.Cmd) error {
	return windows.GenerateConsoleCtrlEvent(windows.CTRL_BREAK_EVENT, uint32(cmd.Process.Pid))
}

// Signal kills a started command for SIGKILL. For any other signal it tries Interrupt first. A
// command that has exited is no error.
func Signal(cmd *exec.Cmd, s syscall.Signal) error {
	if cmd.Process == nil {
		return nil
	}
	var err error
	// The handle keeps the process ID from being reused.
	_ = cmd.Process.WithHandle(func(handle uintptr) {
		if state, _ := windows.WaitForSingleObject(windows.Handle(handle), 0); state == windows.WAIT_OBJECT_0 {
			return
		}
		if s == syscall.SIGKILL || Interrupt(cmd) != nil {
			err = windows.TerminateProcess(windows.Handle(handle), 1)
		}
	})
	if errors.Is(err, windows.ERROR_ACCESS_DENIED) { // it is already exiting
		return nil
	}
	return err
}

// Killed reports whether a process may have been killed. Windows records only an exit code, which is
// 1 after Signal, taskkill and Task Manager, and -1 after PowerShell's Stop-Process.
func Killed(state *os.ProcessState) bool {
	return state.ExitCode() == 1 || uint32(state.ExitCode()) == math.MaxUint32
}
