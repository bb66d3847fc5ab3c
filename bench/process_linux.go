package main

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// tie a process to this one: it dies when this one does.
func tie(command *exec.Cmd) {
	if command.SysProcAttr == nil {
		command.SysProcAttr = &syscall.SysProcAttr{}
	}
	command.SysProcAttr.Pdeathsig = syscall.SIGKILL
}

// runAs another user, if this program runs as root. The directory home is opened for that user's way through, and data is given to him.
func runAs(command *exec.Cmd, name, home, data string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	other, err := user.Lookup(name)
	if err != nil {
		return err
	}
	uid, err := strconv.ParseUint(other.Uid, 10, 32)
	if err != nil {
		return err
	}
	gid, err := strconv.ParseUint(other.Gid, 10, 32)
	if err != nil {
		return err
	}
	for _, dir := range []string{home, filepath.Dir(home)} {
		if err := os.Chmod(dir, 0o711); err != nil {
			return err
		}
	}
	command.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}}
	return os.Chown(data, int(uid), int(gid))
}

// cpuSeconds returns the user and system time of a process. It reads the process's CPU clock, as
// clock_getcpuclockid(3) does, because /proc/PID/stat has a resolution of only 10 ms.
func cpuSeconds(pid int) (float64, error) {
	const schedulerClock = 2
	var used unix.Timespec
	if err := unix.ClockGettime(int32(^pid<<3|schedulerClock), &used); err != nil {
		return 0, fmt.Errorf("CPU time of process %d: %w", pid, err)
	}
	return float64(used.Nano()) / 1e9, nil
}

// reapedCPUSeconds returns the CPU time of the children that a process has waited for.
func reapedCPUSeconds(pid int) (float64, error) {
	const ticksPerSecond, cutimeIndex = 100, 13 // the index counts from the end of the command's name
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, err
	}
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	var userTicks, systemTicks float64
	_, err = fmt.Sscan(strings.Join(fields[cutimeIndex:], " "), &userTicks, &systemTicks)
	return (userTicks + systemTicks) / ticksPerSecond, err
}

// rssMB returns the resident set size of a process. Unlike residentMB, it is cheap enough to poll.
func rssMB(pid int) (float64, error) {
	kib, err := field(pid, "status", "VmRSS:")
	return kib * 1024 / 1e6, err
}

// residentMB is the memory that a process holds now, in units of 1,000,000 bytes; of what it shares with others its part.
func residentMB(pid int) (float64, error) {
	kib, err := field(pid, "smaps_rollup", "Pss:")
	return kib * 1024 / 1e6, err
}

// writtenKB returns how many kilobytes a process has written to the disk. A page that it changed twice before the system
// wrote it counts once.
func writtenKB(pid int) (float64, error) {
	bytes, err := field(pid, "io", "write_bytes:")
	return bytes / 1e3, err
}

// field of a file in /proc/PID, without its unit.
func field(pid int, file, name string) (float64, error) {
	path := fmt.Sprintf("/proc/%d/%s", pid, file)
	text, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(text)) {
		if rest, ok := strings.CutPrefix(line, name); ok {
			return strconv.ParseFloat(strings.TrimSpace(strings.TrimSuffix(strings.TrimSpace(rest), "kB")), 64)
		}
	}
	return 0, fmt.Errorf("%s has no %s", path, name)
}

// children of a process, as long as they live, with theirs.
func children(pid int) []int {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/children", pid, pid))
	if err != nil {
		return nil
	}
	var all []int
	for _, field := range strings.Fields(string(text)) {
		if child, err := strconv.Atoi(field); err == nil {
			all = append(append(all, child), children(child)...)
		}
	}
	return all
}

// systemNames are the processor and the kernel.
func systemNames() (model, kernel string) {
	if text, err := os.ReadFile("/proc/cpuinfo"); err == nil {
		for line := range strings.Lines(string(text)) {
			if name, value, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(name) == "model name" {
				model = strings.TrimSpace(value)
				break
			}
		}
	}
	if text, err := os.ReadFile("/proc/sys/kernel/osrelease"); err == nil {
		kernel = "Linux " + strings.TrimSpace(string(text))
	}
	return model, kernel
}
