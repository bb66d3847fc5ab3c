package windows

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/windows"
)

// runCommand is this test binary as a job's command. The job's kind says what to do, and dir is where
// it meets the test.
func runCommand(kind, dir string) int {
	await := func(name string) {
		for !exists(filepath.Join(dir, name)) {
			time.Sleep(20 * time.Millisecond)
		}
	}
	create := func(name string) { _ = os.WriteFile(filepath.Join(dir, name), nil, 0o600) }
	spawn := func(kind string, flags uint32) *exec.Cmd {
		cmd := exec.Command(os.Args[0], "command", dir)
		cmd.Env, cmd.SysProcAttr = append(os.Environ(), "FAIRLANE_KIND="+kind), &syscall.SysProcAttr{CreationFlags: flags}
		if err := cmd.Start(); err != nil {
			panic(err)
		}
		return cmd
	}
	stops := make(chan os.Signal, 1)
	signal.Notify(stops, os.Interrupt)
	create("pid-" + strconv.Itoa(os.Getpid()))
	switch kind {
	case "cat":
		_, _ = io.Copy(os.Stdout, os.Stdin)
	case "env":
		fmt.Print(os.Getenv("FAIRLANE_USER"), " ", os.Getenv("FAIRLANE_DEVICES_GPU"), " ", os.Getenv("CUDA_VISIBLE_DEVICES"))
	case "fail":
		fmt.Fprint(os.Stderr, "no café")
		return 100
	case "stream":
		fmt.Print("first ")
		await("continue")
		fmt.Print("second")
	case "tree", "leave": // four processes that ignore Ctrl-Break, one of them detached and orphaned
		spawn("child", 0)
		_ = spawn("parent", 0).Wait()
		await("child")
		await("orphan")
		create("ready")
		if kind == "tree" {
			await("never")
		}
	case "parent":
		spawn("orphan", windows.DETACHED_PROCESS|windows.CREATE_NEW_PROCESS_GROUP)
	case "child", "orphan":
		create(kind)
		await("never")
	case "graceful":
		create("ready")
		<-stops
		create("cleaned")
	case "hog":
		_ = spawn("allocate", 0).Wait()
	case "allocate":
		memory := make([]byte, 400<<20)
		for i := 0; i < len(memory); i += 4096 {
			memory[i] = 1
		}
		await("never")
		return int(memory[0])
	case "step":
		cmd := exec.Command(binary, "run", "step", "first", "--stream", "--", "cmd", "/c", "echo", "saved")
		cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
		if cmd.Run() != nil {
			return 100
		}
	}
	return 0
}

// pressCtrlC sends Ctrl-C to all processes on the console of another process.
func pressCtrlC(pid int) int {
	_, _, _ = kernel32.NewProc("FreeConsole").Call()
	if ok, _, err := kernel32.NewProc("AttachConsole").Call(uintptr(pid)); ok == 0 {
		panic(err)
	}
	signal.Notify(make(chan os.Signal, 1), os.Interrupt)
	if err := windows.GenerateConsoleCtrlEvent(windows.CTRL_C_EVENT, 0); err != nil {
		panic(err)
	}
	return 0
}
