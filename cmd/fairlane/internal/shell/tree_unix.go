//go:build unix

package shell

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/supervise"
)

// tree is a command with everything that it starts, under a supervisor. Its methods may be called
// at the same time.
type tree struct {
	cmd    *exec.Cmd
	orders *os.File
	// ended gets the end of the command, once. Processes that it started may still run.
	ended <-chan end
	// left by SIGKILL; known after close.
	left int
	read chan struct{} // closed when the supervisor has said everything
	// group is the command's process group, or 0 before it has started.
	group atomic.Int64
}

// startTree starts the program at path. Of cmd it takes the environment and the three files, whose
// pipes end with close. An error is that of the supervisor: the command was not started.
func startTree(cmd *exec.Cmd, path string, argv []string) (*tree, error) {
	program, err := supervise.Self()
	if err != nil {
		return nil, err
	}
	cmd.Path, cmd.Args = program, append([]string{supervise.Name, path}, argv...)
	theirOrders, orders, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer theirOrders.Close()
	reports, theirReports, err := os.Pipe()
	if err != nil {
		orders.Close()
		return nil, err
	}
	defer theirReports.Close()
	cmd.ExtraFiles = []*os.File{theirOrders, theirReports}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // what the terminal sends is for the worker
	if err := supervisors.start(cmd); err != nil {
		orders.Close()
		reports.Close()
		return nil, err
	}
	ended := make(chan end, 1)
	t := &tree{cmd: cmd, orders: orders, ended: ended, read: make(chan struct{})}
	go t.follow(reports, ended)
	return t, nil
}

// follow the reports of the supervisor.
func (t *tree) follow(reports *os.File, ended chan<- end) {
	defer close(t.read)
	defer reports.Close()
	last, told := end{failed: fmt.Errorf("its supervisor was killed")}, false
	for lines := bufio.NewScanner(reports); lines.Scan(); {
		var what byte
		var number int
		if _, err := fmt.Sscanf(lines.Text(), "%c%d", &what, &number); err != nil {
			continue
		}
		switch what {
		case supervise.ReportStarted:
			t.group.Store(int64(number))
			last = end{status: syscall.WaitStatus(syscall.SIGKILL)} // unless it says more: the kernel kills the command with it
		case supervise.ReportFailed:
			ended <- end{failed: syscall.Errno(number)}
			told = true
		case supervise.ReportEnded:
			ended <- end{status: syscall.WaitStatus(number)}
			told = true
		case supervise.ReportLeft:
			t.left = number
		}
	}
	if !told {
		ended <- last
	}
}

func (t *tree) order(what byte) { _, _ = t.orders.Write([]byte{what}) } // one that has ended needs none

// terminate sends SIGTERM to the command and all that it started.
func (t *tree) terminate() { t.order(supervise.OrderTerm) }

// kill the command and all that it started.
func (t *tree) kill() { t.order(supervise.OrderKill) }

// close ends what is left of the command and waits for that; with spare, what has left the
// command's process group lives on. left is how many processes even SIGKILL did not end. Call it
// once, after ended.
func (t *tree) close(spare bool) (left int) {
	if spare {
		t.order(supervise.OrderSweep)
	} else {
		t.order(supervise.OrderKill)
	}
	<-t.read
	_ = t.cmd.Wait()
	supervisors.ended(t.cmd)
	t.orders.Close()
	if !t.cmd.ProcessState.Success() {
		t.killGroup()
	}
	return t.left
}

// killGroup stands in for a supervisor that was killed itself, so that the job's devices are not
// reused while its processes run. The wait is brief, because the dead stay in the group until their
// new parent collects them.
func (t *tree) killGroup() {
	const pause, tries = 2 * time.Millisecond, 500
	group := int(t.group.Load())
	for try := 0; group != 0 && try < tries && syscall.Kill(-group, syscall.SIGKILL) == nil; try++ {
		time.Sleep(pause)
	}
}
