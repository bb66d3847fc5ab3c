//go:build unix

// Package supervise is a small process between a worker and the command of one job: a supervisor. It outlives a worker that was killed, and then
// kills the command with everything that it started. On Linux it is a "child subreaper": what the command's processes leave
// behind becomes its child, also after setsid, so that it finds all of them and collects the dead. Elsewhere it knows the
// command's process group only.
//
// It is this program again, under another name. See package shell for the other side of its two
// pipes.
//
// There is one for each job, so it should start quickly. Go runs init functions in the order of dependencies, and then by import
// path. This package imports nothing that the generated code of proto/ does not need too, and so runs before that is prepared.
package supervise

import (
	"os"
	"path"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Name is the argument 0 of a supervisor, and what ps shows. The path of the program and its arguments follow.
const Name = "fairlane: supervisor of"

// File descriptors of a supervisor, beside those of the command.
const (
	orderFile  = 3 // the worker writes orders; at its end the worker is dead
	reportFile = 4
)

// Orders of the worker.
const (
	OrderTerm  = 't' // SIGTERM to everything
	OrderKill  = 'k' // SIGKILL to everything, and end
	OrderSweep = 's' // SIGKILL to the command's process group, and end: what has left the group may live on
	workerDead = 0   // not sent: the pipe was closed
)

// Reports of the supervisor: a letter and a number in each line.
const (
	ReportStarted = 's' // process id
	ReportFailed  = 'f' // error number of the start
	ReportEnded   = 'e' // wait status
	ReportLeft    = 'l' // count of processes that SIGKILL does not end
)

const (
	// killAgain is the time between two looks at what is still there.
	killAgain = 2 * time.Millisecond
	// killMost is how long SIGKILL may take. A process in an uninterruptible call, or one of another user, may need longer.
	killMost = 10 * time.Second
)

func init() {
	if len(os.Args) > 2 && os.Args[0] == Name {
		supervise(os.Args[1], os.Args[2:])
		os.Exit(0)
	}
}

type supervisor struct {
	group int // of the command; its process id too
	ended chan syscall.WaitStatus
	none  chan struct{} // closed when no child is left
}

// supervise the program at path until it and, unless told otherwise, everything that it started has ended.
func supervise(path string, argv []string) {
	runtime.LockOSThread() // the kernel kills the command when the thread that started it ends
	syscall.CloseOnExec(orderFile)
	syscall.CloseOnExec(reportFile)
	adoptOrphans()
	attributes := &syscall.SysProcAttr{Setpgid: true}
	DieWithParent(attributes)
	pid, err := syscall.ForkExec(path, argv, &syscall.ProcAttr{Env: os.Environ(), Files: []uintptr{0, 1, 2}, Sys: attributes})
	if err != nil {
		errno, _ := err.(syscall.Errno) //nolint:errorlint // ForkExec gives it bare
		report(ReportFailed, int(errno))
		return
	}
	// A signal to all processes of a service must not end this one. Before the start the command would have inherited that.
	ignoreSignals()
	report(ReportStarted, pid)
	closeOutputs()
	s := &supervisor{group: pid, ended: make(chan syscall.WaitStatus, 1), none: make(chan struct{})}
	go s.collect()
	orders := make(chan byte)
	go readOrders(orders)
	none := s.none
	for {
		select {
		case status := <-s.ended:
			report(ReportEnded, int(status))
		case <-none:
			if s.reportEnd(); s.groupIsGone() {
				return
			}
			none = nil // without orphans of our own, the group may still have members
		case order := <-orders:
			switch order {
			case OrderTerm:
				s.signal(syscall.SIGTERM)
				continue
			case OrderSweep:
				s.sweep()
			case workerDead:
				s.kill()
				removeDirOf(FileVariable, FileDirPrefix)
				removeDirOf(SocketVariable, SocketDirPrefix)
			default:
				s.kill()
			}
			s.reportEnd()
			return
		}
	}
}

func removeDirOf(variable, prefix string) {
	if dir := path.Dir(os.Getenv(variable)); strings.HasPrefix(path.Base(dir), prefix) {
		_ = os.RemoveAll(dir) // nobody is left to tell
	}
}

// reportEnd of the command, if that was not done.
func (s *supervisor) reportEnd() {
	select {
	case status := <-s.ended:
		report(ReportEnded, int(status))
	default:
	}
}

func report(what byte, number int) {
	_, _ = syscall.Write(reportFile, append([]byte{what}, (strconv.Itoa(number)+"\n")...)) // a worker that is dead reads none
}

// closeOutputs, so that the worker sees their end when the command's processes have closed them.
func closeOutputs() {
	null, err := syscall.Open(os.DevNull, syscall.O_RDWR|syscall.O_CLOEXEC, 0)
	for fd := range 3 {
		if err != nil {
			_ = syscall.Close(fd)
			continue
		}
		_ = replace(null, fd)
	}
}

// readOrders until the worker is dead, which is an order to kill.
func readOrders(orders chan<- byte) {
	one := make([]byte, 1)
	for {
		switch n, err := syscall.Read(orderFile, one); {
		case err == syscall.EINTR:
		case n == 1:
			orders <- one[0]
		default:
			orders <- workerDead
			return
		}
	}
}

// collect children that have ended, until none is left.
func (s *supervisor) collect() {
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, 0, nil)
		switch {
		case err == syscall.EINTR:
		case err != nil:
			close(s.none)
			return
		case pid == s.group:
			s.ended <- status
		}
	}
}

// signal everything that the command started. One that leaves the group at this moment is missed.
func (s *supervisor) signal(which syscall.Signal) {
	_ = syscall.Kill(-s.group, which)
	for _, pid := range descendants(s.group) {
		_ = syscall.Kill(pid, which)
	}
}

func (s *supervisor) groupIsGone() bool { return syscall.Kill(-s.group, 0) == syscall.ESRCH }

// kill everything, again and again, since a process may start another one before it dies.
func (s *supervisor) kill() {
	s.until(func() bool {
		select {
		case <-s.none:
			if s.groupIsGone() {
				return true
			}
		default:
		}
		s.signal(syscall.SIGKILL)
		return false
	})
}

// sweep the command's group.
func (s *supervisor) sweep() {
	s.until(func() bool { return syscall.Kill(-s.group, syscall.SIGKILL) == syscall.ESRCH })
}

// until done, or killMost is over.
func (s *supervisor) until(done func() bool) {
	for began := time.Now(); !done(); time.Sleep(killAgain) {
		if time.Since(began) > killMost {
			report(ReportLeft, len(descendants(0)))
			return
		}
	}
}
