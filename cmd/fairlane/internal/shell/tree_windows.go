package shell

import (
	"context"
	"errors"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/windows"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/process"
)

const (
	// exitKilled is the exit code of a process that the worker has killed, as a shell reports SIGKILL.
	exitKilled = shellSignalBase + uint32(syscall.SIGKILL)
	// emptyPoll is how often the worker looks for processes that have outlived the command.
	emptyPoll = 10 * time.Millisecond
	// maxKillTime is how long a killed process can take to exit, for example in a driver.
	maxKillTime = 10 * time.Second
)

var resumeProcess = windows.NewLazySystemDLL("ntdll.dll").NewProc("NtResumeProcess")

// tree is a command with everything that it starts, in a job object, which no process can leave. Its
// methods are safe for concurrent use.
type tree struct {
	cmd *exec.Cmd
	// ended gets the end of the command, once. Processes that it started may still run.
	ended <-chan end
	read  chan struct{} // closed when no process is left

	mu  sync.Mutex
	job windows.Handle // 0 after close
}

// startTree starts the program at path, with the environment and the three files of cmd.
func startTree(cmd *exec.Cmd, path string, argv []string) (*tree, error) {
	job, err := process.NewJob()
	if err != nil {
		return nil, err
	}
	if err := startSuspended(cmd, path, argv); err != nil { // until it is in the job object
		return nil, errors.Join(err, windows.Close(job))
	}
	unavailable := cmd.Process.WithHandle(func(handle uintptr) {
		if err = windows.AssignProcessToJobObject(job, windows.Handle(handle)); err != nil {
			return
		}
		if status, _, _ := resumeProcess.Call(handle); status != 0 {
			err = windows.NTStatus(status)
		}
	})
	if err = errors.Join(err, unavailable); err != nil {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		return nil, errors.Join(err, windows.Close(job))
	}
	ended := make(chan end, 1)
	t := &tree{cmd: cmd, job: job, ended: ended, read: make(chan struct{})}
	go t.follow(ended)
	return t, nil
}

func startSuspended(cmd *exec.Cmd, path string, argv []string) error {
	cmd.Path = filepath.FromSlash(path) // cmd.exe would read a slash in a batch file's name as an option
	cmd.Args = append([]string{cmd.Path}, argv[1:]...)
	process.Own(cmd)
	cmd.SysProcAttr.CreationFlags |= windows.CREATE_SUSPENDED
	return cmd.Start()
}

// follow waits for the command without cmd.Wait, which would close its pipes.
func (t *tree) follow(ended chan<- end) {
	defer close(t.read)
	last := end{status: syscall.WaitStatus{ExitCode: exitKilled}}
	_ = t.cmd.Process.WithHandle(func(handle uintptr) {
		_, _ = windows.WaitForSingleObject(windows.Handle(handle), windows.INFINITE)
		_ = windows.GetExitCodeProcess(windows.Handle(handle), &last.status.ExitCode)
	})
	ended <- last
	for len(t.members()) > 0 {
		time.Sleep(emptyPoll)
	}
}

// members returns the IDs of the live processes, or none after close.
func (t *tree) members() []uintptr {
	t.mu.Lock()
	defer t.mu.Unlock()
	var pinned runtime.Pinner
	defer pinned.Unpin()
	for size := 16; t.job != 0; size *= 4 {
		// JOBOBJECT_BASIC_PROCESS_ID_LIST: two 32-bit counts, and then the IDs.
		const header = 8 / unsafe.Sizeof(uintptr(0))
		list := make([]uintptr, size)
		pinned.Pin(&list[0])
		err := windows.QueryInformationJobObject(t.job, windows.JobObjectBasicProcessIdList,
			uintptr(unsafe.Pointer(&list[0])), uint32(size)*uint32(unsafe.Sizeof(list[0])), nil)
		if !errors.Is(err, windows.ERROR_MORE_DATA) {
			return list[header:][:(*[2]uint32)(unsafe.Pointer(&list[0]))[1]]
		}
	}
	return nil
}

// terminate sends Ctrl-Break to the command's process group. Without a console, nothing could tell
// the processes to stop, so it kills them.
func (t *tree) terminate() {
	if process.Interrupt(t.cmd) != nil {
		t.kill()
	}
}

// kill the command and all that it started.
func (t *tree) kill() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.job != 0 {
		_ = windows.TerminateJobObject(t.job, exitKilled) // close counts the survivors
	}
}

// close kills what is left of the command, waits for that, and returns how many processes have
// survived. Nothing is spared on Windows. Call it once, after ended.
func (t *tree) close(bool) (left int) {
	t.kill()
	select {
	case <-t.read:
	case <-time.After(maxKillTime):
		left = len(t.members())
	}
	t.mu.Lock()
	_ = windows.Close(t.job)
	t.job = 0
	t.mu.Unlock()
	_ = t.cmd.Wait()
	return left
}

// tryExec asks Windows whether it would start the program, and runs none of it.
func tryExec(path string, argv, env []string) error {
	cmd := &exec.Cmd{Env: env}
	if err := startSuspended(cmd, path, argv); err != nil {
		return err
	}
	_ = cmd.Process.Kill()
	_ = cmd.Wait()
	return nil
}

// CollectOrphans does nothing, because Windows has no zombie processes.
func CollectOrphans(context.Context) {}
