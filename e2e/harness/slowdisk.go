package harness

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// SlowDisk delays each fsync of this process, and of the node's later ones, from below the binary.
// A delay of 0 ends that. It needs strace.
func (n *Node) SlowDisk(delay time.Duration) error {
	n.fsyncDelay = delay
	if n.detach != nil {
		n.detach()
		n.detach = nil
	}
	if delay == 0 || !n.Running() {
		return nil
	}
	ctx, cancel := context.WithCancel(context.Background())
	pid, exited := strconv.Itoa(n.command.Process.Pid), make(chan struct{})
	tracer := exec.CommandContext(ctx, "strace", "-fqq", "-o", os.DevNull, "-e", "trace=fsync,fdatasync",
		"-e", fmt.Sprintf("inject=fsync,fdatasync:delay_enter=%d", delay.Microseconds()), "-p", pid)
	var output strings.Builder
	tracer.Stderr = &output
	tracer.Cancel, tracer.WaitDelay = func() error { return tracer.Process.Signal(syscall.SIGTERM) }, 5*time.Second
	KillWithParent(tracer)
	if err := tracer.Start(); err != nil {
		cancel()
		return err
	}
	go func() {
		_ = tracer.Wait() // It also ends with the node.
		close(exited)
	}()
	n.detach = func() {
		cancel()
		<-exited
	}
	for attached := fmt.Sprintf("TracerPid:\t%d\n", tracer.Process.Pid); ; {
		if status, _ := os.ReadFile("/proc/" + pid + "/status"); strings.Contains(string(status), attached) {
			return nil
		}
		select {
		case <-exited:
			return fmt.Errorf("strace cannot attach to node %d: %s", n.Number, output.String())
		case <-time.After(time.Millisecond):
		}
	}
}
