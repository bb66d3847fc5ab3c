package raftstore

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// fileCalls are the system calls that change or sync files.
var fileCalls = map[uint64]string{
	unix.SYS_WRITE: "write", unix.SYS_PWRITE64: "write", unix.SYS_FSYNC: "sync", unix.SYS_FDATASYNC: "sync",
	unix.SYS_OPENAT: "create", unix.SYS_MKDIRAT: "create", unix.SYS_UNLINKAT: "unlink", unix.SYS_RENAMEAT: "rename", unix.SYS_RENAMEAT2: "rename",
	unix.SYS_FTRUNCATE: "resize", unix.SYS_TRUNCATE: "resize", unix.SYS_FALLOCATE: "resize",
}

// recorder follows a data directory while a child process works in it. It sees system calls, so it
// is below raft-wal, bbolt and raft's snapshot store.
type recorder struct {
	dir     string
	disk    crashDisk
	numbers map[uint64]int   // by the real inode number
	files   map[int]*os.File // held open, so that no real inode number is used again
}

// newRecorder writes the cached state of a disk to dir.
func newRecorder(dir string, disk crashDisk) (*recorder, error) {
	r := &recorder{dir: dir, disk: disk, numbers: make(map[uint64]int), files: make(map[int]*os.File)}
	numbers, err := disk.cached.write(dir)
	if err != nil {
		return nil, err
	}
	for path, number := range numbers {
		file, err := os.Open(path)
		if err != nil {
			return nil, err
		}
		if _, twice := r.files[number]; twice { // both names of a rename survived
			defer file.Close()
			continue
		}
		r.files[number], r.numbers[realInode(path)] = file, number
	}
	return r, nil
}

func (r *recorder) close() {
	for _, file := range r.files {
		file.Close()
	}
}

func realInode(path string) uint64 {
	var stat syscall.Stat_t
	_ = syscall.Stat(path, &stat)
	return stat.Ino
}

// look updates the cached state from the real files.
func (r *recorder) look() {
	tree := maps.Clone(r.disk.cached)
	var look func(path string) (int, bool)
	look = func(path string) (int, bool) {
		number, known := r.numbers[realInode(path)]
		if !known {
			file, err := os.Open(path)
			if err != nil {
				return 0, false // another thread is deleting it
			}
			number = len(tree)
			r.numbers[realInode(path)], r.files[number] = number, file
		}
		var now inode
		if entries, err := os.ReadDir(path); err == nil {
			now.names = make(map[string]int)
			tree[number] = now // takes the number before its children take theirs
			for _, entry := range entries {
				if child, ok := look(filepath.Join(path, entry.Name())); ok {
					now.names[entry.Name()] = child
				}
			}
		} else {
			now.data, _ = io.ReadAll(io.NewSectionReader(r.files[number], 0, 1<<30))
		}
		if old, ok := tree[number]; !ok || !now.equal(old) || now.names != nil {
			tree[number] = now
		}
		return number, true
	}
	look(r.dir)
	r.disk.cached = tree
}

// trace runs this test binary with more environment variables, and calls after when a system call
// may have changed the disk.
func (r *recorder) trace(env []string, after func(call string)) error {
	runtime.LockOSThread() // ptrace belongs to a thread
	defer runtime.UnlockOSThread()
	pid, err := syscall.ForkExec(os.Args[0], []string{os.Args[0], "-test.run=^$"}, &syscall.ProcAttr{
		Env: append(os.Environ(), env...), Files: []uintptr{0, 2, 2}, Sys: &syscall.SysProcAttr{Ptrace: true},
	})
	if err != nil {
		return fmt.Errorf("%w: %w", errNoPtrace, err)
	}
	exits := make(map[int]func()) // by thread: what to do when its system call returns
	for started := false; ; started = true {
		var status syscall.WaitStatus
		thread, err := syscall.Wait4(-1, &status, unix.WALL|unix.WNOTHREAD, nil)
		if errors.Is(err, syscall.EINTR) {
			continue
		}
		switch {
		case err != nil:
			return err
		case !status.Stopped() && thread != pid:
			continue
		case !status.Stopped() && status.ExitStatus() != 0:
			return fmt.Errorf("the workload failed with wait status %#x", status)
		case !status.Stopped():
			return nil
		case !started:
			options := unix.PTRACE_O_TRACESYSGOOD | unix.PTRACE_O_TRACECLONE | unix.PTRACE_O_TRACEEXEC | unix.PTRACE_O_EXITKILL
			if err := syscall.PtraceSetOptions(pid, options); err != nil {
				return err
			}
		}
		signal := status.StopSignal()
		if signal == syscall.SIGTRAP|0x80 {
			if call, argument, entering := systemCall(thread); entering {
				exits[thread] = r.enter(thread, fileCalls[call], argument, after)
			} else if exit := exits[thread]; exit != nil {
				delete(exits, thread)
				exit()
			}
		}
		if signal&0x7f == syscall.SIGTRAP || signal == syscall.SIGSTOP {
			signal = 0
		}
		_ = syscall.PtraceSyscall(thread, int(signal)) // fails if the process is exiting
	}
}

var errNoPtrace = errors.New("this system doesn't allow ptrace")

// enter returns what to do when a system call has returned. A sync covers what was written before
// it began.
func (r *recorder) enter(thread int, call string, fd uint64, after func(call string)) func() {
	switch call {
	case "":
		return nil
	case "sync":
		r.look()
		number, ours := r.numbers[realInode(fmt.Sprintf("/proc/%d/fd/%d", thread, fd))]
		synced := r.disk.cached[number]
		return func() {
			if ours {
				r.disk.durable = maps.Clone(r.disk.durable)
				r.disk.durable[number] = synced
				after(call)
			}
		}
	}
	return func() {
		r.look()
		after(call)
	}
}

// systemCall returns the number and first argument of the call that a stopped thread is entering.
func systemCall(thread int) (number, argument uint64, entering bool) {
	var info struct {
		op        uint8
		_         [23]byte
		number    uint64
		arguments [6]uint64
	}
	_, _, _ = syscall.Syscall6(syscall.SYS_PTRACE, unix.PTRACE_GET_SYSCALL_INFO, uintptr(thread), unsafe.Sizeof(info), uintptr(unsafe.Pointer(&info)), 0, 0)
	return info.number, info.arguments[0], info.op == unix.PTRACE_SYSCALL_INFO_ENTRY
}
